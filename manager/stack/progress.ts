/** Answers a client that waits for a deploy or for services. In: its query, the store and the time. Out: the progress. Pure. */
import {
  type DeploymentProgress,
  type Progress,
  type ProgressQuery,
  type ProgressState,
  type ServiceProgress,
  stateOfDeployment,
} from '../../proto/api/progress.ts';
import { nameInStack } from '../../proto/api/stacks.ts';
import { asId, type ServiceId } from '../../proto/objects/ids.ts';
import { nodeName } from '../../proto/objects/node.ts';
import type { Service, Task } from '../../proto/objects/objects.ts';
import { isRollingOut } from '../../proto/objects/service.ts';
import type { StackDeployment } from '../../proto/objects/stack.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { withOutput } from '../../proto/syntax/program-output.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { deployedStack } from '../model/images/project-images.ts';
import { hasRolledItselfBack } from '../model/judge/faults.ts';
import { awaitedBy, type Judgement, judge, standards } from '../model/judge/judge.ts';
import {
  explainingTask,
  hasExited,
  hasStarted,
  type Replica,
  type Scene,
  sceneOf,
  whyMissing,
} from '../model/judge/replicas.ts';
import { unmetDependencies } from '../model/services/dependencies.ts';
import { timestamp } from '../model/stored-time.ts';
import type { View } from '../model/view.ts';
import { deploymentsOf } from './deployments.ts';
import { isDeployed, servicesOfStack, verdictOf } from './verdict.ts';

/** The leader stores a failure within this time, unless it is lost. */
const storingMs = 5_000;

export interface Wait extends ProgressQuery {
  /** When the request arrived, in ms since the epoch. */
  readonly askedAtMs: number;
  /** A service with more replicas gets only their counts. */
  readonly mostReplicas: number;
}

export interface Report {
  readonly progress: Progress;
  /** How long the state must last before a waiting client is told. */
  readonly holdMs: number;
  /** Set if the hold may count from the last start of a container. The text changes with each such start. */
  readonly starts?: string;
}

/** Lets a wait depend on a deployment that is still pending, such as the one that a repeated `compose up` finds. */
export function withPendingDeployment(view: View, wait: Wait): Wait {
  if (wait.deployment !== undefined || wait.goal !== 'healthy') return wait;
  const current = deploymentOf(view, wait);
  // The command may just have changed a service, and the leader may not yet have noticed that this replaces the deployment.
  const isPending =
    current?.Outcome?.State === 'pending' && current.Watched?.every((id) => isDeployed(view, id));
  return isPending ? { ...wait, deployment: current.Number } : wait;
}

export function reportOf(view: View, wait: Wait, now: number): Report {
  const { goal } = wait;
  const deployment = deploymentOf(view, wait);
  const standard = goal === undefined || goal === 'outcome' ? 'healthy' : goal;
  const scenes = scenesOf(view, wait, deployment, now);
  const services = scenes.map(({ service }) => service);
  if (goal === 'started' || goal === 'healthy') requireInPlace(view, wait, deployment, services);
  const named = services.filter((service) =>
    wait.awaited?.includes(nameInStack(wait.stack ?? '', service.Spec)),
  );
  const awaited = [...awaitedBy(services), ...named.map(({ Spec }) => Spec.Name)];
  const judged = judge(scenes, standard, { now, steadySince: wait.askedAtMs }, awaited);

  const isPending = deployment?.Outcome?.State === 'pending';
  const hasFailure = judged.some(({ state }) => state === 'failed');
  const needsVerdict = isPending && (goal === 'outcome' || hasFailure);
  const verdict = needsVerdict ? verdictOf(view, deployment, { now }).kind : undefined;
  const Deployment = deployment?.Outcome && {
    Number: deployment.Number!,
    Outcome: deployment.Outcome,
    IsReady: verdict === 'ready' || verdict === 'good' || undefined,
    ReturnsTo: deployment.ReturnsTo,
  };
  const Services = judged.map((judgement) =>
    withCheckOutput(view, withOutcome(serviceProgress(judgement, wait), wait, Deployment), Deployment),
  );
  // After a rollback, the services that run are no longer those that the client waits for.
  const isUndone =
    isWaitForDeploy(wait) && Deployment?.Outcome.State === 'failed' && Deployment.Outcome.IsRolledBack;
  const State =
    goal === 'outcome' || isUndone ? stateOfDeployment(Deployment) : stateOfServices(Services, wait);
  const progress = { At: timestamp(now), State, Services, Deployment };
  if (goal === 'outcome') return { progress, holdMs: 0 };
  // The history must show a failure by the time that the command reports it.
  if (State === 'failed') return { progress, holdMs: verdict === 'failed' ? storingMs : 0 };
  const { steadyMs = 0, isSteadySinceStart } = standards[standard];
  const holdMs = Services.length > 0 ? steadyMs : 0;
  return { progress, holdMs, ...(isSteadySinceStart && { starts: startsOf(scenes) }) };
}

