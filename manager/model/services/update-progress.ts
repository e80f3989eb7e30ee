/**
 * The progress of a service's update, derived from stored objects: its tasks, its times, and what it waits for. The
 * rollout uses the same times.
 */
import type { Service, Task, UpdateConfig } from '../../../proto/objects/objects.ts';
import { isTerminal } from '../../../proto/objects/task-state.ts';
import { slotKey } from '../tables.ts';
import { cause, type Reason, reasonOf } from '../task-reason.ts';
import type { View } from '../view.ts';
import { unmetDependencies } from './dependencies.ts';
import { dirtyTest } from './dirty-task.ts';

const defaultMonitorMs = 5_000;

/** The settings of the present update or rollback, and its times in ms. */
export function updateTimes(service: Service): {
  readonly config: UpdateConfig;
  readonly delayMs: number;
  readonly monitorMs: number;
} {
  const isRollback = service.UpdateStatus?.State === 'rollback_started';
  const config = (isRollback ? service.Spec.RollbackConfig : service.Spec.UpdateConfig) ?? { Parallelism: 1 };
  return {
    config,
    delayMs: (config.Delay ?? 0) / 1e6,
    monitorMs: config.Monitor ? config.Monitor / 1e6 : defaultMonitorMs,
  };
}

/** Whether a task was created by the service's last update, finished or not. */
export function isAttempt(service: Service, task: Task): boolean {
  if (task.Private.Cause !== 'update' || task.RevisionID !== service.Private.RevisionID) return false;
  return Date.parse(task.CreatedAt) >= Date.parse(service.UpdateStatus?.StartedAt ?? '');
}

/** When a task first ran or ended (ms since the epoch); undefined before that. */
export function settledAtMs(task: Task): number | undefined {
  return task.Private.RunningSince ?? task.Private.EndedAt;
}

/**
 * What the present update or rollback waits for, in addition to its stored message. `now` in ms since the epoch.
 */
export function explainUpdate(view: View, service: Service, now: number): Reason {
  if (!isRollingOut(service)) return { kind: 'none' };
  const isDirty = dirtyTest(view, service);
  const tasks = view.find('task', 'service', service.ID);
  const active = tasks.filter(
    ({ DesiredState, Status }) =>
      DesiredState !== 'shutdown' && DesiredState !== 'remove' && !isTerminal(Status.State),
  );
  const current = active.filter((task) => !isDirty(task));
  const outdated = active.filter(isDirty);
  // A replacement that is about to start is in the same slot, and no additional task.
  const slots = new Set(active.map(slotKey)).size;
  const done = current.filter(({ Status }) => Status.State === 'running');
  const far = `${new Set(done.map(slotKey)).size} of ${slots} tasks updated`;
  const waiting = [...current, ...outdated].find((task) => task.Status.State !== 'running');
  if (waiting) return cause(`${far}; task ${waiting.ID}: ${reasonOf(view, waiting, now)}`);
  const { delayMs, monitorMs } = updateTimes(service);
  const settled = tasks.filter((task) => isAttempt(service, task)).flatMap((task) => settledAtMs(task) ?? []);
  const lastMs = settled.reduce((last, at) => Math.max(last, at), 0);
  if (outdated.length > 0 && lastMs + delayMs > now)
    return cause(`${far}; the next task follows after the update delay, at ${time(lastMs + delayMs)}`);
  if (outdated.length === 0 && lastMs + monitorMs > now)
    return cause(`${far}; monitoring for failures until ${time(lastMs + monitorMs)}`);
  if (outdated.length > 0 && unmetDependencies(view, service, true).length > 0)
    return cause(`${far}; the next task follows when the service's dependencies are met`);
  // A task that ended before its restart delay was over is replaced only after that delay.
  const failed = tasks.find(
    ({ DesiredState, Status }) => DesiredState === 'ready' && isTerminal(Status.State),
  );
  if (failed)
    return cause(`${far}; task ${failed.ID} is ${failed.Status.State}: ${reasonOf(view, failed, now)}`);
  return { kind: 'step', by: 'managers', text: `${far}; waiting for the managers to continue` };
}

function time(atMs: number): string {
  return new Date(atMs).toISOString();
}

/** Whether a rolling update or rollback of the service is in progress. */
export function isRollingOut(service: Service): boolean {
  const state = service.UpdateStatus?.State;
  return state === 'updating' || state === 'rollback_started';
}
