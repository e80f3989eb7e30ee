import assert from 'node:assert/strict';
import fs from 'node:fs';
import { join } from 'node:path';
import { examinePaths } from '../../../agent/volumes/host-paths.ts';
import { realClock } from '../../../cli/runtime.ts';
import { pathState } from '../../../proto/volumes/path-state.ts';
import { TestRepository } from '../../proto/backup/test-repository.ts';

describe('the paths of a host', () => {
  let place: TestRepository;
  beforeEach(() => {
    place = new TestRepository();
  });
  afterEach(() => place.remove());

  it('are reported with the same states and identities that a client would find', async () => {
    const path = (name: string) => join(place.root, name);
    for (const file of ['_data/file', 'target/.gitkeep']) fs.writeFileSync(path(file), '');
    fs.symlinkSync('_data', path('link'));
    fs.symlinkSync('missing', path('broken'));
    const paths = ['_data', '_data/file', '_data/file/below', 'target', 'link', 'broken', 'missing'].map(
      path,
    );
    const expected = await Promise.all(paths.map(async (one) => [one, await pathState(one)]));
    assert.deepEqual(await examinePaths(paths, realClock), { Paths: Object.fromEntries(expected) });
  });

  it('are omitted from the report when they are on a hung file share', async function () {
    if (process.getuid?.() !== 0) return this.skip();
    this.timeout(60_000);
    await place.hangTarget();
    const hung = [1, 2, 3, 4, 5].map((number) => join(place.target, String(number)));
    const { Paths, Problem } = await examinePaths([...hung, place.data], realClock);
    assert.deepEqual(Object.keys(Paths), [place.data]);
    assert.match(Problem ?? '', /target\/\d: its file system does not answer/);
  });
});
