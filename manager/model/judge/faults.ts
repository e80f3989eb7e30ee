/** Finds what has gone wrong with a service. Whether a fault is a failure is up to `judge.ts`. Pure. */
import type { Remedy } from '../../../proto/api/problems.ts';
import type { FaultKind } from '../../../proto/api/progress.ts';
import { blockingProblem, whyUnpublished } from '../../../proto/networks/node-problems.ts';
import { addressedPorts } from '../../../proto/networks/port-addresses.ts';
import { isIngressPort } from '../../../proto/networks/published-ports.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import type { RestartPolicy, Service, Task } from '../../../proto/objects/objects.ts';
import { isPaused, isRollingOut } from '../../../proto/objects/service.ts';
import { hasRunningContainer, isActive } from '../../../proto/objects/task-state.ts';
import { readOnly } from '../../../proto/problems/remedies.ts';
import { routesOf } from '../../../proto/routes/route.ts';
import { projectServiceLabel } from '../../../proto/syntax/host-directory.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { counted } from '../../../proto/syntax/wording.ts';
import { stackByLabel } from '../kinds/kind.ts';
import { dependentsOf } from '../services/dependencies.ts';
import { dirtyTest } from '../services/dirty-task.ts';
import { earlyEndOf } from '../services/ended-runs.ts';
import {
  begunAtMs,
  endedByItself,
  failuresWith,
  isIntendedExit,
  lostSince,
  neverRan,
  runsPeriodically,
} from '../services/failures.ts';
import { hasClosedPort, reportingRouteServers, routePortsOf, unservedPorts } from '../services/readiness.ts';
import { runs, type SlotState, slotStates } from '../services/slot-states.ts';
import { failureActionOf } from '../services/update-style.ts';
import { isRecent } from '../stored-time.ts';
import type { View } from '../view.ts';
import {
  crashesOf,
  downNodeOf,
  hasExited,
  isDone,
  type Replica,
  type Scene,
  whyMissing,
} from './replicas.ts';

/** One exit may be bad luck, such as a database that wasn't up yet. A deploy takes notice of the second. */
const exitsOfDeploy = 2;
/** The list of problems, which sends notifications, waits for one more. */
const exitsOfLoop = 3;
/** A task must outlast twice its predecessor's run by this much before its crash loop is over. */
const loopMarginMs = 10_000;

export interface Fault {
  readonly reason: string;
  /** The task whose log may show the cause. */
  readonly task?: Task | undefined;
  readonly advice?: readonly Remedy[];
}

export const faultFinders: Record<FaultKind, (scene: Scene) => Fault | undefined> = {
  stopped: ({ service }) => service.IsStopped && stopped(service),
  unhealthy,
  'update-paused': updatePaused,
  'update-failed': updateFailed,
  'rolled-back': rolledBack,
  'gave-up': gaveUp,
  'stays-down': staysDown,
  'cannot-start': cannotStart,
  'hook-failed': hookFailed,
  exited,
  'keeps-exiting': keepsExiting,
  'closed-port': closedPort,
  'closed-auth-port': closedAuthPort,
  unreachable,
  blocked,
};

function firstOf<T>(replicas: readonly Replica[], find: (replica: Replica) => T | undefined): T | undefined {
  for (const replica of replicas) {
    const found = find(replica);
    if (found !== undefined) return found;
  }
  return undefined;
}

function logsRemedy({ Spec: { Name, Labels } }: Service): Remedy {
  const inProject = Labels[projectServiceLabel];
  return readOnly(
    'to see its logs',
    inProject ? `${shoal} compose logs ${inProject}` : `${shoal} service logs ${Name}`,
  );
}

function stopped({ Spec }: Service): Fault {
  const advice = [{ Text: 'to start it', Command: `${shoal} service start ${Spec.Name}` }];
  return { reason: 'the service is stopped', advice };
}

/** Such an update is reported when its rollback has ended. */
function willRollItselfBack(service: Service): boolean {
  return isRollingOut(service) && service.Spec.UpdateConfig?.FailureAction === 'rollback';
}

/** As with Compose, only the exit code of a job counts, because its image may have a health check for a server. */
function unhealthy({ view, service, replicas }: Scene): Fault | undefined {
  if (service.JobStatus || willRollItselfBack(service)) return undefined;
  const isUnhealthy = (task: Task) => isActive(task) && task.Status.IsUnhealthy && !downNodeOf(view, task);
  const task = firstOf(replicas, ({ tasks }) => tasks.find(isUnhealthy));
  if (!task) return undefined;
  const Text =
    'the container keeps running, and gets no traffic until it is healthy. If it only starts slowly, raise start_period in its healthcheck';
  return {
    reason: task.Status.Err ?? 'its health check fails',
    task,
    advice: [{ Text }, logsRemedy(service)],
  };
}

