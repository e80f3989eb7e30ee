/**
 * Computes a service's progress: which slots are up to date, what blocks the other slots, and whether the service can still converge. In: the service,
 * its tasks and the nodes. Out: the progress. Pure.
 */

import { blockingProblem, whyUnpublished } from '../../proto/networks/node-problems.ts';
import { addressedPorts } from '../../proto/networks/port-addresses.ts';
import { isIngressPort } from '../../proto/networks/published-ports.ts';
import { nodeName } from '../../proto/objects/node.ts';
import type { ClusterNode, Service } from '../../proto/objects/objects.ts';
import { isRollingOut, stoppedText } from '../../proto/objects/service.ts';
import { currentTask, isActive, isLive, isTerminal, taskStateRank } from '../../proto/objects/task-state.ts';
import { matchesConstraints, parseConstraints } from '../../proto/options/placement-constraint.ts';
import { groupBy } from '../../proto/runtime/grouping.ts';
import type { ListedTask } from './task-table.ts';

/** A slot, or a node of a global service. */
export interface SlotProgress {
  /** The slot's display name, such as `1/3`, or a node's name for a global service. */
  readonly name: string;
  /** The slot's current task, considering only tasks that match the service's current spec. */
  readonly task: ListedTask | undefined;
  readonly isDone: boolean;
  /** Why the slot isn't running, according to its newest or its previous task. */
  readonly problem: string | undefined;
}

export interface ServiceProgress {
  readonly slots: readonly SlotProgress[];
  readonly done: number;
  readonly total: number;
  /** Why the service will not converge, such as `update paused: …`. */
  readonly failure: string | undefined;
  /** The command that undoes an update that has failed. */
  readonly undoCommand?: string;
  /** Whether an update or a rollback is in progress. */
  readonly isRolling: boolean;
  readonly isJob: boolean;
  readonly isStopped?: true;
  /** The rollback that is in progress or completed, with its reason. */
  readonly rollback: { readonly isOver: boolean; readonly message: string } | undefined;
}

/**
 * Computes a service's progress. `current` are the up-to-date tasks, and `all` are all its tasks. The slots of a global service
 * are the eligible nodes, including nodes without a task yet.
 */
export function serviceProgress(
  service: Service,
  current: readonly ListedTask[],
  all: readonly ListedTask[],
  nodes: readonly ClusterNode[],
): ServiceProgress {
  const { Global, GlobalJob, ReplicatedJob } = service.Spec.Mode;
  const isGlobal = (Global ?? GlobalJob) !== undefined;
  const isPresent = (task: ListedTask) =>
    !service.JobStatus || task.JobIteration?.Index === service.JobStatus.JobIteration.Index;
  const keyOf = (task: ListedTask) => String(task.Slot ?? (ReplicatedJob ? 0 : (task.NodeID ?? '')));
  // A service may return to an earlier spec. The old tasks with that spec are then up to date, although others have replaced them.
  const active = currentBySlot(all.filter(isActive), keyOf);
  const isReplaced = (task: ListedTask) =>
    !isActive(task) && task.CreatedAt < (active.get(keyOf(task))?.CreatedAt ?? '');
  const newest = currentBySlot(
    current.filter((task) => isPresent(task) && !isReplaced(task)),
    keyOf,
  );
  // An error from before a task that has run no longer explains anything.
  const recent = new Set(
    [...tasksBySlot(all, keyOf).values()].flatMap((slot) =>
      slot.slice(slot.findLastIndex(hasRun) + 1).map(({ ID }) => ID),
    ),
  );
  const isRecent = (task: ListedTask) => isPresent(task) && recent.has(task.ID);
  const history = currentBySlot(
    all.filter((task) => isRecent(task) && errorOf(task) !== undefined),
    keyOf,
  );
  const failures = currentBySlot(
    current.filter((task) => isRecent(task) && hasFailed(task)),
    keyOf,
  );
  const keys = isGlobal ? eligibleNodes(service, nodes, newest) : slotNumbers(service, newest);
  const names = new Map<string, string>(nodes.map((node) => [node.ID, node.Description.Hostname]));
  const down = nodes.filter(({ Status }) => Status.State === 'down');
  const slots = keys.map((key): SlotProgress => {
    const task = newest.get(key);
    const lost = lostReason(task, down);
    const isDone = task !== undefined && lost === undefined && isDoneSlot(service, task);
    const sources = [isStarting(task) ? failures.get(key) : undefined, task, history.get(key)];
    return {
      name: isGlobal ? (names.get(key) ?? key) : `${ReplicatedJob ? Number(key) + 1 : key}/${keys.length}`,
      task,
      isDone,
      problem: isDone ? undefined : (lost ?? sources.map((one) => one && errorOf(one)).find(Boolean)),
    };
  });
  return {
    slots,
    done: slots.filter((slot) => slot.isDone).length,
    total: slots.length,
    failure: failureOf(service) ?? endFailure(slots),
    ...(service.UpdateStatus?.State === 'paused' &&
      service.PreviousSpec && { undoCommand: `shoal service rollback ${service.Spec.Name}` }),
    isRolling: isRollingOut(service),
    isJob: service.JobStatus !== undefined,
    ...(service.IsStopped && { isStopped: true }),
    rollback: rollbackOf(service),
  };
}

