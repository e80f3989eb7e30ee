/** Decides whether a blob fits on a manager's disk without using the space reserved for the Raft log. Pure. */

export interface DiskSpace {
  readonly totalBytes: number;
  readonly freeBytes: number;
  /** Infinite when the file system has no fixed number of inodes. */
  readonly freeInodes: number;
}

const gib = 2 ** 30;
const reservedInodes = 1000;

/** Returns the disk space to keep free: 5 % of the disk, but at least 1 GiB and at most 5 GiB. */
function reserveOf({ totalBytes }: DiskSpace): number {
  return Math.min(Math.max(totalBytes / 20, gib), 5 * gib);
}

/** Returns the reason why `bytes` more don't fit on the disk, or undefined when they fit. */
export function lackOfSpace(disk: DiskSpace, bytes: number): string | undefined {
  if (disk.freeInodes < reservedInodes) return `has only ${disk.freeInodes} free inodes`;
  if (disk.freeBytes - bytes >= reserveOf(disk)) return undefined;
  const [free, needed, reserve] = [disk.freeBytes, bytes, reserveOf(disk)].map((one) =>
    Math.ceil(one / 2 ** 20),
  );
  return `has ${free} MiB free, layers need ${needed} MiB, and ${reserve} MiB are reserved for the cluster's state`;
}
