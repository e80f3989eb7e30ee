/** Reads files that are named in flags. */
import { existsSync, readFileSync, statSync } from 'node:fs';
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

/** Node.js itself reads the file after any `--env-file` on its command line, which empties a pipe, unless `--` precedes the script. */
export function readEnvFile(path: string): { path: string; content: string } {
  const content = readTextFile(path, 'the env file');
  if (content === '' && isPipe(path))
    throw new ShoalError(
      'invalid-argument',
      `the env file ${path} is an empty pipe. If its command works, Node.js has read the pipe first: export the variables instead, or start this program as \`node -- "$(command -v shoal)"\``,
    );
  return { path, content };
}

export function isPipe(path: string): boolean {
  try {
    return statSync(path).isFIFO();
  } catch {
    // The file's reader reports the error.
    return false;
  }
}

export function isExecutable(path: string): boolean {
  return existsSync(path) && (statSync(path).mode & 0o111) !== 0;
}
