/**
 * The restart policy: whether and when an ended task is restarted. It follows SwarmKit's rules, and depends only on
 * the slot's stored tasks.
 */

import type { RestartPolicy, Task } from '../../../proto/objects/objects.ts';
import { endedByItself } from '../../model/services/failures.ts';
import { endsAt } from '../../model/stored-time.ts';
import { type ServiceContext, specOf } from './service-context.ts';
import { createdAtMs } from './slot.ts';

const nanosecondsPerMs = 1e6;
const defaultDelayMs = 5_000;

/**
 * Whether the slot of the ended `task` gets another one. `slotTasks` are all tasks of the slot. A limit of attempts
 * counts restarts of the same revision (for jobs: of the same iteration), with a window only those within it before
 * the task's end. Replacing a lost task is not an attempt.
 */
export function mayRestart(context: ServiceContext, slotTasks: readonly Task[], task: Task): boolean {
  const policy = policyOf(context, task);
  const condition = policy.Condition || 'any';
  const { isForVolume, isPreemption } = task.Private.Eviction ?? {};
  const isInterrupted = (isPreemption || (isForVolume && !context.service.JobStatus)) && !endedByItself(task);
  if (condition === 'none') return isInterrupted === true;
  // A completed job is not run again.
  const onlyFailures = condition === 'on-failure' || context.service.JobStatus !== undefined;
  if (onlyFailures && task.Status.State === 'complete') return false;
  const maxAttempts = policy.MaxAttempts ?? 0;
  if (maxAttempts === 0 || !endedByItself(task)) return true;
  const restarts = slotTasks.filter((other) => isRestartOf(other, task));
  const windowMs = (policy.Window ?? 0) / nanosecondsPerMs;
  if (windowMs === 0) return restarts.length < maxAttempts;
  const endedAtMs = task.Private.EndedAt ?? Date.parse(task.Status.Timestamp);
  const recent = restarts.filter(
    (other) => createdAtMs(other) > endedAtMs - windowMs && createdAtMs(other) <= endedAtMs,
  );
  return recent.length < maxAttempts;
}

/** Each run of a job starts with all attempts. */
function isRestartOf(other: Task, task: Task): boolean {
  return (
    other.Private.Cause === 'failure' &&
    other.RevisionID === task.RevisionID &&
    other.JobIteration?.Index === task.JobIteration?.Index
  );
}

/** The time in ms between a task's end and the start of its replacement. */
export function restartDelayMs(context: ServiceContext, task: Task): number {
  const { Delay } = policyOf(context, task);
  return Delay === undefined ? defaultDelayMs : Delay / nanosecondsPerMs;
}

/**
 * The time (ms since the epoch) from which on a task may start. The delay is that of its policy or of the task that
 * it replaces.
 */
export function startsAt(context: ServiceContext, task: Task): number {
  const { StartAt = 0, Replaces } = task.Private;
  if (StartAt <= context.now) return StartAt;
  const before = context.view.get('task', Replaces) ?? task;
  const delayMs = Math.max(restartDelayMs(context, task), restartDelayMs(context, before));
  return endsAt(StartAt, delayMs, context);
}

function policyOf(context: ServiceContext, task: Task): RestartPolicy {
  return specOf(context, task).TaskTemplate.RestartPolicy ?? {};
}
