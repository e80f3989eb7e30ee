import assert from 'node:assert/strict';
import { downAfterMs, SessionTable } from '../../../../manager/dispatcher/liveness/session-heartbeats.ts';
import { asId, type NodeId } from '../../../../proto/objects/ids.ts';
import { LoopTime } from '../../../../proto/runtime/loop-time.ts';
import type { Clock } from '../../../../proto/runtime/runtime.ts';
import { VirtualClock } from '../../../simulation/effects/clock.ts';

const periodMs = 1_000;
const [live, dead] = ['live', 'dead'].map((name) => asId<NodeId>(name)) as [NodeId, NodeId];

/** A clock whose timers come late while the event loop is busy. */
class BusyClock implements Clock {
  readonly virtual = new VirtualClock();
  #busyUntilMs = 0;

  now = () => this.virtual.now();
  monotonicMs = () => this.virtual.monotonicMs();

  after(delayMs: number, action: () => void) {
    const fire = (): void => {
      const leftMs = this.#busyUntilMs - this.monotonicMs();
      if (leftMs > 0) timer = this.virtual.after(leftMs, fire);
      else action();
    };
    let timer = this.virtual.after(delayMs, fire);
    return { cancel: () => timer.cancel() };
  }

  block(ms: number): void {
    this.#busyUntilMs = this.monotonicMs() + ms;
  }
}

describe('session table', () => {
  let clock: BusyClock;
  let isBehind: boolean;
  let missed: { readonly nodeId: string; readonly atMs: number }[];
  let table: SessionTable;

  beforeEach(() => {
    clock = new BusyClock();
    isBehind = false;
    missed = [];
    const time = new LoopTime(clock, () => isBehind);
    time.start();
    table = new SessionTable(clock, time, ({ nodeId }) => missed.push({ nodeId, atMs: clock.monotonicMs() }));
    for (const nodeId of [live, dead]) {
      table.register(nodeId, `session of ${nodeId}`);
      table.beat(nodeId, periodMs);
    }
  });

  const beatFor = async (ms: number): Promise<void> => {
    for (let passedMs = 0; passedMs < ms; passedMs += periodMs) {
      table.beat(live, periodMs);
      await clock.virtual.run(periodMs);
    }
  };

  it('reports a node that has been silent for 3.25 heartbeat periods, and no other node', async () => {
    await beatFor(10_000);
    assert.deepEqual(missed, [{ nodeId: dead, atMs: downAfterMs(periodMs) }]);
    await clock.virtual.run(5_000);
    assert.deepEqual(missed[1], { nodeId: live, atMs: 9_000 + downAfterMs(periodMs) });
  });

  it('reports no node while the leader’s event loop is busy, and reports a silent node soon afterwards', async () => {
    await beatFor(1_000);
    clock.block(60_000);
    await clock.virtual.run(60_000);
    assert.equal(missed.length, 0);
    await beatFor(10_000);
    assert.deepEqual(
      missed.map(({ nodeId }) => nodeId),
      [dead],
    );
    assert.ok(missed[0]!.atMs < 62_000 + downAfterMs(periodMs), `${missed[0]!.atMs}`);
  });

  it('waits longer while incoming connections are queued, but still detects a lost node', async () => {
    isBehind = true;
    await clock.virtual.run(30_000);
    assert.equal(missed.length, 0);
    await clock.virtual.run(10_000);
    assert.equal(missed.length, 2);
  });

  it('adjusts the timeout when the heartbeat period is shortened or lengthened', async () => {
    table.changePeriod(10_000);
    await clock.virtual.run(20_000);
    table.beat(live, periodMs);
    await clock.virtual.run(downAfterMs(periodMs));
    assert.deepEqual(missed, [{ nodeId: live, atMs: 20_000 + downAfterMs(periodMs) }]);
  });

  it('extends the timeout only for expected nodes that have not connected yet', async () => {
    table.forget(dead);
    table.expect(dead, downAfterMs(periodMs));
    table.awaitExpected(60_000);
    await clock.virtual.run(70_000);
    assert.deepEqual(missed, [
      { nodeId: live, atMs: downAfterMs(periodMs) },
      { nodeId: dead, atMs: 60_000 },
    ]);
  });

  it('keeps waiting for the previous leader’s nodes while many of them are reconnecting', async () => {
    table.clear();
    const startMs = clock.monotonicMs();
    const nodeIds = Array.from({ length: 1_000 }, (_, at) => asId<NodeId>(`node${at}`));
    for (const nodeId of [...nodeIds, dead]) table.expect(nodeId, 13_000);
    for (const nodeId of nodeIds) {
      await clock.virtual.run(20);
      table.register(nodeId, 'session');
    }
    await clock.virtual.run(10_000);
    assert.deepEqual(missed, [{ nodeId: dead, atMs: startMs + 25_000 }]);
  });
});
