/** Decides whether a deployment is good or has failed, from the judgement of its services. In: the store and the time. Out: a verdict. Pure. */
import type { RevisionId } from '../../proto/objects/ids.ts';
import { type Service, type ServiceSpec, stackLabel, type Task } from '../../proto/objects/objects.ts';
import { isRollingOut } from '../../proto/objects/service.ts';
import { sameServiceSpec } from '../../proto/objects/spec-normalization.ts';
import type { DeploymentFailure, StackDeployment } from '../../proto/objects/stack.ts';
import { hasRunningContainer, isActive } from '../../proto/objects/task-state.ts';
import { isOneOff } from '../../proto/options/service-options.ts';
import { formatDurationMs } from '../../proto/syntax/duration.ts';
import { type Fault, faultFinders, hasExitedRepeatedly, hasRolledItselfBack } from '../model/judge/faults.ts';
import {
  awaitedBy,
  isRunningJob,
  type Judgement,
  judge,
  lastJobEndMs,
  lastStartMs,
  probationEndMs,
  progressDeadlineMs,
} from '../model/judge/judge.ts';
import { downNodeOf, type Scene, sceneOf } from '../model/judge/replicas.ts';
import { unmetDependencies } from '../model/services/dependencies.ts';
import { endedByItself } from '../model/services/failures.ts';
import { withVersionsOf } from '../model/services/later-changes.ts';
import { withCurrentCredentials } from '../model/services/pull-credentials.ts';
import { withCurrentReplicas } from '../model/services/replica-count.ts';
import { managersAsAuthor } from '../model/services/service-changes.ts';
import { graceMsOf } from '../model/services/stop-grace.ts';
import { updateTimes } from '../model/services/update-progress.ts';
import { beganAt, type Present } from '../model/stored-time.ts';
import { explainTask } from '../model/task-reason.ts';
import type { View } from '../model/view.ts';

export type Verdict =
  /** `ready`: everything runs, but not yet for long enough. `exit` is a task's exit that hasn't failed the deployment. */
  | {
      readonly kind: 'waiting' | 'ready' | 'good' | 'replaced';
      readonly exit?: DeploymentFailure | undefined;
    }
  | { readonly kind: 'failed'; readonly failure: DeploymentFailure };

type Watch = Pick<StackDeployment, 'DeployedAt' | 'Watched' | 'RollsBack' | 'RollsBackByDefault'>;

export function verdictOf(view: View, deployment: Watch, present: Present): Verdict {
  const sinceMs = beganAt(Date.parse(deployment.DeployedAt), present);
  const changed = (deployment.Watched ?? [])
    .filter((id) => !isDeployed(view, id))
    .map((id) => serviceOf(view, id));
  if (!changed.every((service) => service && hasRolledItselfBack(service))) return { kind: 'replaced' };
  const services = (deployment.Watched ?? []).flatMap((id) => serviceOf(view, id) ?? []);
  const judged = judge(
    services.map((service) => sceneOf(view, service, { now: present.now, sinceMs, isWatched: true })),
    'recorded',
    present,
    awaitedBy(servicesOfStack(view, services[0]?.Spec.Labels[stackLabel] ?? '')),
  ).filter(({ idle }) => !idle);
  const scenes = judged.map(({ scene }) => scene);
  // A command that waits reports a service's own rollback when that has ended.
  const undone = changed.filter((service) => deployment.RollsBack || !isRollingOut(service!));
  const failures = [
    ...undone.map((service) => undoneFailure(view, service!)),
    ...judged.flatMap(({ state, scene, fault }) =>
      state === 'failed' ? failureOf(scene.service, fault!) : [],
    ),
  ];
  const [failure] = failures;
  const isJobRunning = scenes.some(isRunningJob);
  // A migration that a rollback stops halfway does more harm than a longer wait. But a job that has failed may be tried again forever.
  const mayRollBack = deployment.RollsBack ?? deployment.RollsBackByDefault;
  const sparesJob = isJobRunning && mayRollBack && !failures.some(({ IsJob }) => IsJob);
  if (failure && !sparesJob) return { kind: 'failed', failure };

  const [exit] = scenes.flatMap((scene) => {
    const fault = faultFinders.exited(scene);
    return fault ? failureOf(scene.service, fault) : [];
  });
  if (isJobRunning) return { kind: 'waiting', exit };
  const progressMs = lastStartMs(scenes, sinceMs, present);
  // `compose up` starts a stopped service just after its deploy.
  const needsProbation = judged.length > 0 || services.some(({ IsStopped }) => IsStopped);
  if (judged.every(({ state }) => state === 'ready'))
    return {
      kind: needsProbation && present.now < probationEndMs(scenes, sinceMs, present) ? 'ready' : 'good',
      exit,
    };
  const overdue = overdueFailure(view, judged, progressMs, present);
  return overdue ? { kind: 'failed', failure: overdue } : { kind: 'waiting', exit };
}

