/** The daemon's settings file: the flags as JSON, `{"log-level": "warn", "host": ["unix:///run/shoal/shoal.sock"]}`. */
import type { Command } from 'commander';
import { messageOf } from '../../proto/runtime/errors.ts';
import { proxyAdvice, proxyKeys } from '../proxy-settings.ts';
import { UsageError } from '../usage-error.ts';

export const defaultSettingsPath = '/etc/shoal/shoald.json';

/** Flags that make no sense in the file. */
const onlyFlags = new Set(['--help', '--version', '--config-file', '--check-config']);

/** The settings in `text` as words of a command line. Throws UsageError with the file's path and the key. */
export function settingWords(text: string, path: string, program: Command): string[] {
  const settings = parse(text, path);
  const known = program.options.flatMap(({ long }) =>
    long && !onlyFlags.has(long) ? [long.slice('--'.length)] : [],
  );
  return Object.entries(settings).flatMap(([key, value]) => {
    if (proxyKeys.includes(key)) throw new UsageError(`${path}: "${key}" ${proxyAdvice}`);
    if (!known.includes(key)) {
      throw new UsageError(
        `${path}: "${key}" is not a setting of shoald; the settings are ${known.join(', ')}`,
      );
    }
    const values = Array.isArray(value) ? value : [value];
    return values.map((one) => {
      if (typeof one === 'string' || typeof one === 'number') return `--${key}=${one}`;
      throw new UsageError(`${path}: "${key}" must be a string or a list of strings, as for --${key}`);
    });
  });
}

function parse(text: string, path: string): Record<string, unknown> {
  let settings: unknown;
  try {
    settings = JSON.parse(text);
  } catch (error) {
    throw new UsageError(`${path} is not valid JSON: ${messageOf(error)}`);
  }
  if (typeof settings === 'object' && settings !== null && !Array.isArray(settings)) {
    return settings as Record<string, unknown>;
  }
  throw new UsageError(`${path} must contain one object, such as {"log-level": "warn"}`);
}
