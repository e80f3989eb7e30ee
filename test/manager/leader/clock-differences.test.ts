/** Tests which clock differences between managers are stored, and how the leader measures them over the network. */
import assert from 'node:assert/strict';
import {
  type ClockReading,
  changedDifferences,
  changeOf,
} from '../../../manager/leader/clock-differences.ts';
import { ClockMonitor, type ClockReader } from '../../../manager/leader/clock-monitor.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';
import { VirtualClock } from '../../simulation/effects/clock.ts';
import { World } from '../orchestrator/world/world.ts';

describe('clock differences between managers', () => {
  const members = ['n1', 'n2', 'n3'];
  const stored = (world: World) => world.store.list('node').map((node) => node.ClockAheadMs);
  const read = (world: World, ahead: Record<string, number>, withinMs = 10, leader = 'n1', of = members) => {
    const readings = new Map<string, ClockReading>(
      Object.entries(ahead).map(([id, aheadMs]) => [id, { aheadMs, withinMs }]),
    );
    const changes = changedDifferences(world.store, leader, of, readings).map(changeOf);
    if (changes.length > 0) world.apply(changes);
    return changes.length;
  };

  it('are stored while they exceed a second, and updated after a noticeable change', () => {
    const world = new World(3);
    assert.equal(read(world, { n2: 900, n3: -1_100 }), 0);
    assert.equal(read(world, { n2: 5_000, n3: -60_000 }), 2);
    assert.deepEqual(stored(world), [undefined, 5_000, -60_000]);
    assert.equal(read(world, { n2: 5_300, n3: -65_000 }), 0);
    assert.equal(read(world, { n2: 7_000 }), 1, 'who can not be read keeps what is known');
    assert.deepEqual(stored(world), [undefined, 7_000, -60_000]);
    assert.equal(read(world, { n2: 1_050, n3: 20 }), 2);
    assert.deepEqual(stored(world), [undefined, 1_050, undefined]);
    assert.equal(read(world, { n2: 900 }), 1);
    assert.equal('ClockAheadMs' in world.store.get('node', 'n2' as NodeId)!, false);
  });

  it('are not stored when the measurement took too long, and are never stored for the leader or for workers', () => {
    const world = new World(3);
    assert.equal(read(world, { n2: 3_000 }, 2_500), 0);
    assert.equal(read(world, { n2: 3_000, n3: 9_000 }), 2);
    assert.equal(read(world, { n1: -3_000 }, 10, 'n2', ['n1', 'n2']), 3);
    assert.deepEqual(stored(world), [-3_000, undefined, undefined]);
  });

  it('are measured regularly, and each estimate must be confirmed by a second measurement', async () => {
    const world = new World(3);
    const clock = new VirtualClock();
    const asked: string[] = [];
    let kept: readonly string[] = [];
    let answer: Awaited<ReturnType<ClockReader['read']>> = { aheadMs: -8e9, withinMs: 0, isEstimate: true };
    const watch = new ClockMonitor({
      store: world.store,
      members: () => members.map((id, at) => ({ raftId: at + 1, nodeId: id, address: `at ${id}` })),
      propose: async (changes) => {
        world.apply(changes);
        return 0;
      },
      selfNodeId: 'n1',
      clock,
      log: silentLog,
      clockReader: {
        keepOnly: (addresses) => {
          kept = addresses;
        },
        read: async (address) => {
          asked.push(address);
          return address === 'at n2' ? answer : undefined;
        },
      },
    });
    watch.start();
    await clock.run(10_000);
    assert.deepEqual(asked, ['at n2', 'at n3']);
    assert.deepEqual(stored(world), [undefined, undefined, undefined]);
    await clock.run(10_000);
    assert.deepEqual(stored(world), [undefined, -8e9, undefined]);
    answer = { aheadMs: 3, withinMs: 1 };
    await clock.run(10_000);
    assert.deepEqual(stored(world), [undefined, undefined, undefined]);
    assert.deepEqual(kept, ['at n1', 'at n2', 'at n3']);
    watch.stop();
    assert.deepEqual(kept, []);
    assert.equal(clock.nextDueMs(), undefined);
  });
});
