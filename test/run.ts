/**
 * `npm test`: every stage in turn, then what failed and one line of counts. It has one file of the lab for each main feature
 * (`workers/lab-files.ts`) and leaves out the longest unit tests (`workers/selection.ts`) and most seeds; `--all` has everything.
 * Names of stages as arguments run only those, with all of their files: lint types unit simulation lab installed-engine.
 * `--workers=N` runs N files of a stage at once, `--only=PART,PART` runs only files with such a part in their path
 * (`lab/nodes/failover`). With CI set, a skipped test is a failure, unless it needs the corpus and that is absent
 * (`corpus.ts`).
 * A file of the lab that fails is run once more, alone: it has failed when it fails again, and else is named as unsteady.
 * `npm run never-had` is one more stage, of scripts that the lab's has among others.
 */
import { spawnSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { constants, tmpdir } from 'node:os';
import { dirname, join, relative } from 'node:path';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';
import { pointLines, scriptNames, type TestOutcome } from './never-had.ts';
import { leftovers, traces } from './traces.ts';
import { expectedSeconds } from './workers/durations.ts';
import { Pool } from './workers/pool.ts';
import { FileQueue } from './workers/queue.ts';
import { failedFiles, withRepeated } from './workers/repetition.ts';
import {
  closingLines,
  hasFailed,
  merge,
  type Report,
  reportOf,
  sourcePath,
  timeLines,
} from './workers/report.ts';
import {
  hasTwoEngines,
  isLab,
  isShort,
  mostlyWaits,
  nameOf,
  needsQuiet,
  type Selection,
  select,
} from './workers/selection.ts';

const root = join(dirname(fileURLToPath(import.meta.url)), '..', '..');
const bin = (name: string) => join(root, 'node_modules', '.bin', name);

interface CommandStage {
  readonly name: string;
  readonly kind: 'command';
  readonly command: string;
  readonly args: readonly string[];
}

interface MochaStage {
  readonly name: string;
  readonly kind: 'mocha';
  /** Whether a file, by its path from the root, belongs to it. */
  readonly includes: (path: string) => boolean;
  /** Of each test and hook. */
  readonly timeoutMs: number;
  /** How many files are run at once. */
  readonly workers: number;
  /** Whether a file that fails is run once more: what happens between hosts is not the same each time. */
  readonly repeats?: true;
  /** Run only when it is named. */
  readonly isOnDemand?: true;
  /** Left out of the short run. */
  readonly isLong?: true;
  /** For its tests. */
  readonly environment?: NodeJS.ProcessEnv;
  /** What to say of its tests at the end. */
  readonly summary?: (tests: readonly TestOutcome[]) => string[];
}

type Stage = CommandStage | MochaStage;

const isSimulation = (path: string) => nameOf(path).startsWith('simulation/');

const stages: readonly Stage[] = [
  { name: 'lint', kind: 'command', command: bin('biome'), args: ['check', '.'] },
  { name: 'types', kind: 'command', command: bin('tsc'), args: ['-p', 'tsconfig.json', '--noEmit'] },
  { name: 'page-types', kind: 'command', command: bin('tsc'), args: ['-p', 'cli/dashboard/page'] },
  {
    name: 'unit',
    kind: 'mocha',
    includes: (path) => !isLab(path) && !isSimulation(path),
    timeoutMs: 30_000,
    // Many of them wait for timers and processes most of the time.
    workers: 3,
  },
  { name: 'simulation', kind: 'mocha', includes: isSimulation, timeoutMs: 600_000, workers: 2 },
  {
    name: 'lab',
    kind: 'mocha',
    includes: isLab,
    timeoutMs: 300_000,
    workers: 2,
    repeats: true,
  },
  {
    name: 'installed-engine',
    kind: 'mocha',
    includes: hasTwoEngines,
    timeoutMs: 300_000,
    workers: 2,
    repeats: true,
    isLong: true,
    environment: { LAB_ENGINE_BIN: '' },
  },
  {
    name: 'never-had',
    kind: 'mocha',
    includes: (path) => scriptNames().some((name) => nameOf(path) === `lab/${name}`),
    timeoutMs: 300_000,
    workers: 2,
    repeats: true,
    isOnDemand: true,
    summary: pointLines,
  },
];

/** Files of tests below a folder, from the root, sorted. */
function testFiles(folder = join(root, 'dist', 'test')): string[] {
  const entries = readdirSync(folder, { withFileTypes: true });
  return entries
    .flatMap((entry) => {
      const path = join(folder, entry.name);
      if (entry.isDirectory()) return testFiles(path);
      return entry.name.endsWith('.test.js') ? [relative(root, path)] : [];
    })
    .sort();
}

/** What is under way, for an interruption to end. */
let pool: Pool | undefined;

interface Wishes extends Selection {
  readonly workers: number | undefined;
}

async function runStage(stage: Stage, folder: string, wishes: Wishes): Promise<Report> {
  console.log(`\n== ${stage.name}`);
  const began = performance.now();
  const report = stage.kind === 'command' ? runCommand(stage) : await runFiles(stage, folder, wishes);
  console.log(`\n${stage.name} took ${Math.round((performance.now() - began) / 1000)} s`);
  return report;
}

function runCommand({ name, command, args }: CommandStage): Report {
  const { status } = spawnSync(command, [...args], { cwd: root, stdio: 'inherit' });
  return reportOf(name, command, status === 0 ? undefined : 'see above');
}

async function runFiles(stage: MochaStage, folder: string, wishes: Wishes): Promise<Report> {
  const own = join(folder, stage.name);
  mkdirSync(own);
  const { chosen, leftOut } = select(testFiles().filter(stage.includes), wishes);
  pool = new Pool({
    root,
    folder: own,
    workers: wishes.workers ?? stage.workers,
    timeoutMs: stage.timeoutMs,
    limitMs: Math.max(600_000, 4 * stage.timeoutMs),
    hasColor: Boolean(process.stdout.isTTY) && !process.env.NO_COLOR,
    say: (text) => console.log(text),
    environment: stage.environment,
  });
  const isLight = wishes.workers === undefined ? mostlyWaits : undefined;
  let reports = await pool.run(new FileQueue(chosen, expectedSeconds, needsQuiet, isLight));
  const failed = stage.repeats ? failedFiles(reports) : [];
  if (failed.length > 0) {
    console.log(`\n== ${stage.name}, once more: ${failed.map(sourcePath).join(', ')}`);
    reports = withRepeated(reports, await pool.run(new FileQueue(failed, expectedSeconds, () => true)));
  }
  pool = undefined;
  const report = merge([...reports.values()]);
  const lines = [...timeLines(report.tookMs), ...(stage.summary?.(report.tests) ?? [])];
  if (leftOut > 0) lines.push(`${leftOut} more files are run by: npm test -- --all`);
  if (lines.length > 0) console.log(`\n${lines.join('\n')}`);
  return report;
}

/** Counts as a test of its own: what the stages left on this machine. */
function checkTraces(before: ReadonlySet<string>): Report {
  const left = leftovers(before);
  for (const trace of left) console.log(`left behind: ${trace}`);
  console.log(left.length === 0 ? '\n  ✔ nothing was left behind' : '\n  ✖ the tests left something behind');
  return reportOf('traces', 'nothing is left behind', left.length === 0 ? undefined : left.join('\n'));
}

/** Tests start `shoal` and `shoald` thousands of times. With this, Node compiles each of them once. */
function useCompileCache(folder: string): void {
  process.env.NODE_COMPILE_CACHE = join(folder, 'compile-cache');
  // Node writes the cache when a program exits, and most daemons of the lab are killed.
  spawnSync(join(root, 'deploy', 'shoald'), ['--version']);
}

function parseCommandLine(): Wishes {
  const { values, positionals } = parseArgs({
    options: { all: { type: 'boolean' }, workers: { type: 'string' }, only: { type: 'string' } },
    allowPositionals: true,
  });
  const unknown = positionals.filter((name) => !stages.some((stage) => stage.name === name));
  if (unknown.length > 0) {
    throw new Error(
      `unknown stage ${unknown.join(', ')}; the stages are ${stages.map((s) => s.name).join(', ')}`,
    );
  }
  const workers = values.workers === undefined ? undefined : Number(values.workers);
  if (workers !== undefined && !(Number.isInteger(workers) && workers > 0))
    throw new Error(`--workers=${values.workers}: a whole number from 1 on is needed`);
  return { stages: positionals, workers, only: values.only?.split(',') ?? [], all: values.all ?? false };
}

async function main(): Promise<void> {
  const wishes = parseCommandLine();
  const folder = mkdtempSync(join(tmpdir(), 'shoal-test-'));
  const removeFolder = () => rmSync(folder, { recursive: true, force: true });
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
    process.once(signal, () => {
      console.log(`\n${signal}: what is under way is ended`);
      pool?.abandon();
      removeFolder();
      process.exit(128 + constants.signals[signal]);
    });
  }
  if (isShort(wishes)) process.env.SHOAL_SHORT_RUN = 'true';
  if (wishes.all) {
    process.env.SHOAL_ALL_TESTS = 'true';
    spawnSync(join(root, 'deploy', 'conda-programs.sh'), { stdio: 'inherit' });
  }
  useCompileCache(folder);
  const before = traces();
  const isLeftOut = (stage: Stage) => 'isOnDemand' in stage || ('isLong' in stage && isShort(wishes));
  const chosen = stages.filter((stage) =>
    wishes.stages.length === 0 ? !isLeftOut(stage) : wishes.stages.includes(stage.name),
  );
  const reports: Report[] = [];
  for (const stage of chosen) reports.push(await runStage(stage, folder, wishes));
  removeFolder();
  reports.push(checkTraces(before));
  const whole = merge(reports);
  for (const line of closingLines(whole)) console.log(line);
  process.exit(hasFailed(whole, Boolean(process.env.CI)) ? 1 : 0);
}

try {
  await main();
} catch (error) {
  console.error(error instanceof Error ? error.message : error);
  process.exit(2);
}
