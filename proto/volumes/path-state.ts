/** Determines whether a local path holds data. Clients and agents share this code, so that they reach the same result. */
import { opendir, stat } from 'node:fs/promises';
import { readBootId } from '../runtime/boot-id.ts';
import type { PathKind, PathState } from './host-paths.ts';

/** Directory entries that don't count as data: Git's placeholders for empty directories, and files of a new file system and of macOS's Finder. */
export const placeholders: ReadonlySet<string> = new Set([
  '.gitkeep',
  '.gitignore',
  '.keep',
  'lost+found',
  '.DS_Store',
]);

/** Follows links, as a bind mount does. Rejects when the path can't be examined. */
export async function pathState(path: string): Promise<PathState> {
  const found = await stat(path).catch((error: NodeJS.ErrnoException) => {
    if (error.code !== 'ENOENT' && error.code !== 'ENOTDIR') throw error;
  });
  if (!found) return { Kind: 'missing' };
  const Kind = found.isDirectory() ? await directoryKind(path) : 'file';
  return { Kind, ...(await readIdentity(path)) };
}

/** Returns a path's identity. This works without permission to read the path itself. */
export async function readIdentity(path: string): Promise<Pick<PathState, 'Identity'>> {
  const found = await stat(path, { bigint: true }).catch(() => undefined);
  return found ? identityOfFile(`${found.dev}:${found.ino}`) : {};
}

/** `file` has the form DEVICE:INODE. */
export async function identityOfFile(file: string): Promise<Pick<PathState, 'Identity'>> {
  // The boot id is included, because machines cloned from one image have the same devices and inodes.
  const boot = await readBootId();
  return boot ? { Identity: `${boot}:${file}` } : {};
}

async function directoryKind(path: string): Promise<PathKind> {
  for await (const { name } of await opendir(path)) if (!placeholders.has(name)) return 'directory';
  return 'empty';
}
