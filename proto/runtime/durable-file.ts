/**
 * The one way to write a file: a temporary file is written, flushed and renamed, and then the directory is flushed.
 * After a power failure the file has its old content or its new content, never a part of it.
 */
import { type FileHandle, open, rename, rm } from 'node:fs/promises';
import { dirname } from 'node:path';

/** The names of temporary files end with this. */
export const temporarySuffix = '.tmp';
/** Windows and some network file systems can't flush a directory, and nobody can open one without read permission. */
const unflushableCodes = new Set(['EPERM', 'EISDIR', 'EINVAL', 'ENOTSUP', 'EACCES']);

export interface ReplaceOptions {
  /** By default only the owner can read the file. */
  readonly mode?: number;
  /** False saves both flushes. The file then survives a killed process, but a power failure may leave it empty. */
  readonly flush?: boolean;
  /** Called as soon as the old content is gone, even if the directory can't be flushed afterwards. */
  readonly onReplaced?: () => void;
}

/**
 * Creates or replaces the file `path`. `content` may be a function that writes it. Throws Node's errors. Two calls for
 * the same path must not overlap.
 */
export async function replaceFile(
  path: string,
  content:
    | string
    | Uint8Array
    | readonly Uint8Array[]
    | AsyncIterable<Uint8Array>
    | ((file: FileHandle) => void),
  { mode = 0o600, flush = true, onReplaced }: ReplaceOptions = {},
): Promise<void> {
  const temporary = `${path}.shoal${temporarySuffix}`;
  // A file that is there already may have another mode, or be another user's link in a shared directory.
  await rm(temporary, { force: true });
  const file = await open(temporary, 'wx', mode);
  try {
    try {
      if (typeof content === 'function') content(file);
      else if (typeof content === 'object' && Symbol.asyncIterator in content)
        for await (const piece of content) await file.writeFile(piece);
      else for (const piece of [content].flat()) await file.writeFile(piece);
      if (flush) await file.sync();
    } finally {
      await file.close();
    }
    await rename(temporary, path);
  } catch (error) {
    await rm(temporary, { force: true });
    throw error;
  }
  onReplaced?.();
  if (flush) await flushDirectory(dirname(path));
}

/** Makes new and renamed entries of `directory` survive a power failure, where the system allows that. */
export async function flushDirectory(directory: string): Promise<void> {
  let handle: FileHandle | undefined;
  try {
    handle = await open(directory, 'r');
    await handle.sync();
  } catch (error) {
    if (!unflushableCodes.has((error as NodeJS.ErrnoException).code ?? '')) throw error;
  } finally {
    await handle?.close();
  }
}
