/**
 * Helpers for the tasks of a slot. A slot is a number in a replicated service, and a node in a global service. It has a history
 * of earlier tasks and at most one active task, or two during a replacement.
 */
import type { Service, Task } from '../../../proto/objects/objects.ts';
import { isActive, isTerminal } from '../../../proto/objects/task-state.ts';
import { slotKey } from '../../model/tables.ts';

export interface Slot {
  /** The slot's key, in the format of slotKey in model/tables.ts. */
  readonly key: string;
  readonly place: Pick<Task, 'Slot' | 'NodeID'>;
  /** The slot's tasks, in order of creation. */
  readonly tasks: readonly Task[];
}

/** The final desired state of a service's tasks. */
export function goalState(service: Service): 'running' | 'complete' {
  return service.JobStatus ? 'complete' : 'running';
}

/** Whether a task belongs to its service's current iteration. Only jobs have several iterations. */
export function isOfIteration(service: Service, task: Task): boolean {
  return !service.JobStatus || task.JobIteration?.Index === service.JobStatus.JobIteration.Index;
}

export function isServing(task: Task): boolean {
  return isActive(task) && task.Status.State === 'running';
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

/** Returns the slot's serving task, or else its newest active task. */
function mainTask(slot: Slot): Task | undefined {
  const active = slot.tasks.filter(isActive);
  return active.find(isServing) ?? active.at(-1);
}

/**
 * Sorts slots so that scaling down removes them from the end, by SwarmKit's rule. The order of removal is:
 * 1. slots without a task on a node
 * 2. slots on nodes with the most tasks of the service, so that the tasks stay spread
 * 3. slots that don't serve
 * 4. the newest slots, which have the highest numbers
 */
export function scaleDownOrder(slots: readonly Slot[]): Slot[] {
  const rows = slots.map((slot) => ({ slot, task: mainTask(slot) }));
  const serves = (task: Task | undefined) => Number(task !== undefined && isServing(task));
  rows.sort((a, b) => serves(b.task) - serves(a.task) || (a.slot.place.Slot ?? 0) - (b.slot.place.Slot ?? 0));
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
