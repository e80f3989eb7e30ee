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

  it('reports a silent node after 3.25 periods, and no other', async () => {
    await beatFor(10_000);
    assert.deepEqual(missed, [{ nodeId: dead, atMs: downAfterMs(periodMs) }]);
    await clock.virtual.run(5_000);
    assert.deepEqual(missed[1], { nodeId: live, atMs: 9_000 + downAfterMs(periodMs) });
  });

  it('reports no node while its own event loop is busy, and a silent one soon afterwards', async () => {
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

  it('waits longer while connections are queued, and still finds a lost node', async () => {
    isBehind = true;
    await clock.virtual.run(30_000);
    assert.equal(missed.length, 0);
    await clock.virtual.run(10_000);
    assert.equal(missed.length, 2);
  });

  it('applies a shorter or longer period', async () => {
    table.changePeriod(10_000);
    await clock.virtual.run(20_000);
    table.beat(live, periodMs);
    await clock.virtual.run(downAfterMs(periodMs));
    assert.deepEqual(missed, [{ nodeId: live, atMs: 20_000 + downAfterMs(periodMs) }]);
  });

  it('gives more time only to nodes that have not connected, when they are awaited', async () => {
    table.forget(dead);
    table.expect(dead, downAfterMs(periodMs));
    table.awaitExpected(60_000);
    await clock.virtual.run(70_000);
    assert.deepEqual(missed, [
      { nodeId: live, atMs: downAfterMs(periodMs) },
      { nodeId: dead, atMs: 60_000 },
    ]);
  });

  it('waits for the nodes of the previous leader for as long as many are returning', async () => {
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
