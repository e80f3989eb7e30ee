/** Reads text files that are named in flags. */
import { readFileSync } from 'node:fs';
import { messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { decodeTextFile } from '../../proto/syntax/text-file.ts';

/** Reads a text file, or standard input for `-`. `what` names the file in errors, such as 'the compose file'. */
export function readTextFile(path: string, what: string): string {
  return decodeTextFile(path === '-' ? 'stdin' : path, readBytes(path === '-' ? 0 : path, `${what} ${path}`));
}

function readBytes(file: string | number, what: string): Uint8Array {
  try {
    return readFileSync(file);
  } catch (error) {
    throw new ShoalError('invalid-argument', `${what} can't be read: ${messageOf(error)}`, { cause: error });
  }
}
