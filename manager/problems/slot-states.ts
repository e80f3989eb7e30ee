/** What the slots of a service are doing, as far as problems depend on it. Pure. */

import type { Failures, Service, Task } from '../../proto/objects/objects.ts';
import { compareTaskStates, isTerminal } from '../../proto/objects/task-state.ts';
import { matchesConstraints, parseConstraints } from '../../proto/options/placement-constraint.ts';
import { groupBy } from '../../proto/runtime/grouping.ts';
import { waitsOnFullNetwork } from '../model/networks/address-supply.ts';
import { clusterAttachments, hasAddresses } from '../model/networks/network-attachment.ts';
import { failuresWith } from '../model/services/failures.ts';
import type { View } from '../model/view.ts';

export interface SlotState {
  /** One of its tasks runs on a node that is not down; in a job, it may also have completed. */
  readonly isFilled: boolean;
  /** Its newest task that is to run, or else the one that was last. */
  readonly task: Task;
  /** No task is to run, so the restart policy has allowed no other. */
  readonly isFinished: boolean;
  /** Including the end of `task`, if it has ended by itself. */
  readonly failures: Failures | undefined;
  /** Since when it has not been filled. */
  readonly emptySinceMs: number;
}

/** Without the slots that are being removed, and those of a global service on nodes that get no task. */
export function slotStates(view: View, service: Service): SlotState[] {
  const iteration = service.JobStatus?.JobIteration.Index;
  const tasks = view
    .find('task', 'service', service.ID)
    .filter((task) => task.DesiredState !== 'remove' && task.JobIteration?.Index === iteration);
  const states = [...groupBy(tasks, (task) => task.Slot ?? task.NodeID).values()].map((slot) =>
    stateOf(view, slot, iteration !== undefined),
  );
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
  const active = tasks.findLast(({ DesiredState }) => DesiredState !== 'shutdown');
  const task = active ?? tasks.reduce((last, one) => (retiredAtMs(one) >= retiredAtMs(last) ? one : last));
  const isFilled = tasks.some((one) => runs(view, one) || (isJob && one.Status.State === 'complete'));
  const hasFailed = endedByItself(task) && !(isJob && isFilled);
  const failures = hasFailed ? failuresWith(task) : task.Private.Failures;
  const emptySinceMs = isFilled ? Number.NaN : emptySince(view, tasks, failures);
  return { isFilled, task, isFinished: active === undefined, failures, emptySinceMs };
}

function emptySince(view: View, tasks: readonly Task[], failures: Failures | undefined): number {
  const stops = tasks.flatMap(({ NodeID, Status, Private }) => {
    if (Private.RunningSince === undefined) return [];
    // A task that was lost with its node ends only when the node is back.
    const lostAt = isTerminal(Status.State) ? undefined : view.get('node', NodeID)?.Private.DownSince;
    return Math.min(
      ...[Private.EndedAt, Private.RetiredAt, lostAt].map((at) => at ?? Number.POSITIVE_INFINITY),
    );
  });
  const createdMs = Date.parse(tasks[0]!.CreatedAt);
  const stoppedMs = Math.max(...stops.filter(Number.isFinite));
  return Number.isFinite(stoppedMs) ? stoppedMs : Math.min(createdMs, failures?.DownSince ?? createdMs);
}

function retiredAtMs({ Private }: Task): number {
  return Private.RetiredAt ?? 0;
}

export function runs(view: View, { Status, NodeID }: Task): boolean {
  return Status.State === 'running' && view.get('node', NodeID)?.Status.State !== 'down';
}

export function endedByItself({ Status: { State } }: Task): boolean {
  return State === 'complete' || State === 'failed' || State === 'rejected';
}

/** Whether a node is starting the task because a user asked for it, and nothing has gone wrong so far. */
export function isStartingAsAsked(view: View, { Status, NodeID, Private }: Task): boolean {
  if (Status.Err || Private.Cause === 'failure' || Private.Cause === 'node') return false;
  const isOnItsWay = compareTaskStates(Status.State, 'assigned') >= 0 && !isTerminal(Status.State);
  return isOnItsWay && view.get('node', NodeID)?.Status.State !== 'down';
}

export function lacksAddress(view: View, task: Task): boolean {
  if (!task.Status.Err || compareTaskStates(task.Status.State, 'assigned') >= 0) return false;
  const spec = view.get('revision', task.RevisionID)?.Spec;
  return (
    waitsOnFullNetwork(view, task) ||
    (spec !== undefined && !hasAddresses(task, clusterAttachments(view, spec)))
  );
}
