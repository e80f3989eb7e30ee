/** Fills a staging volume from a snapshot. The volume stays empty until the restored files are complete and verified. */
import { lstat, readdir, rename } from 'node:fs/promises';
import { join } from 'node:path';
import type { Restic } from '../../../proto/backup/restic.ts';
import { shortId } from '../../../proto/backup/snapshot-tags.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { stagingLabel } from '../../../proto/volumes/copy-names.ts';
import type { VolumeContext } from '../handler-types.ts';
import { directoryOf, isEmpty } from '../transfer/data-swap.ts';
import { flushFileSystem } from '../transfer/programs.ts';
import { dataEntry } from './data-directories.ts';
import type { Journal } from './journal.ts';

export async function restoreSnapshot(
  { volumes, journal, signal }: VolumeContext & { readonly journal: Journal; readonly signal: AbortSignal },
  restic: Restic,
  snapshot: string,
  staging: string,
  isOfHost = false,
): Promise<void> {
  const volume = await volumes.inspect(staging);
  if (!volume || !(stagingLabel in volume.labels))
    throw new ShoalError('not-found', `the staging volume ${staging} was removed`);
  const directory = directoryOf(volume);
  // An earlier request has already filled the staging volume.
  if (!(await isEmpty(directory))) return;
  await journal.withDirectories([{ directory }], async ([temporary = '']) => {
    await restic.restore(snapshot, temporary);
    // In a live backup of a host directory, the top-level entry has that directory's name.
    const [first = dataEntry, ...others] = isOfHost ? await readdir(temporary) : [];
    const restored = join(temporary, others.length === 0 ? first : dataEntry);
    if (!(await lstat(restored).catch(() => undefined))?.isDirectory()) {
      const message = `snapshot ${shortId(snapshot)} has no directory ${dataEntry}, so Shoal did not create it: restore it with restic, and use "shoal volume import"`;
      throw new ShoalError('failed-precondition', message);
    }
    await flushFileSystem(temporary, signal);
    await rename(restored, directory);
  });
}
