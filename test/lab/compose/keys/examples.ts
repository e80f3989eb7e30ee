/** Reads the examples of Compose's keys, and the manual's table of refusals and differences. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { parse, parseAllDocuments } from 'yaml';
import { repositoryRoot } from '../../lab.ts';

export interface Example {
  /** A shell script that shows the keys' effect in the container. It must succeed and print something. */
  readonly 'x-probe'?: string;
  /** The container's ports whose published ports are tried. */
  readonly 'x-ports'?: readonly number[];
  /** The service has no running container after `up`. */
  readonly 'x-exits'?: true;
  /** The observations that differ from Compose's, each with the keys under which the manual lists that. */
  readonly 'x-differs'?: Readonly<Record<string, string | string[]>>;
  /** Keys that `up` ignores with a warning, and that no container can observe. */
  readonly 'x-warns'?: readonly string[];
  /** A part of the service's spec, for keys that have no effect on one host. */
  readonly 'x-spec'?: object;
  /** Compose fails to run the service because of `keys`. In a cluster, the probe prints `shows`. */
  readonly 'x-only-in-cluster'?: { readonly keys: readonly string[]; readonly shows: string };
}

interface ExampleFile {
  readonly services: Readonly<Record<string, Example>>;
  readonly 'x-refused'?: readonly string[];
}

const folder = join(repositoryRoot, 'test/lab/compose/keys');
export const projectFolder = join(folder, 'project');

export const runningFiles: readonly ExampleFile[] = [
  'parts/builds.override.yaml',
  'parts/builds.yaml',
  'parts/nested/long.yaml',
  'parts/short.yaml',
  'compose.yaml',
].map((name) => parse(readFileSync(join(projectFolder, name), 'utf8'), { merge: true }));

export const examples: Record<string, Example> = Object.assign(
  {},
  ...runningFiles.map(({ services }) => services),
);

function documentsOf(name: string): ExampleFile[] {
  return parseAllDocuments(readFileSync(join(folder, name), 'utf8')).map((document) => document.toJS());
}

export const refusedFiles = documentsOf('refused.yaml');
export const invalidFiles = documentsOf('invalid.yaml');

/** Returns the keys of the table's rows that say `outcome`. Of `networks.driver: macvlan`, that is `driver`. */
export function keysInManual(outcome: 'refused' | 'differs'): Set<string> {
  const manual = readFileSync(join(repositoryRoot, 'cli/compose/README.md'), 'utf8');
  const section = manual.split(/^## /m).find((text) => text.startsWith('What the keys become')) ?? '';
  const rows = section.split('\n').map((line) => line.split('|').map((cell) => cell.trim()));
  const cells = rows.filter((row) => row[2] === outcome && row[3]).map((row) => row[1]!);
  return new Set(
    cells.flatMap((cell) => [...cell.matchAll(/`(?:\w+\.)*(\w+)[^`]*`/g)].map(([, key]) => key!)),
  );
}
