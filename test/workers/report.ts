/** Reports of test results for a file, a stage or a whole run. */
import { whyNoCorpus } from '../corpus.ts';

export interface Failure {
  /** The file, e.g. `test/lab/nodes/failover.test.ts`, or the stage. */
  readonly where: string;
  readonly title: string;
  readonly message: string;
  /** The full error text, when `message` has only its beginning. */
  readonly details?: string;
  /** Whether an assertion of `lab/safety.ts` has failed. */
  readonly isViolation?: boolean;
  /** The command that runs the file or the stage again. */
  readonly command?: string | undefined;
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
  /** The failures in the first run of files that ran twice. Only those of the second run are in `failures`. */
  readonly firstFailures: readonly Failure[];
  /** The number of files that did not start because a failure stopped the run. */
  readonly unstarted: number;
  /** The extra files that did not start because the run's deadline was near. */
  readonly lackedTime: readonly string[];
  /** Full titles of the skipped tests. */
  readonly skipped: readonly string[];
  /** Groups of tests that did not run because the corpus is absent, each with its file. They are not in `skipped`. */
  readonly needCorpus: readonly string[];
  readonly times: readonly FileTime[];
}

export const emptyReport: Report = {
  passed: 0,
  failures: [],
  firstFailures: [],
  unstarted: 0,
  lackedTime: [],
  skipped: [],
  needCorpus: [],
  times: [],
};

/** Returns the report of a single check that is not part of a test file. The check has failed if `message` is given. */
export function reportOf(where: string, title: string, message?: string, command?: string): Report {
  return message === undefined
    ? { ...emptyReport, passed: 1 }
    : { ...emptyReport, failures: [{ where, title, message, command }] };
}

export function merge(reports: readonly Report[]): Report {
  return {
    passed: reports.reduce((sum, { passed }) => sum + passed, 0),
    failures: reports.flatMap(({ failures }) => failures),
    firstFailures: reports.flatMap(({ firstFailures }) => firstFailures),
    unstarted: reports.reduce((sum, { unstarted }) => sum + unstarted, 0),
    lackedTime: reports.flatMap(({ lackedTime }) => lackedTime),
    skipped: reports.flatMap(({ skipped }) => skipped),
    needCorpus: reports.flatMap(({ needCorpus }) => needCorpus),
    times: reports.flatMap(({ times }) => times),
  };
}

/** Returns the report of a file that ran twice. */
export function withRepeated(first: Report, second: Report): Report {
  return { ...second, firstFailures: first.failures, times: [...first.times, ...second.times] };
}

export function hasViolation({ failures }: Report): boolean {
  return failures.some(({ isViolation }) => isViolation);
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

/** Returns a run's summary. What failed and how to repeat it comes last, because readers of a long log see only its end. */
export function closingLines(report: Report): string[] {
  const { passed, failures, skipped, needCorpus, unstarted, lackedTime } = report;
  return [
    ...corpusLines(needCorpus),
    ...lackedTime.map((name) => `not run for lack of time: ${name}`),
    ...repeatedLines(report),
    ...skipped.map((name) => `skipped: ${name}`),
    ...failures.flatMap(({ where, title, message }) => [`failed: ${where}: ${title}`, ...indented(message)]),
    ...(unstarted > 0 ? [`The run stopped early. Files that did not start: ${unstarted}`] : []),
    ...new Set(failures.flatMap(({ command }) => (command ? [`again: ${command}`] : []))),
    `${passed} passed, ${failures.length} failed, ${skipped.length} skipped`,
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
    `${whyNoCorpus}. See "Test data from other projects" in docs/contributing/testing.md.`,
    ...groups.map((group) => `not run: ${group}`),
  ];
}

/** Prints the whole errors, because running the file again is unlikely to reproduce them. */
function repeatedLines({ firstFailures, failures }: Report): string[] {
  const files = new Set(firstFailures.map(({ where }) => where));
  const secondResult = (file: string) => (failures.some(({ where }) => where === file) ? 'failed' : 'passed');
  return [
    ...firstFailures.flatMap(({ where, title, message, details }) => [
      `first run: ${where}: ${title}`,
      ...indented(details ?? message),
    ]),
    ...[...files].map((file) => `repeated: ${file} failed at first, and ${secondResult(file)} alone`),
  ];
}

function indented(text: string): string[] {
  return text.split('\n').map((line) => `    ${line}`);
}
