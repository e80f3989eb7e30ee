/** Derives from the stored objects what a task waits for, or what went wrong, as text for users. A task that runs normally has no such text. */

import { blockingProblem } from '../../proto/networks/node-problems.ts';
import { nodeName } from '../../proto/objects/node.ts';
import type { Service, Task } from '../../proto/objects/objects.ts';
import { isRollingOut } from '../../proto/objects/service.ts';
import {
  isActive,
  isAssigned,
  isLive,
  isStopping,
  isTerminal,
  taskStates,
} from '../../proto/objects/task-state.ts';
import { maxReplicasOf } from '../../proto/options/cluster-settings.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { clusterAttachments, hasAddresses } from './networks/network-attachment.ts';
import { startingDependencies, unmetDependencies } from './services/dependencies.ts';
import { finishesOnDrain } from './services/drained-jobs.ts';
import { memoryKillNote } from './services/failures.ts';
import { taskToResume } from './services/kept-containers.ts';
import { worksUnobserved } from './services/kept-tasks.ts';
import { whyAwaited } from './services/never-twice.ts';
import { graceMsOf } from './services/stop-grace.ts';
import { isRecent, timestamp } from './stored-time.ts';
import { slotKey } from './tables.ts';
import { nodeNameById, type View } from './view.ts';
import { volumeOnNodeOf } from './volumes/location.ts';
import { ownerDown } from './volumes/wait-reasons.ts';

/**
 * The reason for a task's state:
 *
 * - `none`: the task runs as desired, or ended as it should.
 * - `step`: the managers or the node have to act next. That is normal for a moment, and a problem only when it lasts.
 * - `cause`: says what the task waits for, or what went wrong.
 */
export type Reason =
  | { readonly kind: 'none' }
  | { readonly kind: 'step'; readonly by: 'managers' | 'node'; readonly text: string }
  | { readonly kind: 'cause'; readonly text: string };

const none: Reason = { kind: 'none' };

/** Agents' messages that only name the current step, without saying what delays it. */
const stepWords: ReadonlySet<string> = new Set([...taskStates, 'prepared', 'started', '']);

/** The reason as text; empty for a task that runs as desired, or ended as it should. */
export function explainTask(view: View, task: Task, now: number): string {
  const reason = explain(view, task, now);
  return reason.kind === 'none' ? '' : reason.text;
}

/** Returns the reason for a task's state. `now` is in ms since the epoch. */
export function explain(view: View, task: Task, now: number): Reason {
  const { State, Err, Message } = task.Status;
  if (isTerminal(State)) return endReason(view, task);
  const unresponsive = unresponsiveNodeReason(view, task);
  if (unresponsive !== undefined) return cause(unresponsive);
  if (!isActive(task)) return cause(stoppingReason(view, task));
  if (Err) return cause(Err);
  const delayed = task.DesiredState === 'ready' ? startDelayReason(view, task, now) : undefined;
  switch (State) {
    case 'running': {
      const problem = drainReason(view, task, now) ?? limitReason(view, task) ?? nodeProblem(view, task);
      const text = problem || pullWarning(view, task);
      return text ? cause(text) : none;
    }
    case 'new':
    case 'pending':
      return delayed === undefined
        ? { kind: 'step', by: 'managers', text: pendingReason(view, task) }
        : cause(delayed);
    case 'assigned':
    case 'accepted':
      // The node doesn't get such a task.
      if (delayed !== undefined && taskToResume(view, task)) return cause(delayed);
      return waitingForNode(view, task, 'accept the task');
    case 'preparing':
      return preparingReason(view, task);
    case 'ready':
      if (delayed !== undefined) return cause(delayed);
      return task.DesiredState === 'ready'
        ? { kind: 'step', by: 'managers', text: 'waiting for the managers to start the task' }
        : waitingForNode(view, task, 'start it');
    default:
      return stepWords.has(Message) ? waitingForNode(view, task, 'start its container') : cause(Message);
  }
}

/** The warning no longer applies once the service names the digest of the image that the task runs. */
function pullWarning(view: View, { ServiceID, Status }: Task): string | undefined {
  if (Status.PullWarning === undefined) return undefined;
  const [, digest = ''] =
    view.get('service', ServiceID)?.Spec.TaskTemplate.ContainerSpec.Image.split('@') ?? [];
  return Status.ImageDigests?.includes(digest) ? undefined : Status.PullWarning;
}

