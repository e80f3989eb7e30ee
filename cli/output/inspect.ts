/** Prints the output of every `inspect` command: as full JSON, through a template, or in a readable form. */
import type { Command } from 'commander';
import { throwAll } from '../client/command-context.ts';
import { UsageError } from '../usage-error.ts';
import { parseTemplate } from './go-template.ts';
import { htmlSafeJson, sortedEntries, typed } from './go-value.ts';
import { print, printExact, printLines } from './output.ts';

export interface InspectFlags {
  readonly format?: string;
  readonly pretty?: boolean;
}

/** Adds -f/--format, and --pretty for objects that have a readable form. */
export function inspectOptions(command: Command, withPretty: boolean): Command {
  command.option('-f, --format <format>', 'output format: json, or a Go template such as "{{.Spec.Name}}"');
  return withPretty ? command.option('--pretty', 'print in a human-friendly format') : command;
}

/** Objects of one kind for `inspect`. */
export interface Inspected<T> {
  /** The name of the type in go-types.ts that templates use for these objects. */
  readonly type: string;
  readonly find: (name: string) => Promise<T>;
  /** The text of `--pretty`. */
  readonly pretty: (object: T) => string;
  /** The text of `--format pretty`, if docker has one. */
  readonly summary?: (object: T) => string | Promise<string>;
}

/** Prints the object for each name. Errors are thrown only after the remaining objects have been printed. */
export async function inspect<T>(
  names: readonly string[],
  flags: InspectFlags,
  { type, find, pretty, summary }: Inspected<T>,
): Promise<void> {
  if (flags.pretty && flags.format !== undefined) {
    throw new UsageError('--format is incompatible with human friendly format');
  }
  const format = flags.pretty ? 'pretty' : (flags.format ?? '');
  const template = ['', 'json', 'pretty'].includes(format) ? undefined : parseTemplate(format);
  const results = await Promise.allSettled(names.map(find));
  const found = results.filter((result) => result.status === 'fulfilled').map(({ value }) => value);
  const failures = results.filter((result) => result.status === 'rejected').map(({ reason }) => reason);
  if (flags.format === 'pretty' && summary) printLines(await Promise.all(found.map(summary)));
  else if (format === 'pretty') print(found.map(pretty).join('\n\n'));
  else if (template) printLines(found.map((object) => template(typed(type, object))));
  else if (format === 'json') printExact(compactJson(type, found));
  else printExact(JSON.stringify(found, undefined, 4));
  throwAll(failures);
}

/** For some types, docker prints the API's response unchanged. For the other types, it re-encodes the JSON. */
function compactJson(type: string, found: readonly unknown[]): string {
  const isPassedOn = ['Secret', 'Config', 'Network'].includes(type);
  return isPassedOn ? JSON.stringify(found) : htmlSafeJson(found.map((object) => typed(type, object)));
}

/** Formats a map's entries below a heading, as docker's pretty format does. Returns no lines for an empty map. */
export function labelLines(heading: string, labels: Record<string, string> | undefined): string[] {
  const entries = sortedEntries(labels ?? {});
  return entries.length === 0 ? [] : [heading, ...entries.map(([key, value]) => ` - ${key}=${value}`)];
}
