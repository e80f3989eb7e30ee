/** Mocha's reporter for one file. It prints like `spec`, without the final counts, and produces a report. */
import { relative } from 'node:path';
import { inspect } from 'node:util';
import Mocha from 'mocha';
import { isCorpusPlaceholder } from '../corpus.ts';
import { isSafetyViolation } from '../lab/safety.ts';
import { emptyReport, type Failure, type Report, sourcePath } from './report.ts';

// Replaces Mocha's symbols, which are coloured whenever CI is set, even if the output is not a terminal.
Object.assign(Mocha.reporters.Base.symbols, { ok: '✔', err: '✖' });

/** How many lines of an error the final summary shows. The full error is in the file's own output. */
const messageLines = 6;

export interface ReporterOptions {
  readonly done: (report: Report) => void;
  readonly failed?: (failure: Failure) => void;
}

export class FileReporter extends Mocha.reporters.Spec {
  constructor(runner: Mocha.Runner, options: Mocha.MochaOptions) {
    super(runner, options);
    const { done, failed } = options.reporterOptions as ReporterOptions;
    const failures: Failure[] = [];
    const skipped: string[] = [];
    const needCorpus: string[] = [];
    let passed = 0;
    const fileOf = (test: Mocha.Runnable) =>
      sourcePath(relative(process.cwd(), test.file ?? test.parent?.file ?? ''));
    runner.on('pass', () => passed++);
    runner.on('fail', (test, error: unknown) => {
      const where = fileOf(test);
      const text = error instanceof Error ? (error.stack ?? error.message) : String(error);
      const message = text.split('\n').slice(0, messageLines).join('\n');
      const isViolation = isSafetyViolation(error);
      const failure = { where, title: test.fullTitle(), message, details: inspect(error), isViolation };
      failures.push(failure);
      failed?.(failure);
    });
    runner.on('pending', (test) => {
      const where = fileOf(test);
      if (isCorpusPlaceholder(test)) needCorpus.push(`${where}: ${test.fullTitle()}`);
      else skipped.push(test.fullTitle());
    });
    runner.once('end', () => done({ ...emptyReport, passed, failures, skipped, needCorpus }));
  }

  override epilogue(): void {
    if (this.failures.length > 0) Mocha.reporters.Base.list(this.failures);
  }
}