function updatePaused({ view, service }: Scene): Fault | undefined {
  if (!isPaused(service)) return undefined;
  const { State, Message } = service.UpdateStatus!;
  // The other wording is Docker's.
  const reason =
    failureActionOf(service) === 'judge'
      ? Message
      : `service ${State === 'paused' ? 'update' : 'rollback'} paused: ${Message}`;
  return { reason, task: view.get('task', service.Private.PausedBy) };
}

function updateFailed(scene: Scene): Fault | undefined {
  const fault = isHarmlessPause(scene) ? undefined : updatePaused(scene);
  return (
    fault && {
      ...fault,
      advice: [
        {
          Text: 'correct the service and deploy it again, or repeat the deploy once its new tasks have recovered',
        },
      ],
    }
  );
}

/** If the update has reached every replica, its pause leaves nothing undone. It then counts only if a crash since the change has caused it. */
function isHarmlessPause({ view, service, replicas, sinceMs }: Scene): boolean {
  if (!replicas.every(({ slot, tasks }) => slot && tasks.includes(slot.task))) return false;
  const pausedBy = view.get('task', service.Private.PausedBy);
  return (
    Date.parse(service.UpdateStatus?.StartedAt ?? '') < sinceMs ||
    (pausedBy !== undefined && isIntendedExit(service, pausedBy)) ||
    replicas.some(({ task }) => task?.Status.IsUnhealthy)
  );
}

/** Whether the replicas that an update has reached have worked for a while, whatever has paused it. */
export function hasUpdateRecovered(scene: Pick<Scene, 'view' | 'service' | 'now'>): boolean {
  const { view, service, now } = scene;
  const isDirty = dirtyTest(view, service);
  const updated = slotStates(view, service).filter(({ tasks }) => tasks.some((task) => !isDirty(task)));
  const lasts = ({ Private }: Task) => !isRecent(Private.RunningSince ?? now, loopMarginMs, now);
  const answers = (task: Task) => runs(view, task) && !refusesConnections(scene, task);
  const works = (slot: SlotState) =>
    answers(slot.task) && !isDirty(slot.task) && lasts(slot.task) && !isLooping(scene, slot);
  return updated.length > 0 && updated.every(works);
}

/** Only the failure action `rollback` leaves a service without a previous spec. */
export function hasRolledItselfBack({ UpdateStatus, PreviousSpec }: Service): boolean {
  return !PreviousSpec && UpdateStatus?.State.startsWith('rollback') === true;
}

function rolledBack({ view, service, sinceMs }: Scene): Fault | undefined {
  const { State, StartedAt = '', Message } = service.UpdateStatus ?? {};
  if (State !== 'rollback_completed' || !hasRolledItselfBack(service) || Date.parse(StartedAt) < sinceMs)
    return undefined;
  return { reason: `service rolled back: ${Message}`, task: view.get('task', service.Private.PausedBy) };
}

export function policyOf(view: View, task: Task): RestartPolicy {
  return view.get('revision', task.RevisionID)?.Spec.TaskTemplate.RestartPolicy ?? {};
}

/** Returns the part of the restart policy because of which a slot gets no further task. */
export function refusingPolicy(view: View, { task, isFinished }: SlotState): string | undefined {
  if (!isFinished) return undefined;
  const { Condition, MaxAttempts } = policyOf(view, task);
  if (Condition === 'none' || (Condition === 'on-failure' && task.Status.State === 'complete'))
    return `its restart condition is ${Condition}`;
  if (!MaxAttempts || !endedByItself(task)) return undefined;
  return `its restart policy allows ${counted(MaxAttempts, 'attempt')}`;
}

/** No replica can change any more, and one is missing. The fault has a task if that has failed since the change. */
function staysDown(scene: Scene): Fault | undefined {
  const { view, service, replicas, sinceMs } = scene;
  const missing = replicas.filter((replica) => !isDone(scene, replica));
  if (missing.length === 0) return undefined;
  const end = earlyEndOf(service);
  if (end) {
    const task = end.At >= sinceMs ? firstOf(missing, ({ slot }) => slot?.task) : undefined;
    return { reason: end.Reason, task, advice: [logsRemedy(service)] };
  }
  if (!missing.every((replica) => hasExited(replica) && refusingPolicy(view, replica.slot!)))
    return undefined;
  const cause = firstOf(missing, (replica) => whyMissing(scene, replica));
  const count = `${missing.length} of ${replicas.length} tasks`;
  return {
    reason: `${count} exited and will not be restarted because of the restart policy${cause ? `: ${cause}` : ''}`,
    task: missing.find(({ task }) => endedByItself(task!) && (task!.Private.EndedAt ?? 0) >= sinceMs)?.task,
    advice: cause ? [] : [readOnly('to see its tasks', `${shoal} service ps ${service.Spec.Name}`)],
  };
}

