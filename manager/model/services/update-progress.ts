/**
 * The progress of a service's update, derived from stored objects: its tasks, its times, and what it waits for. The
 * rollout uses the same times.
 */

import type { Service, Task, UpdateConfig } from '../../../proto/objects/objects.ts';
import { isRollingOut } from '../../../proto/objects/service.ts';
import { isLive, isTerminal } from '../../../proto/objects/task-state.ts';
import { timestamp } from '../stored-time.ts';
import { slotKey } from '../tables.ts';
import { cause, explainTask, type Reason } from '../task-reason.ts';
import type { View } from '../view.ts';
import { unmetDependencies } from './dependencies.ts';
import { dirtyTest } from './dirty-task.ts';
import { endedByItself, isIntendedExit } from './failures.ts';
import { type Observer, readyAtMs } from './readiness.ts';
import { awaitsReadiness, failureActionOf } from './update-style.ts';

const defaultMonitorMs = 5_000;

/** Returns the settings of the current update or rollback, and its durations in ms. */
export function updateTimes(service: Service): { config: UpdateConfig; delayMs: number; monitorMs: number } {
  const isRollback = service.UpdateStatus?.State === 'rollback_started';
  const config = (isRollback ? service.Spec.RollbackConfig : service.Spec.UpdateConfig) ?? { Parallelism: 1 };
  return {
    config,
    delayMs: (config.Delay ?? 0) / 1e6,
    monitorMs: config.Monitor ? config.Monitor / 1e6 : defaultMonitorMs,
  };
}

/** Whether a task was created by the service's last update, even if that update has finished. */
export function isAttempt(service: Service, task: Task): boolean {
  if (task.Private.Cause !== 'update' || task.RevisionID !== service.Private.RevisionID) return false;
  return Date.parse(task.CreatedAt) >= Date.parse(service.UpdateStatus?.StartedAt ?? '');
}

/** When a task first ran, ended or became unhealthy (ms since the epoch); undefined before that. */
export function settledAtMs({ Private, Status }: Task): number | undefined {
  const firstMs = Private.Exits ? Private.Failures?.Since : Private.RunningSince;
  return firstMs ?? Private.EndedAt ?? (Status.IsUnhealthy && Date.parse(Status.Timestamp));
}

/** Explains what the current update or rollback waits for, in more detail than its stored message. `now` is in ms since the epoch. */
export function explainUpdate(view: View, service: Service, now: number): Reason {
  if (!isRollingOut(service)) return { kind: 'none' };
  if (service.IsStopped) return cause('the service is stopped, and the update continues when it is started');
  const isDirty = dirtyTest(view, service);
  const tasks = view.find('task', 'service', service.ID);
  const active = tasks.filter(isLive);
  const current = active.filter((task) => !isDirty(task));
  const outdated = active.filter(isDirty);
  // Slots are counted instead of tasks, because a replacement that is about to start shares the old task's slot.
  const slots = new Set(active.map(slotKey)).size;
  const done = current.filter(({ Status }) => Status.State === 'running');
  const far = `${new Set(done.map(slotKey)).size} of ${slots} tasks updated`;
  const waiting = [...current, ...outdated].find((task) => task.Status.State !== 'running');
  if (waiting) return cause(`${far}; task ${waiting.ID}: ${explainTask(view, waiting, now)}`);
  const unready = awaitsReadiness(service) && explainReadiness({ view, service, now }, done, tasks);
  if (unready) return cause(`${far}; ${unready}`);
  const { delayMs, monitorMs } = updateTimes(service);
  const settled = tasks.filter((task) => isAttempt(service, task)).flatMap((task) => settledAtMs(task) ?? []);
  const lastMs = settled.reduce((last, at) => Math.max(last, at), 0);
  if (outdated.length > 0 && lastMs + delayMs > now)
    return cause(
      `${far}; the next task will be updated after the update delay, at ${timestamp(lastMs + delayMs)}`,
    );
  if (outdated.length === 0 && lastMs + monitorMs > now && failureActionOf(service) !== 'judge')
    return cause(`${far}; monitoring for failures until ${timestamp(lastMs + monitorMs)}`);
  if (outdated.length > 0 && unmetDependencies(view, service, 'update').length > 0)
    return cause(`${far}; the next task will be updated when the service's dependencies are met`);
  // A task that ended before its restart delay was over is replaced only after that delay.
  const failed = tasks.find(
    ({ DesiredState, Status }) => DesiredState === 'ready' && isTerminal(Status.State),
  );
  if (failed)
    return cause(`${far}; task ${failed.ID} is ${failed.Status.State}: ${explainTask(view, failed, now)}`);
  return { kind: 'step', by: 'managers', text: `${far}; waiting for the managers to continue` };
}

function explainReadiness(
  observer: Observer,
  running: readonly Task[],
  all: readonly Task[],
): string | undefined {
  const { service, now } = observer;
  const task = running.find((one) => readyAtMs(observer, one) > now);
  if (task) {
    const readyMs = readyAtMs(observer, task);
    return Number.isFinite(readyMs)
      ? `task ${task.ID} counts as ready at ${timestamp(readyMs)}`
      : `task ${task.ID} has not opened its port`;
  }
  const replaced = new Set(all.map(({ Private }) => Private.Replaces));
  const isOfUpdate = ({ CreatedAt }: Task) => CreatedAt >= (service.UpdateStatus?.StartedAt ?? '');
  const ended = all.find(
    (one) => isOfUpdate(one) && endedByItself(one) && !isIntendedExit(service, one) && !replaced.has(one.ID),
  );
  return ended && `task ${ended.ID} has ended, and has no successor`;
}
