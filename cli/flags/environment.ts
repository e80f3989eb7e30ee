/** Environment variables of `--env` and `--env-file`, as Docker reads them. */
import { readFileSync } from 'node:fs';
import { messageOf } from '../../proto/runtime/errors.ts';
import { parseEnvFile } from '../../proto/syntax/env-file.ts';
import { UsageError } from '../usage-error.ts';

type Environment = Readonly<Record<string, string | undefined>>;

/**
 * Reads an `--env-file` into KEY=value entries. A bare KEY is dropped when it has no value in this environment. Throws UsageError
 * when the file can't be read.
 */
export function readEnvFile(path: string): string[] {
  return parseEnvFile(path, readFile(path))
    .map(([name, value]) => (value === undefined ? envEntry(name, process.env) : `${name}=${value}`))
    .filter((entry) => entry.includes('='));
}

function readFile(path: string): Uint8Array {
  try {
    return readFileSync(path);
  } catch (error) {
    throw new UsageError(`--env-file ${path} can't be read: ${messageOf(error)}`);
  }
}

/**
 * Returns `KEY=value` unchanged, and completes a bare `KEY` from the environment. If the environment lacks it, `KEY` stays bare,
 * which unsets the image's variable. Throws UsageError when the name is empty.
 */
export function envEntry(text: string, environment: Environment): string {
  if (/^\s*(?:=|$)/.test(text))
    throw new UsageError(`--env "${text}": the name is missing; write NAME=VALUE or NAME`);
  if (text.includes('=')) return text;
  const value = environment[text.trimEnd()];
  return value === undefined ? text : `${text.trimEnd()}=${value}`;
}
