/**
 * A worker process that runs test files for the pool, one at a time, and returns a report for each file. The tests print to the worker's standard
 * output. The worker exits when the pool disconnects.
 */
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import Mocha from 'mocha';
import { endListedLabs, Lab } from '../lab/lab.ts';
import { recentErrors } from '../lab/recent-errors.ts';
import { mochaHooks } from '../quick/guard.ts';
import '../seed.ts';
import { cpuMsOf } from './processors.ts';
import { type Report, reportOf, sourcePath } from './report.ts';
import { FileReporter, type ReporterOptions } from './reporter.ts';

export interface Order {
  readonly path: string;
  readonly timeoutMs: number;
  readonly hasColor: boolean;
  readonly isQuick: boolean;
  readonly leftOut: readonly string[];
}

export interface Answer {
  readonly report: Report;
  readonly cpuMs: number;
}

/** Removes the tests whose full title contains `part`, and returns their number. */
function leaveOut(suite: Mocha.Suite, part: string): number {
  const before = suite.tests.length;
  suite.tests = suite.tests.filter((test) => !test.fullTitle().includes(part));
  return suite.suites.reduce((sum, inner) => sum + leaveOut(inner, part), before - suite.tests.length);
}

async function runFile({ path, timeoutMs, hasColor, isQuick, leftOut }: Order): Promise<Report> {
  const reports: Report[] = [];
  const reporterOptions: ReporterOptions = {
    done: (report) => reports.push(report),
    // The pool must know of a lost write even if this process hangs or dies before the file's end.
    failed: ({ details: _details, ...failure }) => process.send?.(failure),
  };
  const mocha = new Mocha({ timeout: timeoutMs, color: hasColor, reporter: FileReporter, reporterOptions });
  const file = join(process.cwd(), path);
  try {
    // Imports the file directly. Mocha would use require(), which once caused an empty CommonJS import in a running worker.
    mocha.suite.emit('pre-require', globalThis, file, mocha);
    await import(pathToFileURL(file).href);
    mocha.suite.emit('post-require', globalThis, file, mocha);
    for (const part of leftOut)
      if (leaveOut(mocha.suite, part) === 0) throw new Error(`no test has "${part}": correct test-files.ts`);
  } catch (error) {
    console.error(error);
    return reportOf(sourcePath(path), 'is loaded', String(error));
  }
  if (isQuick) mocha.rootHooks(mochaHooks);
  await new Promise<void>((resolve) => {
    const runner = mocha.run(() => resolve());
    runner.on('fail', () => console.log(recentErrors()));
  });
  mocha.dispose();
  return reports[0] ?? reportOf(sourcePath(path), 'is run to its end', 'mocha told nothing');
}

process.on('message', (order: Order) => {
  const usedMs = () => cpuMsOf(process.pid) + Lab.usedCpuMs;
  const beforeMs = usedMs();
  void runFile(order).then((report) => {
    const answer: Answer = { report, cpuMs: usedMs() - beforeMs };
    process.send?.(answer);
  });
});
// The pool has no more files for this worker, or has died. If the pool has died, the worker must remove its labs itself.
process.on('disconnect', () => {
  endListedLabs();
  // A handle that a test left open must not keep the worker alive. The runner checks for leftover processes separately.
  process.exit(0);
});