/**
 * Returns a note if the task's node is down, which the task's last known state doesn't show. Returns undefined when the node is up or the task has
 * ended.
 */
export function lostReason(task: ListedTask | undefined, nodes: readonly ClusterNode[]): string | undefined {
  const node =
    task && !isTerminal(task.Status.State) ? nodes.find(({ ID }) => ID === task.NodeID) : undefined;
  return node?.Status.State === 'down' ? `node ${nodeName(node)} is down` : undefined;
}

/** How long a command waits for a node's problem to end. Managers may store a task's start before the end of the problem that delayed it. */
export const problemWaitMs = 3_000;

/** Returns the node problem that makes a running service unreachable, or undefined when the nodes report no such problem. */
export function whyUnreachable(
  service: Service,
  progress: ServiceProgress,
  nodes: readonly ClusterNode[],
): string | undefined {
  const networks = (service.Endpoint.VirtualIPs ?? []).map(({ NetworkID }) => NetworkID);
  for (const { task } of progress.slots) {
    const node =
      task?.Status.State === 'running' && task.Status.Err && nodes.find(({ ID }) => ID === task.NodeID);
    if (!node) continue;
    const attached = (task.NetworksAttachments ?? []).map(({ Network }) => Network.ID);
    const problem = blockingProblem(node, attached);
    if (problem) return `the tasks are running, but on node ${nodeName(node)}, ${problem.Message}`;
  }
  const reason = addressedPorts(service)
    .filter(isIngressPort)
    .map((port) => whyUnpublished(nodes, service.ID, port, networks))
    .find((one) => one !== undefined);
  return reason && `the tasks are running, but ${reason}`;
}

/** The tasks of each slot or node in order of creation, without the tasks that are to be removed. */
export function tasksBySlot<Key>(
  tasks: readonly ListedTask[],
  keyOf: (task: ListedTask) => Key,
): Map<Key, ListedTask[]> {
  const slots = groupBy(
    tasks.filter(({ DesiredState }) => DesiredState !== 'remove'),
    keyOf,
  );
  for (const slot of slots.values()) slot.sort((a, b) => a.CreatedAt.localeCompare(b.CreatedAt));
  return slots;
}

function hasRun(task: ListedTask): boolean {
  const { State, ContainerStatus } = task.Status;
  return taskStateRank[State] >= taskStateRank.running && !!ContainerStatus?.ContainerID && !errorOf(task);
}

function currentBySlot(
  tasks: readonly ListedTask[],
  keyOf: (task: ListedTask) => string,
): Map<string, ListedTask> {
  return new Map([...tasksBySlot(tasks, keyOf)].map(([key, slot]) => [key, currentTask(slot)!]));
}

