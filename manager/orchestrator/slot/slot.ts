/**
 * The tasks of a slot. A slot is a number for a replicated service and a node for a global one. It has at most one
 * active task, or two while one replaces the other, and a history of earlier ones.
 */
import type { Service, Task } from '../../../proto/objects/objects.ts';
import { compareTaskStates, isTerminal } from '../../../proto/objects/task-state.ts';
import { slotKey } from '../../model/tables.ts';
import { mayHaveStarted } from '../../model/volumes/last-use.ts';

export interface Slot {
  /** As slotKey of model/tables.ts. */
  readonly key: string;
  readonly place: Pick<Task, 'Slot' | 'NodeID'>;
  /** In order of creation. */
  readonly tasks: readonly Task[];
}

/** Whether the task is to run, now or later. For a job also: whether it counts as completed. */
export function isActive(task: Task): boolean {
  return task.DesiredState !== 'shutdown' && task.DesiredState !== 'remove';
}

/** The final desired state of a service's tasks. */
export function goalState(service: Service): 'running' | 'complete' {
  return service.JobStatus ? 'complete' : 'running';
}

/** Whether a task belongs to the present iteration of its service. Only jobs have several. */
export function isOfIteration(service: Service, task: Task): boolean {
  return !service.JobStatus || task.JobIteration?.Index === service.JobStatus.JobIteration.Index;
}

/** Whether this task serves. */
export function isServing(task: Task): boolean {
  return isActive(task) && task.Status.State === 'running';
}

/** Whether the task was, or may have been, sent to a node's agent. */
export function isAssigned(task: Task): boolean {
  return compareTaskStates(task.Status.State, 'assigned') >= 0;
}

/**
 * The task that was active last, which decides the state of a slot without an active one. Tasks that are to be
 * removed don't count.
 */
export function lastActiveTask(tasks: readonly Task[]): Task | undefined {
  let last: Task | undefined;
  for (const task of tasks) {
    if (task.DesiredState === 'remove') continue;
    if (last === undefined || retiredAtMs(task) >= retiredAtMs(last)) last = task;
  }
  return last;
}

/** Of the tasks whose program has been started, the task that was active last. */
export function lastStartedTask(tasks: readonly Task[]): Task | undefined {
  return lastActiveTask(
    tasks.filter((task) => compareTaskStates(task.Status.State, 'starting') >= 0 && mayHaveStarted(task)),
  );
}

function retiredAtMs(task: Task): number {
  return task.Private.RetiredAt ?? Number.POSITIVE_INFINITY;
}

/** When a task was created, in ms since the epoch. */
export function createdAtMs(task: Task): number {
  return Date.parse(task.CreatedAt);
}

/** Whether an update or rollback of the service was paused because of failures. */
export function isPaused(service: Service): boolean {
  const state = service.UpdateStatus?.State;
  return state === 'paused' || state === 'rollback_paused';
}

/** The slots of a replicated service's tasks, in the order of their numbers. */
export function slotsOf(tasks: readonly Task[]): Slot[] {
  const slots = new Map<number, { key: string; place: { Slot: number }; tasks: Task[] }>();
  for (const task of tasks) {
    if (task.Slot === undefined) continue;
    const slot = slots.get(task.Slot);
    if (slot) slot.tasks.push(task);
    else slots.set(task.Slot, { key: slotKey(task), place: { Slot: task.Slot }, tasks: [task] });
  }
  return [...slots.values()].sort((left, right) => left.place.Slot - right.place.Slot);
}

/** The slot's main task: the serving one, else the newest active one. */
function mainTask(slot: Slot): Task | undefined {
  const active = slot.tasks.filter(isActive);
  return active.find(isServing) ?? active.at(-1);
}

/**
 * Sorts slots in the order in which scaling down keeps them, by SwarmKit's rule. Removed first are slots without a
 * task on a node, then those whose node has more of the service than others, so that the tasks stay spread, then
 * those that do not serve, then the newest, which have the highest numbers.
 */
export function scaleDownOrder(slots: readonly Slot[]): Slot[] {
  const rows = slots.map((slot) => ({ slot, task: mainTask(slot) }));
  rows.sort((left, right) => {
    const byServing = Number(serves(right.task)) - Number(serves(left.task));
    return byServing || (left.slot.place.Slot ?? 0) - (right.slot.place.Slot ?? 0);
  });
  const seen = new Map<string, number>();
  const ranked = rows.map(({ slot, task }) => {
    if (!task?.NodeID || isTerminal(task.Status.State)) return { slot, rank: Number.POSITIVE_INFINITY };
    const rank = (seen.get(task.NodeID) ?? 0) + 1;
    seen.set(task.NodeID, rank);
    return { slot, rank };
  });
  ranked.sort((left, right) => (left.rank === right.rank ? 0 : left.rank - right.rank));
  return ranked.map(({ slot }) => slot);
}

function serves(task: Task | undefined): boolean {
  return task !== undefined && isServing(task);
}
