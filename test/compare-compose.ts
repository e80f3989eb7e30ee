/**
 * `npm run compare-compose -- --sequences 200`: plays random sequences of commands under `docker compose` and `shoal compose`.
 * Exit code 0 when all agree, 1 when one differs, 2 when the lab cannot run on this machine.
 */
import { execFileSync } from 'node:child_process';
import { commandLine, countAbove0 } from './command-line.ts';
import { defaultWorkers, failureText, playAll, shrunk } from './lab/compose/random/campaign.ts';
import { Comparison, comparisonMissing, type Version } from './lab/compose/random/comparison.ts';
import { OpenTrials } from './lab/compose/random/open-trials.ts';
import { randomSeed } from './simulation/effects/random.ts';

const usage = `usage: npm run compare-compose -- [--sequences N] [--seed N]... [--compose 2|5] [--workers N] [--no-shrink] [--continue]
  --sequences  the number of sequences from each seed on (10 by default, or 1 with --seed)
  --seed       the seed of the first sequence; a fresh one by default
  --compose    only this version of Compose; by default each sequence runs with both
  --workers    the number of sequences that run at a time (${defaultWorkers} by default)
  --no-shrink  shows a failing sequence as it is, instead of looking for a shorter one
  --continue   if the last run with this flag and as many sequences has failed or was stopped, plays only what it has left`;

/** Runs of different sizes have different files, so that the rest of a small run can't count as a release's campaign. */
function openTrialsFile(count: number): string {
  const words = ['rev-parse', '--git-path', `shoal-compare-compose-${count}.json`];
  return execFileSync('git', words, { encoding: 'utf8' }).trim();
}

async function main(): Promise<number> {
  const { values } = commandLine(usage, {
    options: {
      sequences: { type: 'string' },
      seed: { type: 'string', multiple: true },
      compose: { type: 'string' },
      workers: { type: 'string', default: String(defaultWorkers) },
      'no-shrink': { type: 'boolean' },
      continue: { type: 'boolean' },
    },
  });
  const count = countAbove0('sequences', values.sequences ?? (values.seed ? '1' : '10'));
  const firstSeeds = values.seed?.map((seed) => countAbove0('seed', seed)) ?? [randomSeed()];
  const versions = ([2, 5] as Version[]).filter((one) => String(one) === (values.compose ?? String(one)));
  const obstacle = versions.length > 0 ? comparisonMissing() : usage;
  if (obstacle !== undefined) {
    console.error(obstacle);
    return 2;
  }
  if (values.seed && values.continue) {
    console.error(
      '--continue plays the seeds of the last run, so it would ignore --seed: use only one of them',
    );
    return 2;
  }
  const fresh = firstSeeds
    .flatMap((first) => Array.from({ length: count }, (_, at) => first + at))
    .flatMap((seed) => versions.map((version) => ({ seed, version })));
  const open = values.continue ? new OpenTrials(openTrialsFile(fresh.length), fresh) : undefined;
  const trials = open?.trials ?? fresh;
  if (trials !== fresh)
    console.log(`Continuing with the ${trials.length} sequences that have not agreed yet.`);
  const comparison = await Comparison.start('shoal-compare-compose');
  for (const signal of ['SIGINT', 'SIGTERM'])
    process.once(signal, () => comparison.lab.down().finally(() => process.exit(1)));
  const allowed = new Map<string, number>();
  let failures = 0;
  try {
    await playAll(
      comparison,
      trials.values(),
      async ({ failure, reasons, ...trial }) => {
        for (const reason of reasons) allowed.set(reason, (allowed.get(reason) ?? 0) + 1);
        const except = reasons.map((reason) => `; allowed: ${reason}`).join('');
        if (!failure) {
          open?.onAgreed(trial);
          return console.log(`seed ${trial.seed} agrees with Compose ${trial.version}${except}`);
        }
        failures += 1;
        console.log(failureText(trial, failure));
        if (!values['no-shrink'])
          console.log(`Shrunk: ${failureText(trial, await shrunk(comparison, failure, trial.version))}`);
      },
      countAbove0('workers', values.workers),
    );
  } finally {
    await comparison.lab.down();
  }
  for (const [reason, times] of allowed) console.log(`allowed in ${times} steps: ${reason}`);
  console.log(`${fresh.length - failures} of ${fresh.length} sequences agree.`);
  return failures === 0 ? 0 : 1;
}

process.exitCode = await main();
