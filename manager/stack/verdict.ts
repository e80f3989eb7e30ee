/** Decides whether a deployment is good or has failed. In: the store and the time. Out: a verdict. Pure. */
import type { RevisionId } from '../../proto/objects/ids.ts';
import type { Service, Task } from '../../proto/objects/objects.ts';
import { isPaused, isRollingOut } from '../../proto/objects/service.ts';
import { sameServiceSpec } from '../../proto/objects/spec-normalization.ts';
import type { DeploymentFailure, StackDeployment } from '../../proto/objects/stack.ts';
import { hasRunningContainer, isActive } from '../../proto/objects/task-state.ts';
import { cronOptions } from '../../proto/options/service-options.ts';
import { routesOf } from '../../proto/routes/route.ts';
import { formatDurationMs } from '../../proto/syntax/duration.ts';
import { unmetDependencies } from '../model/services/dependencies.ts';
import { dirtyTest } from '../model/services/dirty-task.ts';
import { endedByItself, failuresWith, runsPeriodically } from '../model/services/failures.ts';
import { withCurrentCredentials } from '../model/services/pull-credentials.ts';
import { withCurrentReplicas } from '../model/services/replica-count.ts';
import { slotStates } from '../model/services/slot-states.ts';
import { updateTimes } from '../model/services/update-progress.ts';
import { hasClosedPort } from '../model/services/watched-deployment.ts';
import { beganAt, type Present } from '../model/stored-time.ts';
import { explainTask } from '../model/task-reason.ts';
import type { View } from '../model/view.ts';

/** A new task must last this long, and has this long to open the ports of its routes. */
export const probationMs = 60_000;
/** A deploy may change only a route's port. Until the nodes have tested the new port, their reports are about the old one. */
const portReportMs = 15_000;
/** How long a deployment may go on without any task starting. This is Nomad's default too. */
const progressDeadlineMs = 10 * 60_000;

export type Verdict =
  /** `ready`: everything runs, but not yet for long enough. */
  | { readonly kind: 'waiting' | 'ready' | 'good' | 'replaced' }
  | { readonly kind: 'failed'; readonly failure: DeploymentFailure };

type Watch = Pick<StackDeployment, 'DeployedAt' | 'Revisions' | 'Watched'>;

export function verdictOf(view: View, deployment: Watch, present: Present): Verdict {
  const deployedMs = beganAt(Date.parse(deployment.DeployedAt), present);
  const changed = (deployment.Revisions ?? [])
    .filter((id) => !isDeployed(view, id))
    .map((id) => serviceOf(view, id));
  if (!changed.every((service) => service && hasRolledItselfBack(service))) return { kind: 'replaced' };
  const services = (deployment.Watched ?? [])
    .flatMap((id) => serviceOf(view, id) ?? [])
    .filter(({ IsStopped, Spec }) => !IsStopped && cronOptions(Spec.Labels) === undefined);
  const failures = [
    ...changed.map((service) =>
      failureOf(service!, service!.UpdateStatus!.Message, view.get('task', service!.Private.PausedBy)),
    ),
    ...services.flatMap((service) => findFailure(view, service, deployedMs, present) ?? []),
  ];
  const [failure] = failures;
  // A migration that is stopped halfway does more harm than a longer wait. But a job that has failed may be tried again forever.
  const hasFailedJob = failures.some(({ IsJob }) => IsJob);
  const isJobRunning = services.some(
    (one) => one.JobStatus && !hasFailedJob && currentTasks(view, one).some(hasRunningContainer),
  );
  if (isJobRunning) return { kind: 'waiting' };
  if (failure) return { kind: 'failed', failure };

  const starts = services
    .flatMap((service) => currentTasks(view, service))
    .map(({ Private }) => Private.RunningSince ?? 0);
  const progressMs = beganAt(
    starts.reduce((latest, one) => Math.max(latest, one), deployedMs),
    present,
  );
  const waiting = services.filter((service) => !isReady(view, service));
  if (waiting.length === 0)
    return { kind: services.length === 0 || present.now >= progressMs + probationMs ? 'good' : 'ready' };
  const overdue = overdueFailure(view, waiting, services, progressMs, present);
  return overdue ? { kind: 'failed', failure: overdue } : { kind: 'waiting' };
}

function serviceOf(view: View, id: RevisionId): Service | undefined {
  return view.get('service', view.get('revision', id)?.ServiceID);
}

/** Whether the revision's service still has its spec. Scaling and new credentials don't count, because a rollback keeps those. */
export function isDeployed(view: View, id: RevisionId): boolean {
  const service = serviceOf(view, id);
  if (!service || service.Private.RevisionID === id) return service !== undefined;
  const { Spec } = view.get('revision', id)!;
  return sameServiceSpec(service.Spec, withCurrentCredentials(service, withCurrentReplicas(service, Spec)));
}

/** Only the failure action `rollback` leaves a service without a previous spec. */
function hasRolledItselfBack({ UpdateStatus, PreviousSpec }: Service): boolean {
  return !PreviousSpec && UpdateStatus?.State.startsWith('rollback') === true;
}

