/**
 * Runs jobs on a schedule (label `shoal.cron`). The service stores every run and the time of the next run, so that a new leader
 * can continue. When runs were missed because there was no leader or quorum, one run replaces them all. A run is an iteration of
 * the job, which jobs.ts carries out.
 *
 * The label `shoal.cron.overlap` says what happens when the previous run has not ended:
 * - `forbid`: the new run is recorded as skipped.
 * - `replace`: the previous run's remaining tasks are stopped.
 * - `allow`: the previous run's tasks finish beside the new run, but it starts no more tasks. The new run is still skipped if it
 * would exceed the cluster's limit of tasks, or the limit of stored runs.
 */
import { asId, type ServiceId } from '../../proto/objects/ids.ts';
import type { CronRun, CronState, Service } from '../../proto/objects/objects.ts';
import { isActive, isLive, isTerminal } from '../../proto/objects/task-state.ts';
import { maxReplicasOf } from '../../proto/options/cluster-settings.ts';
import { nextRunAt } from '../../proto/options/cron-schedule.ts';
import { type CronOptions, cronOptions } from '../../proto/options/service-options.ts';
import { nothing, type Reconciler, type Reconciliation } from '../model/reconciler-interface.ts';
import { scaleOf } from '../model/services/replica-count.ts';
import type { View } from '../model/view.ts';
import { outcomeOfIteration } from './jobs.ts';
import { makeContext, type ServiceContext } from './slot/service-context.ts';

/** The largest clock difference between two leaders that can't cause a scheduled run to happen twice. */
const maximumClockDifferenceMs = 60_000;
/** This limit is needed because all unfinished runs are stored in the service, which is rewritten for each run. */
const maximumStoredRuns = 1_000;

export const cron: Reconciler = {
  name: 'cron',
  keysFor(event, view) {
    if (event.kind === 'service') return hasSchedule(event.object) ? [event.object.ID] : [];
    if (event.kind !== 'task') return [];
    const service = view.get('service', event.object.ServiceID);
    const hasChanged =
      event.op === 'remove' || isTerminal(event.object.Status.State) || !isActive(event.object);
    return hasChanged && service && hasSchedule(service) ? [service.ID] : [];
  },
  allKeys: (view) =>
    (['ReplicatedJob', 'GlobalJob'] as const)
      .flatMap((mode) => view.find('service', 'mode', mode))
      .filter(hasSchedule)
      .map(({ ID }) => ID),
  reconcile(view, key, now, newId) {
    const service = view.get('service', asId<ServiceId>(key));
    const options = service?.JobStatus && cronOptions(service.Spec.Labels);
    if (!service || !options) return nothing;
    return decide(makeContext(view, service, now, newId), options);
  },
};

function hasSchedule(service: Service): boolean {
  return service.JobStatus !== undefined && cronOptions(service.Spec.Labels) !== undefined;
}

function decide(context: ServiceContext, options: CronOptions): Reconciliation {
  const { service, now } = context;
  const schedule = `${options.schedule} ${options.timezone}`;
  const before = service.Private.Cron;
  const nextAt = (after = now) => nextRunAt(options.schedule, options.timezone, after);
  if (before?.Schedule !== schedule) {
    const next = nextAt();
    return store(service, { Schedule: schedule, Runs: before?.Runs ?? [], ...(next && { NextAt: next }) });
  }
  const runs = before.Runs.map((run) => withOutcome(context, options, run));
  const ended = runs.filter((run, index) => run !== before.Runs[index]);
  const { Missed: _, ...caughtUp } = before;
  const stored: CronState = ended.some(({ Outcome }) => Outcome === 'complete') ? caughtUp : before;
  const dueAt = stored.NextAt;
  if (dueAt === undefined || dueAt > now) {
    const next = nextAt(now + maximumClockDifferenceMs);
    // Corrects a stored due time that was computed while a clock was ahead.
    if (dueAt !== undefined && next !== undefined && next < dueAt)
      return store(service, { ...before, NextAt: next });
    const kept =
      ended.length > 0 ? store(service, { ...stored, Runs: withoutOldRuns(runs, options.history) }) : nothing;
    return dueAt === undefined ? kept : { ...kept, wakeAt: dueAt };
  }
  const next = nextAt();
  const { NextAt: _due, ...rest } = stored;
  return runOrSkip(context, options, { ...rest, Runs: runs, ...(next && { NextAt: next }) }, dueAt);
}

