/** Runs visitor.ts on the lab's switch, and records when it saw each result. */
import { type ChildProcess, spawn } from 'node:child_process';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import type { Lab } from '../../lab.ts';
import type { Result } from './visitor.ts';

/** A client works once this many numbers in a row have succeeded. That is more than the pool has connections, each of which may be broken. */
const numbersInRow = 6;
/** The whole application works for a number that has all of these results in time. Booking and listing each wait up to 0.5 s, and a request may take 3 s. */
const allResults: readonly Result[] = ['saved', 'booked', 'done', 'echoed', 'echoed-by-host'];
const inTimeMs = 5_000;

export interface Outage {
  readonly beganMs: number;
  readonly ms: number;
  /** For each client that failed, the time from the outage's start to its last failure. */
  readonly failedForMs: ReadonlyMap<Result, number>;
}

const runFrom = (first: number) => Array.from({ length: numbersInRow }, (_, offset) => first + offset);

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
    for (const [first] of this.#sentSince(sinceMs))
      if (runFrom(first).every((number) => seen.has(number))) return seen.get(first)!;
    return Infinity;
  }

  hasWorkedSince(sinceMs: number): boolean {
    return this.#sentSince(sinceMs).some(([number]) => this.#worksFrom(number));
  }

  /** Returns the outages that have ended. An outage lasts while any client fails. */
  outages(sinceMs: number): Outage[] {
    const outages: Outage[] = [];
    let beganMs: number | undefined;
    let failedForMs = new Map<Result, number>();
    for (const [number, sentMs] of this.#sentSince(sinceMs)) {
      for (const result of this.#lateResults(number)) {
        beganMs ??= sentMs;
        failedForMs.set(result, sentMs - beganMs);
      }
      if (beganMs === undefined || !this.#worksFrom(number)) continue;
      outages.push({ beganMs, ms: sentMs - beganMs, failedForMs });
      beganMs = undefined;
      failedForMs = new Map();
    }
    return outages;
  }

  /** Returns the results that a recent number has not had in time. */
  failingResults(): Result[] {
    const [recent] = this.#sentSince(performance.now() - inTimeMs);
    return recent ? this.#lateResults(recent[0]) : ['sent'];
  }

  #sentSince(sinceMs: number): [number: number, sentMs: number][] {
    return [...this.seen('sent')].filter(([, sentMs]) => sentMs > sinceMs);
  }

  #worksFrom(first: number): boolean {
    return runFrom(first).every((number) => this.#lateResults(number).length === 0);
  }

  #lateResults(number: number): Result[] {
    const dueMs = (this.seen('sent').get(number) ?? 0) + inTimeMs;
    return allResults.filter((result) => (this.seen(result).get(number) ?? Infinity) > dueMs);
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
