/** Tests status reports when some managers don't answer. */
import assert from 'node:assert/strict';
import type { AgentStatus } from '../../agent/message-conversion.ts';
import { StatusReporter, type StatusUpdate } from '../../agent/status-reporter.ts';
import { silentLog } from '../../proto/runtime/runtime.ts';
import { VirtualClock } from '../simulation/effects/clock.ts';

const status = (state: AgentStatus['state']): AgentStatus => ({ state, message: state, err: '', atMs: 0 });
const never = () => new Promise<never>(() => {});
const statesOf = (updates: readonly StatusUpdate[]) =>
  updates.map(({ task_id, status: { state } }) => `${task_id} ${state}`);

describe('agent: status reports', () => {
  let clock: VirtualClock;
  let reporter: StatusReporter;
  let heard: string[];

  const hear = async (updates: StatusUpdate[]) => {
    heard.push(...statesOf(updates));
  };

  beforeEach(() => {
    clock = new VirtualClock();
    reporter = new StatusReporter(clock, silentLog, () => 'n1');
    heard = [];
  });

  it('are not delayed by an old connection after a new connection has replaced it', async () => {
    reporter.connect(never);
    reporter.report('t1', status('running'));
    await clock.run(100);
    reporter.connect(undefined);
    reporter.connect(hear);
    await clock.run(100);
    assert.deepEqual(heard, ['t1 RUNNING']);
    assert.equal(await Promise.race([reporter.acknowledged(), 'pending']), undefined);
  });

  it('are not resent after a late acknowledgement from the previous manager, unless the status has changed', async () => {
    let acknowledge = () => {};
    reporter.connect(
      () =>
        new Promise((resolve) => {
          acknowledge = resolve;
        }),
    );
    reporter.report('t1', status('starting'));
    reporter.report('t2', status('starting'));
    await clock.run(100);
    reporter.connect(undefined);
    reporter.report('t2', status('running'));
    acknowledge();
    await clock.run(100);
    reporter.connect(hear);
    await clock.run(100);
    assert.deepEqual(heard, ['t2 RUNNING']);
  });

  it('are sent one batch at a time, with the newest status of each task', async () => {
    let answers: (() => void)[] = [];
    reporter.connect(async (updates) => {
      heard.push(...statesOf(updates));
      await new Promise<void>((resolve) => answers.push(resolve));
    });
    reporter.report('t1', status('preparing'));
    await clock.run(100);
    reporter.report('t1', status('starting'));
    reporter.report('t1', status('running'));
    await clock.run(100);
    assert.deepEqual(heard, ['t1 PREPARING']);
    for (const answer of answers) answer();
    answers = [];
    await clock.run(100);
    assert.deepEqual(heard, ['t1 PREPARING', 't1 RUNNING']);
  });

  it('tell at once of a started container that waits for its health check', async () => {
    reporter.connect(hear);
    const container = { id: 'c', pid: 7, exitCode: 0 };
    reporter.report('t1', { ...status('starting'), container, hasHealthCheck: true });
    await clock.run(10);
    assert.deepEqual(heard, ['t1 STARTING']);
  });

  it('skip a brief "starting" state, and don’t delay the "running" state that follows', async () => {
    reporter.connect(hear);
    reporter.report('t1', status('starting'));
    await clock.run(55);
    reporter.report('t1', status('running'));
    await clock.run(10);
    assert.deepEqual(heard, ['t1 RUNNING']);
  });
});
