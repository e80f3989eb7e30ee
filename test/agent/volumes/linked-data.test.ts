import assert from 'node:assert/strict';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { linkData, linkedDirectory, removeLinked } from '../../../agent/engine/docker/linked-data.ts';
import { nameFor } from '../../../cli/compose/project-mounts/sources.ts';
import { replacesBindMount } from '../../../proto/volumes/volume-options.ts';

describe('agent: the protection of a bind mount’s data from prunes', () => {
  let root: string;
  let mountPoint: string;
  const rows = () => fs.readFileSync(join(mountPoint, 'rows'), 'utf8');

  beforeEach(async () => {
    root = fs.mkdtempSync(join(tmpdir(), 'linked-'));
    mountPoint = join(root, 'volumes/db/_data');
    fs.mkdirSync(mountPoint, { recursive: true });
    fs.writeFileSync(join(mountPoint, 'rows'), 'row');
    await linkData(mountPoint);
  });
  afterEach(() => fs.rmSync(root, { recursive: true }));

  it('recognizes the names of relative paths in projects with names of any length', () => {
    for (let length = 1; length < 62; length++)
      for (const path of ['.', './data', `../${'deep/'.repeat(20)}db`])
        for (const suffix of ['', '.file'])
          assert.ok(replacesBindMount(nameFor('p'.repeat(length), path) + suffix), `${length} ${path}`);
    for (const name of ['shop_data', 'shop_data-d888200a.at-6b1f02c4']) assert.ok(!replacesBindMount(name));
  });

  it('completes the link after a crash', async () => {
    fs.unlinkSync(mountPoint);
    await linkData(mountPoint);
    assert.equal(await linkedDirectory(mountPoint), join(root, 'shoal-bind-data/db/_data'));
    assert.equal(rows(), 'row');
  });

  it('stays if the engine refuses a removal, and leaves nothing after a removal', async () => {
    await assert.rejects(removeLinked(mountPoint, () => Promise.reject(new Error('in use'))));
    assert.ok(await linkedDirectory(mountPoint));
    assert.equal(rows(), 'row');
    await removeLinked(mountPoint, async () => fs.rmSync(dirname(mountPoint), { recursive: true }));
    assert.deepEqual(fs.readdirSync(join(root, 'shoal-bind-data')), []);
  });
});
