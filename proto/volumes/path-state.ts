/** Finds out whether a path of this machine holds data. Clients and agents use it, so that both judge alike. */
import { opendir, readFile, stat } from 'node:fs/promises';
import type { PathKind, PathState } from './host-paths.ts';

/** Git can't store an empty directory, and a new file system is not quite empty. */
export const placeholders: ReadonlySet<string> = new Set(['.gitkeep', '.gitignore', '.keep', 'lost+found']);

/** Follows links, as a bind mount does. Rejects when the path can't be examined. */
export async function pathState(path: string): Promise<PathState> {
  const found = await stat(path).catch((error: NodeJS.ErrnoException) => {
    if (error.code !== 'ENOENT' && error.code !== 'ENOTDIR') throw error;
  });
  if (!found) return { Kind: 'missing' };
  const Kind = found.isDirectory() ? await directoryKind(path) : 'file';
  return { Kind, ...(await identityOf(path)) };
}

/** It needs no right to read the path itself. */
export async function identityOf(path: string): Promise<Pick<PathState, 'Identity'>> {
  const found = await stat(path, { bigint: true }).catch(() => undefined);
  return found ? identityOfFile(`${found.dev}:${found.ino}`) : {};
}

/** `file` has the form DEVICE:INODE. */
export async function identityOfFile(file: string): Promise<Pick<PathState, 'Identity'>> {
  // Machines that were cloned from one image have the same devices and inodes.
  const boot = await readFile('/proc/sys/kernel/random/boot_id', 'utf8').catch(() => undefined);
  return boot ? { Identity: `${boot.trim()}:${file}` } : {};
}

async function directoryKind(path: string): Promise<PathKind> {
  for await (const { name } of await opendir(path)) if (!placeholders.has(name)) return 'directory';
  return 'empty';
}
