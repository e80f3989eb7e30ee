/** Reports of test results for a file, a stage or a whole run. */
import { whyNoCorpus } from '../corpus.ts';

export interface Failure {
  /** The file, e.g. `test/lab/nodes/failover.test.ts`, or the stage. */
  readonly where: string;
  readonly title: string;
  readonly message: string;
  /** The full error text, when `message` has only its beginning. */
  readonly details?: string;
}

export interface FileTime {
  readonly name: string;
  readonly tookMs: number;
  /** The CPU time of the file's processes and labs. */
  readonly cpuMs: number;
}

export interface Report {
  readonly passed: number;
  readonly failures: readonly Failure[];
  /** Tests that failed in a file's first run but passed in its second. They are not in `failures`. */
  readonly unsteady: readonly Failure[];
  /** Full titles of the skipped tests. */
  readonly skipped: readonly string[];
  /** Groups of tests that did not run because the corpus is absent, each with its file. They are not in `skipped`. */
  readonly needCorpus: readonly string[];
  readonly times: readonly FileTime[];
}

export const emptyReport: Report = {
  passed: 0,
  failures: [],
  unsteady: [],
  skipped: [],
  needCorpus: [],
  times: [],
};

/** Returns the report of a single check that is not part of a test file. The check has failed if `message` is given. */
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
    times: reports.flatMap(({ times }) => times),
  };
}

/** Returns the report of a file's second run. Tests that failed only in the first run are listed as unsteady. */
export function withRepeated(first: Report, second: Report): Report {
  const failedAgain = new Set(second.failures.map(({ title }) => title));
  return { ...second, unsteady: first.failures.filter(({ title }) => !failedAgain.has(title)) };
}

/** Maps a compiled path to its source, such as `dist/test/tidy.test.js` to `test/tidy.test.ts`. */
export function sourcePath(path: string): string {
  return path.replace(/^dist\//, '').replace(/\.js$/, '.ts');
}

/** Returns a line for each file that took at least ten seconds, the slowest first. */
export function timeLines(times: readonly FileTime[]): string[] {
  const seconds = (ms: number) => String(Math.round(ms / 1000)).padStart(5);
  return times
    .filter(({ tookMs }) => tookMs >= 10_000)
    .sort((a, b) => b.tookMs - a.tookMs)
    .map(({ name, tookMs, cpuMs }) => `${seconds(tookMs)} s ${seconds(cpuMs)} s of CPU  ${name}`);
}

/** Returns a run's summary: the failed and unsteady tests, the names of skipped tests, and one line of counts. */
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

/** In CI, a skipped test fails the run. A missing corpus does not fail the run, because a fresh clone has no corpus. */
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

/** Prints the whole errors, because running the file again is unlikely to reproduce them. */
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
