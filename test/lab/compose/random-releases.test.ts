/** Deploys twelve releases at once without any flag, each in its own project. `npm run releases` deploys many more, one after another. */
import assert from 'node:assert/strict';
import { workstationMissing } from '../clients/workstation.ts';
import type { Lab } from '../lab.ts';
import { images, plainRelease, type Release, releasesOf } from './random-releases/parts.ts';
import { faultText, Project, startReleaseLab } from './random-releases/project.ts';

const fixed: Record<string, Partial<Release>> = {
  'wrong-port': { failure: 'wrong-port', entry: 'route', replicas: 3 },
  'wrong-published-port': { failure: 'wrong-port', entry: 'port', replicas: 2, flag: '-d' },
  'slow-published-port': { start: 'slowly', entry: 'port', target: 81, replicas: 2 },
  'late-crash': { failure: 'after-8s', entry: 'route', replicas: 3 },
  'no-restart': { failure: 'at-once', hasHealthCheck: true, restarts: false, replicas: 3, flag: '-d' },
  'before-database': { start: 'after-database', flag: '-d' },
  'ending-worker': { failure: 'ends-by-design', hasHealthCheck: true, flag: '-d' },
  'slow-migration': { start: 'after-migration', entry: 'route', flag: '-d' },
  'new-image': { failure: 'never-healthy', hasHealthCheck: true, hasData: true, image: images[1] },
};

const firstSeed = Number(process.env.SHOAL_SEED ?? 1);
const isShort = ({ start }: Release) => start !== 'after-migration';
const releases: [project: string, Release][] = [
  ...Object.entries(fixed).map(([project, parts]): [string, Release] => [
    project,
    { ...plainRelease, name: 'r1', ...parts },
  ]),
  ...[firstSeed, firstSeed + 1, firstSeed + 2].map((seed): [string, Release] => [
    `seed${seed}`,
    releasesOf(seed).find(isShort)!,
  ]),
];

describe('lab: releases without any flag', function () {
  this.timeout(900_000);
  let lab: Lab;

  before(async function () {
    if (workstationMissing()) return this.skip();
    lab = await startReleaseLab('shoal-random-releases');
  });

  after(() => lab?.down());

  it('the good ones stay, the bad ones go back, and each exit status is true', async () => {
    const played = await Promise.all(releases.map(([name, release]) => new Project(lab, name).play(release)));
    if (process.env.SHOAL_VERBOSE) for (const { line, output } of played) console.log(`${line}\n${output}`);
    const faults = played.filter(({ fault }) => fault).map(faultText);
    assert.ok(faults.length === 0, faults.join('\n'));
  });
});
