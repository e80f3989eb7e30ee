/** Builds the warning that one of the engine's disks is filling up. The text is designed to change rarely. Pure. */
import { leastFreeBytes } from '../../proto/objects/node-labels.ts';

export interface DiskUse {
  readonly path: string;
  /** The fraction of the disk's space that is used, from 0 to 1. */
  readonly usedShare: number;
  /** Absent when the file system has no fixed number of inodes. */
  readonly usedInodeShare?: number;
}

export interface DiskRoom {
  readonly freeBytes: number;
  /** Infinity when the file system has no fixed number of inodes. */
  readonly freeInodes: number;
}

/** A container needs a few dozen inodes. */
const leastFreeInodes = 100;
/** Hysteresis: a full disk must get this multiple of the least room. */
const recoveryFactor = 2;
const stepsPercent = [95, 90, 85] as const;
/** Hysteresis: usage must fall this far below a threshold to clear it, so that a disk near the threshold is not reported repeatedly. */
const marginPercent = 2;

/** Returns the percentage of free space or of free inodes, whichever is lower. */
export function freePercentOf({ usedShare, usedInodeShare = 0 }: DiskUse): number {
  return 100 * (1 - Math.max(usedShare, usedInodeShare));
}

/** Returns a warning about the fullest disk, or undefined if all have enough space. `before` is the previous warning. */
export function describeFullDisk(disks: readonly DiskUse[], before: string | undefined): string | undefined {
  for (const step of stepsPercent) {
    for (const { path, usedShare, usedInodeShare = 0 } of disks) {
      for (const [share, text] of [
        [usedShare, `the disk of ${path} is more than ${step} % full`],
        [usedInodeShare, `the disk of ${path} has used more than ${step} % of its inodes`],
      ] as const) {
        if (share * 100 > step - (text === before ? marginPercent : 0)) return text;
      }
    }
  }
  return undefined;
}

/** Whether one of the disks has no room for new containers. */
export function lacksRoom(disks: readonly DiskRoom[], lackedRoom: boolean): boolean {
  const factor = lackedRoom ? recoveryFactor : 1;
  return disks.some(
    ({ freeBytes, freeInodes }) =>
      freeBytes < factor * leastFreeBytes || freeInodes < factor * leastFreeInodes,
  );
}
