/**
 * Protects a volume without options from Docker's prunes. A volume can't get an option later, and can't be created again while a container runs.
 * But the engine refuses to remove a volume whose `_data` is a link that leads out of its directory of volumes. Running containers don't notice the move.
 */
import { renameSync, symlinkSync, unlinkSync } from 'node:fs';
import { lstat, mkdir, readlink, rmdir } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { flushDirectory } from '../../../proto/runtime/durable-file.ts';

/** The mode of the engine's own folders, through which the remapped root of containers must pass. */
const folderMode = 0o701;

/** Returns the link's text for `ROOT/volumes/NAME/_data`. It is relative, so that users can still move the engine's directory. */
function linkText(mountPoint: string): string {
  return join('..', '..', 'shoal-bind-data', basename(dirname(mountPoint)), '_data');
}

function outsidePath(mountPoint: string): string {
  return join(dirname(mountPoint), linkText(mountPoint));
}

/** Resolves with the directory that has the data, if `linkData` has moved it. */
export async function linkedDirectory(mountPoint: string): Promise<string | undefined> {
  const text = await readlink(mountPoint).catch(() => undefined);
  return text === linkText(mountPoint) ? outsidePath(mountPoint) : undefined;
}

/** Moves the data, and leaves a link. It also completes a move in either direction that a crash has interrupted. */
export async function linkData(mountPoint: string): Promise<void> {
  const outside = outsidePath(mountPoint);
  const [inner, outer] = await Promise.all(
    [mountPoint, outside].map((path) => lstat(path).catch(() => undefined)),
  );
  if (inner?.isSymbolicLink() || !(inner ?? outer)) return;
  if ((await lstat(dirname(dirname(mountPoint)))).isSymbolicLink())
    throw new Error('the engine’s directory of volumes is a link');
  await mkdir(dirname(outside), { recursive: true, mode: folderMode });
  await flushDirectory(dirname(dirname(outside)));
  // The calls are synchronous, because the volume has no data between them.
  if (inner) renameSync(mountPoint, outside);
  symlinkSync(linkText(mountPoint), mountPoint);
  for (const path of [outside, mountPoint]) await flushDirectory(dirname(path));
}

/** Runs `remove` while the data is back in the engine's directory. */
export async function removeLinked(mountPoint: string, remove: () => Promise<void>): Promise<void> {
  const outside = outsidePath(mountPoint);
  const hasData = await lstat(outside).then(Boolean, () => false);
  unlinkSync(mountPoint);
  if (hasData) renameSync(outside, mountPoint);
  try {
    await remove();
  } catch (error) {
    await linkData(mountPoint);
    throw error;
  }
  await rmdir(dirname(outside)).catch(() => {});
}
