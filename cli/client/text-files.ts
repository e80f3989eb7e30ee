/** Reads files that are named in flags. */
import { readFileSync } from 'node:fs';
import { type ErrorCode, messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { decodeTextFile } from '../../proto/syntax/text-file.ts';

/** Reads a text file, or standard input for `-`. `what` names the file in errors, such as 'the compose file'. */
export function readTextFile(path: string, what: string): string {
  const bytes = readBytes(path === '-' ? 0 : path, 'invalid-argument', `${what} ${path} can't be read`);
  return decodeTextFile(path === '-' ? 'stdin' : path, bytes);
}

/** An error gets `code`, and its message begins with `failure`. */
export function readBytes(file: string | number, code: ErrorCode, failure: string): Buffer {
  try {
    return readFileSync(file);
  } catch (cause) {
    throw new ShoalError(code, `${failure}: ${messageOf(cause)}`, { cause });
  }
}