function preparingReason(view: View, task: Task): Reason {
  const problem = networkProblem(view, task);
  if (problem !== undefined) return cause(`on node ${nodeNameById(view, task.NodeID)}, ${problem}`);
  return stepWords.has(task.Status.Message)
    ? waitingForNode(view, task, 'prepare its networks, files and container')
    : cause(`${task.Status.Message} since ${task.Status.Timestamp}`);
}

/** Why one of the task's networks does not work on its node. */
function networkProblem(view: View, { NodeID, NetworksAttachments = [] }: Task): string | undefined {
  const node = view.get('node', NodeID);
  if (!node?.Problems?.length) return undefined;
  const networks = NetworksAttachments.map(({ NetworkID }) => NetworkID);
  return blockingProblem(node, networks)?.Message;
}

export function cause(text: string): Reason {
  return { kind: 'cause', text };
}

function waitingForNode(view: View, task: Task, step: string): Reason {
  const text = `waiting for node ${nodeNameById(view, task.NodeID)} to ${step} since ${task.Status.Timestamp}`;
  return { kind: 'step', by: 'node', text };
}

function endReason(view: View, { ServiceID, JobIteration, Status: { State, Err } }: Task): Reason {
  if (Err) return cause(Err);
  const end = JobIteration && State === 'shutdown' && view.get('service', ServiceID)?.Private.EarlyEnd;
  if (end && end.Iteration === JobIteration.Index) return cause(end.Reason);
  if (State !== 'failed' && State !== 'rejected' && State !== 'orphaned') return none;
  return { kind: 'step', by: 'node', text: `${State}, and its node reported no reason` };
}

/** Works like explainTask, but for task lists: returns an empty string for a step that has only just begun. */
export function reasonForList(view: View, task: Task, now: number): string {
  if (task.Status.Err) return task.Status.Err;
  const isQuick = isRecent(Date.parse(task.Status.Timestamp), quickStepMs, now);
  const isSlowStart = task.Status.State === 'starting' && !stepWords.has(task.Status.Message);
  const waits = task.DesiredState === 'ready' || isSlowStart;
  const isSteady = task.Status.State === 'running' && task.DesiredState === 'running';
  return isQuick && !waits && !isSteady ? '' : explainTask(view, task, now) || memoryKillNote(task, now);
}

const quickStepMs = 1_000;

/** Returns the problem that the task's node reports for the service. The task still runs, but some clients can't reach it. */
function nodeProblem(view: View, task: Task): string {
  const isAttached = (id: string | undefined) =>
    task.NetworksAttachments?.some((one) => one.NetworkID === id);
  const problems = view.get('node', task.NodeID)?.Problems ?? [];
  const problem = problems.find((one) => one.ServiceID === task.ServiceID || isAttached(one.NetworkID));
  return networkProblem(view, task) ?? problem?.Message ?? '';
}

/** Explains why a service has fewer tasks than requested: the service was stored before the cluster's limit was set. */
export function explainLimit(view: View, { Spec: { Mode } }: Service): string | undefined {
  const { Replicated, ReplicatedJob } = Mode;
  const wanted = Replicated?.Replicas ?? ReplicatedJob?.TotalCompletions ?? 1;
  const limit = maxReplicasOf(view.cluster()?.Spec);
  if (wanted <= limit) return undefined;
  return `it asks for ${wanted} tasks, and the cluster allows ${limit} per service: no more are created (scale it down, or raise the limit with "${shoal} swarm update --max-replicas <count>")`;
}

/** Attaches explainLimit's text to the task in the last allowed slot, because a task list has no row for tasks that were never created. */
function limitReason(view: View, { ServiceID, Slot }: Task): string | undefined {
  const service = Slot === maxReplicasOf(view.cluster()?.Spec) && view.get('service', ServiceID);
  return service ? explainLimit(view, service) : undefined;
}

/** Returns all nodes' problems with a service. Nodes without its tasks count too, because every node serves published ports. */
export function problemsWith(view: View, service: Service): string[] {
  return view
    .list('node')
    .filter((node) => node.Status.State !== 'down')
    .flatMap((node) =>
      (node.Problems ?? [])
        .filter(({ ServiceID }) => ServiceID === service.ID)
        .map(({ Message }) => `on node ${nodeName(node)}, ${Message}`),
    );
}

