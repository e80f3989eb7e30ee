/**
 * Records a task's history: each state, wait, rejection, move and stop request, with its reason. The store extends the history as entries are applied.
 * The history is part of the task, so it is the same on every manager and survives a leader change.
 */
import type { Task, TaskMoment } from '../../proto/objects/objects.ts';
import { isActive, isTerminal } from '../../proto/objects/task-state.ts';
import { afterRestarts } from '../model/services/failures.ts';

/** The maximum length of a task's history. The earliest and the latest entries are kept. */
const keptMoments = 24;
const keptFirst = 4;

/**
 * Updates the task's private fields after a change. Sets the times when the task first ran, ended and was no longer wanted, and
 * adds a history moment if the change is visible to users. Returns the same object when nothing changed.
 */
export function withMoment(
  previous: Task | undefined,
  task: Task,
  now: number,
  because: string | undefined,
): Task['Private'] {
  const { Status } = task;
  const Private = previous ? afterSetbacks(previous, task, now) : task.Private;
  const begins = Status.State === 'running' && Private.RunningSince === undefined;
  const ends = isTerminal(Status.State) && Private.EndedAt === undefined;
  const retires = !isActive(task) && Private.RetiredAt === undefined;
  const isVisible = !previous || isVisibleChange(previous, task);
  if (!begins && !ends && !retires && !isVisible) return Private;
  const next = { ...Private };
  if (begins) next.RunningSince = now;
  if (ends) next.EndedAt = now;
  if (retires) next.RetiredAt = now;
  if (isVisible) {
    // Uses concat, because a spread copy reserves memory for sixteen more elements in each task's list.
    next.History = bounded((previous?.Private.History ?? []).concat(momentOf(previous, task, now, because)));
  }
  return next;
}

function afterSetbacks({ Status: before }: Task, task: Task, now: number): Task['Private'] {
  const { Round, RestartCount = 0, LastExit, State } = task.Status;
  if (Round !== before.Round) return task.Private;
  const restarts = RestartCount - (before.RestartCount ?? 0);
  if (LastExit && restarts > 0) return afterRestarts(task, LastExit, restarts, now);
  const isWithdrawn = before.State === 'running' && State === 'starting';
  return isWithdrawn ? { ...task.Private, EmptySince: now } : task.Private;
}

function momentOf(
  previous: Task | undefined,
  task: Task,
  now: number,
  because: string | undefined,
): TaskMoment {
  const moment: TaskMoment = { At: now, State: task.Status.State, Desired: task.DesiredState };
  const text = because ?? textOf(task);
  if (text !== '') moment.Text = text;
  if (because === undefined && task.Status.Output) moment.Output = task.Status.Output;
  if (task.NodeID !== undefined && task.NodeID !== previous?.NodeID) moment.NodeID = task.NodeID;
  return moment;
}

function isVisibleChange(previous: Task, task: Task): boolean {
  if (task.DesiredState !== previous.DesiredState) return true;
  // The state 'accepted' is not recorded, because an agent accepts a task just before it prepares it.
  if (task.Status.State === 'accepted') return false;
  if (task.Status.RestartCount !== previous.Status.RestartCount) return true;
  if (task.Status.Output !== previous.Status.Output) return true;
  return task.Status.State !== previous.Status.State || textOf(task) !== textOf(previous);
}

function textOf(task: Task): string {
  return task.Status.Err || task.Status.Message;
}

function bounded(moments: TaskMoment[]): TaskMoment[] {
  if (moments.length <= keptMoments) return moments;
  return [...moments.slice(0, keptFirst), ...moments.slice(keptFirst + 1)];
}
