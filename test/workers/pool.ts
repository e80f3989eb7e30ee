/**
 * Runs test files in several worker processes at once, and prints the output of each file when it has ended. Each worker has
 * its own lab names and temporary folder. If a worker dies or exceeds the time limit, its file fails and its labs are removed.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { closeSync, mkdirSync, openSync, readFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { dirname, join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { endListedLabs } from '../lab/lab.ts';
import { atLowestPriority, cpuMsOf, idleCoreMeter, lowerSessionPriority } from './processors.ts';
import { type Job, JobQueue, nextLimit } from './queue.ts';
import { emptyReport, type Failure, type Report } from './report.ts';
import type { Answer, Order } from './worker.ts';

export interface PoolOptions {
  /** The directory of the built project. */
  readonly root: string;
  /** An empty folder for the workers' output and temporary files. */
  readonly folder: string;
  /** How many files run at once. By default, as many as keep the processors busy. */
  readonly workers: number | undefined;
  /** The time limit of each file. A background file may go this long without using any CPU time. */
  readonly limitMs: number;
  readonly hasColor: boolean;
  readonly say: (text: string) => void;
}

const program = join(dirname(fileURLToPath(import.meta.url)), 'worker.js');
const loadIntervalMs = 3_000;
const hangIntervalMs = 1_000;

/**
 * Returns a function that says why a job that starts now counts as hung, or undefined. A background job may wait for a processor during most of a run,
 * so its CPU time shows a hang much sooner than the clock does.
 */
function hangDetector(job: Job, pid: number, poolLimitMs: number): () => string | undefined {
  const { isBackground, cpuLimitMs = Infinity } = job;
  const limitMs = isBackground ? job.timeoutMs : Math.min(job.limitMs ?? Infinity, poolLimitMs);
  const beganMs = performance.now();
  let progress = { atMs: beganMs, cpuMs: 0 };
  return () => {
    const nowMs = performance.now();
    if (nowMs - beganMs > limitMs) return `it had not ended after ${limitMs / 1000} s`;
    if (!isBackground) return undefined;
    const cpuMs = cpuMsOf(pid);
    if (cpuMs > cpuLimitMs) return `it had not ended after ${cpuLimitMs / 1000} s of CPU time`;
    if (cpuMs > progress.cpuMs) progress = { atMs: nowMs, cpuMs };
    return nowMs - progress.atMs > poolLimitMs
      ? `it used no CPU time for ${poolLimitMs / 1000} s`
      : undefined;
  };
}

class Worker {
  readonly name: string;
  readonly #options: PoolOptions;
  readonly #folder: string;
  #process: ChildProcess | undefined;
  #printed = 0;
  #wasQuick = false;