function startsOf(scenes: readonly Scene[]): string {
  const runOf = ({ ID, Status }: Task) => `${ID}/${Status.Round}/${Status.Setbacks}`;
  return scenes
    .flatMap((scene) => scene.replicas.filter((replica) => hasStarted(scene, replica)))
    .map(({ task }) => runOf(task!))
    .join();
}

function isWaitForDeploy({ goal, deployment }: Wait): boolean {
  return (goal === 'started' || goal === 'healthy') && deployment !== undefined;
}

function deploymentOf(view: View, { stack: name, deployment: number }: Wait): StackDeployment | undefined {
  const stack = name === undefined ? undefined : deployedStack(view, name);
  const deployments = stack ? deploymentsOf(stack) : [];
  if (number === undefined) return deployments[0];
  const found = deployments.find((deployment) => deployment.Number === number);
  if (found) return found;
  throw new ShoalError(
    'not-found',
    stack ? `stack ${name} has no deployment ${number}` : `stack ${name} was removed`,
  );
}

/** Throws if another command has removed, stopped or replaced what the client waits for. The services that run then prove nothing about its deploy. */
function requireInPlace(
  view: View,
  wait: Wait,
  deployment: StackDeployment | undefined,
  services: readonly Service[],
): void {
  const { stack, services: names } = wait;
  // A deployment's own failure says more.
  if (stack === undefined || (wait.deployment !== undefined && deployment?.Outcome?.State === 'failed'))
    return;
  const overtaken = (name: string, verb: string) =>
    new ShoalError(
      'conflict',
      `another command has ${verb} service ${name} while this one was waiting. To see the deploys, run: ${shoal} stack history ${stack}`,
    );
  const removed = names?.find((name) => !services.some(({ Spec }) => nameInStack(stack, Spec) === name));
  if (removed) throw overtaken(removed, 'removed');
  if (wait.deployment === undefined) return;
  // `stack deploy` names no services, and leaves stopped ones alone.
  const stopped = names && services.find(({ IsStopped }) => IsStopped);
  if (stopped) throw overtaken(nameInStack(stack, stopped.Spec), 'stopped');
  for (const id of deployment?.Watched ?? deployment?.Revisions ?? []) {
    const revision = view.get('revision', id);
    if (!revision || isDeployed(view, id)) continue;
    const name = nameInStack(stack, revision.Spec);
    const service = view.get('service', revision.ServiceID);
    const isAwaited = names?.includes(name) ?? true;
    if (isAwaited && !(service && hasRolledItselfBack(service)))
      throw overtaken(name, service ? 'changed' : 'removed');
  }
}

/** Services that don't exist are left out, because they may have been removed a moment ago. */
function scenesOf(view: View, wait: Wait, deployment: StackDeployment | undefined, now: number): Scene[] {
  const { stack, services: names, since, goal, askedAtMs } = wait;
  const isOfDeployment = deployment && (wait.deployment !== undefined || goal === undefined);
  const starts = [since, isOfDeployment ? deployment.DeployedAt : undefined].flatMap((time) => time ?? []);
  const sinceMs = starts.length > 0 ? Math.max(...starts.map(Date.parse)) : askedAtMs;
  // Other commands only ask what runs, and must not take a new task for a broken one.
  const revisions = (wait.deployment !== undefined && deployment?.Watched) || [];
  const watched = new Set(revisions.map((id) => view.get('revision', id)?.ServiceID));
  if (stack !== undefined)
    return servicesOfStack(view, stack)
      .filter((service) => names?.includes(nameInStack(stack, service.Spec)) ?? true)
      .sort((left, right) => left.Spec.Name.localeCompare(right.Spec.Name))
      .map((service) => sceneOf(view, service, { now, sinceMs, isWatched: watched.has(service.ID) }));
  return (names ?? []).flatMap((name) => {
    const [id = '', slot] = name.split('/');
    const service = view.get('service', asId<ServiceId>(id));
    if (!service) return [];
    // A quick update may have failed and been rolled back before the request arrived.
    const changedAt = goal === 'converged' ? service.Private.History?.at(-1)?.At : undefined;
    const times = { now, sinceMs: changedAt ? Math.min(sinceMs, Date.parse(changedAt)) : sinceMs };
    return sceneOf(view, service, times, slot === undefined ? undefined : Number(slot));
  });
}

