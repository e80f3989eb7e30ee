/** Volumes and their copies as text for people. Pure. */
import type { InspectedVolume, ListedCopy, VolumeSize } from '../../proto/api/volumes.ts';
import { ago, binarySize } from './value-text.ts';

export function sizeText({ Size }: VolumeSize): string {
  return Size === undefined ? 'N/A' : binarySize(Size);
}

/** `node down`, or the operation: `being moved to node h2`. */
export function stateText({ State, Operation }: Pick<InspectedVolume, 'State' | 'Operation'>): string {
  if (State === 'busy' && Operation) return Operation.Description;
  return State === 'ambiguous' ? 'waits for a choice' : State.replace('-', ' ');
}

/** `1.5GiB, last changed 3 minutes ago`. */
export function contentText({ Size, ChangedAt, IsNodeDown }: ListedCopy, nowMs: number): string {
  if (Size === undefined) return IsNodeDown ? 'size unknown, the node is down' : 'size unknown';
  return `${binarySize(Size)}${ChangedAt ? `, last changed ${ago(ChangedAt, nowMs).toLowerCase()}` : ''}`;
}

export function copyLines(copies: readonly ListedCopy[], nowMs: number): string[] {
  return copies.map((copy) => ` - ${copy.Node}: ${contentText(copy, nowMs)} (${copy.Status})`);
}
