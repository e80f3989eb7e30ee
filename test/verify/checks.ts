/** Turns the repository's files into the list of checks, each with a digest of the files that it covers. No I/O. */
import { createHash } from 'node:crypto';
import { dirname, join } from 'node:path';
import { expectedSeconds, filesWithSpeedLimits, hasCampaign, isLab } from '../workers/selection.ts';
import { testFiles } from '../workers/test-files.ts';
import { campaigns, type Row, table } from './table.ts';

/** The contents of the files, by their paths from the repository's root. */
export type Files = ReadonlyMap<string, string>;

export interface Check {
  readonly name: string;
  /** A command line for bash. */
  readonly command: string;
  readonly seconds: number;
  /** Whether `.ci/run` runs all of the check. */
  readonly isInCi?: boolean;
  /** Changes with the command, and with each file that the check covers. */
  readonly digest: string;
}

interface Definition extends Omit<Check, 'digest'> {
  /** The test files or the program that the command runs. */
  readonly entries: readonly string[];
}

/** `npm test` would build the project again for each short check. */
const runner = 'node dist/test/run.js';
/** Guesses, which a pass replaces. */
const lintSeconds = 10;
const benchSeconds = 900;

export function isWithin(path: string, folder: string): boolean {
  if (folder.endsWith('/*')) return dirname(path) === dirname(folder);
  return folder === '.' || path === folder || path.startsWith(`${folder}/`);
}

/** A README beside the code changes no behaviour, so only the checks of the whole repository, and those that name it, cover it. */
function isCoveredBy(path: string, folder: string): boolean {
  return isWithin(path, folder) && (folder === '.' || folder === path || !path.endsWith('/README.md'));
}

function rowOf(name: string): Row {
  const row = table.find(({ checks }) => checks.some((folder) => isWithin(name, folder)));
  if (!row) throw new Error(`${name} is in no row of test/verify/table.ts`);
  return row;
}

const compiled = (source: string) => `dist/${source.replace(/\.ts$/, '.js')}`;
const secondsOf = (sources: readonly string[]) =>
  sources.reduce((sum, source) => sum + expectedSeconds(compiled(source)), 0);

/** A lab file or a long file is a check of its own. The short files directly in a folder such as `manager/raft` are one check. */
function checkNameOf(source: string): string {
  const name = source.replace(/^test\/|\.test\.ts$/g, '');
  if (isLab(compiled(source)) || testFiles[name]?.isLong || !name.includes('/')) return name;
  return dirname(name);
}

function definitions(paths: readonly string[], benches: readonly string[]): Definition[] {
  const groups = new Map<string, string[]>();
  for (const source of paths.filter((path) => path.endsWith('.test.ts'))) {
    const name = checkNameOf(source);
    groups.set(name, [...(groups.get(name) ?? []), source]);
  }
  return [
    {
      name: 'lint',
      command: `${runner} lint types page-types`,
      seconds: lintSeconds,
      entries: [],
      isInCi: true,
    },
    ...[...groups].map(([name, entries]) => ({
      name,
      entries,
      command: `${runner} unit simulation lab installed-engine --all --only=${entries.map(compiled).join()}`,
      seconds: secondsOf(entries),
      isInCi: !hasCampaign(testFiles[name]),
    })),
    ...campaigns.map(([name, program, seconds, command]) => ({
      name: `campaign/${name}`,
      command,
      seconds,
      entries: [`test/${program}.ts`],
    })),
    ...benches.map((name) => ({
      name: `bench/${name}`,
      command: `npm run bench -- ${name}`,
      seconds: benchSeconds,
      entries: ['test/bench/bench.ts'],
    })),
    ...['unit', 'lab'].map((stage) => {
      const entries = filesWithSpeedLimits
        .map((part) => `${part}.ts`)
        .filter((source) => isLab(compiled(source)) === (stage === 'lab'));
      return {
        name: `bench/speed-${stage}`,
        command: `${runner} ${stage} --speed`,
        seconds: secondsOf(entries),
        entries,
      };
    }),
  ];
}

/** Maps each module of the tests to the modules that it imports or starts, and to the scripts and data beside it. */
function neededFiles(files: Files): Map<string, string[]> {
  const paths = [...files.keys()].filter((path) => isWithin(path, 'test'));
  const modules = paths.filter((path) => path.endsWith('.ts'));
  const dataIn = new Map<string, string[]>(['.', ...modules.map(dirname)].map((folder) => [folder, []]));
  const dataBeside = (path: string): string[] => dataIn.get(dirname(path)) ?? dataBeside(dirname(path));
  for (const path of paths) if (!path.endsWith('.ts')) dataBeside(path).push(path);
  return new Map(
    modules.map((path) => {
      const named = [...files.get(path)!.matchAll(/'([\w./-]+)\.[jt]s'/g)];
      return [path, [...named.map(([, stem]) => join(dirname(path), `${stem}.ts`)), ...dataBeside(path)]];
    }),
  );
}

const digestOf = (text: string) => createHash('sha256').update(text).digest('hex').slice(0, 16);

export function checksOf(files: Files, benches: readonly string[]): Check[] {
  const paths = [...files.keys()].sort();
  const lines = new Map(paths.map((path) => [path, `${path} ${digestOf(files.get(path)!)}`]));
  const digestOfAll = (some: readonly string[]) =>
    digestOf(some.flatMap((path) => lines.get(path) ?? []).join('\n'));
  const folders = [...new Set(table.flatMap(({ covers }) => covers))];
  const folderDigests = new Map(
    folders.map((folder) => [folder, digestOfAll(paths.filter((path) => isCoveredBy(path, folder)))]),
  );
  const needed = neededFiles(files);
  return definitions(paths, benches).map(({ entries, ...check }) => {
    const inRow = rowOf(check.name).covers.map((folder) => folderDigests.get(folder));
    const own = new Set(entries);
    for (const path of own) for (const next of needed.get(path) ?? []) own.add(next);
    return { ...check, digest: digestOf([check.command, ...inRow, digestOfAll([...own])].join('\n')) };
  });
}
