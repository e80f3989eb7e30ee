import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { removeStaleContainers } from '../../../cli/daemon/stale-containers.ts';
import { nodeIdLabel } from '../../../proto/objects/container-labels.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';
import { ControlledEngine } from '../../agent/engine/controlled-engine.ts';
import { VirtualClock } from '../../simulation/effects/clock.ts';
import { seededRandom } from '../../simulation/effects/random.ts';

describe('cli: stale containers', () => {
  let runDir: string;
  const clock = new VirtualClock();
  let engine: ControlledEngine;

  beforeEach(async () => {
    runDir = join(mkdtempSync(join(tmpdir(), 'shoal-former-')), 'run');
    engine = new ControlledEngine({ clock, random: seededRandom(3) });
    for (const [name, node] of Object.entries({ a: 'before', b: 'now', c: 'neighbour' })) {
      const request = { name, labels: { [nodeIdLabel]: node }, image: 'web:1', config: {} };
      await clock.runFor(engine.create(request), 1_000);
    }
  });

  afterEach(() => rmSync(join(runDir, '..'), { recursive: true, force: true }));

  const live = (nodeId: string) =>
    clock.runFor(removeStaleContainers(engine, runDir, nodeId, silentLog), 10_000);
  const names = async () => (await engine.list({})).map(({ name }) => name).sort();

  it('are removed only when they belong to the daemon’s previous node id', async () => {
    await live('before');
    assert.deepEqual(await names(), ['a', 'b', 'c'], 'a first life has none before it');
    await live('before');
    assert.deepEqual(await names(), ['a', 'b', 'c'], 'a restart is the same life');
    await live('now');
    assert.deepEqual(await names(), ['b', 'c']);
  });

  it('are removed later when the engine does not answer', async () => {
    await live('before');
    engine.crash();
    await live('now');
    engine.recover({ containersSurvive: true });
    await live('now');
    assert.deepEqual(await names(), ['b', 'c']);
  });
});
