/**
 * `npm run compare-compose -- --sequences 200`: plays random sequences of commands under `docker compose` and `shoal compose`.
 * Exit code 0 when all agree, 1 when one differs, 2 when the lab cannot run on this machine.
 */
import { commandLine, countAbove0 } from './command-line.ts';
import { defaultWorkers, failureText, playAll, shrunk } from './lab/compose/random/campaign.ts';
import { Comparison, comparisonMissing, type Version } from './lab/compose/random/comparison.ts';
import { randomSeed } from './simulation/effects/random.ts';

const usage = `usage: npm run compare-compose -- [--sequences N] [--seed N]... [--compose 2|5] [--workers N] [--no-shrink]
  --sequences  the number of sequences from each seed on (10 by default, or 1 with --seed)
  --seed       the seed of the first sequence; a fresh one by default
  --compose    only this version of Compose; by default each sequence runs with both
  --workers    the number of sequences that run at a time (${defaultWorkers} by default)
  --no-shrink  shows a failing sequence as it is, instead of looking for a shorter one`;

async function main(): Promise<number> {
  const { values } = commandLine(usage, {
    options: {
      sequences: { type: 'string' },
      seed: { type: 'string', multiple: true },
      compose: { type: 'string' },
      workers: { type: 'string', default: String(defaultWorkers) },
      'no-shrink': { type: 'boolean' },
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
  const trials = firstSeeds
    .flatMap((first) => Array.from({ length: count }, (_, at) => first + at))
    .flatMap((seed) => versions.map((version) => ({ seed, version })));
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
        if (!failure) return console.log(`seed ${trial.seed} agrees with Compose ${trial.version}${except}`);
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
  console.log(`${trials.length - failures} of ${trials.length} sequences agree.`);
  return failures === 0 ? 0 : 1;
}

process.exitCode = await main();
