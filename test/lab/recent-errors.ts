/**
 * Collects the latest errors from the engine and daemon logs of running labs. Failed tests print them, because the lab is removed
 * before anyone can inspect it.
 */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { listedLabs } from './lab.ts';

const shownLines = 8;
const shownCharacters = 400;

interface Log {
  readonly name: string;
  /** Whether a line is an error message. */
  readonly isError: (line: string) => boolean;
}

const logs: readonly Log[] = [
  // An engine logs a shutdown signal at level info, and a crash without a level.
  {
    name: 'engine.log',
    isError: (line) =>
      /Processing signal/.test(line) ||
      !/ level=(debug|info) |level=warning msg="cleanup warnings/.test(line),
  },
  { name: 'shoald.log', isError: (line) => !/^\{"level":[1-3]0,/.test(line) },
];

/** Returns the latest error messages from each host's logs, or '' when no lab is running. */
export function recentErrors(): string {
  const hosts = listedLabs().flatMap((lab) => {
    const data = join('/var/lib', lab);
    if (!existsSync(data)) return [];
    const names = readdirSync(data).filter((name) => /^h\d+$/.test(name));
    return names.sort().map((name) => ({ name: `${lab}/${name}`, folder: join(data, name) }));
  });
  return hosts
    .flatMap(({ name, folder }) =>
      logs.flatMap((log) => complaints(folder, log).map((line) => `${name} ${line}`)),
    )
    .join('\n');
}

function complaints(folder: string, { name, isError }: Log): string[] {
  const path = join(folder, name);
  if (!existsSync(path)) return [];
  const lines = readFileSync(path, 'utf8').split('\n').filter(Boolean).filter(isError);
  return lines.slice(-shownLines).map((line) => `${name}: ${line.slice(0, shownCharacters)}`);
}
