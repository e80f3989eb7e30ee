/** Decides which test file starts next, and how many files run at once. */

/** One run of a test file. */
export interface Job {
  /** Path of the compiled file, relative to the repository's root. */
  readonly path: string;
  /** The name in reports. Two runs of the same file have different names. */
  readonly name: string;
  /** The time limit of each test and hook. */
  readonly timeoutMs: number;
  /** Shortens the pool's time limit for the whole file. */
  readonly limitMs?: number;
  /** The CPU time after which a background file counts as hung. */
  readonly cpuLimitMs?: number;
  /** The command that runs only this file. */
  readonly command?: string;
  /** Whether the file runs once more after a failure. */
  readonly mayBeRepeated?: boolean;
  /** Whether the file runs after the others, and only if time remains. */
  readonly isExtra?: boolean;
  /** Whether the file must run alone. */
  readonly needsQuiet?: boolean;
  /** Whether the file's hosts have their own kernels. */
  readonly needsKernel?: boolean;
  /** Whether the file gets only the processor time that other files leave unused. */
  readonly isBackground?: boolean;
  /** Whether the file runs beside the others without counting towards the limit. */
  readonly mostlyWaits?: boolean;
  /** Whether the file must fail if it starts a process or opens a socket. */
  readonly isQuick?: boolean;
  /** Parts of the titles of the tests that don't run. */
  readonly leftOut?: readonly string[];
  /** The job gets a new process with these additional variables. */
  readonly environment?: NodeJS.ProcessEnv;
}

/** Together, this many waiting files use about half a core. */
const mostWaitingFiles = 4;

/** Hands out jobs in order. Background jobs and jobs that mostly wait run beside the others. Jobs that need an idle machine come last, and run one at a time. */
export class JobQueue {
  readonly #shared: Job[];
  readonly #waiting: Job[];
  readonly #background: Job[];
  readonly #alone: Job[];
  readonly #running = new Set<Job>();

  constructor(jobs: readonly Job[]) {
    this.#shared = jobs.filter((job) => !job.needsQuiet && !job.isBackground && !job.mostlyWaits);
    this.#waiting = jobs.filter((job) => job.mostlyWaits);
    this.#background = jobs.filter((job) => job.isBackground);
    this.#alone = jobs.filter((job) => job.needsQuiet);
  }

  /** Returns the next job and counts it as running. Returns undefined if no job may start now. One background job may exceed `limit`. */
  take(limit: number): Job | undefined {
    const job = this.#next(limit);
    if (job) this.#running.add(job);
    return job;
  }

  #next(limit: number): Job | undefined {
    const waiting = this.#count((job) => job.mostlyWaits);
    const background = this.#count((job) => job.isBackground);
    if (waiting < mostWaitingFiles && this.#waiting.length > 0) return this.#waiting.shift();
    if (this.foreground < limit && this.#shared.length > 0) return this.#shared.shift();
    if (this.#background.length > 0 && (background === 0 || this.foreground + background < limit))
      return this.#background.shift();
    return this.#running.size === 0 ? this.#alone.shift() : undefined;
  }

  /** The number of running jobs that count towards the limit. */
  get foreground(): number {
    return this.#count((job) => !job.isBackground && !job.mostlyWaits);
  }

  #count(test: (job: Job) => boolean | undefined): number {
    return [...this.#running].filter(test).length;
  }

  end(job: Job): void {
    this.#running.delete(job);
  }

  /** Drops the jobs that have not started. */
  clear(): void {
    for (const jobs of this.#unstarted) jobs.length = 0;
  }

  get #unstarted(): Job[][] {
    return [this.#shared, this.#waiting, this.#background, this.#alone];
  }

  get isDone(): boolean {
    return this.#running.size === 0 && this.#unstarted.every((jobs) => jobs.length === 0);
  }
}

export interface Load {
  readonly cores: number;
  /** The average number of idle cores since the last decision. */
  readonly idleCores: number;
  readonly running: number;
}

/**
 * Returns how many files may run at once. Many tests mostly wait for timers or hosts, so the limit rises by one while half a core is idle. The limit
 * falls when no core is idle, because an overloaded machine makes tests fail.
 */
export function nextLimit(limit: number, { cores, idleCores, running }: Load): number {
  const wanted = idleCores >= 0.5 ? running + 1 : idleCores < 0.1 ? limit - 1 : limit;
  return Math.min(Math.max(wanted, Math.min(cores, mostFiles)), 3 * cores, mostFiles);
}

/** A lab takes up to 2 GB of memory. */
const mostFiles = 8;
