/**
 * Tests that `shoal stack deploy` and `docker stack deploy` (CLI 28) interpret generated compose files the same way, unless the difference is in
 * known-differences.ts. Each kind of fault is shown once, with its fields and a reduced example.
 *
 * `SHOAL_COMPOSE_FILES=100000 SHOAL_COMPOSE_SEED=7 npm run test:file -- test/conformance/compose/stack-deploy.test.ts`
 *
 * - SHOAL_COMPOSE_FILES: the minimum number of files (300 by default)
 * - SHOAL_COMPOSE_SEED: other seeds generate other files
 * - SHOAL_COMPOSE_RECORDINGS: a folder that caches the docker CLI's output, so that a repeated run only runs our compiler
 * - SHOAL_COMPOSE_DOCKER: the path of another build of the docker CLI 28; Debian's is slow to start
 */
import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import * as fc from 'fast-check';
import { Clients, docker } from './clients.ts';
import { type Difference, differencesOf } from './differences.ts';
import { type Deployment, deployment } from './generator/deployment.ts';
import { fileText, type Node, partsOf, withoutPart } from './generator/yaml-text.ts';
import { explanationOf, knownDifferences } from './known-differences.ts';

const fileCount = Number(process.env.SHOAL_COMPOSE_FILES ?? 300);
const firstSeed = Number(process.env.SHOAL_COMPOSE_SEED ?? 1);
/** The docker CLI spends most of its time waiting during startup. */
const atOnce = 2;
const deploymentsPerProgressLine = 2_000;
const longestSearchMs = 20_000;

function shownOf({ object, field, docker: ofDocker, shoal }: Difference): string {
  // Formats a value without the temporary folder of the files.
  const value = (of: unknown) =>
    JSON.stringify(of)?.replace(/[\w/.-]*\/shoal-compose-\w+\/files\//g, '') ?? 'none';
  return `${object} ${field}\n  docker: ${value(ofDocker)}\n  shoal:  ${value(shoal)}`;
}

async function faultsOf(clients: Clients, one: Deployment): Promise<Difference[]> {
  const outcome = await clients.deploy(one);
  const differences = differencesOf(outcome.docker, outcome.shoal);
  return differences.filter((difference) => !explanationOf(difference, one.files));
}

/** The results of the comparisons, collected over all seeds. */
interface Results {
  files: number;
  deployments: number;
  /** The report of each kind of fault. */
  readonly faults: Map<string, string>;
}

function progressOf({ files, deployments, faults }: Results): string {
  return `      ${files} files in ${deployments} deployments, ${faults.size} kinds of faults`;
}

/** Compares the deployments generated from `seed` until they contain `wantedFiles` files in total. */
async function compareSeed(seed: number, wantedFiles: number, results: Results): Promise<void> {
  const clients = await Clients.start();
  let files = 0;
  const property = fc.property(deployment, async (one) => {
    // Ends the run without a failure. The number of files in a deployment varies, so `numRuns` is only an upper limit.
    if (files >= wantedFiles) throw new fc.PreconditionFailure(true);
    await compare(clients, one, results);
    files += one.files.length;
  });
  await fc.assert(property, { seed, numRuns: wantedFiles, endOnFailure: true }).finally(() => clients.stop());
}

async function compare(clients: Clients, one: Deployment, results: Results): Promise<void> {
  for (const kind of (await faultsOf(clients, one)).map(kindOf)) {
    if (results.faults.has(kind)) continue;
    const small = await smaller(clients, one, kind);
    const report = reportOf(small, await faultsOf(clients, small));
    results.faults.set(kind, report);
    // Prints the fault at once, so that it can be fixed while a long run continues.
    console.log(`${report}\n`);
  }
  results.files += one.files.length;
  results.deployments += 1;
  if (results.deployments % deploymentsPerProgressLine === 0) console.log(progressOf(results));
}

function reportOf({ files, others }: Deployment, faults: readonly Difference[]): string {
  const environment = ['a.env', 'b.env'].map((name) => `${name}: ${JSON.stringify(others[name])}`);
  return [files.map(fileText).join('---\n'), ...environment, ...faults.map(shownOf)].join('\n');
}

/**
 * Returns a key for a fault that stays the same during shrinking. The key is the field, or a refusal's first reason without its location and quoted
 * values.
 */
function kindOf({ field, docker: ofDocker, shoal }: Difference): string {
  return field === 'refused' ? `${ofDocker}${shoal}`.replace(/\S+:\d+: \S+ |".*"|\n.*/g, '') : field;
}

/** Shrinks a deployment by removing parts, largest first, as long as the same kind of fault remains and there is time left. */
async function smaller(clients: Clients, deployed: Deployment, kind: string): Promise<Deployment> {
  const end = performance.now() + longestSearchMs;
  const hasFault = async (one: Deployment) =>
    (await faultsOf(clients, one)).some((fault) => kindOf(fault) === kind);
  let found = deployed;
  for (const path of partsOf(deployed.files)) {
    const files = performance.now() < end ? withoutPart(found.files, path) : undefined;
    if (!Array.isArray(files)) continue;
    const next = { ...found, files: Object.values(files) as Node[] };
    // Removing a file in the middle would change the paths of the later files.
    const isLast = path.length > 1 || path[0] === String(found.files.length - 1);
    if (isLast && (await hasFault(next))) found = next;
  }
  return found;
}

describe('compose files: comparison with docker stack deploy', () => {
  before(function () {
    if (!existsSync(docker)) this.skip();
  });

  it(`agrees with docker on ${fileCount} generated files, seed ${firstSeed}`, async function () {
    this.timeout(0);
    const results: Results = { files: 0, deployments: 0, faults: new Map() };
    const seeds = Array.from({ length: atOnce }, (_, index) => firstSeed + index);
    await Promise.all(seeds.map((seed) => compareSeed(seed, Math.ceil(fileCount / atOnce), results)));
    console.log(progressOf(results));
    if (results.faults.size > 0) throw new Error([...results.faults.values()].join('\n\n'));
    assert.ok(results.files >= fileCount, `only ${results.files} files were compared`);
  });

  it('the examples of each known difference still differ', async () => {
    const clients = await Clients.start();
    for (const { what, examples, explains } of knownDifferences) {
      for (const example of examples) {
        const files = example.split('---\n');
        const outcome = await clients.deploy({ files, others: {} });
        const differences = differencesOf(outcome.docker, outcome.shoal);
        assert.notEqual(differences.length, 0, `${what}: no difference in ${example}`);
        if (!explains) continue;
        for (const one of differences) assert.ok(explains(one, files), `${what}: ${shownOf(one)}`);
      }
    }
    await clients.stop();
  });
});
