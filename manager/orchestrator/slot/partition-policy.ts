/**
 * Decides when tasks on down nodes count as lost, and until when they may still be running. That depends on the service's labels
 * `shoal.partition` and `shoal.partition.stop-on-isolation` (proto/options/service-options.ts, proto/options/isolation.ts), and
 * without them on model/services/never-twice.ts. The loss of a node is noticed within seconds, but a node that is only disconnected keeps running its tasks.
 */

import { nodeName } from '../../../proto/objects/node.ts';
import type { ClusterNode, Task } from '../../../proto/objects/objects.ts';
import { isActive, isAssigned, isStopping, isTerminal } from '../../../proto/objects/task-state.ts';
import { isolationHoldMs, isolationLimitMs } from '../../../proto/options/isolation.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import { backoffMs } from '../../../proto/runtime/backoff.ts';
import { formatDurationMs } from '../../../proto/syntax/duration.ts';
import type { Change } from '../../model/change.ts';
import { isPinnedEndpoint } from '../../model/pinned-tasks.ts';
import { endedByItself } from '../../model/services/failures.ts';
import { mayRunUnseen, whyAwaited } from '../../model/services/never-twice.ts';
import { graceMsOf } from '../../model/services/stop-grace.ts';
import { beganAt } from '../../model/stored-time.ts';
import { slotKey } from '../../model/tables.ts';
import { hasRun } from '../../model/volumes/last-use.ts';
import { volumeOnNodeOf } from '../../model/volumes/location.ts';
import { ownerDown } from '../../model/volumes/wait-reasons.ts';
import { type ServiceContext, specOf } from './service-context.ts';

const firstRepeatedLossMs = 5_000;
const maximumRepeatedLossMs = 60_000;

/**
 * Returns the volume that ties a task to its down node. Such a task is not replaced: the replacement could run only on that node, where the old task may
 * still be running.
 */
function keepingVolume({ view }: ServiceContext, task: Task, { Status }: ClusterNode): string | undefined {
  const hasEnded = Status.HasLeft || Status.HasShutDown || isTerminal(task.Status.State);
  return hasEnded || task.Private.Eviction ? undefined : volumeOnNodeOf(view, task);
}

function keepsServing({ view }: ServiceContext, task: Task, { Status, Spec }: ClusterNode): boolean {
  return Status.IsHostUp === true && Spec.Availability !== 'drain' && isPinnedEndpoint(view, task);
}

/**
 * Returns when (ms since the epoch) a task on a down node is replaced; Infinity means not while the node is down. The time
 * depends on the service's current settings, and on the settings that the agent received with the task.
 */
function replacedAt(context: ServiceContext, task: Task, node: ClusterNode): number {
  if (keepingVolume(context, task, node) !== undefined) return Number.POSITIVE_INFINITY;
  if (keepsServing(context, task, node)) return Number.POSITIVE_INFINITY;
  // The task was evicted because the user has chosen another copy of its volume.
  if (task.Private.Eviction?.isForVolume) return stoppedByAgentAt(context, task, node) ?? 0;
  const { afterMs } = serviceOption(context.service.Spec.Labels, 'partition');
  const waitMs = Math.max(afterMs, repeatedLossMs(context, task));
  return Math.max(downSince(context, node) + waitMs, stoppedByAgentAt(context, task, node) ?? 0);
}

/**
 * Returns how long to wait when a replacement task was itself lost before it started. The delay doubles with each loss. When overloaded nodes keep going
 * down and coming back, immediate replacements would only add load.
 */
function repeatedLossMs({ view }: ServiceContext, task: Task): number {
  if (task.Slot === undefined || hasRun(task)) return 0;
  const tasks = view.find('task', 'slot', slotKey(task));
  const sinceLastRun = tasks.slice(tasks.findLastIndex(hasRun) + 1);
  const lost = sinceLastRun.filter((one) => !isActive(one) && isAssigned(one) && !endedByItself(one)).length;
  const times = lost + Number(task.Private.Cause === 'node');
  return times === 0 ? 0 : backoffMs(times - 1, firstRepeatedLossMs, maximumRepeatedLossMs);
}