function serviceProgress({ scene, state, idle, missing, fault }: Judgement, wait: Wait): ServiceProgress {
  const { service, replicas } = scene;
  const { ID, Spec, UpdateStatus, PreviousSpec } = service;
  const explained = missing.find((replica) => whyMissing(scene, replica));
  // An update that waits for a dependency has no new task yet.
  const ofUpdate =
    isRollingOut(service) && unmetDependencies(scene.view, service, 'update').length > 0
      ? UpdateStatus?.Message
      : undefined;
  // Undoing one service of a stack would leave mixed versions.
  const canUndo = fault?.kind === 'update-paused' && UpdateStatus?.State === 'paused' && PreviousSpec;
  const undo = canUndo ? [{ Text: 'to undo', Command: `${shoal} service rollback ${Spec.Name}` }] : [];
  const outputOf = (replica: Replica | undefined) => replica && explainingTask(replica)?.Status.Output;
  const replicaProgress = (replica: Replica, isDone: boolean) => ({
    Name: typeof replica.place === 'number' ? `${replica.place}/${replicas.length}` : nodeName(replica.place),
    TaskID: replica.task?.ID,
    State: replica.task?.Status.State,
    IsDone: isDone,
    Reason: isDone ? undefined : withOutput(whyMissing(scene, replica) ?? '', outputOf(replica)) || undefined,
  });
  const listed = replicas.length <= wait.mostReplicas ? replicas : [];
  const unfinished = new Set(missing);
  return {
    ID,
    Name: Spec.Name,
    NameInStack: wait.stack && nameInStack(wait.stack, Spec),
    State: state,
    Idle: idle,
    Fault: fault?.kind,
    Reason: fault?.reason ?? (explained && whyMissing(scene, explained)) ?? ofUpdate,
    Advice: [...(fault?.advice ?? []), ...undo],
    TaskID: fault?.task?.ID,
    Output: fault?.task ? fault.task.Status.Output : outputOf(explained),
    Done: replicas.length - missing.length,
    Exited: replicas.filter(hasExited).length,
    Total: replicas.length,
    IsJob: service.JobStatus !== undefined,
    IsRollingBack: UpdateStatus?.State === 'rollback_started',
    Replicas: listed.map((replica) => replicaProgress(replica, !unfinished.has(replica))),
  };
}

/** A rollback may have stopped the failed task already, and then only the task's history has the output. */
function withCheckOutput(
  view: View,
  service: ServiceProgress,
  deployment?: DeploymentProgress,
): ServiceProgress {
  const outcome = deployment?.Outcome;
  if (service.Output || outcome?.State !== 'failed' || outcome.Service !== service.Name) return service;
  const moments = view.get('task', outcome.TaskID)?.Private.History;
  return { ...service, Output: moments?.findLast(({ Output }) => Output)?.Output };
}

/** A service that has failed the awaited deployment has failed the wait too, even if it runs at the moment. For `started`, it is enough that it has started. */
function withOutcome(service: ServiceProgress, wait: Wait, deployment?: DeploymentProgress): ServiceProgress {
  const isConcerned = wait.goal === 'healthy' || (wait.goal === 'started' && service.State !== 'ready');
  const outcome = isConcerned && wait.deployment !== undefined ? deployment?.Outcome : undefined;
  if (outcome?.State !== 'failed' || outcome.Service !== service.Name) return service;
  // The pause of the update is only the consequence of that failure.
  if (service.State === 'failed' && service.Fault !== 'update-failed') return service;
  const Advice = outcome.Advice ? [{ Text: outcome.Advice }] : service.Advice;
  return { ...service, State: 'failed', Reason: outcome.Reason, Advice };
}

function stateOfServices(services: readonly ServiceProgress[], { goal }: Wait): ProgressState {
  // An operation on volumes reports on all its services, and a deploy ends at its first failure.
  const order = goal === 'restarted' ? (['waiting', 'failed'] as const) : (['failed', 'waiting'] as const);
  return order.find((state) => services.some(({ State }) => State === state)) ?? 'ready';
}
