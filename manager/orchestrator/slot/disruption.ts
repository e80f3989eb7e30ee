/**
 * Decides whether a task has to leave its node: at once (the node is lost, or drained at once), or in an orderly way,
 * when another task serves in its place (the node is drained, or the task is moved).
 */

import { nodeName } from '../../../proto/objects/node.ts';
import type { ClusterNode, Task } from '../../../proto/objects/objects.ts';
import { type DrainOrder, serviceOption } from '../../../proto/options/service-options.ts';
import { modeName } from '../../model/tables.ts';
import { placedSpec } from '../../model/volumes/directories.ts';
import { mustStopFirst, toleratedUntil } from './partition-policy.ts';
import { constraintProblem, nodeProblem, type ServiceContext, specOf } from './service-context.ts';
import { isAssigned, isServing } from './slot.ts';

/** Label of a node. With the value `at-once` all its tasks stop at once when it is drained. */
const nodeDrainLabel = 'shoal.drain';

/**
 * The order in which a service's tasks leave a drained node: that of its label, else that of its updates. Without
 * either, a service with several replicas starts the new task first, because it is designed to run more than one; a
 * service with one replica stops the old one first.
 */
function drainOrder(context: ServiceContext): DrainOrder {
  const { service } = context;
  return requestedOrder(context) ?? service.Spec.UpdateConfig?.Order ?? defaultOrder(context);
}

/**
 * The order in which a task moves to a better node. It is that of drainOrder, but several replicas start the new task
 * first whatever their update order is (clients write stop-first there by default), because nothing forces the move.
 */
export function moveOrder(context: ServiceContext, task: Task): DrainOrder {
  const isDrain = context.view.get('node', task.NodeID)?.Spec.Availability === 'drain';
  if (isDrain || defaultOrder(context) === 'stop-first') return drainOrder(context);
  return requestedOrder(context) ?? 'start-first';
}

function requestedOrder({ service }: ServiceContext): DrainOrder | undefined {
  const requested = serviceOption(service.Spec.Labels, 'drain');
  return requested !== 'at-once' && mustStopFirst(service) ? 'stop-first' : requested;
}

function defaultOrder({ service }: ServiceContext): DrainOrder {
  return (service.Spec.Mode.Replicated?.Replicas ?? 1) > 1 ? 'start-first' : 'stop-first';
}

/**
 * The reason for users why a serving task has to leave its node in an orderly way; undefined when it may stay or has
 * to stop at once.
 */
export function drainReason(context: ServiceContext, task: Task): string | undefined {
  if (!isServing(task) || modeName(context.service.Spec.Mode) !== 'Replicated') return undefined;
  const node = context.view.get('node', task.NodeID);
  if (!node || node.Status.State === 'down' || task.Private.Eviction) return undefined;
  if (node.Spec.Availability !== 'drain') return task.Private.Move?.Reason;
  // A task that is to run only once is not run again on another node.
  if (specOf(context, task).TaskTemplate.RestartPolicy?.Condition === 'none') return undefined;
  const isAtOnce = drainOrder(context) === 'at-once' || node.Spec.Labels[nodeDrainLabel] === 'at-once';
  return isAtOnce ? undefined : `node ${nodeName(node)} is drained`;
}

/**
 * The reason for users why a task can't stay on its node at all; undefined when it can. Constraints count only when
 * the node changed, that is, when the task's own constraints are violated, too: after a change of the spec the
 * rolling update moves tasks.
 */
export function lossReason(context: ServiceContext, task: Task): string | undefined {
  if (task.NodeID === undefined) return undefined;
  const node = context.view.get('node', task.NodeID);
  if (node && isTolerated(context, task, node)) return undefined;
  const problem = nodeProblem(node, task.NodeID) ?? task.Private.Eviction?.Reason;
  if (problem !== undefined || node === undefined) return problem;
  if (!constraintProblem(node, context.service.Spec)) return undefined;
  return constraintProblem(node, placedSpec(context.view, task.ServiceID, specOf(context, task)));
}

/** Whether a task is lost: its node is down, or its engine counts as lost. */
export function isLostWith(task: Task, { Status, Private }: ClusterNode): boolean {
  const isEngineLost = Private.EngineDownSince !== undefined && task.Private.Eviction?.isUnreachable === true;
  return isAssigned(task) && (Status.State === 'down' || isEngineLost);
}

/** Whether a task stays for now although its node has a problem. */
function isTolerated(context: ServiceContext, task: Task, node: ClusterNode): boolean {
  if (toleratedUntil(context, task, node) !== undefined) return true;
  if (context.leavesLost && isLostWith(task, node)) return true;
  return node.Spec.Availability === 'drain' && drainReason(context, task) !== undefined;
}
