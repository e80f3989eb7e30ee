/**
 * Protects a volume without options from Docker's prunes. A volume can't get an option later, and can't be created again while a container runs.
 * But the engine refuses to remove a volume whose `_data` is a link that leads out of its directory of volumes. Running containers don't notice the move.
 *
 * If that directory is a mount of its own, the data can't leave it. The data then moves to `NAME/kept`, which is mounted where the link leads. Below that
 * mount lies a link back, so that containers also find the data after a reboot, before the folder is mounted again.
 */
import { renameSync, symlinkSync, unlinkSync } from 'node:fs';
import { lstat, mkdir, readlink, realpath, rm, rmdir, symlink } from 'node:fs/promises';
import { basename, dirname, join, relative } from 'node:path';
import { flushDirectory } from '../../../proto/runtime/durable-file.ts';
import { runProgram } from '../../../proto/runtime/run-program.ts';
import type { Clock } from '../../../proto/runtime/runtime.ts';

/** The mode of the engine's own folders, through which the remapped root of containers must pass. */
const folderMode = 0o701;

/** Returns the link's text for `ROOT/volumes/NAME/_data`. It is relative, so that users can still move the engine's directory. */
function linkText(mountPoint: string): string {
  return join('..', '..', 'shoal-bind-data', basename(dirname(mountPoint)), '_data');
}

function outsidePath(mountPoint: string): string {
  return join(dirname(mountPoint), linkText(mountPoint));
}

function keptPath(mountPoint: string): string {
  return join(dirname(mountPoint), 'kept', '_data');
}

function entryAt(path: string) {
  return lstat(path).catch(() => undefined);
}

async function movedPath(mountPoint: string): Promise<string> {
  const kept = keptPath(mountPoint);
  return (await entryAt(dirname(kept))) ? kept : outsidePath(mountPoint);
}

/** Resolves with the directory that has the data, if `linkData` has moved it. */
export async function linkedDirectory(mountPoint: string): Promise<string | undefined> {
  const text = await readlink(mountPoint).catch(() => undefined);
  return text === linkText(mountPoint) ? movedPath(mountPoint) : undefined;
}

/** Moves the data, and leaves a link. It also completes a move in either direction that a crash has interrupted. */
export async function linkData(mountPoint: string, clock: Clock): Promise<void> {
  const volumes = dirname(dirname(mountPoint));
  if ((await entryAt(volumes))?.isSymbolicLink()) {
    // The engine compares the paths as text. So it removes no volume at all, unless the link leads to a name such as `volumes2`.
    if ((await realpath(volumes)).startsWith(volumes)) throw new Error(`${volumes} is a link`);
    return;
  }
  const [outside, kept] = [outsidePath(mountPoint), keptPath(mountPoint)];
  try {
    await moveData(mountPoint);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EXDEV') throw error;
    if (!(await entryAt(outside))) await symlink(relative(dirname(outside), kept), outside);
    await flushDirectory(dirname(outside));
    await mkdir(dirname(kept), { mode: folderMode });
    await moveData(mountPoint);
  }
  const needsMount = (await entryAt(outside))?.isSymbolicLink() && (await entryAt(kept));
  if (needsMount) await run(clock, 'mount', '--bind', dirname(kept), dirname(outside));
}

async function moveData(mountPoint: string): Promise<void> {
  const moved = await movedPath(mountPoint);
  const inner = await entryAt(mountPoint);
  if (inner?.isSymbolicLink() || !(inner ?? (await entryAt(moved))?.isDirectory())) return;
  await mkdir(dirname(moved), { recursive: true, mode: folderMode });
  await flushDirectory(dirname(dirname(moved)));
  // The calls are synchronous, because the volume has no data between them.
  if (inner) renameSync(mountPoint, moved);
  symlinkSync(linkText(mountPoint), mountPoint);
  for (const path of [moved, mountPoint]) await flushDirectory(dirname(path));
}

/** Runs `remove` while the data is back in the engine's directory. */
export async function removeLinked(mountPoint: string, clock: Clock, remove: () => Promise<void>) {
  const [moved, outside] = [await movedPath(mountPoint), outsidePath(mountPoint)];
  const isMounted = moved !== outside && !(await entryAt(outside))?.isSymbolicLink();
  if (isMounted) await run(clock, 'umount', '--lazy', dirname(outside));
  const hasData = await entryAt(moved);
  unlinkSync(mountPoint);
  if (hasData) renameSync(moved, mountPoint);
  try {
    await remove();
  } catch (error) {
    await linkData(mountPoint, clock);
    throw error;
  }
  if (moved !== outside) await rm(outside, { force: true });
  await rmdir(dirname(outside)).catch(() => {});
}

async function run(clock: Clock, ...command: string[]): Promise<void> {
  const { status, stderr } = await runProgram(command, { clock }, 'mount');
  if (status !== 0) throw new Error(stderr);
}
