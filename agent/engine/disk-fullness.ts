/** Whether a disk of a node's engine is filling up, in words that change rarely. Pure. */

export interface DiskUse {
  readonly path: string;
  /** From 0 to 1. */
  readonly usedShare: number;
  /** Absent where the file system has no fixed number of inodes. */
  readonly usedInodeShare?: number;
}

const stepsPercent = [95, 90, 85] as const;
/** A step is left again at this much below it, so that a disk at the step is not reported again and again. */
const marginPercent = 2;

/** The share of the space or of the inodes that is free, whichever is less. */
export function freePercentOf({ usedShare, usedInodeShare = 0 }: DiskUse): number {
  return 100 * (1 - Math.max(usedShare, usedInodeShare));
}

/** What to say of the fullest disk; undefined while all have room. `before` is what was said last. */
export function fullnessOf(disks: readonly DiskUse[], before: string | undefined): string | undefined {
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
