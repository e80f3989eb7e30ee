/**
 * `npm run compare-networks -- --pairs 50`: compares who reaches whom in random pairs of projects under Compose and under Shoal.
 * Exit code 0 when all agree, 1 when one differs, 2 when the lab cannot run on this machine.
 */
import { commandLine, countAbove0 } from './command-line.ts';
import { comparisonMissing } from './lab/compose/random/comparison.ts';
import { compare, faultText, startNetworkLab } from './lab/compose/random-networks/comparison.ts';
import { randomSeed } from './simulation/effects/random.ts';

const usage = `usage: npm run compare-networks -- [--pairs N] [--seed N]...
  --pairs  the number of pairs from each seed on (10 by default, or 1 with --seed)
  --seed   the seed of the first pair; a fresh one by default`;

async function main(): Promise<number> {
  const { values } = commandLine(usage, {
    options: { pairs: { type: 'string' }, seed: { type: 'string', multiple: true } },
  });
  const count = countAbove0('pairs', values.pairs ?? (values.seed ? '1' : '10'));
  const firstSeeds = values.seed?.map((seed) => countAbove0('seed', seed)) ?? [randomSeed()];
  const seeds = firstSeeds.flatMap((first) => Array.from({ length: count }, (_, at) => first + at));
  const obstacle = comparisonMissing();
  if (obstacle !== undefined) {
    console.error(obstacle);
    return 2;
  }
  console.log(`${seeds.length} pairs from seed ${firstSeeds.join(', ')}`);
  const lab = await startNetworkLab('shoal-compare-networks');
  for (const signal of ['SIGINT', 'SIGTERM'])
    process.once(signal, () => lab.down().finally(() => process.exit(1)));
  const allReasons: string[] = [];
  let agreeing = 0;
  try {
    for (const seed of seeds) {
      const startMs = performance.now();
      const compared = await compare(lab, seed).catch((error) =>
        console.log(`seed ${seed} has failed:`, error),
      );
      if (!compared) continue;
      const { faults, probes, answered, reasons } = compared;
      const seconds = Math.round((performance.now() - startMs) / 1000);
      console.log(`seed ${seed}: ${answered} of ${probes} probes answered, ${seconds} s`);
      allReasons.push(...reasons);
      if (faults.length > 0) console.log(faultText(compared));
      else agreeing += 1;
    }
  } finally {
    await lab.down();
  }
  for (const [reason, all] of Map.groupBy(allReasons, String))
    console.log(`allowed in ${all.length} pairs: ${reason}`);
  console.log(`${agreeing} of ${seeds.length} pairs agree.`);
  return agreeing === seeds.length ? 0 : 1;
}

process.exitCode = await main();
