/** Tests that an idle leader sends fewer heartbeats, and that this does not delay the detection of failures. */
import assert from 'node:assert/strict';
import { defaults } from '../../../../manager/raft/settings.ts';
import { startTicker } from '../../../../manager/raft/ticker.ts';
import type { Clock } from '../../../../proto/runtime/runtime.ts';
import { VirtualClock } from '../../../simulation/effects/clock.ts';
import { RaftCluster } from '../raft-cluster.ts';

describe('raft: an idle leader', () => {
  let cluster: RaftCluster;

  beforeEach(async () => {
    cluster = new RaftCluster();
    await cluster.form(3);
    await cluster.clock.run(2_000);
  });
  afterEach(() => cluster.stop());

  async function heartbeatsIn(durationMs: number): Promise<number> {
    let count = 0;
    cluster.loses = ({ type, to }) => {
      if (type === 'MsgHeartbeat' && to === 2) count += 1;
      return false;
    };
    await cluster.clock.run(durationMs);
    return count;
  }

  it('sends five heartbeats a second, and ten a second after a write', async () => {
    assert.equal(await heartbeatsIn(10_000), 50);
    await cluster.wait(cluster.propose(1, 'at once'), 10);
    await cluster.clock.run(200);
    assert.equal(await heartbeatsIn(500), 5);
  });

  it('sends ten heartbeats a second while a member does not respond', async () => {
    cluster.hung.add(3);
    await cluster.clock.run(400);
    assert.equal(await heartbeatsIn(3_000), 30);
  });

  it('steps down and is replaced within two seconds when it is cut off', async () => {
    cluster.hung.add(1);
    const isReplaced = () => cluster.node(1).status().role !== 'leader' && cluster.leader() !== undefined;
    await cluster.until(isReplaced, 'only another member leads', 2_000);
  });
});

describe('raft: the ticker', () => {
  async function countsWith(lateMs: number): Promise<number[]> {
    const virtual = new VirtualClock();
    const clock: Clock = {
      now: () => virtual.now(),
      monotonicMs: () => virtual.monotonicMs(),
      after: (delayMs, action) => virtual.after(delayMs + lateMs, action),
    };
    const counts: number[] = [];
    const member = {
      tick: (count: number) => counts.push(count),
      lastIndex: () => 1,
      tickFactor: () => 1,
      isFollowedSince: () => true,
    };
    const ticker = startTicker({ ...defaults, clock }, member);
    await virtual.run(5_000);
    ticker.cancel();
    assert.equal(virtual.nextDueMs(), undefined);
    return counts;
  }

  it('counts two ticks per wake-up once it is idle', async () => {
    assert.deepEqual(await countsWith(0), [...Array(10).fill(1), ...Array(20).fill(2)]);
  });

  it('does not go idle while its timers are late', async () => {
    assert.deepEqual(await countsWith(150), Array(20).fill(1));
  });
});
