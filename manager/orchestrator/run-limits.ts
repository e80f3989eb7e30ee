/**
 * Ends the runs of jobs that exceed their time limit (label `shoal.job.timeout`), and those of a scheduled job that is stopped. It also stops
 * the tasks of a run that a user has ended.
 *
 * A run's time counts from its first task, and the service stores that moment for the next leader. The job's last change would not do, because
 * a run continues long after it when a stopped job is started, or when a global job gets a new node.
 */
import { asId, type ServiceId } from '../../proto/objects/ids.ts';
import type { Service, Task } from '../../proto/objects/objects.ts';
import { sameValue } from '../../proto/objects/spec-normalization.ts';
import { isLive } from '../../proto/objects/task-state.ts';
import { serviceOption } from '../../proto/options/service-options.ts';
import { formatDurationMs } from '../../proto/syntax/duration.ts';
import type { Change } from '../model/change.ts';
import {
  earlier,
  nothing,
  type Reconciler,
  type Reconciliation,
  reconciliation,
} from '../model/reconciler-interface.ts';
import { earlyEndOf, unfinishedRuns, withEndedRuns } from '../model/services/ended-runs.ts';
import { beganAt } from '../model/stored-time.ts';
import { outcomeOfIteration } from './jobs.ts';
import { makeContext, type ServiceContext, stopTask } from './slot/service-context.ts';

type RunStart = NonNullable<Service['Private']['RunStarts']>[number];

export const runLimits: Reconciler = {
  name: 'run limits',
  keysFor(event) {
    if (event.kind === 'service') return event.object.JobStatus ? [event.object.ID] : [];
    return event.kind === 'task' && event.object.JobIteration ? [event.object.ServiceID] : [];
  },
  allKeys: (view) =>
    (['ReplicatedJob', 'GlobalJob'] as const)
      .flatMap((mode) => view.find('service', 'mode', mode))
      .map(({ ID }) => ID),
  reconcile(view, key, now, newId, steadySince) {
    const service = view.get('service', asId<ServiceId>(key));
    return service?.JobStatus ? decide(makeContext(view, service, now, newId, steadySince)) : nothing;
  },
};

function decide(context: ServiceContext): Reconciliation {
  const { service, now } = context;
  const unfinished = service.IsStopped ? unfinishedRuns(service) : [];
  if (unfinished.length > 0)
    return { changes: [update(withEndedRuns(service, unfinished, 'a user has stopped the service', now))] };
  const end = earlyEndOf(service);
  const limitMs = serviceOption(service.Spec.Labels, 'job.timeout');
  if (!end && !service.IsStopped && limitMs !== undefined) return enforceLimit(context, limitMs);
  const stops = end ? liveTasks(context).map((task) => stopTask(context, task, end.Reason)) : [];
  return { changes: [...storeStarts(service, []), ...stops] };
}

function enforceLimit(context: ServiceContext, limitMs: number): Reconciliation {
  const { service, now } = context;
  const live = liveTasks(context);
  const starts = activeRuns(context, live);
  const deadlineOf = ({ At }: RunStart) => beganAt(At, context) + limitMs;
  const late = starts.filter((start) => deadlineOf(start) <= now).map(({ Iteration }) => Iteration);
  if (late.length === 0)
    return reconciliation(storeStarts(service, starts), starts.map(deadlineOf).reduce(earlier, undefined));
  const reason = `the run has exceeded its time limit of ${formatDurationMs(limitMs)}`;
  const stops = live
    .filter((task) => late.includes(iterationOf(task)))
    .map((task) => stopTask(context, task, reason));
  return { changes: [update(withEndedRuns(service, late, reason, now)), ...stops] };
}

/** Returns the starts of the runs that are active, of which there are several if runs may overlap. */
function activeRuns(context: ServiceContext, live: readonly Task[]): RunStart[] {
  const { service, now } = context;
  const present = service.JobStatus!.JobIteration.Index;
  const stored = new Map(service.Private.RunStarts?.map(({ Iteration, At }) => [Iteration, At]));
  const active = new Set(live.map(iterationOf));
  // Between two of its tasks, a run has no live one.
  if (!active.has(present) && stored.has(present) && outcomeOfIteration(context) === 'running')
    active.add(present);
  return [...active]
    .sort((left, right) => left - right)
    .map((Iteration) => ({ Iteration, At: stored.get(Iteration) ?? now }));
}

function storeStarts(service: Service, starts: RunStart[]): Change[] {
  const { RunStarts = [], ...Private } = service.Private;
  if (sameValue(RunStarts, starts)) return [];
  return [update({ ...service, Private: { ...Private, ...(starts.length > 0 && { RunStarts: starts }) } })];
}

function liveTasks({ view, service }: ServiceContext): Task[] {
  return view.find('task', 'service', service.ID).filter(isLive);
}

function iterationOf({ JobIteration }: Task): number {
  return JobIteration?.Index ?? 0;
}

function update(object: Service): Change {
  return { op: 'update', kind: 'service', object };
}
