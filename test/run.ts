/**
 * `npm test` runs lint, the type checker and the test files, and then prints the failures and one line of counts. It leaves out most lab files and the
 * longest unit tests (`workers/selection.ts`); `--all` runs everything except the campaigns, which `--campaigns` runs. Arguments select stages, and a
 * selected stage runs all of its files: lint types page-types unit simulation lab installed-engine. `--only=PART,PART` runs the files whose path contains
 * a PART. `--workers=N` runs N files at once; the default is enough files to keep the processors busy. With CI set, a skipped test is a failure, unless
 * it was skipped because the corpus is absent (`corpus.ts`). `--list` only prints the names of the selected files.
 * `--deadline=SECONDS` is the Unix time by which the run should end. It limits the extra files and the second runs (`workers/phases.ts`).
 * `--speed` runs the files with limits of speed (`speed.ts`) one at a time, and judges those limits.
 */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { constants, tmpdir } from 'node:os';
import { basename, dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';
import { countAbove0 } from './command-line.ts';
import { debianLabMissing, rootsCache, rootsScript } from './lab/debian/debian-lab.ts';
import { kernelScript, ownKernelsMissing } from './lab/power/own-kernels.ts';
import { leftovers, traces } from './traces.ts';
import { runPhases } from './workers/phases.ts';
import { Pool } from './workers/pool.ts';
import type { Job } from './workers/queue.ts';
import {
  closingLines,
  emptyReport,
  hasFailed,
  merge,
  type Report,
  reportOf,
  timeLines,
} from './workers/report.ts';
import {
  fileStages,
  filesWithSpeedLimits,
  isLab,
  isShort,
  type Selection,
  selectJobs,
  shortName,
} from './workers/selection.ts';

const root = join(dirname(fileURLToPath(import.meta.url)), '..', '..');

type Command = readonly [program: string, ...args: string[]];

const commandStages: Readonly<Record<string, readonly Command[]>> = {
  lint: [['node_modules/.bin/biome', 'check', '.'], ['deploy/lint-shell.sh']],
  types: [['node_modules/.bin/tsc', '-p', 'tsconfig.json', '--noEmit']],
  'page-types': [['node_modules/.bin/tsc', '-p', 'cli/dashboard/page']],
};

function runCommands(stage: string): Report[] {
  console.log(`\n== ${stage}`);
  return commandStages[stage]!.map(([program, ...args]) => {
    const { status } = spawnSync(join(root, program), args, { cwd: root, stdio: 'inherit' });
    const advice = program.endsWith('biome') ? 'see above; npm run format corrects the format' : 'see above';
    return reportOf(stage, basename(program), status === 0 ? undefined : advice, `npm test -- ${stage}`);
  });
}

function testFiles(): string[] {
  return readdirSync(join(root, 'dist', 'test'), { recursive: true, encoding: 'utf8' })
    .filter((name) => name.endsWith('.test.js'))
    .map((name) => `dist/test/${name}`)
    .sort();
}

async function buildKernel(): Promise<void> {
  console.log('\n== the lab’s kernel, which takes about 30 minutes of CPU time unless it is cached');
  await once(spawn(kernelScript, { stdio: 'inherit' }), 'exit');
}

async function prepareSlowFiles(jobs: readonly Job[], { all, only, campaigns }: Selection): Promise<void> {
  // The other steps mostly download, or use one core, so the kernel is built beside them.
  const kernel = jobs.some(({ needsKernel }) => needsKernel) && !ownKernelsMissing() && buildKernel();
  if (all && jobs.some(({ isQuick }) => !isQuick)) {
    spawnSync(join(root, 'deploy', 'conda-programs.sh'), { stdio: 'inherit' });
    if (campaigns || only.length > 0)
      spawnSync('bash', [join(root, 'deploy', 'setup.sh'), 'ansible'], { stdio: 'inherit' });
  }
  // Otherwise the first file would build them within its own time limit, and beside the heaviest other files.
  if (
    jobs.some(({ path, isQuick }) => !isQuick && /\/lab\/(debian|setup)\//.test(path)) &&
    !debianLabMissing()
  ) {
    console.log(
      '\n== the file systems of the lab’s Debian hosts, which take two minutes unless they are cached',
    );
    spawnSync(rootsScript, [rootsCache, 'trixie'], { stdio: 'inherit' });
  }
  await kernel;
  if (all && only.length === 0 && !jobs.some(({ isExtra }) => isExtra)) {
    console.log('\n== outside programs');
    spawnSync('bash', [join(root, 'deploy', 'setup.sh'), 'versions'], { stdio: 'inherit' });
  }
}

/** Reports resources that the tests left behind on this machine. The check counts as a separate test. */
function checkTraces(before: ReadonlySet<string>): Report {
  const left = leftovers(before);
  for (const trace of left) console.log(`left behind: ${trace}`);
  console.log(left.length === 0 ? '\n  ✔ nothing was left behind' : '\n  ✖ the tests left something behind');
  return reportOf('traces', 'nothing is left behind', left.length === 0 ? undefined : left.join('\n'));
}

/** Tests start `shoal` and `shoald` thousands of times. With this cache, Node compiles each of them once. */
function useCompileCache(folder: string, jobs: readonly Job[]): void {
  process.env.NODE_COMPILE_CACHE = join(folder, 'compile-cache');
  // Fills the cache now, because Node writes it only when a program exits, and most lab daemons are killed.
  if (jobs.some(({ path }) => isLab(path))) spawnSync(join(root, 'deploy', 'shoald'), ['--version']);
}

function parseCommandLine(): Selection & { workers: number | undefined; list: boolean; deadlineMs: number } {
  const { values, positionals } = parseArgs({
    options: {
      all: { type: 'boolean' },
      campaigns: { type: 'boolean' },
      speed: { type: 'boolean' },
      list: { type: 'boolean' },
      workers: { type: 'string' },
      only: { type: 'string' },
      deadline: { type: 'string' },
    },
    allowPositionals: true,
  });
  if (values.speed) {
    process.env.SHOAL_JUDGE_SPEED = 'true';
    values.all = true;
    values.workers = '1';
    values.only ??= filesWithSpeedLimits.join();
  }
  const stages = [...Object.keys(commandStages), ...fileStages];
  const unknown = positionals.filter((name) => !stages.includes(name));
  if (unknown.length > 0)
    throw new Error(`unknown stage ${unknown.join(', ')}; the stages are ${stages.join(', ')}`);
  const workers = values.workers === undefined ? undefined : Number(values.workers);
  if (workers !== undefined && !(Number.isInteger(workers) && workers > 0))
    throw new Error(`--workers takes a whole number above 0, not ${values.workers}`);
  const { only, campaigns = false, all = campaigns, list = false, deadline } = values;
  const deadlineMs = deadline === undefined ? Infinity : countAbove0('deadline', deadline) * 1_000;
  return { stages: positionals, workers, list, deadlineMs, only: only?.split(',') ?? [], all, campaigns };
}

async function main(): Promise<void> {
  const { workers, list, deadlineMs, ...selection } = parseCommandLine();
  if (list) {
    const names = selectJobs(testFiles(), selection).map(({ path }) => shortName(path));
    return console.log([...new Set(names)].sort().join('\n'));
  }
  const folder = mkdtempSync(join(tmpdir(), 'shoal-test-'));
  // Clients that are just exiting still write to the compile cache.
  const removeFolder = () => rmSync(folder, { recursive: true, force: true, maxRetries: 10 });
  const hasColor = Boolean(process.stdout.isTTY) && !process.env.NO_COLOR;
  // The longest campaign takes 40 minutes on two cores, and over an hour if they are busy.
  const limitMs = selection.campaigns || selection.only.length > 0 ? 7_200_000 : 1_200_000;
  const pool = new Pool({ root, folder, workers, limitMs, hasColor, say: console.log });
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
    process.once(signal, () => {
      console.log(`\n${signal}: stopping the tests`);
      pool.abandon();
      removeFolder();
      process.exit(128 + constants.signals[signal]);
    });
  }
  if (selection.all) process.env.SHOAL_ALL_TESTS = 'true';
  const jobs = selectJobs(testFiles(), selection);
  useCompileCache(folder, jobs);
  const before = traces();
  const reports = Object.keys(commandStages)
    .filter((stage) => selection.stages.length === 0 || selection.stages.includes(stage))
    .flatMap(runCommands);
  const prepare = (slowJobs: readonly Job[]) => prepareSlowFiles(slowJobs, selection);
  const remainingMs = () => deadlineMs - Date.now();
  if (merge(reports).failures.length > 0) reports.push({ ...emptyReport, unstarted: jobs.length });
  else reports.push(await runPhases(jobs, { pool, prepare, remainingMs, say: console.log }));
  console.log(['', ...timeLines(merge(reports).times)].join('\n'));
  if (isShort(selection)) console.log('\nTo run all tests: npm test -- --all');
  removeFolder();
  const whole = merge([...reports, checkTraces(before)]);
  console.log(`\nThe run took ${Math.round(performance.now() / 1000)} s.`);
  for (const line of closingLines(whole)) console.log(line);
  process.exit(hasFailed(whole, Boolean(process.env.CI)) ? 1 : 0);
}

try {
  await main();
} catch (error) {
  console.error(error instanceof Error ? error.message : error);
  process.exit(2);
}
