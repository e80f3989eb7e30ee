/** Fills a staging volume from a snapshot. The volume stays empty until the restored files are complete and verified. */
import { lstat, readdir, rename } from 'node:fs/promises';
import { join } from 'node:path';
import type { Restic } from '../../../proto/backup/restic.ts';
import { shortId } from '../../../proto/backup/snapshot-tags.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { isDirectoryName } from '../../../proto/syntax/host-directory.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { VolumeRequestOf } from '../../../proto/volumes/requests.ts';
import { isEmpty, stagingDirectory } from '../transfer/data-swap.ts';
import { flushFileSystem } from '../transfer/programs.ts';
import { dataEntry } from './data-directories.ts';
import type { BackupContext } from './journal.ts';

export async function restoreSnapshot(
  context: BackupContext,
  restic: Restic,
  { name, snapshot, staging }: VolumeRequestOf<'restore'>,
): Promise<void> {
  const directory = await stagingDirectory(context, staging);
  // An earlier request has already filled the staging volume.
  if (!(await isEmpty(directory))) return;
  await context.journal.withDirectories([{ directory }], async ([temporary = '']) => {
    await restic.restore(snapshot, temporary);
    // A single file, and a host directory in a live backup, have their own names.
    const [first = dataEntry, ...others] = isDirectoryName(name) ? await readdir(temporary) : [];
    const entry = others.length === 0 ? first : dataEntry;
    const found = await lstat(join(temporary, entry)).catch(() => undefined);
    if (!found?.isDirectory() && !found?.isFile()) {
      const message = `snapshot ${shortId(snapshot)} has no directory ${dataEntry}, so Shoal did not create it: restore it with restic, and use "${shoal} volume import"`;
      throw new ShoalError('failed-precondition', message);
    }
    await context.volumes.directories?.setStagedKind(staging, found.isFile() ? 'file' : 'directory');
    await flushFileSystem(temporary, context.signal);
    await rename(join(temporary, entry), found.isFile() ? join(directory, entry) : directory);
  });
}
