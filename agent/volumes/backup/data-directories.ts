/** Finds the directories of volumes, and checks the free space beside them. */

import { statfs } from 'node:fs/promises';
import { isSameData } from '../../../proto/objects/volume.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { SourceVolume } from '../../../proto/volumes/transfer-requests.ts';
import { requireOneFileSystem } from '../host-directories.ts';
import type { LocalVolumes } from '../local-volumes.ts';
import { directoryOf } from '../transfer/data-swap.ts';

/** The name of a volume's data in the engine's directory, in a staging directory and in a snapshot. */
export const dataEntry = '_data';

/** The disk space that is left free for tasks, which keep writing to the same disk. */
const reserveBytes = 256 * 1024 * 1024;

export interface RecordedData {
  readonly name: string;
  readonly directory: string;
  /** Whether this is a host directory. Such a directory is not named `_data`, and we must not write to its parent. */
  readonly isOfHost?: boolean;
  /** Whether `directory` is a single file. In a snapshot, it has its own name. */
  readonly isFile?: boolean | undefined;
  /** The folder of a mirror. Temporary copies belong there, where they are not replicated. */
  readonly mirrorFolder?: string | undefined;
}

/** Throws unless this node has the volume that the cluster recorded. Otherwise empty backups could replace good backups. */
export async function recordedData(
  volumes: LocalVolumes,
  { name, marker }: SourceVolume,
): Promise<RecordedData> {
  const volume = await volumes.inspect(name);
  if (volume && (!marker || isSameData(volume.marker, marker))) {
    await requireOneFileSystem(volume);
    volumes.mirrors?.requireAllWrites(name);
    return {
      name,
      directory: directoryOf(volume),
      isOfHost: volume.hostPath !== undefined,
      isFile: volume.isFile,
      mirrorFolder: volume.mirrorFolder,
    };
  }
  const message = `volume ${name} is missing or was replaced: see "${shoal} volume inspect --pretty ${name}"`;
  throw new ShoalError('failed-precondition', message);
}

/** Throws 'disk-full' unless `bytes` fit on the disk of `directory`. `purpose` is a noun, such as "the dump". */
export async function requireSpace(
  directory: string,
  bytes: number,
  purpose: string,
  remedy = '',
): Promise<void> {
  const { bavail, bsize, blocks } = await statfs(directory);
  const needed = bytes + Math.min(reserveBytes, (blocks * bsize) / 20);
  if (bavail * bsize >= needed) return;
  const megabytes = (count: number) => `${Math.ceil(count / 1e6)} MB`;
  throw new ShoalError(
    'disk-full',
    `${purpose} needs ${megabytes(needed)} on the disk of the volumes, which has ${megabytes(bavail * bsize)} free: free some space${remedy}`,
  );
}