/** Starts the run that was due at `dueAt`, or records why it is skipped. */
function runOrSkip(
  context: ServiceContext,
  options: CronOptions,
  state: CronState,
  dueAt: number,
): Reconciliation {
  const { service, now } = context;
  const { Runs: runs, Missed } = state;
  const running = runs.filter((run) => run.Outcome === 'running').length;
  const limit = { forbid: 1, allow: maximumConcurrentRuns(context), replace: Number.POSITIVE_INFINITY }[
    options.overlap
  ];
  if (running >= limit || service.IsStopped) {
    const Reason = service.IsStopped ? 'the service was stopped' : 'the previous run had not finished';
    const skipped: CronRun = { ScheduledAt: dueAt, Outcome: 'skipped', EndedAt: now, Reason };
    return store(service, {
      ...state,
      Runs: withoutOldRuns([...runs, skipped], options.history),
      Missed: { Count: (Missed?.Count ?? 0) + 1, Since: Missed?.Since ?? dueAt, Reason },
    });
  }
  const iteration = (service.JobStatus?.JobIteration.Index ?? 0) + 1;
  const run: CronRun = { ScheduledAt: dueAt, StartedAt: now, Iteration: iteration, Outcome: 'running' };
  const earlier = options.overlap === 'replace' ? runs.map((one) => markReplaced(one, now)) : runs;
  const Runs = withoutOldRuns([...earlier, run], options.history);
  const JobStatus = { JobIteration: { Index: iteration }, LastExecution: new Date(now).toISOString() };
  return store({ ...service, JobStatus }, { ...state, Runs });
}

function maximumConcurrentRuns({ view, service }: ServiceContext): number {
  const tasks = Math.max(1, scaleOf(service.Spec.Mode) ?? 1);
  const allowed = Math.floor(maxReplicasOf(view.cluster()?.Spec) / tasks);
  return Math.min(maximumStoredRuns, Math.max(1, allowed));
}

/**
 * Uses `update`, so that the change is refused when the service has changed since the decision. Its commit triggers
 * the next reconciliation.
 */
function store(service: Service, Cron: CronState): Reconciliation {
  const object: Service = { ...service, Private: { ...service.Private, Cron } };
  return { changes: [{ op: 'update', kind: 'service', object }] };
}

function markReplaced(run: CronRun, now: number): CronRun {
  return run.Outcome === 'running' ? { ...run, Outcome: 'replaced', EndedAt: now } : run;
}

/** Adds the outcome to a run that has ended. Returns other runs unchanged. */
function withOutcome(context: ServiceContext, { overlap }: CronOptions, run: CronRun): CronRun {
  if (run.Outcome !== 'running') return run;
  const { service, now, view } = context;
  const isPresent = run.Iteration === service.JobStatus?.JobIteration.Index;
  const Outcome = isPresent ? outcomeOfIteration(context) : outcomeOfEarlier(view, service, run);
  if (Outcome === 'running') return run;
  // If runs can't overlap, only an update begins a run beside an unfinished one.
  const isCutOff = Outcome === 'failed' && !isPresent && overlap !== 'allow';
  return {
    ...run,
    Outcome,
    EndedAt: now,
    ...(isCutOff && { Reason: 'an update of the service has ended the run' }),
  };
}

/** Returns the outcome of a run that is overlapped by a later run. The earlier run starts no more tasks, so only its existing tasks count. */
function outcomeOfEarlier(view: View, service: Service, run: CronRun): CronRun['Outcome'] {
  const tasks = view
    .find('task', 'service', service.ID)
    .filter((task) => task.JobIteration?.Index === run.Iteration);
  if (tasks.some(isLive)) return 'running';
  return tasks.some(({ Status }) => Status.State === 'complete') ? 'complete' : 'failed';
}

/** Keeps all unfinished runs and the newest `limit` finished runs. */
function withoutOldRuns(runs: readonly CronRun[], limit: number): CronRun[] {
  let over = runs.filter((run) => run.Outcome !== 'running').length;
  return runs.filter((run) => run.Outcome === 'running' || over-- <= limit);
}
