/** `npm run simulate`: runs simulated clusters from seeds. */
import { existsSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { isMainThread, parentPort, Worker, workerData } from 'node:worker_threads';
import { commandLine, countAbove0 } from './command-line.ts';
import type { ClusterOptions } from './simulation/cluster/cluster.ts';
import { randomSeed } from './simulation/effects/random.ts';
import { plants as otherPlants } from './simulation/planted-bugs.ts';
import { type RunReport, runSeed } from './simulation/run.ts';
import { addSeed, emptyTally, formatTally, type Tally } from './simulation/tally.ts';
import { plantsOfWhatIf } from './simulation/what-if/planted-bugs.ts';

const usage = `usage: npm run simulate -- [OPTIONS]

  --seeds 1000       runs seeds 1 to 1000 (with --from N: from N on; with --from random: from a random seed, which it
                     prints) on all processors or --threads N; continues after a violation and ends with a summary
  --seed 42          runs one seed and prints all events
  --steps N          N virtual seconds of faults instead of the seed's own number
  --whole            services in every run instead of every tenth
  --guarded          services that stop on isolation, with long partitions
  --shared           only single replicas on shared storage and a job that forbids overlap, with long partitions
  --varied           jobs, scheduled jobs and autoscaled services
  --overload         late event loops, slow starts, clocks that jump by years and thousands of tasks
  --volumes          services with volumes in every run instead of every eighth
  --restores         managers return from older snapshots of their disks
  --projects         services in every run, which restart in place as those of Compose projects do
  --scarce           too few addresses, ports and memory in every run instead of every twelfth
  --replicated       only a database on volumes with two copies, with failed disks and restored backups
  --what-if          only compares the answer of "node what-if" with the loss of that node, in random clusters
  --resume FILE      saves the progress in FILE, and continues from it when FILE is from the same command
  --plant NAME       plants a bug, and succeeds when an invariant finds it`;
const plants = { ...otherPlants, ...plantsOfWhatIf };
const defaultSeeds = 100;
const shownLines = 50;
/** The number of seeds that a thread takes at a time. */
const chunkSeeds = 20;
const progressMs = 30_000;
/** The campaign ends after this number of violations. */
const mostViolations = 20;

/** Flags that select the kind of simulation. */
const subjects = [
  'whole',
  'guarded',
  'shared',
  'varied',
  'overload',
  'volumes',
  'scarce',
  'projects',
  'restores',
  'replicated',
  'what-if',
] as const;
type Subjects = Readonly<Record<(typeof subjects)[number], boolean>>;

interface Job extends Subjects {
  readonly plant: string | undefined;
  readonly steps: number | undefined;
}

interface Range extends Job {
  readonly from: number;
  readonly to: number;
  readonly threads: number;
  readonly resume: string | undefined;
}

interface Chunk {
  readonly from: number;
  readonly to: number;
}

async function main(): Promise<number> {
  const text = { type: 'string' } as const;
  const { values } = commandLine(usage, {
    options: {
      seed: text,
      seeds: text,
      from: text,
      steps: text,
      plant: text,
      threads: text,
      resume: text,
      whole: { type: 'boolean', default: false },
      guarded: { type: 'boolean', default: false },
      shared: { type: 'boolean', default: false },
      varied: { type: 'boolean', default: false },
      overload: { type: 'boolean', default: false },
      volumes: { type: 'boolean', default: false },
      replicated: { type: 'boolean', default: false },
      restores: { type: 'boolean', default: false },
      projects: { type: 'boolean', default: false },
      scarce: { type: 'boolean', default: false },
      'what-if': { type: 'boolean', default: false },
    },
  });
  const { plant, resume } = values;
  if (plant !== undefined && !(plant in plants)) {
    console.error(`unknown plant ${plant}; the known ones are ${Object.keys(plants).join(', ')}`);
    return 2;
  }
  const steps = values.steps === undefined ? undefined : countAbove0('steps', values.steps);
  const job = jobOf({ ...values, plant, steps });
  if (values.seed !== undefined) return replay(countAbove0('seed', values.seed), job);
  const from = firstSeed(values.from);
  const seeds = values.seeds === undefined ? defaultSeeds : countAbove0('seeds', values.seeds);
  const wanted =
    values.threads === undefined ? availableParallelism() : countAbove0('threads', values.threads);
  const threads = Math.min(wanted, Math.ceil(seeds / chunkSeeds));
  return new Campaign({ ...job, from, to: from + seeds - 1, threads, resume }).run();
}

function jobOf({ plant, steps, ...flags }: Job): Job {
  return { plant, steps, ...(Object.fromEntries(subjects.map((name) => [name, flags[name]])) as Subjects) };
}

function firstSeed(from: string | undefined): number {
  if (from !== 'random') return from === undefined ? 1 : countAbove0('from', from);
  const drawn = randomSeed();
  console.log(`the first seed is ${drawn}`);
  return drawn;
}

async function replay(seed: number, job: Job): Promise<number> {
  const show = (line: string): void => console.log(line);
  const report = await runSeed({ ...optionsOf(seed, job), show });
  console.log(`seed ${seed}: ${outcomeOf(report)}, event hash ${report.hash}`);
  return report.violation === undefined ? 0 : 1;
}

function optionsOf(seed: number, { plant, volumes, scarce, 'what-if': whatIf, ...job }: Job): ClusterOptions {
  return {
    ...job,
    seed,
    whatIf,
    volumes: volumes || undefined,
    scarce: scarce || undefined,
    plant: plant === undefined ? undefined : plants[plant],
  };
}

/** Runs many seeds on several threads. */
class Campaign {
  readonly #range: Range;
  readonly #workers: Worker[] = [];
  #tally: Tally;
  /** The first seed of each chunk that is running. */
  readonly #open = new Set<number>();
  #next: number;
  #isOver = false;
  readonly #began = performance.now();

  constructor(range: Range) {
    this.#range = range;
    const { tally, next } = this.#resumed();
    this.#tally = tally;
    this.#next = next;
  }

  async run(): Promise<number> {
    const { threads, from, to } = this.#range;
    const progress = setInterval(() => console.log(`${this.#elapsed()}: ${this.#progress()}`), progressMs);
    await Promise.all(Array.from({ length: threads }, () => this.#runThread()));
    clearInterval(progress);
    this.#save();
    const { violations } = this.#tally;
    const { plant, steps } = this.#range;
    if (plant !== undefined) {
      const caught = violations[0];
      const how = caught ? `was found at seed ${caught.seed} by ${caught.outcome}` : 'was not found';
      console.log(`the plant ${plant} ${how}, after ${this.#tally.seeds} seeds in ${this.#elapsed()}`);
      return caught ? 0 : 1;
    }
    console.log(formatTally(this.#tally));
    const outcome =
      violations.length === 0 ? 'no invariant was violated' : `${violations.length} seeds violated one`;
    console.log(`${this.#tally.seeds} seeds, from ${from} to ${to}, in ${this.#elapsed()}: ${outcome}`);
    for (const { seed, outcome: what } of violations) console.log(`seed ${seed}: ${what}`);
    if (violations[0]) {
      const flags = subjects.filter((name) => this.#range[name]).map((name) => ` --${name}`);
      const again = `--seed ${violations[0].seed}${flags.join('')}${steps ? ` --steps ${steps}` : ''}`;
      console.log(`to print all events of the first: npm run simulate -- ${again}`);
    }
    return violations.length === 0 && this.#next > to ? 0 : 1;
  }

  /** Runs one thread until no chunk is left. */
  #runThread(): Promise<void> {
    return new Promise((resolve, reject) => {
      const worker = new Worker(new URL(import.meta.url), { workerData: jobOf(this.#range) });
      this.#workers.push(worker);
      let chunk: Chunk | undefined;
      const nextChunk = (): void => {
        if (chunk) this.#open.delete(chunk.from);
        chunk = this.#take();
        if (chunk) worker.postMessage(chunk);
        else void worker.terminate();
        this.#save();
      };
      worker.on('message', (report: RunReport | 'through') => {
        if (report === 'through') nextChunk();
        else this.#add(report);
      });
      worker.on('error', reject);
      worker.on('exit', () => resolve());
      nextChunk();
    });
  }

  #take(): Chunk | undefined {
    const from = this.#next;
    if (this.#isOver || from > this.#range.to) return undefined;
    const to = Math.min(this.#range.to, from + chunkSeeds - 1);
    this.#next = to + 1;
    this.#open.add(from);
    return { from, to };
  }

  #add(report: RunReport): void {
    if (this.#isOver) return;
    addSeed(this.#tally, report, outcomeOf(report));
    if (report.violation === undefined) return;
    const { plant } = this.#range;
    if (plant === undefined) {
      console.log(report.lastLines.slice(-shownLines).join('\n'));
      console.log(`seed ${report.seed}: ${outcomeOf(report)}`);
    }
    if (plant === undefined && this.#tally.violations.length < mostViolations) return;
    this.#isOver = true;
    for (const worker of this.#workers) void worker.terminate();
  }

  #elapsed(): string {
    return `${((performance.now() - this.#began) / 1000).toFixed(0)} s`;
  }

  #progress(): string {
    const { seeds, violations } = this.#tally;
    const { from, to } = this.#range;
    return `${seeds} of ${to - from + 1} seeds, ${violations.length} with a violation`;
  }

  // ------------------------------------------------------------ resuming after an interruption

  /** Chunks that were running at an interruption are run again. Some results are then counted twice, but no violation is lost. */
  #save(): void {
    const { resume, threads: _, ...range } = this.#range;
    if (resume === undefined) return;
    const next = Math.min(this.#next, ...this.#open);
    writeFileSync(`${resume}.new`, JSON.stringify({ ...range, next, tally: this.#tally }));
    renameSync(`${resume}.new`, resume);
  }

  #resumed(): { tally: Tally; next: number } {
    const { resume, from, to, steps } = this.#range;
    const fresh = { tally: emptyTally(), next: from };
    if (resume === undefined || !existsSync(resume)) return fresh;
    const note = JSON.parse(readFileSync(resume, 'utf8')) as Partial<Subjects> & {
      from: number;
      to: number;
      steps?: number;
      next: number;
      tally: Tally;
    };
    const isSame = note.from === from && note.to === to && note.steps === steps;
    if (!isSame || subjects.some((name) => (note[name] ?? false) !== this.#range[name])) {
      console.error(
        `${resume} is from another command, with seeds ${note.from} to ${note.to}; remove the file to start from the first seed`,
      );
      process.exit(2);
    }
    console.log(`continuing at seed ${note.next}, as saved in ${resume}`);
    return { tally: note.tally, next: note.next };
  }
}

function outcomeOf({ violation }: RunReport): string {
  return violation === undefined
    ? 'no invariant was violated'
    : `invariant ${violation.invariant}: ${violation.what}`;
}

function work(job: Job): void {
  // Stack traces slow down every refused call. To see them, run the seed again by itself.
  Error.stackTraceLimit = 0;
  parentPort?.on('message', async ({ from, to }: Chunk) => {
    for (let seed = from; seed <= to; seed += 1) {
      const report = await runSeed(optionsOf(seed, job));
      parentPort?.postMessage(report.violation === undefined ? { ...report, lastLines: [] } : report);
    }
    parentPort?.postMessage('through');
  });
}

if (isMainThread) process.exitCode = await main();
else work(workerData as Job);