/** A replica's program has failed since the change, and nothing starts it again. A job, and an update that tolerates failures, first try all replicas. */
function gaveUp(scene: Scene): Fault | undefined {
  const { service, replicas } = scene;
  const advice = [
    {
      Text: 'if it exits while another service starts, give it a restart policy, or let it depend on that service with the condition service_healthy',
    },
  ];
  const ofAll = staysDown(scene);
  if (ofAll?.task) return service.JobStatus ? ofAll : { ...ofAll, advice };
  if (service.JobStatus || failureActionOf(service) !== 'judge') return undefined;
  const task = firstOf(replicas, (replica) => {
    const crash = crashesOf(scene, replica).at(-1);
    const isFinal = crash && crash === replica.tasks.at(-1) && !isActive(crash);
    return isFinal && !crash.Private.IsRestartRequested ? crash : undefined;
  });
  if (!task) return undefined;
  const reason = `a task exited and will not be restarted because of the restart policy: ${failuresWith(task).Last.Text}`;
  return { reason, task, advice };
}

/** A task that a node couldn't start is tried once more, perhaps on another node. Tasks from before the change may fail for a cause that is gone. */
function cannotStart(scene: Scene): Fault | undefined {
  const { view, service, replicas, sinceMs } = scene;
  if (willRollItselfBack(service)) return undefined;
  const task = firstOf(replicas, (replica) => {
    const failed = replica.tasks.findLast((task) => neverRan(task) && begunAtMs(task) >= sinceMs);
    if (!failed || isDone(scene, replica) || replica.tasks.some(hasRunningContainer)) return undefined;
    const isSecondTry = failed.Private.Avoids !== undefined || failed.Private.Failures !== undefined;
    return isSecondTry || refusingPolicy(view, replica.slot!) ? failed : undefined;
  });
  return task && { reason: failuresWith(task).Last.Text, task };
}

/** As with Compose, only the command that has started the container fails. */
function hookFailed({ replicas, sinceMs }: Scene): Fault | undefined {
  const task = firstOf(replicas, ({ tasks }) =>
    tasks.find((task) => task.Status.HasFailedHook && begunAtMs(task) >= sinceMs),
  );
  const Text = 'the container keeps running, and runs its hooks again when it is restarted';
  return task && { reason: task.Status.Err ?? 'a post_start hook has failed', task, advice: [{ Text }] };
}

function exited(scene: Scene): Fault | undefined {
  const task = firstOf(scene.replicas, (replica) => crashesOf(scene, replica)[0]);
  return task && { reason: failuresWith(task).Last.Text, task };
}

export function hasExitedRepeatedly(scene: Scene, replica: Replica): boolean {
  return crashesOf(scene, replica).length >= exitsOfDeploy;
}

/** An update may have its own failure action. */
function keepsExiting(scene: Scene): Fault | undefined {
  const { service, replicas } = scene;
  if (isRollingOut(service) && failureActionOf(service) !== 'judge') return undefined;
  const isDown = (replica: Replica) => !isDone(scene, replica) && !replica.tasks.some(hasRunningContainer);
  const replica = replicas.find((replica) => isDown(replica) && hasExitedRepeatedly(scene, replica));
  const task = replica && crashesOf(scene, replica).at(-1);
  if (!task) return undefined;
  const reason = `it keeps exiting (${task.Status.Err ?? 'with 0'})`;
  return { reason, task, advice: [{ Text: remedyForExits(scene, task) }, logsRemedy(service)] };
}

function remedyForExits({ view, service }: Scene, { Status }: Task): string {
  if (Status.State === 'complete') return 'if it is meant to end, use the restart policy on-failure';
  const cannotBeNeeded = [service, ...dependentsOf(view, service)].map(({ ID }) => ID);
  const stack = view.find('service', 'stack', stackByLabel(service) ?? '');
  return stack.every(({ ID }) => cannotBeNeeded.includes(ID))
    ? 'correct the cause that its log shows, and deploy again'
    : 'if it exits while another service starts, give that service a health check, and depend on it with the condition service_healthy';
}

/** Whether a slot is in a crash loop, whenever that began. The loop is over once a task has run more than twice as long as the previous task. */
export function isLooping(
  { view, service, now }: Pick<Scene, 'view' | 'service' | 'now'>,
  { task, failures, isFinished }: SlotState,
): boolean {
  if (isFinished || !failures || failures.Count < exitsOfLoop || failures.Last.State === 'rejected')
    return false;
  if (failures.Last.State === 'complete' && runsPeriodically(service)) return false;
  // A node's first restarts follow each other within a second, as they do while a database starts.
  if (task.Private.Exits && isRecent(failures.Since, loopMarginMs, task.Private.Exits.at(-1)!.At))
    return false;
  if (task.DesiredState === 'complete' && task.Status.State === 'complete') return false;
  if (runs(view, task))
    return isRecent(task.Private.RunningSince ?? now, 2 * failures.Last.RanMs + loopMarginMs, now);
  // A task that can't be placed, or whose node is down, has a different problem than a crash loop.
  return endedByItself(task) || (!task.Status.Err && lostSince(view, task.NodeID) === undefined);
}

