/**
 * Decides whether a task must leave its node. It leaves at once when the node is lost or drained with `at-once`. It leaves
 * gracefully, once a replacement serves, when the node is drained normally or the task is moved.
 */

import { nodeDrainLabel, nodeName } from '../../../proto/objects/node.ts';
import type { ClusterNode, Task } from '../../../proto/objects/objects.ts';
import { isAssigned } from '../../../proto/objects/task-state.ts';
import { runsOnlyOnce } from '../../../proto/options/restarts.ts';
import { type DrainOrder, serviceOption } from '../../../proto/options/service-options.ts';
import { finishesOnDrain } from '../../model/services/drained-jobs.ts';
import { mustStopFirst } from '../../model/services/never-twice.ts';
import { separationOf } from '../../model/services/sidecar-placement.ts';
import { modeName } from '../../model/tables.ts';
import type { View } from '../../model/view.ts';
import { placedSpec } from '../../model/volumes/directories.ts';
import { toleratedUntil } from './partition-policy.ts';
import { constraintProblem, nodeProblem, type ServiceContext, specOf } from './service-context.ts';
import { isServing } from './slot.ts';

/**
 * Returns whether tasks leave a drained node start-first or stop-first. The service's label decides, or else its update order.
 * Without either, a service with several replicas uses start-first, because it is designed to run several tasks, and a service
 * with one replica uses stop-first.
 */
function drainOrder(context: ServiceContext): DrainOrder {
  const { service } = context;
  return requestedOrder(context) ?? service.Spec.UpdateConfig?.Order ?? defaultOrder(context);
}

/**
 * Returns the order for moving a task to a better node. This is drainOrder, except that a service with several replicas uses start-first whatever its
 * update order is. Such a move is optional, and clients set the update order to stop-first by default.
 */
export function moveOrder(context: ServiceContext, task: Task): DrainOrder {
  const isDrain = context.view.get('node', task.NodeID)?.Spec.Availability === 'drain';
  // A task that can't be reached is replaced as a lost task is, and must keep running in case that verdict is wrong.
  const isUnreachable = task.Private.Move?.Avoids !== undefined;
  if (isDrain || (defaultOrder(context) === 'stop-first' && !isUnreachable)) return drainOrder(context);
  return requestedOrder(context) ?? 'start-first';
}

function requestedOrder({ view, service }: ServiceContext): DrainOrder | undefined {
  const requested = serviceOption(service.Spec.Labels, 'drain');
  return requested !== 'at-once' && mustStopFirst(view, service) ? 'stop-first' : requested;
}

function defaultOrder({ service }: ServiceContext): DrainOrder {
  return (service.Spec.Mode.Replicated?.Replicas ?? 1) > 1 ? 'start-first' : 'stop-first';
}

/**
 * Returns the reason, for users, why a serving task must leave its node gracefully. Undefined when the task may stay or must stop
 * at once.
 */
export function drainReason(context: ServiceContext, task: Task): string | undefined {
  if (!isServing(task) || modeName(context.service.Spec.Mode) !== 'Replicated') return undefined;
  const node = context.view.get('node', task.NodeID);
  if (!node || node.Status.State === 'down' || task.Private.Eviction) return undefined;
  if (node.Spec.Availability !== 'drain') return task.Private.Move?.Reason;
  if (runsOnlyOnce({ ...specOf(context, task), Labels: context.service.Spec.Labels })) return undefined;
  const isAtOnce = drainOrder(context) === 'at-once' || node.Spec.Labels[nodeDrainLabel] === 'at-once';
  return isAtOnce ? undefined : `node ${nodeName(node)} is drained`;
}

/**
 * Returns why a task can't stay on its node at all, as text for users, or undefined when it can stay. A violated constraint counts only if the task's
 * own revision violates it too, which means that the node changed. If the spec changed instead, the rolling update moves the task.
 */
export function lossReason(context: ServiceContext, task: Task): string | undefined {
  if (task.NodeID === undefined) return undefined;
  const node = context.view.get('node', task.NodeID);
  if (node && isTolerated(context, task, node)) return undefined;
  const problem = nodeProblem(node, task.NodeID) ?? task.Private.Eviction?.Reason;
  if (problem !== undefined || node === undefined) return problem;
  const separation = separationOf(context.view, context.service, specOf(context, task), node);
  if (separation || !constraintProblem(node, context.service.Spec)) return separation;
  return constraintProblem(node, placedSpec(context.view, task.ServiceID, specOf(context, task)));
}

/** Whether a task is marked for a move, or is on a drained node. */
export function isToMove(view: View, task: Task): boolean {
  return task.Private.Move !== undefined || view.get('node', task.NodeID)?.Spec.Availability === 'drain';
}

/** Whether a task is lost: its node is down, or its engine counts as lost. */
export function isLostWith(task: Task, { Status, Private }: ClusterNode): boolean {
  const isEngineLost = Private.EngineDownSince !== undefined && task.Private.Eviction?.isUnreachable === true;
  return isAssigned(task) && (Status.State === 'down' || isEngineLost);
}

/** Whether a task is kept for now although its node has a problem. */
function isTolerated(context: ServiceContext, task: Task, node: ClusterNode): boolean {
  if (toleratedUntil(context, task, node) !== undefined) return true;
  if (context.leavesLost && isLostWith(task, node)) return true;
  if (node.Spec.Availability !== 'drain') return false;
  return finishesOnDrain(context.view, task) || drainReason(context, task) !== undefined;
}