/** Returns a slot number for each replica: the slots that have tasks, and new numbers for the remaining replicas. */
function slotNumbers(service: Service, newest: ReadonlyMap<string, ListedTask>): string[] {
  const job = service.Spec.Mode.ReplicatedJob;
  if (job) return Array.from({ length: job.TotalCompletions ?? 1 }, (_, slot) => String(slot));
  const replicas = service.Spec.Mode.Replicated?.Replicas ?? 1;
  const held = [...newest].filter(([, task]) => isActive(task) || isTerminal(task.Status.State));
  const live = held.filter(([, task]) => isActive(task)).map(([key]) => key);
  const ended = held.filter(([, task]) => !isActive(task)).map(([key]) => key);
  const keys = new Set([...live, ...ended].slice(0, replicas));
  for (let slot = 1; keys.size < replicas; slot += 1) keys.add(String(slot));
  return [...keys].sort((a, b) => Number(a) - Number(b));
}

/** The nodes for a global service: ready, active (or paused with a task already), and matching its constraints. */
function eligibleNodes(
  service: Service,
  nodes: readonly ClusterNode[],
  newest: ReadonlyMap<string, ListedTask>,
): string[] {
  const constraints = parseConstraints(service.Spec.TaskTemplate.Placement?.Constraints);
  // Constraints compare the current role. The API does not return it, so the desired role stands in.
  return nodes
    .filter((node) => node.Status.State === 'ready')
    .filter(
      (node) =>
        node.Spec.Availability === 'active' ||
        (node.Spec.Availability === 'pause' && isLive(newest.get(node.ID))),
    )
    .filter((node) => matchesConstraints(constraints, { ...node, Private: { Role: node.Spec.Role } }))
    .sort((a, b) => a.Description.Hostname.localeCompare(b.Description.Hostname))
    .map((node) => node.ID);
}

/** Whether the slot has reached its goal: its task is running, or has completed and will not be restarted. */
function isDoneSlot(service: Service, task: ListedTask): boolean {
  if (service.JobStatus) return task.Status.State === 'complete';
  if (task.Status.State === 'running') return isActive(task);
  const condition = service.Spec.TaskTemplate.RestartPolicy?.Condition ?? 'any';
  return task.Status.State === 'complete' && condition !== 'any';
}

/** Whether the slot's task has ended and the restart policy allows no further task. */
function hasFailedForGood(slot: SlotProgress): boolean {
  const { task } = slot;
  return task !== undefined && !slot.isDone && !isActive(task) && isTerminal(task.Status.State);
}

/** Returns the error message if no slot can change any more and at least one slot has failed. */
function endFailure(slots: readonly SlotProgress[]): string | undefined {
  const failed = slots.filter(hasFailedForGood);
  if (failed.length === 0 || !slots.every((slot) => slot.isDone || hasFailedForGood(slot))) return undefined;
  const reason = failed.map((slot) => slot.problem).find((problem) => problem !== undefined);
  const count = `${failed.length} of ${slots.length} tasks`;
  return `${count} exited and will not be restarted because of the restart policy: ${reason ?? 'see `shoal service ps`'}`;
}

/** Whether a task has a node but isn't running yet. Such a task's message only names the next step, so the previous failure is shown instead. */
function isStarting(task: ListedTask | undefined): boolean {
  return (
    task !== undefined &&
    task.Status.State !== 'pending' &&
    taskStateRank[task.Status.State] < taskStateRank.running
  );
}

function hasFailed(task: ListedTask): boolean {
  return isTerminal(task.Status.State) && errorOf(task) !== undefined;
}

function errorOf(task: ListedTask): string | undefined {
  return task.Status.Err || undefined;
}

function rollbackOf(service: Service): ServiceProgress['rollback'] {
  const status = service.UpdateStatus;
  if (status?.State !== 'rollback_started' && status?.State !== 'rollback_completed') return undefined;
  return { isOver: status.State === 'rollback_completed', message: status.Message };
}

function failureOf(service: Service): string | undefined {
  if (service.IsStopped) return stoppedText(service);
  const status = service.UpdateStatus;
  if (status?.State === 'paused') return `service update paused: ${status.Message}`;
  if (status?.State === 'rollback_paused') return `service rollback paused: ${status.Message}`;
  return undefined;
}
