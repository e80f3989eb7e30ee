/**
 * `npm run releases -- --count 200`: deploys random good and bad releases without any flag, in ten projects at once.
 * Exit code 0 when all end as expected, 1 when one doesn't, 2 when the lab cannot run on this machine.
 */
import { commandLine, countAbove0 } from './command-line.ts';
import { workstationMissing } from './lab/clients/workstation.ts';
import { releasesOf } from './lab/compose/random-releases/parts.ts';
import { faultText, type Played, Project, startReleaseLab } from './lab/compose/random-releases/project.ts';
import { randomSeed } from './simulation/effects/random.ts';

const usage = `usage: npm run releases -- [--count N] [--seed N] [--projects N] [--verbose]
  --count     the number of releases in all projects together (20 by default)
  --seed      the seed of the first project, and one more for each further project; a fresh one by default
  --projects  the number of projects that run at a time (10 by default)
  --verbose   also prints the commands' output for releases that end as expected`;

async function main(): Promise<number> {
  const { values } = commandLine(usage, {
    options: {
      count: { type: 'string', default: '20' },
      seed: { type: 'string' },
      projects: { type: 'string', default: '10' },
      verbose: { type: 'boolean' },
    },
  });
  const count = countAbove0('count', values.count);
  const projects = countAbove0('projects', values.projects);
  let nextSeed = values.seed ? countAbove0('seed', values.seed) : randomSeed();
  const obstacle = workstationMissing();
  if (obstacle !== undefined) {
    console.error(obstacle);
    return 2;
  }
  console.log(`${count} releases from seed ${nextSeed}`);
  const lab = await startReleaseLab('shoal-release-campaign');
  for (const signal of ['SIGINT', 'SIGTERM'])
    process.once(signal, () => lab.down().finally(() => process.exit(1)));
  const all: Played[] = [];
  let left = count;

  /** After a fault, a project with the next seed takes over. */
  async function playProject(): Promise<void> {
    const seed = nextSeed++;
    const project = new Project(lab, `seed${seed}`);
    const releases = releasesOf(seed);
    for (let number = 1; left > 0; number += 1) {
      left -= 1;
      const played = await project.play(releases.next().value);
      all.push(played);
      if (played.fault) {
        const repeat = `npm run releases -- --seed ${seed} --projects 1 --count ${number}`;
        console.log(`${faultText(played)}To repeat it, run: ${repeat}\n`);
        await project.remove();
        return playProject();
      }
      console.log(values.verbose ? `${played.line}\n${played.output}` : played.line);
    }
  }

  try {
    await Promise.all(Array.from({ length: projects }, playProject));
  } finally {
    await lab.down();
  }
  const right = all.filter(({ fault }) => !fault);
  const kinds = [...Map.groupBy(right, ({ outcome }) => outcome)].map(
    ([kind, of]) => `${kind}: ${of.length}`,
  );
  console.log(`${right.length} of ${count} releases ended as expected (${kinds.join(', ')}).`);
  return right.length === count ? 0 : 1;
}

process.exitCode = await main();
