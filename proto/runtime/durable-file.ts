/**
 * Writes files atomically; all files must be written through this module or reserved-file.ts. A temporary file is written, flushed and renamed, and then the directory is
 * flushed. After a power failure, the file has either its complete old or its complete new content.
 */
import { type FileHandle, open, rename, rm } from 'node:fs/promises';
import { dirname } from 'node:path';

/** The names of temporary files end with this. */
export const temporarySuffix = '.tmp';
/** Windows and some network file systems can't flush a directory. A directory without read permission can't be opened for flushing. */
const unflushableCodes = new Set(['EPERM', 'EISDIR', 'EINVAL', 'ENOTSUP', 'EACCES']);

export interface ReplaceOptions {
  /** By default only the owner can read the file. */
  readonly mode?: number;
  /** False skips both flushes. The file then survives a killed process, but a power failure may leave it empty. */
  readonly flush?: boolean;
  /** If set, an AsyncIterable is also flushed after this many bytes, so that no single flush keeps the disk busy for long. */
  readonly flushEveryBytes?: number;
  /** A number that identifies the writer. Calls for the same path may overlap if their writers differ. */
  readonly writer?: number;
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
  { mode = 0o600, flush = true, flushEveryBytes = Infinity, writer, onReplaced }: ReplaceOptions = {},
): Promise<void> {
  const temporary = `${path}.shoal${writer ?? ''}${temporarySuffix}`;
  // Remove any existing temporary file. It may have the wrong mode, or be another user's symlink in a shared directory.
  await rm(temporary, { force: true });
  const file = await open(temporary, 'wx', mode);
  try {
    try {
      if (typeof content === 'function') content(file);
      else if (typeof content === 'object' && Symbol.asyncIterator in content)
        await writePieces(file, content, flushEveryBytes);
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

async function writePieces(
  file: FileHandle,
  pieces: AsyncIterable<Uint8Array>,
  flushEveryBytes: number,
): Promise<void> {
  let unflushedBytes = 0;
  for await (const piece of pieces) {
    await file.writeFile(piece);
    unflushedBytes += piece.length;
    if (unflushedBytes < flushEveryBytes) continue;
    unflushedBytes = 0;
    await file.datasync();
  }
}

/** Renames a completely written file or directory in such a way that the new name survives a power failure. */
export async function renameDurably(from: string, to: string): Promise<void> {
  await rename(from, to);
  for (const changed of new Set([dirname(to), dirname(from)])) await flushDirectory(changed);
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
