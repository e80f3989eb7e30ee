/** `npm run verify` runs the checks whose files have changed since their last pass, and records each pass. It works in the current directory. */
import { execFileSync, spawnSync } from 'node:child_process';
import { lstatSync, readFileSync, writeFileSync } from 'node:fs';
import { closestKey } from '../cli/compose/schema-check.ts';
import { commandLine, numberAbove0 } from './command-line.ts';
import { type Check, checksOf } from './verify/checks.ts';
import { dueChecks, formatRecord, parseRecord, recordPath } from './verify/record.ts';

const usage = `usage: npm run verify -- [--list] [--minutes N] [--ci | CHECK…]

Runs the checks that are due, the shortest first, and stops at the first failure.

  --list       only prints the checks that would run, with their expected seconds
  --minutes N  starts only checks that are expected to end within N minutes from now
  CHECK…       runs these checks, also if they are not due; for example lint, manager/raft or lab/setup/nat
  --ci         runs .ci/run instead, and records a pass for each check that CI runs completely`;

const { values, positionals } = commandLine(usage, {
  allowPositionals: true,
  options: { list: { type: 'boolean' }, ci: { type: 'boolean' }, minutes: { type: 'string' } },
});
const budgetSeconds = values.minutes === undefined ? Infinity : 60 * numberAbove0('minutes', values.minutes);

/** With a day's time, CI leaves out no extra file. */
const wholeCi = 'CI_MINUTES=1440 .ci/run';

const outputOf = (program: string, ...args: string[]) => execFileSync(program, args, { encoding: 'utf8' });
const benches = outputOf(process.execPath, 'dist/test/bench/bench.js', '--list').trim().split('\n');
const readRecord = () => parseRecord(readFileSync(recordPath, 'utf8'));

function readChecks(): Check[] {
  const files = new Map<string, string>();
  for (const path of outputOf('git', 'ls-files', '-z', '--cached', '--others', '--exclude-standard').split(
    '\0',
  )) {
    const stats = lstatSync(path, { throwIfNoEntry: false });
    // Git keeps only the executable bit of a mode, and latin1 loses no byte of a binary file.
    if (stats?.isFile() && path !== recordPath)
      files.set(path, `${stats.mode & 0o100} ${readFileSync(path, 'latin1')}`);
  }
  return checksOf(files, benches);
}

function fail(message: string, status = 1): never {
  console.error(`verify: ${message}`);
  process.exit(status);
}

function checkNamed(checks: readonly Check[], name: string): Check {
  const found = checks.find((check) => check.name === name);
  if (found) return found;
  const names = checks.map((check) => check.name);
  const meant = closestKey(name.replace(/^test\/|\.test\.ts$/g, ''), names);
  const advice = meant
    ? `Did you mean ${meant}?`
    : `A check's name is a path below test/, without .test.ts: see --list and ${recordPath}`;
  return fail(`${name} is not a check. ${advice}`, 2);
}

/** Runs the command that performs `checks`, and records the result. A failure cancels their earlier passes. */
function run(name: string, command: string, checks: readonly Check[]): void {
  console.log(`\n==== ${name}`);
  const began = process.uptime();
  // With CI set, a skipped test fails, so a machine that can't run a check records no pass.
  const { status } = spawnSync('bash', ['-c', command], {
    stdio: 'inherit',
    env: { ...process.env, CI: 'true' },
  });
  const tookSeconds = Math.ceil(process.uptime() - began);
  const current = readChecks();
  const passes = readRecord();
  const date = new Date().toISOString().slice(0, 10);
  for (const { name, digest } of checks) {
    const seconds = values.ci ? passes.get(name)?.seconds : tookSeconds;
    if (status !== 0) passes.delete(name);
    else if (current.some((check) => check.digest === digest)) passes.set(name, { digest, date, seconds });
    else console.log(`verify: ${name} stays due, because its files have changed since the build`);
  }
  writeFileSync(recordPath, formatRecord(current, passes));
  if (status !== 0) fail(`${name} failed. To run it again and record a pass: npm run verify -- ${name}`);
}

const checks = readChecks();
const named = positionals.map((name) => checkNamed(checks, name));
const chosen = named.length > 0 ? named : dueChecks(checks, readRecord());
const inCi = checks.filter(({ isInCi }) => isInCi);
const total = (some: readonly Check[]) =>
  `${some.length} (about ${Math.ceil(some.reduce((sum, { seconds }) => sum + seconds, 0) / 60)} min)`;
const tooLong: Check[] = [];
if (values.list) {
  let endSeconds = 0;
  for (const check of values.ci ? inCi : chosen) {
    endSeconds += check.seconds;
    if (endSeconds > budgetSeconds) tooLong.push(check);
    else console.log(`${String(check.seconds).padStart(5)} s  ${check.name}`);
  }
} else if (values.ci) run('--ci', wholeCi, inCi);
else {
  for (const check of chosen) {
    if (process.uptime() + check.seconds > budgetSeconds) tooLong.push(check);
    else run(check.name, check.command, [check]);
  }
  console.log(`\nverify: checks that have passed now: ${chosen.length - tooLong.length}`);
}
// The release reads the list from the standard output.
if (tooLong.length > 0) console.error(`verify: checks that don't fit into --minutes: ${total(tooLong)}`);
console.error(
  `verify: checks that are due: ${total(dueChecks(values.list ? checks : readChecks(), readRecord()))}`,
);
