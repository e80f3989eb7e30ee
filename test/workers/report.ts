/** What became of tests: of a file, of a stage, of a whole run. */
import { whyNoCorpus } from '../corpus.ts';
import type { TestOutcome } from '../never-had.ts';

export interface Failure {
  /** The file, e.g. `test/lab/nodes/failover.test.ts`, or the stage. */
  readonly where: string;
  readonly title: string;
  readonly message: string;
  /** All that is known of the error, where `message` is only its beginning. */
  readonly details?: string;
}

export interface Report {
  readonly passed: number;
  readonly failures: readonly Failure[];
  /** What failed in the first run of a file and not when the file was run once more; not among `failures`. */
  readonly unsteady: readonly Failure[];
  /** Full titles. */
  readonly skipped: readonly string[];
  /** Groups of tests that did not run because the corpus is absent, each with its file; not among `skipped`. */
  readonly needCorpus: readonly string[];
  readonly tests: readonly TestOutcome[];
  /** Milliseconds that each file took, hooks included, by its path. */
  readonly tookMs: Readonly<Record<string, number>>;
}

export const emptyReport: Report = {
  passed: 0,
  failures: [],
  unsteady: [],
  skipped: [],
  needCorpus: [],
  tests: [],
  tookMs: {},
};

/** One test that is no file's: it passed, or failed with `message`. */
export function reportOf(where: string, title: string, message?: string): Report {
  return message === undefined
    ? { ...emptyReport, passed: 1 }
    : { ...emptyReport, failures: [{ where, title, message }] };
}

export function merge(reports: readonly Report[]): Report {
  return {
    passed: reports.reduce((sum, { passed }) => sum + passed, 0),
    failures: reports.flatMap(({ failures }) => failures),
    unsteady: reports.flatMap(({ unsteady }) => unsteady),
    skipped: reports.flatMap(({ skipped }) => skipped),
    needCorpus: reports.flatMap(({ needCorpus }) => needCorpus),
    tests: reports.flatMap(({ tests }) => tests),
    tookMs: Object.assign({}, ...reports.map(({ tookMs }) => tookMs)) as Report['tookMs'],
  };
}

/** `dist/test/tidy.test.js` → `test/tidy.test.ts`: what a reader opens. */
export function sourcePath(path: string): string {
  return path.replace(/^dist\//, '').replace(/\.js$/, '.ts');
}

/** Where the time went, a line each: the files that took ten seconds and more, the slowest first. */
export function timeLines(tookMs: Report['tookMs']): string[] {
  return Object.entries(tookMs)
    .filter(([, ms]) => ms >= 10_000)
    .sort((a, b) => b[1] - a[1])
    .map(([path, ms]) => `${String(Math.round(ms / 1000)).padStart(5)} s  ${sourcePath(path)}`);
}

/** What a run ends with: what failed, at first only or in the end, the names of what was skipped, and one line of counts. */
export function closingLines({ passed, failures, unsteady, skipped, needCorpus }: Report): string[] {
  const notRun = needCorpus.length === 0 ? '' : `; groups not run without the corpus: ${needCorpus.length}`;
  return [
    ...corpusLines(needCorpus),
    ...unsteadyLines(unsteady),
    ...failures.flatMap(({ where, title, message }) => [`failed: ${where}: ${title}`, ...indented(message)]),
    ...skipped.map((name) => `skipped: ${name}`),
    `${passed} passed, ${failures.length} failed, ${skipped.length} skipped${notRun}`,
  ];
}

/** In CI a skipped test fails the run. An absent corpus does not, because a clone doesn't include it. */
export function hasFailed({ failures, skipped }: Report, isCi: boolean): boolean {
  return failures.length > 0 || (isCi && skipped.length > 0);
}

function corpusLines(groups: readonly string[]): string[] {
  if (groups.length === 0) return [];
  return [
    'These groups of tests did not run, because they need the corpus of test data from Docker and etcd.',
    `${whyNoCorpus}. See "Test data from other projects" in docs/testing.md.`,
    ...groups.map((group) => `not run: ${group}`),
  ];
}

/** With the whole errors: nobody sees such a failure again by running the file. */
function unsteadyLines(unsteady: readonly Failure[]): string[] {
  if (unsteady.length === 0) return [];
  const files = [...new Set(unsteady.map(({ where }) => where))];
  return [
    `unsteady: ${files.join(', ')}: failed at first, and not when run once more:`,
    ...unsteady.flatMap(({ where, title, message, details }) => [
      `unsteady: ${where}: ${title}`,
      ...indented(details ?? message),
    ]),
  ];
}

function indented(text: string): string[] {
  return text.split('\n').map((line) => `    ${line}`);
}
