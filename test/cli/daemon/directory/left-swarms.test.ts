/** Tests the saved state of a swarm that a manager left. It is kept for a week, and survives a power cut at any point. */
import assert from 'node:assert/strict';
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import {
  bringBack,
  finishMoves,
  removeExpired,
  setAside,
} from '../../../../cli/daemon/directory/left-swarms.ts';
import { readOtherManagers } from '../../../../cli/daemon/directory/stored-state.ts';
import { isShoalError } from '../../../../proto/runtime/errors.ts';
import { silentLog } from '../../../../proto/runtime/runtime.ts';
import { VirtualClock } from '../../../simulation/effects/clock.ts';

const dayMs = 24 * 3_600_000;

describe('cli: the saved state of a swarm that the node left', () => {
  let dataDir: string;
  const clock = new VirtualClock();
  const path = (...names: string[]) => join(dataDir, ...names);
  const files = (folder = dataDir) =>
    (readdirSync(folder, { recursive: true }) as string[])
      .filter((name) => /log-1|node\.(crt|json)/.test(name))
      .sort();
  const all = ['certificates/node.crt', 'node.json', 'raft/log-1'];

  beforeEach(() => {
    dataDir = mkdtempSync(join(tmpdir(), 'shoal-left-'));
    for (const name of ['raft', 'certificates']) mkdirSync(path(name));
    for (const name of all) writeFileSync(path(name), name);
  });

  afterEach(() => rmSync(dataDir, { recursive: true, force: true }));

  it('is restored unchanged, and the newest saved state is used unless a name is given', async () => {
    const first = await setAside(dataDir, clock.now());
    assert.deepEqual(files(first.path), all);
    assert.deepEqual(
      files(),
      all.map((name) => join('left', first.name, name)),
    );
    writeFileSync(path('node.json'), 'second');
    const second = await setAside(dataDir, clock.now());
    assert.notEqual(second.name, first.name, 'also in the same second');
    await bringBack(dataDir, '');
    assert.equal(readFileSync(path('node.json'), 'utf8'), 'second');
    rmSync(path('node.json'));
    await bringBack(dataDir, first.name);
    assert.deepEqual(files(), all);
    for (const name of ['', first.name, '../left'])
      await assert.rejects(
        () => bringBack(dataDir, name),
        (error) => isShoalError(error, 'not-found'),
      );
  });

  it('is removed after a week, both by a running daemon and at startup', async () => {
    const { path: kept } = await setAside(dataDir, clock.now());
    removeExpired(dataDir, clock, silentLog);
    await clock.run(6.9 * dayMs);
    assert.ok(existsSync(kept));
    cpSync(kept, `${dataDir}-copy`, { recursive: true });
    await clock.run(0.2 * dayMs);
    assert.ok(!existsSync(kept));
    renameSync(`${dataDir}-copy`, kept);
    removeExpired(dataDir, clock, silentLog);
    assert.ok(!existsSync(kept));
  });

  it('is complete after a power cut at any point while its files are moved', async () => {
    const { path: kept, name } = await setAside(dataDir, clock.now());
    for (const moved of [0, 1, 2, 3]) {
      for (const way of ['leaving', 'returning']) {
        // Recreates the disk's state after an interruption, when only some of the files were moved.
        renameSync(kept, `${kept}.${way}`);
        const parts = ['raft', 'certificates', 'node.json'];
        const isBack = (index: number) => (way === 'leaving' ? index >= moved : index < moved);
        for (const part of parts.filter((_, index) => isBack(index)))
          renameSync(join(`${kept}.${way}`, part), path(part));
        await finishMoves(dataDir);
        const expected = way === 'leaving' ? all.map((file) => join('left', name, file)) : all;
        assert.deepEqual(files(), expected, `${way}, ${moved} moved`);
        if (way === 'returning') renameSync((await setAside(dataDir, clock.now())).path, kept);
      }
    }
  });

  it('a node with an unreadable certificate does not list its own address among the other managers', async () => {
    mkdirSync(path('agent'));
    const write = (...ids: string[]) =>
      writeFileSync(
        path('agent', 'managers.json'),
        JSON.stringify(ids.map((nodeId) => ({ nodeId, address: `${nodeId}:1` }))),
      );
    write('a');
    assert.deepEqual(
      [await readOtherManagers(dataDir, undefined), await readOtherManagers(dataDir, 'a')],
      [[], []],
    );
    write('a', 'b');
    assert.deepEqual(await readOtherManagers(dataDir, 'a'), ['b:1']);
    writeFileSync(path('agent', 'managers.json'), 'damaged');
    assert.deepEqual(await readOtherManagers(dataDir, 'a'), []);
  });
});