export function servicesOfStack(view: View, name: string): Service[] {
  return view.find('service', 'stack', name).filter(({ Spec }) => !isOneOff(Spec));
}

function serviceOf(view: View, id: RevisionId): Service | undefined {
  return view.get('service', view.get('revision', id)?.ServiceID);
}

/** Whether the revision's service still has its spec. */
export function isDeployed(view: View, id: RevisionId): boolean {
  const service = serviceOf(view, id);
  if (!service || service.Private.RevisionID === id) return service !== undefined;
  return isAsDeployed(service, view.get('revision', id)!.Spec);
}

/** Autoscaling, new credentials and rotations don't count, because a rollback keeps those. */
export function isAsDeployed(service: Service, deployed: ServiceSpec): boolean {
  const kept = withCurrentCredentials(service, withCurrentReplicas(service, deployed));
  return sameServiceSpec(service.Spec, withVersionsOf(service.Spec, kept));
}

function failureOf(service: Service, { reason, task, advice = [] }: Fault): DeploymentFailure {
  // Commands would be outdated after a rollback.
  const Advice = advice.find(({ Command }) => !Command)?.Text;
  return {
    Service: service.Spec.Name,
    Reason: reason,
    ...(Advice && { Advice }),
    ...(task && { TaskID: task.ID }),
    ...(service.JobStatus && { IsJob: true }),
  };
}

function undoneFailure(view: View, service: Service): DeploymentFailure {
  const task = view.get('task', service.Private.PausedBy);
  // The record has the cause alone, whereas the status goes on to say that the rollback has completed.
  const record = service.Private.History?.findLast(({ By }) => By === managersAsAuthor.by);
  return failureOf(service, { reason: record?.What ?? service.UpdateStatus!.Message, task });
}

/** Names a service that waits for something other than its dependencies, because the others only wait for that one. */
function overdueFailure(
  view: View,
  judged: readonly Judgement[],
  progressMs: number,
  { now, steadySince = 0 }: Present,
): DeploymentFailure | undefined {
  const scenes = judged.map(({ scene }) => scene);
  const slowness = scenes.map(({ service }) => {
    const { delayMs, monitorMs } = updateTimes(service);
    return delayMs + monitorMs;
  });
  // No task could start while the cluster had no leader.
  const sinceMs = Math.max(progressMs, steadySince, lastJobEndMs(scenes), ...scenes.map(allowedWaitEndMs));
  if (now < sinceMs + progressDeadlineMs + Math.max(...slowness)) return undefined;
  const waiting = judged.flatMap(({ state, scene }) => (state === 'waiting' ? scene : []));
  const { service, replicas } =
    waiting.find(({ service }) => unmetDependencies(view, service, 'update').length === 0) ?? waiting[0]!;
  const task = replicas.findLast(
    ({ task }) => task && isActive(task) && task.Status.State !== 'running',
  )?.task;
  const cause = task
    ? explainTask(view, task, now)
    : (service.UpdateStatus?.Message ?? 'it has too few tasks');
  const reason = `it is not ready after ${formatDurationMs(progressDeadlineMs)}: ${cause}`;
  const Text = 'if it needs more time, add a health check with a start_period';
  return failureOf(service, { reason, task, advice: task ? [] : [{ Text }] });
}

/**
 * Returns the last time at which the service used a wait that its file or image allows. The engine ends the start of a container, by the times of
 * its health check, which only the image may know. An old task has its grace period to stop.
 */
function allowedWaitEndMs(scene: Scene): number {
  const { view, replicas, now } = scene;
  const isStarting = (task: Task) =>
    task.Status.State === 'starting' && hasRunningContainer(task) && !downNodeOf(view, task);
  if (replicas.some((replica) => replica.tasks.some(isStarting) && !hasExitedRepeatedly(scene, replica)))
    return now;
  return replicas
    .flatMap(({ slot }) => slot?.tasks ?? [])
    .filter((task) => !isActive(task) && !endedByItself(task) && task.Private.RunningSince !== undefined)
    .map(({ RevisionID, Private: { RetiredAt = 0, EndedAt = now } }) =>
      Math.min(EndedAt, RetiredAt + graceMsOf(view.get('revision', RevisionID)?.Spec)),
    )
    .reduce((latestMs, endMs) => Math.max(latestMs, endMs), 0);
}
