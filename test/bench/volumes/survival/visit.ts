/** Runs visitor.ts on the lab's switch, and records when it saw each result. */
import { type ChildProcess, spawn } from 'node:child_process';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import type { Lab } from '../../../lab/lab.ts';
import type { Result } from './visitor.ts';

/** A client works once this many numbers in a row have succeeded. That is more than the pool has connections, each of which may be broken. */
const numbersInRow = 6;

export class Visit {
  readonly #visitor: ChildProcess;
  readonly #seen = new Map<string, Map<number, number>>();

  constructor(lab: Lab, entryAddress: string, hostAddress: string) {
    const program = [process.execPath, join(import.meta.dirname, 'visitor.js')];
    const first = String(Date.now());
    this.#visitor = spawn(lab.scriptPath, ['exec', 'sw', ...program, first, entryAddress, hostAddress], {
      env: lab.environment,
      stdio: ['pipe', 'pipe', 'inherit'],
    });
    createInterface({ input: this.#visitor.stdout! }).on('line', (line) => {
      const [result, number] = line.split(' ');
      this.seen(result as Result).set(Number(number), performance.now());
    });
  }

  /** Returns the numbers that have had this result, with the time. */
  seen(result: Result): Map<number, number> {
    if (!this.#seen.has(result)) this.#seen.set(result, new Map());
    return this.#seen.get(result)!;
  }

  /** Returns the time of the first result in a run of successful numbers that were sent after `sinceMs`; Infinity while there is no such run. */
  worksAgainAtMs(result: Result, sinceMs: number): number {
    const seen = this.seen(result);
    for (const [first, sentMs] of this.seen('sent')) {
      const run = Array.from({ length: numbersInRow }, (_, offset) => first + offset);
      if (sentMs > sinceMs && run.every((number) => seen.has(number))) return seen.get(first)!;
    }
    return Infinity;
  }

  /** Returns the acknowledged jobs that are not done, apart from the newest, which may still be on their way. */
  jobsNotDone(): number[] {
    const jobs = [...this.seen('queued').keys()].slice(0, -numbersInRow);
    return jobs.filter((job) => !this.seen('done').has(job));
  }

  /** A signal would reach only nsenter, so the visitor exits at the end of its input. */
  end(): void {
    this.#visitor.stdin?.end();
  }
}
