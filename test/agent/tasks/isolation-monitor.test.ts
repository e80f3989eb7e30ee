import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { IsolationMonitor } from '../../../agent/tasks/isolation-monitor.ts';
import { isolationHoldMs, isolationLabel, restartedMarginMs } from '../../../proto/options/isolation.ts';
import { VirtualClock } from '../../simulation/effects/clock.ts';

const labels = { [isolationLabel]: 'after:20s' };

/** Returns a monitor that watches two tasks, only one of which has an isolation limit. Records when each task is stopped. */
function watched(given: Record<string, string> = labels) {
  const clock = new VirtualClock();
  const stopped: [string, number][] = [];
  const asked: number[] = [];
  const watch = new IsolationMonitor(clock, {
    onIsolated: (id) => stopped.push([id, clock.monotonicMs()]),
    onSilence: () => asked.push(clock.monotonicMs()),
  });
  watch.add('t1', given);
  watch.add('t2', {});
  return { clock, stopped, asked, watch };
}

const pass = (clock: VirtualClock, durationMs: number) => clock.run(durationMs);

describe('the isolation monitor', () => {
  it('stops a task exactly once when its isolation limit has passed, and never stops a task without a limit', async () => {
    const { clock, stopped, watch } = watched();
    watch.recordContact(0, 1_000);
    await pass(clock, 19_999);
    assert.deepEqual(stopped, []);
    await pass(clock, 60_000);
    assert.deepEqual(stopped, [['t1', 20_000]]);
  });

  it('counts the isolation time from when the agent sent its last request that got an answer', async () => {
    const { clock, stopped, watch } = watched();
    for (let sentAtMs = 0; sentAtMs < 100_000; sentAtMs += 1_000) {
      await pass(clock, 1_000);
      watch.recordContact(sentAtMs, 1_000);
    }
    await pass(clock, 60_000);
    assert.deepEqual(stopped, [['t1', 99_000 + 20_000]]);
  });

  it('tolerates the long heartbeat periods of a large cluster', async () => {
    const { clock, stopped, watch } = watched();
    watch.recordContact(0, 40_000);
    await pass(clock, 119_999);
    assert.deepEqual(stopped, []);
    await pass(clock, 1);
    assert.equal(stopped.length, 1);
  });

  it('gives a restarted daemon a few seconds to reach its managers', async () => {
    const { clock, stopped } = watched();
    await pass(clock, 5_000);
    assert.deepEqual(stopped, [['t1', 5_000]]);
  });

  describe('the isolation monitor of a restarted daemon', () => {
    /** Returns the time at which the task was stopped. The last contact is at time 0, and the daemon restarts `deadMs` later. */
    async function stoppedAfter(deadMs: number): Promise<number | undefined> {
      const clock = new VirtualClock();
      await pass(clock, deadMs);
      const stopped: number[] = [];
      const watch = new IsolationMonitor(clock, {
        onIsolated: () => stopped.push(clock.monotonicMs()),
        onSilence() {},
      });
      watch.resume({ atMs: 0, periodMs: 1_000 });
      watch.add('t1', labels);
      await pass(clock, 100_000);
      return stopped[0];
    }

    it('continues the countdown, and adds a few seconds to reach the managers as far as the safety margin allows', async () => {
      assert.equal(await stoppedAfter(500), 20_000);
      assert.equal(await stoppedAfter(17_000), 22_000);
      assert.equal(await stoppedAfter(22_000), 24_000);
      assert.equal(await stoppedAfter(60_000), 60_000);
    });

    it('restarts the countdown after a reboot of the machine', async () => {
      const { clock, stopped, watch } = watched();
      watch.resume({ atMs: 77_000, periodMs: 1_000 });
      await pass(clock, 60_000);
      assert.deepEqual(stopped, [['t1', 5_000]]);
    });
  });

  describe('with a default limit from the managers', () => {
    it('asks the other managers once a second, from when the leader is overdue until the task stops', async () => {
      const { clock, stopped, asked, watch } = watched({});
      watch.recordContact(0, 1_000);
      watch.add('t2', {}, 6_000);
      await pass(clock, 60_000);
      assert.deepEqual([asked, stopped], [[3_000, 4_000, 5_000], [['t2', 6_000]]]);
    });

    it('keeps the task while the quorum is said to be lost, unlike a task with the label', async () => {
      const { clock, stopped, watch } = watched();
      watch.recordContact(0, 1_000);
      watch.add('t2', {}, 10_000);
      for (let atMs = 5_000; atMs <= 50_000; atMs += 5_000) {
        await pass(clock, 5_000);
        watch.recordLostQuorum(atMs);
      }
      await pass(clock, 60_000);
      assert.deepEqual(stopped, [
        ['t1', 20_000],
        ['t2', 60_000],
      ]);
    });

    it('keeps a task whose limit is withdrawn', async () => {
      const { clock, stopped, watch } = watched({});
      watch.add('t2', {}, 10_000);
      watch.add('t2', {});
      await pass(clock, 60_000);
      assert.deepEqual(stopped, []);
    });

    for (const [what, stored, stopsAtMs] of [
      ['was only away', {}, 65_000],
      ['was cut off before it ended', { isSilent: true }, 60_000],
      ['has just heard that the quorum is lost', { isSilent: true, quorumLostAtMs: 58_000 }, 68_000],
    ] as const) {
      it(`stops the task at ${stopsAtMs} ms if a daemon that starts after a minute ${what}`, async () => {
        const { clock, stopped, watch } = watched({});
        await pass(clock, 60_000);
        watch.resume({ atMs: 0, periodMs: 1_000, ...stored });
        watch.add('t2', {}, 10_000);
        await pass(clock, 60_000);
        assert.deepEqual(stopped, [['t2', stopsAtMs]]);
      });
    }
  });

  it('ignores removed tasks, and does nothing once the monitor is stopped', async () => {
    const { clock, stopped, watch } = watched();
    watch.forget('t1');
    await pass(clock, 100_000);
    watch.add('t3', labels);
    watch.stop();
    await pass(clock, 100_000);
    assert.deepEqual(stopped, []);
  });

  it('stops a task before the managers start its replacement, for any timing', async () => {
    await fc.assert(
      fc.property(
        fc.record({
          limitMs: fc.integer({ min: 5_000, max: 600_000 }),
          periodMs: fc.integer({ min: 100, max: 60_000 }),
          graceMs: fc.integer({ min: 0, max: 60_000 }),
          /** The time that the last answered request took to reach the manager. */
          underwayMs: fc.integer({ min: 0, max: 3_000 }),
          /** The time at which the restarted daemon is back. 0 means at once, and 1 means the isolation limit plus most of the safety margin. */
          restart: fc.option(fc.double({ min: 0, max: 1, noNaN: true })),
        }),
        async ({ limitMs, periodMs, graceMs, underwayMs, restart }) => {
          const asked = { [isolationLabel]: `after:${limitMs}ms` };
          const { clock, stopped, watch } = watched(asked);
          watch.recordContact(0, periodMs);
          if (restart !== null) {
            watch.forget('t1');
            await pass(clock, restart * (Math.max(limitMs, 3 * periodMs) + restartedMarginMs));
            watch.resume({ atMs: 0, periodMs });
            watch.add('t1', asked);
          }
          await pass(clock, 1_000_000);
          const goneBy = stopped[0]![1] + graceMs;
          const downAt = underwayMs + 3.25 * periodMs;
          assert.ok(goneBy < downAt + isolationHoldMs(limitMs, graceMs));
        },
      ),
    );
  });
});
