/** Files of environment variables, as the docker CLI reads them (`--env-file`, `env_file`). Pure. */
import { ShoalError } from '../runtime/errors.ts';
import { decodeTextFile } from './text-file.ts';

/** A variable's name and value. An undefined value means that the file's reader supplies the value. */
export type Variable = readonly [name: string, value: string | undefined];

/**
 * Parses one `NAME=value` or `NAME` from each line. Empty lines and lines that begin with # are skipped. Trailing spaces belong
 * to the value. Throws 'invalid-argument' with `name` and the line number for binary data or an invalid variable.
 */
export function parseEnvFile(name: string, content: Uint8Array): Variable[] {
  const text = decodeTextFile(name, content);
  // Some old programs end lines with only a carriage return.
  const lines = text.split(text.includes('\n') ? /\r?\n/ : '\r');
  return lines.flatMap((raw, index): Variable[] => {
    const line = raw.trimStart();
    if (line === '' || line.startsWith('#')) return [];
    const at = line.indexOf('=');
    const variable = at < 0 ? line.trimEnd() : line.slice(0, at);
    if (variable === '' || /\s/.test(variable)) {
      const text = `${name}:${index + 1}: ${JSON.stringify(variable)} is not the name of a variable: write NAME=value`;
      throw new ShoalError('invalid-argument', text);
    }
    return [[variable, at < 0 ? undefined : line.slice(at + 1)]];
  });
}