/**
 * Returns the time by which a disconnected agent has certainly stopped the task. Returns undefined if the agent doesn't stop tasks on isolation. Returns
 * Infinity if the agent can't stop the task, because the engine was unresponsive when the node was last connected, and for a task that must not
 * run twice by default until isolation.ts has proof of its end.
 */
function stoppedByAgentAt(context: ServiceContext, task: Task, node: ClusterNode): number | undefined {
  const sentSpec = specOf(context, task);
  const limitMs = isolationLimitMs(sentSpec.Labels);
  if (limitMs === undefined) {
    if (!mayRunUnseen(context.view, task)) return undefined;
    return task.Private.Silence?.IsOver ? 0 : Number.POSITIVE_INFINITY;
  }
  if (node.Private.EngineDownSince !== undefined) return Number.POSITIVE_INFINITY;
  return latestDownSince(context, node) + isolationHoldMs(limitMs, graceMsOf(sentSpec));
}

function downSince(context: ServiceContext, node: ClusterNode): number {
  return beganAt(node.Private.DownSince ?? context.now, context);
}

/**
 * Returns the latest possible time at which the node went down. The stored time may be too early if another leader wrote it, or if this leader's clock
 * has jumped since.
 */
function latestDownSince(context: ServiceContext, node: ClusterNode): number {
  return Math.max(downSince(context, node), context.steadySince ?? 0);
}

/** Returns until when a task is kept on its down node; undefined when the node is not down, or that time has passed. */
export function toleratedUntil(context: ServiceContext, task: Task, node: ClusterNode): number | undefined {
  if (node.Status.State !== 'down' || !isAssigned(task)) return undefined;
  const at = replacedAt(context, task, node);
  return at > context.now ? at : undefined;
}

/** For a task that is kept on a down node, records in its status why it is not replaced. Returns no changes if the status is up to date. */
export function explainToleration(
  context: ServiceContext,
  task: Task,
  node: ClusterNode,
  until: number,
): Change[] {
  const volume = keepingVolume(context, task, node);
  const Err = volume
    ? ownerDown(context.view, volume, node)
    : `node ${nodeName(node)} is down${explainWait(context, task, node, until)}`;
  if (isTerminal(task.Status.State) || task.Status.Err === Err) return [];
  const Timestamp = new Date(context.now).toISOString();
  return [{ op: 'merge', kind: 'task', id: task.ID, fields: { Status: { ...task.Status, Timestamp, Err } } }];
}

function explainWait(context: ServiceContext, task: Task, node: ClusterNode, until: number): string {
  if (keepsServing(context, task, node))
    return ', but its host answers: the task stays, because no other node satisfies its constraints; restart shoald on that host';
  if (Number.isFinite(until)) {
    const waitMs = until - downSince(context, node);
    if (waitMs === repeatedLossMs(context, task)) {
      return `: the task replaced another lost task and had not started yet; it will be replaced once the node has been down for ${formatDurationMs(waitMs)}`;
    }
    return `: the task will be replaced once the node has been down for ${formatDurationMs(waitMs)}, as configured for the service`;
  }
  const isAsked = !Number.isFinite(serviceOption(context.service.Spec.Labels, 'partition').afterMs);
  if (isAsked)
    return ': the task will not be replaced, as configured for the service (shoal.partition=never)';
  const awaited = whyAwaited(context.view, task, node);
  return awaited
    ? `: ${awaited}`
    : ', and its engine did not respond: the task may still run there, and is replaced only when the node is back or removed (node rm --force)';
}

/**
 * Returns until when (ms since the epoch) a stopping task may still be running, or undefined when it is not running. The time is infinite when only the
 * agent can report that the task has stopped. With `isGuarded`, no other timeout may end the wait.
 */
export function stopDeadline(
  context: ServiceContext,
  task: Task,
): { at: number; isGuarded: boolean } | undefined {
  if (!isStopping(task)) return undefined;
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
