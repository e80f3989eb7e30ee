/** Measures how full a disk is, and which container log takes most of it. */
import { readdir, readFile, stat, statfs } from 'node:fs/promises';
import { join } from 'node:path';
import type { LargestLog } from '../../proto/objects/host-checks.ts';
import type { DiskRoom, DiskUse } from './disk-fullness.ts';

/** Deleting a log that takes less of its disk would not help. */
const notableLogShare = 0.01;

/** Returns the usage of the disk that holds `path`, or undefined when the path is not visible, as in a container. */
export async function readDiskUse(path = ''): Promise<(DiskUse & DiskRoom) | undefined> {
  const disk = await statfs(path).catch(() => undefined);
  if (!disk?.blocks) return undefined;
  return {
    path,
    freeBytes: disk.bavail * disk.bsize,
    freeInodes: disk.files > 0 ? disk.ffree : Number.POSITIVE_INFINITY,
    usedShare: 1 - disk.bavail / (disk.blocks - disk.bfree + disk.bavail),
    ...(disk.files > 0 && { usedInodeShare: 1 - disk.ffree / disk.files }),
  };
}

/** Finds the largest `json-file` log in the engine's directory. It reads only files, because the engine may hang on a full disk. */
export async function findLargestLog(root: string): Promise<LargestLog | undefined> {
  const { blocks, bsize } = await statfs(root);
  let largest = { id: '', Bytes: blocks * bsize * notableLogShare };
  const pathOf = (id: string, name = '') => join(root, 'containers', id, name);
  for (const id of await readdir(pathOf(''))) {
    // Containers and rotated files may be removed meanwhile.
    const names = await readdir(pathOf(id)).catch(() => []);
    let Bytes = 0;
    for (const name of names.filter((one) => one.startsWith(`${id}-json.log`)))
      Bytes += 512 * ((await stat(pathOf(id, name)).catch(() => undefined))?.blocks ?? 0);
    if (Bytes > largest.Bytes) largest = { id, Bytes };
  }
  const { id, Bytes } = largest;
  if (!id) return undefined;
  const { Name, State, Config } = JSON.parse(await readFile(pathOf(id, 'config.v2.json'), 'utf8'));
  const Service = State.Running ? Config.Labels?.['com.docker.swarm.service.name'] : undefined;
  return { Path: pathOf(id, `${id}-json.log`), Bytes, Container: Name.slice(1), Service };
}
