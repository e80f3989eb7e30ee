/**
 * Decides which clock differences between a manager and the leader to store in the manager's node object. Users need to see them, because certificates,
 * schedules and task timestamps depend on these clocks. Pure.
 */
import type { NodeId } from '../../proto/objects/ids.ts';
import type { ClusterNode } from '../../proto/objects/objects.ts';
import type { Change } from '../model/change.ts';
import type { View } from '../model/view.ts';

/** A measurement of another manager's clock. */
export interface ClockReading {
  readonly aheadMs: number;
  /** The maximum error of the measurement. */
  readonly withinMs: number;
}

/** A difference is stored once it reaches this value, and removed only below `storedAboveMs`, so that it does not flap. */
const storedFromMs = 1_200;
const storedAboveMs = 1_000;
/** Smaller changes are not stored, because clocks drift all the time. */
const minimumChangeMs = 500;
const minimumChangeShare = 0.1;

/** A clock difference to store with a manager's node; `aheadMs` is undefined when there is none. */
export interface ClockDifference {
  readonly id: NodeId;
  readonly aheadMs: number | undefined;
}

/**
 * Returns the stored clock differences that need updating, given `readings` (by node id). A manager without a reading keeps its stored difference. The
 * leader's clock is the reference, so the leader has no difference. Nodes that are not in `members` have none either.
 */
export function changedDifferences(
  view: View,
  leaderId: string,
  members: readonly string[],
  readings: ReadonlyMap<string, ClockReading>,
): ClockDifference[] {
  return view.list('node').flatMap((node) => {
    const isRead = node.ID !== leaderId && members.includes(node.ID);
    const aheadMs = isRead ? differenceOf(node.ClockAheadMs, readings.get(node.ID)) : undefined;
    return aheadMs === node.ClockAheadMs ? [] : [{ id: node.ID, aheadMs }];
  });
}

export function changeOf({ id, aheadMs: ClockAheadMs }: ClockDifference): Change {
  return { op: 'merge', kind: 'node', id, fields: { ClockAheadMs } as Partial<ClusterNode> };
}

function differenceOf(stored: number | undefined, reading: ClockReading | undefined): number | undefined {
  if (!reading) return stored;
  const { aheadMs, withinMs } = reading;
  const certainMs = Math.abs(aheadMs) - withinMs;
  if (stored === undefined) return certainMs > storedFromMs ? Math.round(aheadMs) : undefined;
  if (certainMs <= storedAboveMs) return undefined;
  const minimumChange = Math.max(minimumChangeMs, withinMs, minimumChangeShare * Math.abs(stored));
  return Math.abs(aheadMs - stored) > minimumChange ? Math.round(aheadMs) : stored;
}