  constructor(name: string, options: PoolOptions) {
    this.name = name;
    this.#options = options;
    this.#folder = join(options.folder, name);
    mkdirSync(join(this.#folder, 'tmp'), { recursive: true });
  }

  /** Runs a file to completion. Never rejects, because a process that dies is reported as a failure. */
  async run(job: Job): Promise<Answer & { printed: string }> {
    const { path, name, timeoutMs, environment, isQuick = false, isBackground = false, leftOut = [] } = job;
    const { hasColor, limitMs } = this.#options;
    const hasOwnProcess = environment !== undefined || isBackground;
    // A client from an earlier file may still reconnect. The guard would then fail the quick file for opening a socket.
    if (hasOwnProcess || (isQuick && !this.#wasQuick)) await this.end();
    this.#wasQuick = isQuick;
    const running = this.#process ?? this.#start(environment, isBackground);
    const order: Order = { path, timeoutMs, hasColor, isQuick, leftOut };
    let death = '';
    const answer = await new Promise<Answer>((resolve) => {
      const failures: Failure[] = [];
      const whyHung = hangDetector(job, running.pid!, limitMs);
      let why: string | undefined;
      const watch = setInterval(() => {
        why ??= whyHung();
        if (why) this.kill();
      }, hangIntervalMs);
      const onMessage = (message: Answer | Failure): void => {
        if ('report' in message) finish(message);
        else failures.push(message);
      };
      const onExit = (status: number | null, signal: string | null): void => {
        this.#process = undefined;
        this.#takeAway();
        const end = why || `its process ended by ${signal ?? `itself, with status ${status}`}`;
        death = `\n  ✖ is run to its end: ${end}`;
        failures.push({ where: name, title: 'is run to its end', message: end });
        finish({ report: { ...emptyReport, failures }, cpuMs: 0 });
      };
      const finish = (outcome: Answer): void => {
        clearInterval(watch);
        running.off('message', onMessage).off('exit', onExit);
        resolve(outcome);
      };
      running.on('message', onMessage).on('exit', onExit);
      if (running.exitCode !== null || running.signalCode !== null)
        onExit(running.exitCode, running.signalCode);
      else running.send(order, () => {});
    });
    if (hasOwnProcess) await this.end();
    return { ...answer, printed: `${this.#read()}${death}` };
  }

  #start(environment: NodeJS.ProcessEnv | undefined, isBackground: boolean): ChildProcess {
    const output = openSync(this.#outputPath, 'a');
    const [command, ...args] = [...(isBackground ? atLowestPriority : []), process.execPath, program];
    const started = spawn(command, args, {
      cwd: this.#options.root,
      env: {
        ...process.env,
        ...environment,
        SHOAL_LAB_SUFFIX: `${process.env.SHOAL_LAB_SUFFIX ?? ''}-${this.name}`,
        SHOAL_LAB_LIST: this.#labList,
        TMPDIR: join(this.#folder, 'tmp'),
      },
      // Output goes to a file, because file writes are synchronous. All output is therefore written before the report arrives.
      stdio: ['ignore', output, output, 'ipc'],
      // The worker gets its own process group, so that it can be killed with its children.
      detached: true,
    });
    closeSync(output);
    if (isBackground && started.pid) lowerSessionPriority(started.pid);
    this.#process = started;
    return started;
  }

  get #outputPath(): string {
    return join(this.#folder, 'output');
  }

  get #labList(): string {
    return join(this.#folder, 'labs');
  }

  /** Returns the output since the last call. */
  #read(): string {
    const all = readFileSync(this.#outputPath);
    const text = all.toString('utf8', this.#printed);
    this.#printed = all.length;
    return text;
  }

  /** Kills the worker and its children immediately. */
  kill(): void {
    const pid = this.#process?.pid;
    if (pid === undefined) return;
    try {
      process.kill(-pid, 'SIGKILL');
    } catch {
      // The process has already exited.
    }
  }

  /** Removes the labs that a dead process left behind. */
  #takeAway(): void {
    endListedLabs(this.#labList);
  }

  /** Tells the idle worker's process to exit, and resolves when it has exited. The next file gets a new process. */
  async end(): Promise<void> {
    const running = this.#process;
    if (running !== undefined && running.exitCode === null && running.signalCode === null) {
      const ended = new Promise((resolve) => running.once('exit', resolve));
      running.disconnect();
      await ended;
    }
    this.#process = undefined;
  }

  /** Kills the worker immediately, and removes its labs. */
  abandon(): void {
    this.kill();
    this.#takeAway();
  }
}

export class Pool {
  readonly #options: PoolOptions;
  readonly #workers: Worker[] = [];
  #isAbandoned = false;

  constructor(options: PoolOptions) {
    this.#options = options;
  }

  /** Runs the jobs, and returns each job's report. No further job starts once `stopsRun` is true. It may be called again afterwards. */
  async run(
    jobs: readonly Job[],
    stopsRun?: (job: Job, report: Report) => boolean,
  ): Promise<Map<Job, Report>> {
    // A fixed number of workers counts all files.
    const queue = new JobQueue(
      this.#options.workers ? jobs.map((job) => ({ ...job, isBackground: false, mostlyWaits: false })) : jobs,
    );
    const reports = new Map<Job, Report>();
    const free = [...this.#workers];
    const running = new Set<Promise<void>>();
    const cores = availableParallelism();
    const idleCores = idleCoreMeter();
    let limit = nextLimit(0, { cores, idleCores: 0, running: 0 });
    const nextInterval = () => sleep(loadIntervalMs, 'interval', { ref: false });
    let interval = nextInterval();
    while (!queue.isDone && !this.#isAbandoned) {
      const job = queue.take(this.#options.workers ?? limit);
      if (job) {
        const worker = free.pop() ?? this.#addWorker();
        const turn: Promise<void> = this.#runOn(worker, job).then((report) => {
          reports.set(job, report);
          if (stopsRun?.(job, report)) queue.clear();
          queue.end(job);
          free.push(worker);
          running.delete(turn);
        });
        running.add(turn);
      } else if (await Promise.race([interval, ...running])) {
        limit = nextLimit(limit, { cores, idleCores: idleCores(), running: queue.foreground });
        interval = nextInterval();
      }
    }
    await Promise.all(this.#workers.map((worker) => worker.end()));
    return reports;
  }

  #addWorker(): Worker {
    const worker = new Worker(`w${this.#workers.length + 1}`, this.#options);
    this.#workers.push(worker);
    return worker;
  }

  async #runOn(worker: Worker, job: Job): Promise<Report> {
    const began = performance.now();
    const { report, cpuMs, printed } = await worker.run(job);
    const tookMs = performance.now() - began;
    if (!this.#isAbandoned) {
      this.#options.say(
        `\n-- ${job.name} (${(tookMs / 1000).toFixed(1)} s, ${(cpuMs / 1000).toFixed(1)} s of CPU)`,
      );
      if (printed.trim() !== '') this.#options.say(printed.replace(/^\n+|\s+$/g, ''));
    }
    const failures = report.failures.map((failure) => ({
      ...failure,
      where: job.name,
      command: job.command,
    }));
    return { ...report, failures, times: [{ name: job.name, tookMs, cpuMs }] };
  }

  /** Kills all workers immediately, and removes their labs. */
  abandon(): void {
    this.#isAbandoned = true;
    for (const worker of this.#workers) worker.abandon();
  }
}
