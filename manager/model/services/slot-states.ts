/** Summarizes the state of a service's slots for the judge of deploys and for the problem rules. Pure. */

import type { Failures, Service, Task } from '../../../proto/objects/objects.ts';
import { compareTaskStates, currentTask, isActive, isTerminal } from '../../../proto/objects/task-state.ts';
import { matchesConstraints, parseConstraints } from '../../../proto/options/placement-constraint.ts';
import { waitsOnFullNetwork } from '../networks/address-supply.ts';
import { clusterAttachments, hasAddresses } from '../networks/network-attachment.ts';
import { isRecent } from '../stored-time.ts';
import type { View } from '../view.ts';
import { begunAtMs, endedByItself, failuresWith, lostSince, notRunningSince } from './failures.ts';

/** A task that a user started may take this long to pull its image and become healthy. */
export const longestStartMs = 5 * 60_000;

export interface SlotState {
  /** Whether a task of the slot runs on a node whose engine responds. In a job, a completed task counts too. */
  readonly isFilled: boolean;
  /** The slot's tasks, oldest first. */
  readonly tasks: readonly Task[];
  /** The slot's current task. */
  readonly task: Task;
  /** Whether no task of the slot is meant to run, because the restart policy allowed no further task. */
  readonly isFinished: boolean;
  /** The slot's failures, including the exit of `task` if that task ended by itself. */
  readonly failures: Failures | undefined;
  /** When the slot became empty. For a filled slot, this is the last time that it became empty. */
  readonly emptySinceMs: number;
}

/** Omits slots that are being removed. */
export function allSlotStates(view: View, service: Service): SlotState[] {
  const iteration = service.JobStatus?.JobIteration.Index;
  const tasks = view
    .find('task', 'service', service.ID)
    .filter((task) => task.DesiredState !== 'remove' && task.JobIteration?.Index === iteration);
  return [...Map.groupBy(tasks, (task) => task.Slot ?? task.NodeID).values()].map((slot) =>
    stateOf(view, slot, iteration !== undefined),
  );
}

/** Also omits the slots of a global service on nodes that get no task. */
export function slotStates(view: View, service: Service): SlotState[] {
  const states = allSlotStates(view, service);
  if (!service.Spec.Mode.Global && !service.Spec.Mode.GlobalJob) return states;
  const constraints = parseConstraints(service.Spec.TaskTemplate.Placement?.Constraints);
  return states.filter(({ task, isFinished }) => {
    if (!isFinished) return true;
    const node = view.get('node', task.NodeID);
    const isUsable = node?.Spec.Availability === 'active' && node.Status.State !== 'down';
    return isUsable && endedByItself(task) && matchesConstraints(constraints, node);
  });
}

function stateOf(view: View, tasks: readonly Task[], isJob: boolean): SlotState {
  const task = currentTask(tasks)!;
  const isFilled = tasks.some((one) => runs(view, one) || (isJob && one.Status.State === 'complete'));
  const hasFailed = endedByItself(task) && !(isJob && isFilled);
  const failures = hasFailed ? failuresWith(task) : task.Private.Failures;
  const stops = tasks.map((one) => (one.Private.RunningSince && notRunningSince(view, one)) || 0);
  const emptySinceMs = Math.max(task.Private.EmptySince ?? begunAtMs(task), ...stops);
  return { isFilled, tasks, task, isFinished: !isActive(task), failures, emptySinceMs };
}

/** Returns since when the service has continuously had at least one empty slot; undefined while all slots are filled. */
export function lackingSince(slots: readonly SlotState[]): number | undefined {
  if (slots.every(({ isFilled }) => isFilled)) return undefined;
  const gaps = slots.map(({ isFilled, task, emptySinceMs }) => ({
    fromMs: emptySinceMs,
    untilMs: isFilled ? (task.Private.RunningSince ?? 0) : Number.MAX_VALUE,
  }));
  return gaps
    .sort((left, right) => right.untilMs - left.untilMs)
    .reduce(
      (sinceMs, { fromMs, untilMs }) => (untilMs >= sinceMs ? Math.min(sinceMs, fromMs) : sinceMs),
      Number.MAX_VALUE,
    );
}

export function runs(view: View, { Status, NodeID }: Task): boolean {
  return Status.State === 'running' && lostSince(view, NodeID) === undefined;
}

/** Whether the task is starting because a user asked for it, and nothing has gone wrong so far. */
export function isStartingAsAsked(view: View, task: Task, now: number): boolean {
  const { Status, NodeID, Private } = task;
  const hasGoneWrong =
    Status.Err || Status.Setbacks || Private.Cause === 'failure' || Private.Cause === 'node';
  if (hasGoneWrong || isTerminal(Status.State)) return false;
  return lostSince(view, NodeID) === undefined && isRecent(begunAtMs(task), longestStartMs, now);
}

export function lacksAddress(view: View, task: Task): boolean {
  if (!task.Status.Err || compareTaskStates(task.Status.State, 'assigned') >= 0) return false;
  const spec = view.get('revision', task.RevisionID)?.Spec;
  return (
    waitsOnFullNetwork(view, task) ||
    (spec !== undefined && !hasAddresses(task, clusterAttachments(view, spec)))
  );
}