/** Returns the tasks of the service's present spec, and of a job's present run. */
function currentTasks(view: View, service: Service): Task[] {
  const isDirty = dirtyTest(view, service);
  const run = service.JobStatus?.JobIteration.Index;
  return view
    .find('task', 'service', service.ID)
    .filter((task) => task.JobIteration?.Index === run && !isDirty(task));
}

function failureOf(service: Service, Reason: string, task?: Task): DeploymentFailure {
  return {
    Service: service.Spec.Name,
    Reason,
    ...(task && { TaskID: task.ID }),
    ...(service.JobStatus && { IsJob: true }),
  };
}

function findFailure(
  view: View,
  service: Service,
  deployedMs: number,
  present: Present,
): DeploymentFailure | undefined {
  for (const task of currentTasks(view, service)) {
    const reason = faultOf(view, service, task, deployedMs, present);
    if (reason !== undefined) return failureOf(service, reason, task);
  }
  const pausedBy = view.get('task', service.Private.PausedBy);
  // A service that is meant to run once pauses its update too.
  if (!isPaused(service) || (pausedBy && isIntendedExit(service, pausedBy))) return undefined;
  return failureOf(service, service.UpdateStatus!.Message, pausedBy);
}

function faultOf(
  view: View,
  service: Service,
  task: Task,
  deployedMs: number,
  present: Present,
): string | undefined {
  const { Status, Private } = task;
  if (isActive(task) && Status.IsUnhealthy) return Status.Err ?? 'its health check fails';
  if (isActive(task) && Status.State === 'running') {
    const startMs = beganAt(Private.RunningSince ?? present.now, present);
    const isDue = present.now >= Math.max(startMs + probationMs, deployedMs + portReportMs);
    if (!isDue || !hasClosedPort(view, task)) return undefined;
    const ports = new Set(routesOf(service.Spec.Labels).map(({ port }) => port));
    return `it refuses connections on the port of its route (${[...ports].join(' or ')})`;
  }
  if (!endedByItself(task) || (Private.EndedAt ?? 0) < deployedMs || isIntendedExit(service, task))
    return undefined;
  // A task that a node couldn't start is tried on another node first.
  const hasSuccessor = view
    .find('task', 'service', service.ID)
    .some((one) => one.Private.Replaces === task.ID);
  const isFirstTry =
    (Status.State === 'rejected' || Status.IsStartFailure) && !Private.Avoids && !Private.Failures;
  return isFirstTry && hasSuccessor ? undefined : failuresWith(task).Last.Text;
}

function isIntendedExit(service: Service, { Status }: Task): boolean {
  const { Condition = 'any' } = service.Spec.TaskTemplate.RestartPolicy ?? {};
  return (
    Status.State === 'complete' &&
    (service.JobStatus !== undefined || Condition !== 'any' || runsPeriodically(service))
  );
}

function isReady(view: View, service: Service): boolean {
  if (isRollingOut(service)) return false;
  const isDirty = dirtyTest(view, service);
  const slots = slotStates(view, service);
  const done = slots.filter(({ task, isFilled }) => {
    if (isDirty(task)) return false;
    const lastEnd = view.get('task', task.Private.Replaces);
    const hasEnded =
      isIntendedExit(service, task) ||
      (lastEnd !== undefined && !isFilled && isIntendedExit(service, lastEnd));
    return hasEnded || (!service.JobStatus && isFilled && !hasClosedPort(view, task));
  });
  const { Replicated, ReplicatedJob } = service.Spec.Mode;
  const completions = ReplicatedJob && (ReplicatedJob.TotalCompletions ?? ReplicatedJob.MaxConcurrent ?? 1);
  return done.length >= (completions ?? (Replicated ? (Replicated.Replicas ?? 1) : slots.length));
}

/** Names a service that waits for something other than its dependencies, because the others only wait for that one. */
function overdueFailure(
  view: View,
  waiting: readonly Service[],
  services: readonly Service[],
  progressMs: number,
  { now, steadySince = 0 }: Present,
): DeploymentFailure | undefined {
  const slowness = services.map((service) => {
    const { delayMs, monitorMs } = updateTimes(service);
    return (
      delayMs + monitorMs + (service.Spec.TaskTemplate.ContainerSpec.Healthcheck?.StartPeriod ?? 0) / 1e6
    );
  });
  const jobEnds = services
    .flatMap((one) => (one.JobStatus ? currentTasks(view, one) : []))
    .map(({ Private }) => Private.EndedAt ?? 0);
  // No task could start while the cluster had no leader.
  const sinceMs = jobEnds.reduce((latest, one) => Math.max(latest, one), Math.max(progressMs, steadySince));
  if (now < sinceMs + progressDeadlineMs + Math.max(...slowness)) return undefined;
  const service = waiting.find((one) => unmetDependencies(view, one, 'update').length === 0) ?? waiting[0]!;
  const task = currentTasks(view, service).findLast((one) => isActive(one) && one.Status.State !== 'running');
  const cause = task
    ? explainTask(view, task, now)
    : (service.UpdateStatus?.Message ?? 'it has too few tasks');
  return failureOf(service, `it is not ready after ${formatDurationMs(progressDeadlineMs)}: ${cause}`, task);
}
