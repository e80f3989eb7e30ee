/**
 * Gracefully moves the tasks of a replicated service that must leave their nodes (disruption.ts). The service's update
 * parallelism limits how many slots move at once. With start-first, the old task stops when the new task serves. With stop-first,
 * the old task stops when the new task is prepared, and the new task waits for that (slot-repair.ts does both). When no node has
 * resources for the new task, a drained node is emptied anyway after a delay.
 */

import type { Task } from '../../proto/objects/objects.ts';
import { isPaused, isRollingOut } from '../../proto/objects/service.ts';
import { isActive } from '../../proto/objects/task-state.ts';
import { pendingReboot } from '../../proto/options/reboot.ts';
import { serviceOption } from '../../proto/options/service-options.ts';
import type { Change } from '../model/change.ts';
import { earlier, nothing, type Reconciliation, reconciliation } from '../model/reconciler-interface.ts';
import { begunAtMs, endedByItself } from '../model/services/failures.ts';
import { slotsAtATime } from './batching.ts';
import { drainReason, isToMove, moveOrder } from './slot/disruption.ts';
import { createTask, type ServiceContext, stopTask } from './slot/service-context.ts';
import { isServing } from './slot/slot.ts';
import { awaitsStop, type SlotRepair } from './slot/slot-repair.ts';

/**
 * How long a task on a drained node keeps serving when no node can run its replacement. The wait is limited because, as in
 * Docker, a drained node must become empty. With an explicit `shoal.drain=start-first` there is no limit.
 */
export const drainPatienceMs = 10_000;

/** Decides the next moves from the state of the service's slots. */
export function relocate(context: ServiceContext, plans: readonly SlotRepair[]): Reconciliation {
  const leaving = plans.filter((plan) => plan.slot.tasks.some((task) => drainReason(context, task)));
  if (leaving.length === 0) return nothing;
  const { Parallelism = 1 } = context.service.Spec.UpdateConfig ?? {};
  const parallelism = Parallelism > 0 ? Parallelism : Number.POSITIVE_INFINITY;
  const waits = plans.map((plan) => waitOf(context, plan)).filter((wait) => wait !== undefined);
  const hasExpiredMove = waits.some((wait) => wait.isForMove && wait.endsAt <= context.now);
  const expired = waits.filter((wait) => hasExpiredMove || wait.endsAt <= context.now);
  const movingCount = plans.filter(
    (plan) => isMoving(context, plan) && !expired.some((wait) => wait.plan === plan && !wait.serving),
  ).length;
  const moves = leaving
    .map((plan) => ({ plan, task: movableTask(context, plan) }))
    .filter(({ task }) => task !== undefined)
    .slice(0, Math.min(slotsAtATime, Math.max(0, parallelism - movingCount)))
    .map(({ plan, task }) => move(context, plan, task!));
  const ends = waits.filter((wait) => !expired.includes(wait)).map((wait) => wait.endsAt);
  return reconciliation(
    [...expired.flatMap((wait) => endWait(context, wait)), ...moves],
    ends.reduce<number | undefined>(earlier, undefined),
  );
}

/** A slot whose next task is unschedulable. */
interface Wait {
  readonly plan: SlotRepair;
  /** The task that serves until the next task takes over; undefined when no task serves. */
  readonly serving: Task | undefined;
  readonly next: Task;
  /** Whether the next task replaces a task that must leave its node. */
  readonly isForMove: boolean;
  /** When the wait ends, in ms since the epoch. */
  readonly endsAt: number;
}

function waitOf(context: ServiceContext, plan: SlotRepair): Wait | undefined {
  const active = plan.slot.tasks.filter(isActive);
  const next = active.find((task) => task.Status.State === 'pending' && task.Status.Err);
  const serving = active.find((task) => drainReason(context, task) !== undefined);
  if (next === undefined || plan.changes.length > 0) return undefined;
  const isForMove = next.Private.Cause === 'move' || serving !== undefined;
  return { plan, serving, next, isForMove, endsAt: begunAtMs(next) + drainPatienceMs };
}

/** Stops waiting for an unschedulable replacement. The old task is stopped if its node is drained, and kept if the move was only for rebalancing. */
function endWait(context: ServiceContext, { serving, next }: Wait): Change[] {
  const node = serving && context.view.get('node', serving.NodeID);
  if (!serving || !node) return [];
  if (node.Spec.Availability !== 'drain') {
    const { Move: _, ...Private } = serving.Private;
    return [{ op: 'update', kind: 'task', object: { ...serving, Private } }];
  }
  if (serviceOption(context.service.Spec.Labels, 'drain') === 'start-first') return [];
  // `shoal node reboot` stops such tasks itself, once the other tasks have moved.
  if (pendingReboot(node.Spec)) return [];
  const why = `${drainReason(context, serving)}, and no other node can run it: ${next.Status.Err}`;
  return [stopTask(context, serving, why)];
}

/** Whether the slot is being moved. A move lasts until the new task serves. */
function isMoving({ view }: ServiceContext, { slot }: SlotRepair): boolean {
  const active = slot.tasks.filter(isActive);
  if (active.every(isServing) && active.length === 1) return false;
  return (
    active.some((task) => task.Private.Cause === 'move') || slot.tasks.some((task) => isToMove(view, task))
  );
}

/** Returns the slot's task if that task can be moved now. */
function movableTask(context: ServiceContext, plan: SlotRepair): Task | undefined {
  const { service } = context;
  const { tasks } = plan.slot;
  const active = tasks.filter(isActive);
  const [task] = active;
  if (task === undefined || active.length > 1 || plan.changes.length > 0) return undefined;
  // Outdated tasks are moved by the rolling update. With stop-first, an update and a move at the same time would stop
  // too many tasks.
  const belongsToUpdate = context.isDirty(task) || moveOrder(context, task) === 'stop-first';
  if (belongsToUpdate && (isRollingOut(service) || (context.isDirty(task) && !isPaused(service))))
    return undefined;
  const later = tasks.slice(tasks.indexOf(task) + 1);
  const hasFailed = later.some((other) => other.Private.Cause === 'move' && endedByItself(other));
  return hasFailed ? undefined : task;
}

function move(context: ServiceContext, { slot }: SlotRepair, task: Task): Change {
  const why = drainReason(context, task) ?? 'it is moved to another node';
  return createTask(context, slot.place, {
    replaces: task.ID,
    takesOver: moveOrder(context, task) === 'stop-first' ? task.ID : undefined,
    cause: 'move',
    avoids: task.Private.Move?.Avoids,
    waits: awaitsStop(context, slot),
    reason: `takes over from task ${task.ID}: ${why}`,
  });
}
