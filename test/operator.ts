/**
 * `npm run operator -- --steps 500`: operates a project on three managers with random steps, and checks the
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
import { type Round, roundsOf } from './lab/operator/rounds.ts';
import { buildRelease, previousVersion } from './lab/upgrade/previous-release.ts';
import { isOldestRsyncMissing } from './lab/volumes/rsync-versions.ts';
import { randomSeed, seededRandom } from './simulation/effects/random.ts';

const usage = `usage: npm run operator -- [--steps N] [--seed N] [--round N] [--store NAME]... [--without OPERATION]... [--previous-release] [--keep]
  --steps             the number of steps of all rounds together (80 by default)
  --seed              repeats the choices of an earlier run
  --round             plays only this round
  --store             uses only these stores: ${allStores.map(({ name, mount }) => `${name} (${mount})`).join(', ')}
  --without           leaves an operation out: ${Object.keys(operations).join(', ')}
  --previous-release  tests Shoal ${previousVersion}
  --keep              leaves the lab running after a failure`;

interface Play {
  readonly steps: number;
  readonly seed: number;
  readonly without: readonly string[];
  readonly release: string | undefined;
  readonly keepsLab: boolean;
}

/** Resolves with the failure, if there is one. */
async function play(
  round: Round,
  { steps, seed, without, release, keepsLab }: Play,
): Promise<string | undefined> {
  const random = seededRandom(seed);
  const lab = await Lab.up(4, 'shoal-operator-run');
  if (release) for (const host of lab.hosts) host.release = release;
  const leave = () => lab.down().finally(() => process.exit(1));
  process.once('SIGINT', leave).once('SIGTERM', leave);
  let run: OperatorRun | undefined;
  let failure: string | undefined;
  try {
    run = await OperatorRun.start(lab, round, console.log);
    for (let count = 0; count < steps; count += 1)
      await run.step(nextStep(run.model, run.covered, random, without));
  } catch (error) {
    failure = messageOf(error);
  }
  run?.stop();
  if (run) console.log(coverageText(run.model, run.covered));
  if (failure !== undefined && keepsLab)
    console.log(`To end the lab: LAB_NAME=${lab.name} test/lab/lab.sh down`);
  else await lab.down();
  process.off('SIGINT', leave).off('SIGTERM', leave);
  return failure;
}

async function main(): Promise<number> {
  const { values } = commandLine(usage, {
    options: {
      steps: { type: 'string', default: '80' },
      seed: { type: 'string', default: String(randomSeed()) },
      round: { type: 'string' },
      store: { type: 'string', multiple: true, default: [] },
      without: { type: 'string', multiple: true, default: [] },
      'previous-release': { type: 'boolean' },
      keep: { type: 'boolean' },
    },
  });
  const [steps, seed] = [countAbove0('steps', values.steps), countAbove0('seed', values.seed)];
  const named = allStores.filter(({ name }) => values.store.includes(name));
  const rounds = roundsOf(named.length > 0 ? named : allStores, seededRandom(seed));
  const numbers = values.round ? [countAbove0('round', values.round)] : rounds.map((_, index) => index + 1);
  const isUnderstood =
    values.without.every((name) => name in operations) &&
    named.length === values.store.length &&
    numbers[0]! <= rounds.length;
  const missing = isOldestRsyncMissing()
    ? 'it needs rsync 3.2.7: run deploy/setup.sh test'
    : workstationMissing();
  const obstacle = isUnderstood ? missing : usage;
  if (obstacle !== undefined) {
    console.error(obstacle);
    return 2;
  }
  const release = values['previous-release'] ? await buildRelease(previousVersion) : undefined;
  const repetition = [
    `npm run operator -- --steps ${steps} --seed ${seed}`,
    ...values.store.map((name) => `--store ${name}`),
    ...values.without.map((name) => `--without '${name}'`),
    ...(release ? ['--previous-release'] : []),
  ].join(' ');
  console.log(`To repeat this run: ${repetition}`);
  const stepsOfRound = Math.ceil(steps / rounds.length);
  for (const number of numbers) {
    const round = rounds[number - 1]!;
    const stores = round.stores.map(({ name, mount }) => `${name} (${mount})`).join(', ');
    console.log(`Round ${number} of ${rounds.length}, with ${round.deployer}: ${stores}`);
    const options = { steps: stepsOfRound, without: values.without, release, keepsLab: values.keep === true };
    const failure = await play(round, { ...options, seed: seed + number });
    if (failure === undefined) continue;
    console.log(`FAILED: ${failure}\nTo repeat this round: ${repetition} --round ${number}`);
    return 1;
  }
  console.log(`All ${stepsOfRound * numbers.length} steps have passed.`);
  return 0;
}

process.exitCode = await main();
