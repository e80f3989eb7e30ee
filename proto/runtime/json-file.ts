/** Reads and writes all stored JSON files. Each caller must state what happens when its file is damaged. */
import { readFileSync } from 'node:fs';
import { mkdir, readFile, rm } from 'node:fs/promises';
import { dirname } from 'node:path';
import { type ReplaceOptions, replaceFile } from './durable-file.ts';
import { isShoalError, messageOf, ShoalError } from './errors.ts';
import type { Log } from './runtime.ts';

/** Turns a file's text into its value, and throws when the text is damaged. */
type Parse<T> = (text: string) => T;

/**
 * Reads a file that can't be rebuilt. Returns undefined if the file is missing. Throws 'corrupted' with the path and `remedy` if it is damaged. A
 * 'not-supported' error from `parse` is passed on.
 */
export async function readJsonFile<T>(
  path: string,
  remedy: string,
  parse: Parse<T> = JSON.parse,
): Promise<T | undefined> {
  try {
    return parse(await readFile(path, 'utf8'));
  } catch (cause) {
    return missingOrThrow(path, remedy, cause);
  }
}

/** Like `readJsonFile`, for a part that must have its file before it does anything else. */
export function readJsonFileSync<T>(path: string, remedy: string, parse: Parse<T>): T | undefined {
  try {
    return parse(readFileSync(path, 'utf8'));
  } catch (cause) {
    return missingOrThrow(path, remedy, cause);
  }
}

function missingOrThrow(path: string, remedy: string, cause: unknown): undefined {
  if ((cause as NodeJS.ErrnoException).code === 'ENOENT') return undefined;
  if (isShoalError(cause, 'not-supported')) throw cause;
  throw new ShoalError('corrupted', `${path} is damaged (${messageOf(cause)}): ${remedy}`, { cause });
}

/**
 * Reads a file that its owner can rebuild. Returns undefined if the file is missing or damaged. Damage is logged with its `consequence`. A file that is
 * not JSON is removed, so that its damage is logged only once.
 */
export async function readRebuildableJsonFile<T>(
  path: string,
  log: Log,
  consequence: string,
  parse?: Parse<T>,
): Promise<T | undefined> {
  try {
    return await readJsonFile(path, consequence, parse);
  } catch (error) {
    log.warn({}, messageOf(error));
    // Errors are ignored, because a read-only disk must not prevent the start.
    if ((error as Error).cause instanceof SyntaxError) await rm(path).catch(() => {});
    return undefined;
  }
}

/** Replaces the file, and creates its directory when necessary. */
export async function writeJsonFile(path: string, value: unknown, options?: ReplaceOptions): Promise<void> {
  await mkdir(dirname(path), { recursive: true, mode: 0o700 });
  await replaceFile(path, JSON.stringify(value), options);
}
