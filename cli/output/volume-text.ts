/** Formats volumes and their copies for display. Pure. */

import type { ListedCopy, ListedVolume, VolumeSize } from '../../proto/api/volumes.ts';
import { isSlotPin } from '../../proto/options/volume-mounts.ts';
import { binarySize } from '../../proto/syntax/quantity.ts';
import { ago } from './value-text.ts';

export function sizeText({ Size }: VolumeSize): string {
  return Size === undefined ? 'N/A' : binarySize(Size);
}

/** Returns an empty text for a pinned slot, which has no data to back up. */
export function backupText({ Name, Backup }: Pick<ListedVolume, 'Name' | 'Backup'>, nowMs: number): string {
  if (isSlotPin(Name)) return '';
  return Backup?.LastSuccess ? ago(Backup.LastSuccess.At, nowMs) : 'never';
}

/** Describes a copy's size and age, such as `1.5GiB, last changed 3 minutes ago`. */
export function contentText({ Size, ChangedAt, IsNodeDown }: ListedCopy, nowMs: number): string {
  if (Size === undefined) return IsNodeDown ? 'size unknown, the node is down' : 'size unknown';
  return `${binarySize(Size)}${ChangedAt ? `, last changed ${ago(ChangedAt, nowMs).toLowerCase()}` : ''}`;
}

export function copyLines(copies: readonly ListedCopy[], nowMs: number): string[] {
  const isReplicated = copies.some(({ Status }) => Status === 'secondary');
  const role = ({ Status }: ListedCopy) => (isReplicated && Status === 'current' ? 'primary' : Status);
  return copies.map((copy) => ` - ${copy.Node}: ${contentText(copy, nowMs)} (${role(copy)})`);
}
