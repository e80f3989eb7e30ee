/**
 * Tasks on nodes that are down: when they count as lost, and until when they may still run. It depends on the
 * service's labels `shoal.partition` and `shoal.partition.stop-on-isolation` (proto/options/service-options.ts,
 * proto/options/isolation.ts). The loss of a node is noticed within seconds, but a node that is only disconnected
 * keeps running its tasks.
 */

import { nodeName } from '../../../proto/objects/node.ts';
import type { ClusterNode, Service, ServiceSpec, Task } from '../../../proto/objects/objects.ts';
import { isTerminal } from '../../../proto/objects/task-state.ts';
import { defaultGraceMs, isolationHoldMs } from '../../../proto/options/isolation.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import { exclusiveVolume } from '../../../proto/options/volume-mounts.ts';
import { formatDurationMs } from '../../../proto/syntax/duration.ts';
import type { ChangeOf } from '../../model/change.ts';
import { endedByItself } from '../../model/services/failures.ts';
import { beganAt } from '../../model/stored-time.ts';
import { slotKey } from '../../model/tables.ts';
import { volumeOnNodeOf } from '../../model/volumes/location.ts';
import { ownerDown } from '../../model/volumes/wait-reasons.ts';
import { type ServiceContext, specOf } from './service-context.ts';
import { isActive, isAssigned } from './slot.ts';

const firstRepeatedLossMs = 5_000;
const maximumRepeatedLossMs = 60_000;

type TaskMerge = Extract<ChangeOf<'task'>, { op: 'merge' }>;

/** The time in ms that a service's container has to stop. */
export function graceMsOf(spec: ServiceSpec): number {
  const grace = spec.TaskTemplate.ContainerSpec.StopGracePeriod;
  return grace === undefined ? defaultGraceMs : grace / 1e6;
}

/** Whether a service never has two running tasks in a slot, whatever happens to nodes. Its agents ensure that. */
export function isFenced(service: Service): boolean {
  return serviceOption(service.Spec.Labels, 'partition.stopOnIsolation') !== undefined;
}

/** Whether the old task of a slot stops before the new one starts, whatever order the service asks for. */
export function mustStopFirst(service: Service): boolean {
  return isFenced(service) || exclusiveVolume(service.Spec, service.ID) !== undefined;
}

/**
 * The volume because of which a task stays on its node while that is down: a replacement could only start there, and
 * would restart a program that may still be running.
 */
function keepingVolume({ view }: ServiceContext, task: Task, { Status }: ClusterNode): string | undefined {
  const hasEnded = Status.HasLeft || Status.HasShutDown || isTerminal(task.Status.State);
  return hasEnded || task.Private.Eviction ? undefined : volumeOnNodeOf(view, task);
}

/**
 * The time (ms since the epoch) from which on a task on a node that is down is replaced; infinite for as long as the
 * node is down. It depends on the service's present settings, and on those that the task's agent was sent with the
 * task.
 */
function replacedAt(context: ServiceContext, task: Task, node: ClusterNode): number {
  if (keepingVolume(context, task, node) !== undefined) return Number.POSITIVE_INFINITY;
  // The user has chosen another copy of its volume.
  if (task.Private.Eviction?.isForVolume) return stoppedByAgentAt(context, task, node) ?? 0;
  const { afterMs } = serviceOption(context.service.Spec.Labels, 'partition');
  const waitMs = Math.max(afterMs, repeatedLossMs(context, task));
  return Math.max(downSince(context, node) + waitMs, stoppedByAgentAt(context, task, node) ?? 0);
}

/**
 * The time to wait for the node of a replacement that had not started, before there is another replacement. It
 * doubles with each loss: when overloaded nodes go down and come back, immediate replacements would only increase the
 * load.
 */
function repeatedLossMs({ view }: ServiceContext, task: Task): number {
  if (task.Slot === undefined || task.Private.RunningSince !== undefined) return 0;
  const tasks = view.find('task', 'slot', slotKey(task));
  const sinceLastRun = tasks.slice(tasks.findLastIndex((one) => one.Private.RunningSince !== undefined) + 1);
  const lost = sinceLastRun.filter((one) => !isActive(one) && isAssigned(one) && !endedByItself(one)).length;
  const times = lost + Number(task.Private.Cause === 'node');
  return times === 0 ? 0 : Math.min(maximumRepeatedLossMs, firstRepeatedLossMs * 2 ** (times - 1));
}