/** Explains a task's state when its node does not respond. */
function unresponsiveNodeReason(view: View, task: Task): string | undefined {
  if (task.NodeID === undefined || !isAssigned(task)) return undefined;
  const node = view.get('node', task.NodeID);
  if (!node) return `node ${task.NodeID} was removed`;
  const { State, RestartingUntil } = node.Status;
  if (State === 'ready') return undefined;
  const volume = State === 'down' && isActive(task) && volumeOnNodeOf(view, task);
  if (volume) return ownerDown(view, volume, node);
  const since = node.Private.DownSince;
  const words = since === undefined ? '' : ` (silent since ${timestamp(since)})`;
  const wish = isActive(task) ? 'to answer' : 'to confirm that the task has stopped';
  const awaited = whyAwaited(view, task, node);
  if (awaited) return `node ${nodeName(node)} is down${words}: ${awaited}`;
  const state = RestartingUntil
    ? `its daemon is restarting, and its tasks stay there until ${RestartingUntil} unless its host is lost`
    : `it is ${State}${words}${worksUnobserved(view, task) ? ', but its host answers, so the task stays' : ''}`;
  return `waiting for node ${nodeName(node)} ${wish}: ${state}`;
}

function stoppingReason(view: View, task: Task): string {
  const since = task.Private.RetiredAt;
  const why = task.Private.History?.findLast((moment) => moment.Desired === task.DesiredState)?.Text;
  const order = why ? ` (${why})` : '';
  return `stopping${order}: waiting for the task to exit within its stop grace period of ${graceMsOf(specOf(view, task)) / 1000} s${since === undefined ? '' : ` since ${timestamp(since)}`}`;
}

/** Why a task with the desired state `ready` is not started yet. */
function startDelayReason(view: View, task: Task, now: number): string | undefined {
  const startAt = task.Private.StartAt ?? 0;
  if (startAt > now) return `waiting for its restart delay until ${timestamp(startAt)}`;
  const others = view.find('task', 'slot', slotKey(task)).filter((other) => other.ID !== task.ID);
  const before = others.find(isStopping);
  if (before) {
    return `waiting for task ${before.ID}, which it replaces, to stop on node ${nodeNameById(view, before.NodeID)}`;
  }
  const service = view.get('service', task.ServiceID);
  if (!service) return undefined;
  const isMove = others.some((other) => other.Status.State === 'running' && isOnDrainedNode(view, other));
  return (isMove ? startingDependencies(view, service) : unmetDependencies(view, service))[0];
}

function isOnDrainedNode(view: View, task: Task): boolean {
  return view.get('node', task.NodeID)?.Spec.Availability === 'drain';
}

/** What a task on a drained node waits for before it leaves; undefined for tasks on other nodes. */
function drainReason(view: View, task: Task, now: number): string | undefined {
  const service = isOnDrainedNode(view, task) ? view.get('service', task.ServiceID) : undefined;
  if (!service) return undefined;
  const drained = `node ${nodeNameById(view, task.NodeID)} is drained`;
  if (finishesOnDrain(view, task))
    return `${drained}; the job finishes there first, unless you run "${shoal} node drain --now ${nodeNameById(view, task.NodeID)}"`;
  const slot = view.find('task', 'slot', slotKey(task));
  const later = slot.slice(slot.findIndex((other) => other.ID === task.ID) + 1);
  const next = later.findLast(isLive);
  if (next) {
    const reason = explain(view, next, now);
    const why = reason.kind === 'none' ? '' : `: ${reason.text}`;
    return `${drained}; task ${next.ID} will replace this task and is ${next.Status.State}${why}`;
  }
  if (isRollingOut(service))
    return `${drained}; the task will move with the update of its service: ${service.UpdateStatus?.Message}`;
  const failed = later.findLast(({ Status }) => Status.State === 'failed' || Status.State === 'rejected');
  if (failed) {
    return `${drained}; task ${failed.ID} was meant to replace this task and ${failed.Status.State}: ${failed.Status.Err || 'its node reported no reason'}`;
  }
  const { Parallelism = 1 } = service.Spec.UpdateConfig ?? {};
  const turn =
    Parallelism > 0
      ? `its turn: the service moves ${Parallelism} of its tasks at a time`
      : 'the managers to replace the task';
  return `${drained}; waiting for ${turn}`;
}

function pendingReason(view: View, task: Task): string {
  const spec = specOf(view, task);
  if (spec && !hasAddresses(task, clusterAttachments(view, spec))) {
    return 'waiting for an address on each of its networks';
  }
  return 'waiting for the scheduler to find a node';
}

function specOf(view: View, task: Task) {
  return view.get('revision', task.RevisionID)?.Spec ?? view.get('service', task.ServiceID)?.Spec;
}
