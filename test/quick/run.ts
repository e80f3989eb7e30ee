/**
 * `npm run test:quick` runs this after the build has checked the types. It runs the linter, the page's type check and the quick
 * tests in parallel.
 */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, statSync, utimesSync, writeFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { isQuick } from './selection.ts';

const files = readdirSync('dist/test', { recursive: true, encoding: 'utf8' })
  .filter((path) => path.endsWith('.test.js') && isQuick(path.replace(/\.test\.js$/, '')))
  .map((path) => `dist/test/${path}`);

/** This file's modification time records when the last lint run without findings started. */
const lintStamp = 'dist/.linted';
const startedAt = new Date();

/** Linting all files takes a fifth of the run, so only the files that have changed since the stamp are linted. */
function pathsToLint(): string[] {
  const since = statSync(lintStamp, { throwIfNoEntry: false })?.mtimeMs ?? 0;
  const hasChanged = (path: string) => (statSync(path, { throwIfNoEntry: false })?.ctimeMs ?? 0) >= since;
  const { stdout } = spawnSync('git', ['ls-files', '-z', '--cached', '--others', '--exclude-standard'], {
    encoding: 'utf8',
  });
  if (!stdout || since === 0 || ['biome.json', 'package-lock.json'].some(hasChanged)) return ['.'];
  // Without any path, Biome would lint all files.
  return ['package.json', ...stdout.split('\0').filter(hasChanged)];
}

const commands = {
  lint: ['biome', 'check', '--files-ignore-unknown=true', ...pathsToLint()],
  'page-types': ['tsc', '-p', 'cli/dashboard/page'],
  tests: [
    'mocha',
    // Each job loads the product's modules again. The guard needs Mocha's parallel mode, which needs at least two jobs.
    ...['--parallel', `--jobs=${Math.max(2, Math.min(4, availableParallelism()))}`],
    ...['--require=./dist/test/quick/guard.js', '--reporter=dot', '--timeout=60000', '--exit', ...files],
  ],
};

/** Property tests that read SHOAL_RUNS try fewer inputs here than in `npm test`. */
const env = { SHOAL_RUNS: '8', ...process.env };
const failed: string[] = [];
await Promise.all(
  Object.entries(commands).map(async ([name, [program, ...args]]) => {
    const [status] = await once(
      spawn(`node_modules/.bin/${program}`, args, { env, stdio: 'inherit' }),
      'exit',
    );
    if (status !== 0) failed.push(name);
  }),
);
if (!failed.includes('lint')) {
  writeFileSync(lintStamp, '');
  utimesSync(lintStamp, startedAt, startedAt);
}
console.log(
  failed.length > 0
    ? `✖ failed: ${failed.join(', ')}`
    : `✔ types, lint and ${files.length} test files passed`,
);
process.exitCode = failed.length > 0 ? 1 : 0;