function refusesConnections({ view, service }: Pick<Scene, 'view' | 'service'>, task: Task): boolean {
  return hasClosedPort(view, task) || unservedPorts(service, task).length > 0;
}

/** Returns the task that has refused connections for the longest time. */
function closedPort({ view, service, replicas, isWatched }: Scene): Fault | undefined {
  if (!isWatched) return undefined;
  const [task] = replicas
    .flatMap(({ tasks }) => tasks.filter((task) => isActive(task) && runs(view, task)))
    .filter((task) => refusesConnections({ view, service }, task))
    .sort((left, right) => (left.Private.RunningSince ?? 0) - (right.Private.RunningSince ?? 0));
  if (!task) return undefined;
  const isRouted = hasClosedPort(view, task);
  const wanted = isRouted ? routePortsOf(service.Spec) : unservedPorts(service, task);
  const reason = isRouted
    ? `it refuses connections on the port of its route (${wanted.join(' or ')})`
    : `it does not listen on ${wanted.join(' and ')}, to which its published port leads`;
  return {
    reason,
    task,
    advice: [{ Text: remedyForPorts(task, wanted, isRouted ? 'the route' : '`ports`') }],
  };
}

/** All nodes must agree, because one node's firewall may be the cause. */
function closedAuthPort({ view, service, isWatched }: Scene): Fault | undefined {
  if (!isWatched || !routesOf(service.Spec.Labels).some(({ auth }) => auth)) return undefined;
  const reports = reportingRouteServers(view).map(({ RouteServer }) =>
    RouteServer!.Problems.find(
      ({ Cause, Service }) => Cause === 'auth-port' && Service === service.Spec.Name,
    ),
  );
  const [report] = reports;
  if (!report || reports.includes(undefined)) return undefined;
  return { reason: report.Message, advice: report.Remedy ? [{ Text: report.Remedy }] : [] };
}

function remedyForPorts({ Status }: Task, wanted: readonly number[], setting: string): string {
  const { Ports = [], LoopbackPorts = [] } = Status.Listening ?? {};
  if (wanted.some((port) => LoopbackPorts.includes(port)))
    return 'it listens only on localhost, so make it listen on 0.0.0.0';
  const others = Ports.filter((port) => !wanted.includes(port));
  return others.length > 0
    ? `it listens on ${others.join(' and ')}, so correct ${setting} or the program. If it opens the port later, give it a health check of that port, with a start_period`
    : `if it only starts slowly, give it a health check of that port, with a start_period. Otherwise correct ${setting} or the program`;
}

/** The tasks run on a network that does not work, or no node can publish one of the ports. */
function unreachable(scene: Scene): Fault | undefined {
  const { view, service, replicas } = scene;
  if (service.JobStatus || !replicas.every((replica) => isDone(scene, replica))) return undefined;
  const onNode = firstOf(replicas, ({ task }) => {
    const node = task?.Status.State === 'running' ? view.get('node', task.NodeID) : undefined;
    const attached = (task?.NetworksAttachments ?? []).map(({ NetworkID }) => NetworkID);
    const problem = node && blockingProblem(node, attached);
    return problem && `on node ${nodeName(node)}, ${problem.Message}`;
  });
  const networks = (service.Endpoint.VirtualIPs ?? []).map(({ NetworkID }) => NetworkID);
  const [unpublished] = addressedPorts(service)
    .filter(isIngressPort)
    .flatMap((port) => whyUnpublished(view.list('node'), service.ID, port, networks) ?? []);
  const cause = onNode ?? unpublished;
  return cause ? { reason: `the tasks are running, but ${cause}` } : undefined;
}

/** No missing replica can start without the user's help. The scheduler may not have noticed yet that an operation on a volume has ended. */
function blocked(scene: Scene): Fault | undefined {
  const missing = scene.replicas.filter((replica) => !isDone(scene, replica) && !replica.slot?.isFilled);
  const isBlocked = (replica: Replica) => {
    const task = replica.slot?.task;
    if (!task) return false;
    const { State, Err, AwaitedVolume } = task.Status;
    const hasNoNode = State === 'pending' && Err !== undefined && AwaitedVolume === undefined;
    return hasNoNode || hasExited(replica) || downNodeOf(scene.view, task) !== undefined;
  };
  if (missing.length === 0 || !missing.every(isBlocked)) return undefined;
  return { reason: firstOf(missing, (replica) => whyMissing(scene, replica)) ?? 'its task has ended' };
}
