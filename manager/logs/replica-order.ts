/**
 * Reads the logs of services so that each replica's containers follow each other in the order of time. Nodes send the logs of all selected tasks at once,
 * so the ended tasks are read beforehand, one of each replica at a time. No line is stored.
 */
import type { Task } from '../../proto/objects/objects.ts';
import { isTerminal } from '../../proto/objects/task-state.ts';
import { isShoalError } from '../../proto/runtime/errors.ts';
import type { View } from '../model/view.ts';
import type { LogEntry } from './log-cursor.ts';
import { noticeAttribute } from './message-conversion.ts';
import type { LogQuery } from './reader.ts';

/** With `sharesTail`, the query's `tail` counts the lines of a replica instead of a task. */
export async function* readInOrder(
  read: (query: LogQuery) => AsyncIterable<LogEntry>,
  view: View,
  query: LogQuery,
  sharesTail: boolean,
): AsyncIterable<LogEntry> {
  const histories = historiesOf(query.serviceIds.flatMap((id) => view.find('task', 'service', id)));
  /** How many of an ended task's first lines were already sent, or are before the tail. */
  const skipped = new Map<string, number>();
  const readPast = async function* (tasks: readonly Task[]) {
    const answering = tasks.filter(({ NodeID }) => view.get('node', NodeID)?.Status.State === 'ready');
    const taskIds = answering.map(({ ID }) => ID);
    try {
      if (taskIds.length > 0) yield* read({ ...query, serviceIds: [], taskIds, follow: false });
    } catch (error) {
      // The last read asks for the missing lines again, and reports them.
      if (!isShoalError(error)) throw error;
    }
  };
  if (sharesTail && query.tail) {
    const counts = new Map<string, number>();
    for await (const { taskId } of readPast(histories.flat())) increment(counts, taskId);
    for (const history of histories) {
      let lines = 0;
      for (const task of history) {
        lines += counts.get(task.ID) ?? 0;
        if (lines > query.tail && hasEnded(task)) skipped.set(task.ID, lines - query.tail);
      }
    }
  }
  const longest = histories.reduce((most, { length }) => Math.max(most, length), 1);
  for (let age = longest - 1; age >= 0; age--) {
    const seen = new Map<string, number>();
    const ended = histories.flatMap((history) => history[age] ?? []).filter(hasEnded);
    // The last read selects whole services, so that it also follows future tasks.
    for await (const line of age > 0 ? readPast(ended) : read(query)) {
      if (line.attributes[noticeAttribute] || increment(seen, line.taskId) > (skipped.get(line.taskId) ?? 0))
        yield line;
    }
    for (const [id, count] of seen) skipped.set(id, Math.max(count, skipped.get(id) ?? 0));
  }
}

/** Returns the tasks of each replica that has several, newest first. A running task counts as newest, because it may have outlasted its replacement. */
function historiesOf(tasks: readonly Task[]): Task[][] {
  const sorted = tasks.toSorted(
    (a, b) => +hasEnded(a) - +hasEnded(b) || b.CreatedAt.localeCompare(a.CreatedAt),
  );
  const replicas = Map.groupBy(sorted, (task) => `${task.ServiceID}/${task.Slot ?? task.NodeID}`);
  return [...replicas.values()].filter(({ length }) => length > 1);
}

const hasEnded = ({ Status }: Task) => isTerminal(Status.State);

function increment(counts: Map<string, number>, key: string): number {
  return counts.set(key, (counts.get(key) ?? 0) + 1).get(key)!;
}
