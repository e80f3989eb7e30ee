/**
 * Decides when a replicated volume leaves a host on which a service can't start. In: the tasks' failures and the nodes' disks. Out: the volume's
 * `Escape`. It is stored because the handover replaces the failed tasks, and because a service that fails everywhere must move the volume only once. Pure.
 */

import type { Service, Task, Volume } from '../../../proto/objects/objects.ts';
import { isRollingOut } from '../../../proto/objects/service.ts';
import { hasRunningContainer, isActive } from '../../../proto/objects/task-state.ts';
import type { Escape } from '../../../proto/objects/volume.ts';
import { hasFullDisk } from '../../model/full-disk.ts';
import { endedByItself, failuresWith, runsOf } from '../../model/services/failures.ts';
import type { StoreEvent } from '../../model/store-event.ts';
import { isRecent } from '../../model/stored-time.ts';
import type { View } from '../../model/view.ts';
import { claimsOfTask, volumeNamed } from '../../model/volumes/claims.ts';
import { imageOn, startedServices } from '../../model/volumes/member-images.ts';
import { namesPlacedWith, placedWith } from '../../model/volumes/users.ts';
import { leadingVolume, refusalOfFailover } from './placement.ts';

/** How many tasks of a slot must have failed in a row. Without a known cause, the host gets one more try. */
const leastFailures = { onFullDisk: 2, unexplained: 3 };
/** A handover is given up after this time, for example if a standalone container holds the volume. It is far above the usual grace period of 10 s. */
const handoverLimitMs = 120_000;

export function isEscaping({ Escape, NodeID }: Volume): boolean {
  return Escape?.LeavingSince !== undefined && Escape.From === NodeID;
}

export function escapeDeadline({ Escape }: Volume, now: number): number | undefined {
  const deadline = (Escape?.LeavingSince ?? Number.NEGATIVE_INFINITY) + handoverLimitMs;
  return deadline > now ? deadline : undefined;
}

/** Returns the volumes whose escape may begin or end with the change of a task. */
export function namesAffectedByTask(
  view: View,
  { object: task, previous }: Extract<StoreEvent, { kind: 'task' }>,
): string[] {
  const { State, RestartCount } = task.Status;
  // A failed task may be replaced before the pair is looked at. Its successor then shows the failure once it has a node.
  const isRetry = State === 'assigned' && task.Private.Failures !== undefined;
  const isNews = State !== previous?.Status.State && (State === 'running' || isRetry || endedByItself(task));
  if (!isNews && RestartCount === previous?.Status.RestartCount) return [];
  const replicated = claimsOfTask(view, task).find((name) => volumeNamed(view, name)?.Pair);
  return replicated ? namesPlacedWith(view, replicated) : [];
}

/** Returns the volume's next record, or undefined if its escape stays as it is. */
export function withNextEscape(view: View, volume: Volume, now: number): Volume | undefined {
  const { Escape: present, ...plain } = volume;
  const next = nextEscape(view, volume, now);
  if (next === present) return undefined;
  return next ? { ...plain, Escape: next } : plain;
}

function nextEscape(view: View, volume: Volume, now: number): Escape | undefined {
  const { Escape: present } = volume;
  if (!present) return newEscape(view, volume, now);
  const { LeavingSince, ...ended } = present;
  const hasLeft = present.From !== volume.NodeID;
  if (LeavingSince !== undefined) {
    if (hasLeft || !isRecent(LeavingSince, handoverLimitMs, now)) return ended;
    return canHandOver(view, volume) ? present : undefined;
  }
  const isWanted = startedServices(view, volume).some(({ ID }) => ID === present.ServiceID);
  const runs = ({ ServiceID, Status }: Task) => ServiceID === present.ServiceID && Status.State === 'running';
  if (!isWanted || tasksOnPrimary(view, volume).some(runs)) return undefined;
  // Leaving a full disk for one with room can't swing, because the way back is closed while that disk is full.
  return hasLeft && isPrimaryFull(view, volume) ? (newEscape(view, volume, now) ?? present) : present;
}

function newEscape(view: View, volume: Volume, now: number): Escape | undefined {
  const tasks = tasksOnPrimary(view, volume);
  const blocked = startedServices(view, volume).find((service) => isBlocked(view, volume, service, tasks));
  // The volumes that are mounted with the leading volume follow it.
  if (!blocked || leadingVolume(view, volume).ID !== volume.ID || !canHandOver(view, volume))
    return undefined;
  return { From: volume.NodeID, ServiceID: blocked.ID, LeavingSince: now };
}

/** Whether the service is down, and another host may help. `tasks` are those that a handover would stop. */
function isBlocked(view: View, volume: Volume, service: Service, tasks: readonly Task[]): boolean {
  const own = tasks.filter(({ ServiceID }) => ServiceID === service.ID);
  if (!service.Spec.Mode.Replicated || own.some(hasRunningContainer)) return false;
  const failed = own
    .filter(isActive)
    .flatMap((task) =>
      endedByItself(task) ? task : (view.get('task', task.Private.Failures?.Last.ID) ?? []),
    )
    .filter((task) => task.NodeID === volume.NodeID && lastEndOf(task).Private.RunningSince === undefined);
  if (isPrimaryFull(view, volume)) return failed.some((task) => failuresOf(task) >= leastFailures.onFullDisk);
  // The cause may be the service's own. So no working task is stopped for it, and an update is blamed before the host.
  if (tasks.some(hasRunningContainer) || isRollingOut(service) || service.UpdateStatus?.State === 'paused')
    return false;
  return failed.some((task) => task.Status.IsStartFailure && failuresOf(task) >= leastFailures.unexplained);
}

/** A task whose container was started again in place is its own last failure. */
function lastEndOf(task: Task): Task {
  return runsOf(task).findLast(endedByItself) ?? task;
}

function failuresOf(task: Task): number {
  return (endedByItself(task) ? failuresWith(task) : task.Private.Failures)?.Count ?? 0;
}

/** Unlike a failover, this needs the images of all services, because some of the services may still work. */
function canHandOver(view: View, volume: Volume): boolean {
  const { Pair: pair, Operation: operation } = volume;
  if (pair?.State !== 'current' || operation) return false;
  const hasImage = (service: Service) => imageOn(view, pair.Secondary, service)?.IsPresent;
  return startedServices(view, volume).every(hasImage) && refusalOfFailover(view, volume) === undefined;
}

function isPrimaryFull(view: View, { NodeID }: Volume): boolean {
  const primary = view.get('node', NodeID);
  return primary !== undefined && hasFullDisk(primary);
}

/** Returns the primary's tasks that use the volume, or a volume that is mounted with it. */
function tasksOnPrimary(view: View, { Spec, NodeID }: Volume): Task[] {
  const { names, services } = placedWith(view, Spec.Name);
  return services
    .flatMap(({ ID }) => view.find('task', 'service', ID))
    .filter(
      (task) => task.NodeID === NodeID && claimsOfTask(view, task).some((name) => names.includes(name)),
    );
}