/**
 * The time when a disconnected agent has certainly stopped the task itself; undefined when it does not do that;
 * infinite when the agent could not, because its engine did not respond when the node was last connected.
 */
function stoppedByAgentAt(context: ServiceContext, task: Task, node: ClusterNode): number | undefined {
  const sentSpec = specOf(context, task);
  const holdMs = isolationHoldMs(sentSpec.Labels, graceMsOf(sentSpec));
  if (holdMs === undefined) return undefined;
  if (node.Private.EngineDownSince !== undefined) return Number.POSITIVE_INFINITY;
  return latestDownSince(context, node) + holdMs;
}

/** The time since which a node has been down. */
function downSince(context: ServiceContext, node: ClusterNode): number {
  return beganAt(node.Private.DownSince ?? context.now, context);
}

/**
 * The latest possible time since which the node has been down: a time from another clock, or from this one before it
 * was set, may be too early.
 */
function latestDownSince(context: ServiceContext, node: ClusterNode): number {
  return Math.max(downSince(context, node), context.steadySince ?? 0);
}

/**
 * The time until which the loss of a task's node is tolerated; undefined when the node is not down, or the time is
 * over.
 */
export function toleratedUntil(context: ServiceContext, task: Task, node: ClusterNode): number | undefined {
  if (node.Status.State !== 'down' || !isAssigned(task)) return undefined;
  const at = replacedAt(context, task, node);
  return at > context.now ? at : undefined;
}

/** Explains in the status of a tolerated task why it is not replaced. Empty when the status has that already. */
export function explainToleration(
  context: ServiceContext,
  task: Task,
  node: ClusterNode,
  until: number,
): TaskMerge[] {
  const volume = keepingVolume(context, task, node);
  const Err = volume
    ? ownerDown(context.view, volume, node)
    : `node ${nodeName(node)} is down${explainWait(context, task, node, until)}`;
  if (isTerminal(task.Status.State) || task.Status.Err === Err) return [];
  const Timestamp = new Date(context.now).toISOString();
  return [{ op: 'merge', kind: 'task', id: task.ID, fields: { Status: { ...task.Status, Timestamp, Err } } }];
}

function explainWait(context: ServiceContext, task: Task, node: ClusterNode, until: number): string {
  if (Number.isFinite(until)) {
    const waitMs = until - downSince(context, node);
    if (waitMs === repeatedLossMs(context, task)) {
      return `: the task replaced a lost one and had not started; it is replaced in turn ${formatDurationMs(waitMs)} after the loss unless the node comes back`;
    }
    return `: replaced ${formatDurationMs(waitMs)} after its loss, as configured for the service`;
  }
  const isAsked = !Number.isFinite(serviceOption(context.service.Spec.Labels, 'partition').afterMs);
  return isAsked
    ? ': not replaced, as configured for the service (shoal.partition=never)'
    : ', and its engine did not respond: the task may still run there, and is replaced only when the node is back or removed (node rm --force)';
}

/**
 * The time (ms since the epoch) until which a task that is to stop may still run; infinite when only its agent can
 * report its end; undefined when it does not run. `isGuarded`: nothing else may end the wait.
 */
export function stopDeadline(
  context: ServiceContext,
  task: Task,
): { at: number; isGuarded: boolean } | undefined {
  if (isActive(task) || isTerminal(task.Status.State) || !isAssigned(task)) return undefined;
  const node = context.view.get('node', task.NodeID);
  if (node === undefined) return undefined;
  const stoppedAt = stoppedByAgentAt(context, task, node);
  if (stoppedAt === undefined) {
    const isLost = task.Private.Eviction?.isUnreachable || node.Status.State === 'down';
    return isLost ? undefined : { at: Number.POSITIVE_INFINITY, isGuarded: false };
  }
  if (node.Status.State !== 'down') return { at: Number.POSITIVE_INFINITY, isGuarded: true };
  return stoppedAt > context.now ? { at: stoppedAt, isGuarded: true } : undefined;
}
