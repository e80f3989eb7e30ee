/** Tracks the failures in a slot. Each task stores the failures of earlier tasks, because only a few old tasks are kept. Pure. */

import { needsIngress } from '../../../proto/networks/published-ports.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { Failures, Service, Task } from '../../../proto/objects/objects.ts';
import type { ContainerExit } from '../../../proto/objects/task.ts';
import { stableRunMs } from '../../../proto/objects/task-state.ts';
import { isRecent } from '../stored-time.ts';
import type { View } from '../view.ts';
import { steadyMs } from './readiness.ts';

/** How long a failure is pointed out after its service has recovered. */
export const failureShownMs = 24 * 3_600_000;
const periodicDelayNs = 30e9;
const longestText = 1_000;
/** A deploy takes notice of the second exit. */
const keptExits = 2;
export const survivedKillReason = 'OOM: the kernel killed a process of the container, which kept running';

/** Whether a task ended by itself: it was not stopped, and its node was not lost. */
export function endedByItself(task: Task): boolean {
  if (task.Private.IsKilled) return false;
  const { State } = task.Status;
  return State === 'complete' || State === 'failed' || State === 'rejected';
}

/** Returns the task, after a stand-in for each of its last runs that a restart has followed. Rules about ended tasks then hold for those runs too. */
export function runsOf(task: Task): Task[] {
  return [...(task.Private.Exits ?? []).map(({ At, ...exit }) => runOf(task, exit, At)), task];
}

/** Returns the task as it would be, had `exit` ended it at `atMs`. */
export function runOf(task: Task, { RanMs, ...ending }: ContainerExit, atMs: number): Task {
  return {
    ...task,
    DesiredState: 'shutdown',
    Status: { ...ending, Timestamp: new Date(atMs).toISOString(), Message: '' },
    Private: { EndedAt: atMs, ...(RanMs > 0 && { RunningSince: atMs - RanMs }) },
  };
}

/** Returns the task's private fields after `count` more restarts, of which the last has followed `exit`. They are those that a successor would have. */
export function afterRestarts(task: Task, exit: ContainerExit, count: number, now: number): Task['Private'] {
  const { RunningSince, Exits = [], ...rest } = task.Private;
  const ended = { ...task, Status: { ...task.Status, Err: '', ...exit } };
  const Private = { ...rest, RunningSince: now - exit.RanMs, EndedAt: now };
  const failures = failuresWith({ ...ended, Private });
  const added = Array.from({ length: Math.min(count, keptExits) }, () => ({ ...exit, At: now }));
  return {
    ...rest,
    ...(RunningSince !== undefined && { EmptySince: now }),
    Failures: { ...failures, Count: failures.Count + (exit.RanMs < stableRunMs ? count - 1 : 0) },
    Exits: [...Exits, ...added].slice(-keptExits),
  };
}

/** Says that a running task's container has recently lost a process for lack of memory. Its status shows no error after a restart in place. */
export function memoryKillNote({ Status }: Task, now: number): string {
  const { State, LastExit, ProcessKilledAt } = Status;
  const isShown = (at = '') => State === 'running' && isRecent(Date.parse(at), failureShownMs, now);
  if (isShown(ProcessKilledAt)) return survivedKillReason;
  return LastExit?.IsOutOfMemory && LastExit.Err && isShown(LastExit.EndedAt)
    ? `restarted after ${LastExit.Err}`
    : '';
}

/** When the task was created or last resumed, in ms since the epoch. */
export function begunAtMs({ CreatedAt, Private }: Task): number {
  return Private.ResumedAt ?? Date.parse(CreatedAt);
}

/** Whether the task ended before its program was executed, for example because its image can't be pulled. */
export function neverRan({ Status }: Task): boolean {
  return Status.State === 'rejected' || Status.IsStartFailure === true;
}

/** Whether a program that exits with 0 is meant to run periodically, which a long restart delay shows. */
export function runsPeriodically({ Spec }: Service): boolean {
  return (Spec.TaskTemplate.RestartPolicy?.Delay ?? 0) >= periodicDelayNs;
}

/** Whether the task has exited with 0, and is meant to. That includes a worker that ends after some work, so that it is started afresh. */
export function isIntendedExit(service: Service, task: Task): boolean {
  const { State, IsCleanExit } = task.Status;
  const { Spec, JobStatus } = service;
  const { Condition = 'any' } = Spec.TaskTemplate.RestartPolicy ?? {};
  if (State !== 'complete' && (JobStatus || !IsCleanExit)) return false;
  if (State === 'complete' && (JobStatus || Condition !== 'any' || runsPeriodically(service))) return true;
  return !needsIngress(Spec) && failuresWith(task).Last.RanMs >= steadyMs;
}

/** Returns the slot's failures, with the exit of `task` as the last failure. `task` must have ended by itself. */
export function failuresWith(task: Task): Failures {
  const { State, Err, Timestamp } = task.Status;
  const { RunningSince, EndedAt = Date.parse(Timestamp) } = task.Private;
  const RanMs = Math.max(0, EndedAt - (RunningSince ?? EndedAt));
  const before = RanMs < stableRunMs ? task.Private.Failures : undefined;
  const text = Err || (State === 'complete' ? 'its program exited with status 0' : State);
  return {
    Count: (before?.Count ?? 0) + 1,
    Since: before?.Since ?? EndedAt,
    Last: { ID: task.ID, State, RanMs, Text: text.slice(0, longestText) },
  };
}

/** Returns the time since which a task has not been running, or undefined while it runs. */
export function notRunningSince(view: View, task: Task): number | undefined {
  const { RunningSince, EmptySince, EndedAt, RetiredAt = Number.POSITIVE_INFINITY } = task.Private;
  if (RunningSince === undefined) return EmptySince ?? begunAtMs(task);
  // The container has become unhealthy.
  if (task.Status.State === 'starting') return EmptySince;
  // A task on a lost node gets an end time only when the node returns.
  const stoppedAt = EndedAt ?? lostSince(view, task.NodeID);
  return stoppedAt && Math.min(stoppedAt, RetiredAt);
}

/** Returns when the node went down or its engine stopped responding. The state of its containers is unknown from then on. */
export function lostSince(view: View, id: NodeId | undefined): number | undefined {
  const { DownSince, EngineDownSince } = view.get('node', id)?.Private ?? {};
  return DownSince ?? EngineDownSince;
}
