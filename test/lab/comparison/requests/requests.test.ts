/**
 * Sends the same random sequences of requests to Docker Swarm and to Shoal, and compares the statuses and what can be read back. SHOAL_REQUESTS sets
 * their number. SHOAL_SEED sets the first sequence, and a failure names the seed that repeats it.
 */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { Lab, labMissing, repositoryRoot, waitFor } from '../../lab.ts';
import { Choices } from './choices.ts';
import { disagreements } from './disagreements.ts';
import { documented, isDocumented } from './documented.ts';
import { Side, toJson } from './side.ts';
import { drawSteps, nodeName } from './steps.ts';

const firstSeed = Number(process.env.SHOAL_SEED ?? 1);
const requests = Number(process.env.SHOAL_REQUESTS ?? 4_000);
const stepsInSequence = 30;

/** Removes all objects, and pauses the node so that no container starts. */
async function reset(side: Side): Promise<void> {
  const read = async (path: string) => (await side.send({ method: 'GET', path })).body;
  for (const path of ['/services', '/secrets', '/configs', '/networks']) {
    for (const { ID, Id, Scope, Ingress } of await read(path)) {
      if (Scope === 'local' || Ingress) continue;
      await waitFor(`the removal of ${path}/${ID ?? Id}`, 30_000, async () => {
        const { status } = await side.send({ method: 'DELETE', path: `${path}/${ID ?? Id}` });
        return status < 300;
      });
    }
  }
  await waitFor('the node to pause', 30_000, async () => {
    const [{ ID, Version }] = await read('/nodes');
    side.remember('node', nodeName, ID);
    const path = `/nodes/${ID}/update?version=${Version.Index}`;
    const body = { Role: 'manager', Availability: 'pause' };
    return (await side.send({ method: 'POST', path, body })).status === 200;
  });
}

/** Returns the number of requests that were compared. */
async function compareSequence(sides: readonly [Side, Side], seed: number): Promise<number> {
  await Promise.all(sides.map(reset));
  const changes: string[] = [];
  let count = 0;
  for (const step of drawSteps(new Choices(seed), stepsInSequence)) {
    const play = async (side: Side) => ({ side, ...(await step.run(side)) });
    const [swarm, shoal] = await Promise.all([play(sides[0]), play(sides[1])]);
    const { method, path, body = '' } = shoal.request;
    count += 1;
    if (method !== 'GET') changes.push(`${shoal.response.status} ${method} ${path} ${toJson(body)}`);
    const found = disagreements(step, swarm, shoal).filter((one) => !isDocumented(one));
    assert.ok(found.length === 0, [`SHOAL_SEED=${seed}`, ...found, 'after', ...changes].join('\n'));
    // After a documented difference, the clusters have different objects.
    if (method !== 'GET' && swarm.response.status < 300 !== shoal.response.status < 300) break;
  }
  return count;
}

describe('lab: random requests to Docker Swarm and to Shoal', () => {
  let lab: Lab;

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(2, 'shoal-requests');
    await lab.host(1).engine('swarm', 'init', '--advertise-addr', lab.host(1).address);
    await lab.host(2).startShoald();
    await lab.host(2).shoal('swarm', 'init');
  });

  after(() => lab?.down());

  it(`${requests} requests have the same results, except for the documented differences`, async function () {
    this.timeout(Math.max(this.timeout(), requests * 100));
    const sides = [new Side(lab.host(1).dockerSocket), new Side(lab.host(2).shoalSocket)] as const;
    for (let [seed, count] = [firstSeed, 0]; count < requests; seed += 1)
      count += await compareSequence(sides, seed);
  });

  it('the manual lists each difference that is accepted', () => {
    const page = readFileSync(join(repositoryRoot, 'manager/api/docker/README.md'), 'utf8');
    assert.deepEqual(
      Object.keys(documented).filter((subject) => !page.includes(`\n| ${subject} `)),
      [],
    );
  });
});
