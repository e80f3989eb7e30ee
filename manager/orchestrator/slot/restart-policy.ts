/**
 * The restart policy: whether and when an ended task is restarted. It follows SwarmKit's rules, and depends only on
 * the slot's stored tasks.
 */

import type { RestartPolicy, Task } from '../../../proto/objects/objects.ts';
import { isTerminal } from '../../../proto/objects/task-state.ts';
import { survivesInterruptions } from '../../../proto/options/restarts.ts';
import { begunAtMs, endedByItself } from '../../model/services/failures.ts';
import { sinceLastStart } from '../../model/services/kept-containers.ts';
import { endsAt } from '../../model/stored-time.ts';
import { type ServiceContext, specOf } from './service-context.ts';

const nanosecondsPerMs = 1e6;
const defaultDelayMs = 5_000;

/**
 * Whether the ended `task` is restarted. `slotTasks` are all tasks of its slot. The limit of attempts counts restarts of the same
 * revision (for jobs, of the same iteration). If the policy has a window, only restarts within that window before the task's end
 * count. Replacing a lost task is not an attempt.
 */
export function mayRestart(context: ServiceContext, slotTasks: readonly Task[], task: Task): boolean {
  if (task.Private.IsKilled && isTerminal(task.Status.State)) return false;
  const policy = policyOf(context, task);
  const condition = policy.Condition || 'any';
  const { isForVolume, isPreemption } = task.Private.Eviction ?? {};
  const isInterrupted = (isPreemption || (isForVolume && !context.service.JobStatus)) && !endedByItself(task);
  const hasProgramEnded = endedByItself(task) && !task.Status.IsInterrupted;
  if (!hasProgramEnded && survivesInterruptions(context.service.Spec)) return true;
  if (condition === 'none') return isInterrupted === true;
  // A completed job is not run again.
  const onlyFailures = condition === 'on-failure' || context.service.JobStatus !== undefined;
  if (onlyFailures && task.Status.State === 'complete') return false;
  const maxAttempts = policy.MaxAttempts ?? 0;
  if (maxAttempts === 0 || !endedByItself(task)) return true;
  // As with Docker, the count begins again when a user starts the replica.
  const others = sinceLastStart(slotTasks.filter(({ ID }) => ID !== task.ID));
  const restarts = [...(task.Private.ResumedAt ? [] : others), task].filter((other) =>
    isRestartOf(other, task),
  );
  if ((task.Status.RestartCount ?? 0) >= maxAttempts) return false;
  const windowMs = (policy.Window ?? 0) / nanosecondsPerMs;
  if (windowMs === 0) return restarts.length < maxAttempts;
  const endedAtMs = task.Private.EndedAt ?? Date.parse(task.Status.Timestamp);
  const recent = restarts.filter(
    (other) => begunAtMs(other) > endedAtMs - windowMs && begunAtMs(other) <= endedAtMs,
  );
  return recent.length < maxAttempts;
}

/** Restart attempts are counted separately for each run of a job. */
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
 * Returns the earliest time (ms since the epoch) at which a task may start. The delay comes from the task's restart policy or from the task that it
 * replaces.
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
