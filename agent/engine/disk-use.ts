/** Measures how full a disk is. */
import { statfs } from 'node:fs/promises';
import type { DiskUse } from './disk-fullness.ts';

/** Returns the usage of the disk that holds `path`, or undefined when the path is not visible, as in a container. */
export async function readDiskUse(path = ''): Promise<DiskUse | undefined> {
  const disk = await statfs(path).catch(() => undefined);
  if (!disk?.blocks) return undefined;
  return {
    path,
    usedShare: 1 - disk.bavail / (disk.blocks - disk.bfree + disk.bavail),
    ...(disk.files > 0 && { usedInodeShare: 1 - disk.ffree / disk.files }),
  };
}
