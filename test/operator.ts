/**
 * `npm run operator -- --steps 300`: operates a Compose project on three managers with random steps, and checks the
 * cluster after each step. Exit code 0 when all checks pass, 1 when one fails, 2 when the lab cannot run on this machine.
 */
import { messageOf } from '../proto/runtime/errors.ts';
import { commandLine, countAbove0 } from './command-line.ts';
import { workstationMissing } from './lab/clients/workstation.ts';
import { Lab } from './lab/lab.ts';
import { coverageText, nextStep } from './lab/operator/coverage.ts';
import { operations } from './lab/operator/operations.ts';
import { OperatorRun } from './lab/operator/operator-run.ts';
import { allStores } from './lab/operator/project.ts';
import { isOldestRsyncMissing } from './lab/volumes/rsync-versions.ts';
import { randomSeed, seededRandom } from './simulation/effects/random.ts';

const usage = `usage: npm run operator -- [--steps N] [--seed N] [--without OPERATION]... [--keep]
  --steps    the number of steps (30 by default)
  --seed     repeats the choices of an earlier run
  --without  leaves an operation out: ${Object.keys(operations).join(', ')}
  --keep     leaves the lab running after a failure`;

async function main(): Promise<number> {
  const { values } = commandLine(usage, {
    options: {
      steps: { type: 'string', default: '30' },
      seed: { type: 'string', default: String(randomSeed()) },
      without: { type: 'string', multiple: true, default: [] },
      keep: { type: 'boolean' },
    },
  });
  const [steps, seed] = [countAbove0('steps', values.steps), countAbove0('seed', values.seed)];
  const missing = isOldestRsyncMissing()
    ? 'it needs rsync 3.2.7: run deploy/setup.sh test'
    : workstationMissing();
  const obstacle = values.without.every((name) => name in operations) ? missing : usage;
  if (obstacle !== undefined) {
    console.error(obstacle);
    return 2;
  }
  const without = values.without.map((name) => ` --without '${name}'`).join('');
  const repetition = `To repeat this run: npm run operator -- --steps ${steps} --seed ${seed}${without}`;
  console.log(repetition);
  const random = seededRandom(seed);
  const lab = await Lab.up(4, 'shoal-operator-run');
  for (const signal of ['SIGINT', 'SIGTERM'])
    process.once(signal, () => lab.down().finally(() => process.exit(1)));
  let run: OperatorRun | undefined;
  let failure: string | undefined;
  try {
    run = await OperatorRun.start(lab, allStores, console.log);
    for (let count = 0; count < steps; count += 1)
      await run.step(nextStep(run.model, run.covered, random, values.without));
  } catch (error) {
    failure = messageOf(error);
  }
  run?.stop();
  if (run) console.log(coverageText(allStores, run.covered));
  console.log(
    failure === undefined ? `All ${steps} steps have passed.` : `FAILED: ${failure}\n${repetition}`,
  );
  if (failure !== undefined && values.keep)
    console.log(`To end the lab: LAB_NAME=${lab.name} test/lab/lab.sh down`);
  else await lab.down();
  return failure === undefined ? 0 : 1;
}

process.exitCode = await main();
