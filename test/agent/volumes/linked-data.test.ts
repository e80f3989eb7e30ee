import assert from 'node:assert/strict';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { linkData, linkedDirectory, removeLinked } from '../../../agent/engine/docker/linked-data.ts';
import type { Engine } from '../../../agent/engine/engine.ts';
import { LocalVolumes } from '../../../agent/volumes/local-volumes.ts';
import { nameFor } from '../../../cli/compose/project-mounts/sources.ts';
import { realClock as clock } from '../../../cli/runtime.ts';
import type { Log } from '../../../proto/runtime/runtime.ts';
import { originLabel } from '../../../proto/volumes/host-paths.ts';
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
    await linkData(mountPoint, clock);
  });
  afterEach(() => fs.rmSync(root, { recursive: true }));

  it('recognizes the names of relative paths in projects with names of any length', () => {
    for (let length = 1; length < 62; length++)
      for (const path of ['.', './data', `../${'deep/'.repeat(20)}db`])
        for (const suffix of ['', '.file'])
          assert.ok(replacesBindMount(nameFor('p'.repeat(length), path) + suffix), `${length} ${path}`);
    for (const name of ['shop_data', 'shop_data-d888200a.at-6b1f02c4']) assert.ok(!replacesBindMount(name));
  });

  it('leaves a user’s volume alone whose name ends with a date', async () => {
    const labels = {
      'shop_data-d888200a': {},
      'shop_copy-20260131': {},
      'shop_db-20110203': { [originLabel]: 'a-b' },
    };
    const linked: string[] = [];
    const volumes = {
      inspect: async (name: keyof typeof labels) => ({ name, labels: labels[name] }),
      protect: async (name: string) => void linked.push(name),
    };
    const local = new LocalVolumes({ volumes } as unknown as Engine);
    for (const name of Object.keys(labels)) await local.protect(name, {} as Log);
    assert.deepEqual(linked, ['shop_data-d888200a', 'shop_db-20110203']);
  });

  it('completes the link after a crash', async () => {
    fs.unlinkSync(mountPoint);
    await linkData(mountPoint, clock);
    assert.equal(await linkedDirectory(mountPoint), join(root, 'shoal-bind-data/db/_data'));
    assert.equal(rows(), 'row');
  });

  it('stays if the engine refuses a removal, and leaves nothing after a removal', async () => {
    await assert.rejects(removeLinked(mountPoint, clock, () => Promise.reject(new Error('in use'))));
    assert.ok(await linkedDirectory(mountPoint));
    assert.equal(rows(), 'row');
    await removeLinked(mountPoint, clock, async () => fs.rmSync(dirname(mountPoint), { recursive: true }));
    assert.deepEqual(fs.readdirSync(join(root, 'shoal-bind-data')), []);
  });
});
