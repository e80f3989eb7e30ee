/** The failures in a row of a slot. Each task has those before it, because the history of tasks is short. Pure. */
import type { Failures, Task } from '../../../proto/objects/objects.ts';

/** A task that ran this long has ended the failures before it. */
export const stableRunMs = 10 * 60_000;
const longestText = 1_000;

/** The failures of the slot, with the end of `task`, which ended by itself, as the last one. */
export function failuresWith(task: Task): Failures {
  const { State, Err, Timestamp } = task.Status;
  const { RunningSince, EndedAt = Date.parse(Timestamp) } = task.Private;
  const RanMs = Math.max(0, EndedAt - (RunningSince ?? EndedAt));
  const before = RanMs < stableRunMs ? task.Private.Failures : undefined;
  const text = Err || (State === 'complete' ? 'its program exited with status 0' : State);
  return {
    Count: (before?.Count ?? 0) + 1,
    Since: before?.Since ?? EndedAt,
    DownSince: RunningSince === undefined && before ? before.DownSince : EndedAt,
    Last: { ID: task.ID, State, RanMs, Text: text.slice(0, longestText) },
  };
}
