/**
 * Splits assignment messages that exceed gRPC's receive limit (4 MB by default, as in stock engines). Each part applies on top of
 * the previous part. Pure.
 */
import type { AssignmentChange__Output as WireChange } from '../../proto/generated/docker/swarmkit/v1/AssignmentChange.ts';
import type { AssignmentsMessage__Output as WireAssignments } from '../../proto/generated/docker/swarmkit/v1/AssignmentsMessage.ts';
import { groupBySize } from '../../proto/runtime/grouping.ts';

/** The limit stays below 4 MB, because message sizes are only estimated. */
const assignmentLimitBytes = 3 * 1024 * 1024;

/**
 * Splits a message into parts of at most about `limitBytes`; a larger change gets its own part. The first part of a COMPLETE message has all started
 * tasks, because a worker stops any task that is missing from that part. Tasks that have not started can wait for their secrets in later parts.
 */
export function splitAssignments(
  message: WireAssignments,
  limitBytes: number = assignmentLimitBytes,
): WireAssignments[] {
  const changes = message.changes ?? [];
  const sizes = new Map(changes.map((change) => [change, sizeOf(change)]));
  const total = [...sizes.values()].reduce((sum, size) => sum + size, 0);
  if (total <= limitBytes) return [message];
  const isComplete = message.type === 'COMPLETE';
  const started = isComplete ? changes.filter(isStartedTask) : [];
  const rest = isComplete ? changes.filter((change) => !isStartedTask(change)) : changes;
  const all = groupBySize(rest, (change) => sizes.get(change) ?? 0, limitBytes, started);
  return all.map((part, at): WireAssignments => {
    const isLast = at === all.length - 1;
    const resultsIn = isLast ? message.results_in : `${message.results_in}.${at + 1}`;
    const appliesTo = at === 0 ? message.applies_to : `${message.results_in}.${at}`;
    return {
      type: at === 0 ? message.type : 'INCREMENTAL',
      ...(appliesTo === undefined ? {} : { applies_to: appliesTo }),
      ...(resultsIn === undefined ? {} : { results_in: resultsIn }),
      changes: part,
    };
  });
}

const notStarted = new Set(['NEW', 'PENDING', 'ASSIGNED', 'ACCEPTED', 'PREPARING', 'READY']);

function isStartedTask(change: WireChange): boolean {
  const task = change.assignment?.task;
  return task !== undefined && task !== null && !notStarted.has(task.status?.state ?? 'NEW');
}

const fieldBytes = 4;

/** The approximate size of a value on the wire. */
function sizeOf(value: unknown): number {
  if (typeof value === 'string') return fieldBytes + value.length;
  if (value instanceof Uint8Array) return fieldBytes + value.byteLength;
  if (Array.isArray(value)) return value.reduce<number>((sum, item) => sum + sizeOf(item), 0);
  if (typeof value !== 'object' || value === null) return fieldBytes * 2;
  let size = 0;
  for (const key in value) {
    const field = (value as Record<string, unknown>)[key];
    if (field !== undefined) size += fieldBytes + key.length + sizeOf(field);
  }
  return size;
}
