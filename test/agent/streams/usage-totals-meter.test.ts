import assert from 'node:assert/strict';
import { UsageTotalsMeter } from '../../../agent/streams/usage-totals-meter.ts';
import { VirtualClock } from '../../simulation/effects/clock.ts';

describe('the usage of all tasks of a node', () => {
  it('is reported per service, with CPU usage even in the first report, and only while there are tasks', async () => {
    const clock = new VirtualClock();
    const measure = async () => ({ cpuNanos: clock.monotonicMs() * 5e5, memoryBytes: 100 });
    let states = ['RUNNING', 'RUNNING', 'SHUTDOWN'];
    const tasks = () =>
      states.map((desired_state, at) => ({
        task: { service_id: 'web', desired_state } as never,
        containerId: `c${at}`,
      }));
    const reports: unknown[] = [];
    const meter = new UsageTotalsMeter(
      { clock, tasks, meter: { measure, address: async () => undefined } },
      (one) => reports.push(one),
    );
    meter.setPeriod(60_000);
    await clock.run(70_000);
    states = [];
    await clock.run(600_000);
    meter.setPeriod(0);
    states = ['RUNNING'];
    await clock.run(600_000);
    assert.deepEqual(reports, [[{ id: 'web', nano_cpus: 1e9, memory_bytes: 200 }], []]);
  });
});
