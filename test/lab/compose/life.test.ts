/**
 * Compares what the random comparison leaves out, such as flags, formats, signals and a reboot, under `docker compose` on one host and under `shoal compose` on another. Both use Compose 5,
 * or the Compose in SHOAL_COMPOSE_BIN. SHOAL_OBSERVATIONS=1 prints each result as it arrives.
 */
import assert from 'node:assert/strict';
import { mkdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { condaDockerFolder } from '../../cli/compose/plugin.ts';
import { isInstalled } from '../../conda-programs.ts';
import { formCluster } from '../cluster.ts';
import { Lab, labMissing } from '../lab.ts';
import { documentedDifferences } from './documented-differences.ts';
import { commands } from './life-commands.ts';
import { knownDifferences } from './life-differences.ts';
import { afterReboot, events, reboot } from './life-events.ts';
import { type Observation, type Product, Project, type Scenario } from './life-project.ts';

const composeFolder = process.env.SHOAL_COMPOSE_BIN ?? condaDockerFolder;
const scenarios: Readonly<Record<string, Scenario>> = { ...commands, ...events };
const all = [
  ...[...Object.values(scenarios), reboot].flatMap(({ observations }) => observations),
  ...afterReboot,
];

function productsOn(lab: Lab): Product[] {
  const root = join('/var/lib', lab.name);
  const composeProgram = join(composeFolder, 'docker-compose');
  // With the docker CLI, Shoal prefers `docker compose`, which would otherwise find a plugin of this machine.
  const plugins = join(root, 'docker-config/cli-plugins');
  mkdirSync(plugins, { recursive: true });
  symlinkSync(composeProgram, join(plugins, 'docker-compose'));
  const env = { PATH: plugins, DOCKER_CONFIG: join(root, 'docker-config'), NO_COLOR: '1' };
  const DOCKER_HOST = `unix://${lab.host(2).dockerSocket}`;
  return [
    { name: 'shoal', host: lab.host(1), folder: join(root, 'client'), composeProgram, env },
    {
      name: 'compose',
      host: lab.host(2),
      folder: join(root, 'compose'),
      composeProgram,
      env: { ...env, DOCKER_HOST },
    },
  ];
}

describe('lab: the life of a project under shoal compose and under docker compose', () => {
  let lab: Lab;
  const seen = new Map<string, { result: string; transcript: string }>();

  async function observe({ name }: Product, project: Project, observations: readonly Observation[]) {
    for (const [title, look] of observations) {
      const result = await look(project).catch((error) => `failed: ${error.message}`);
      seen.set(`${name} ${title}`, { result, transcript: project.transcript.splice(0).join('\n') });
      if (process.env.SHOAL_OBSERVATIONS) console.log(`${name}: ${title}: ${result}`);
    }
  }

  async function live(product: Product): Promise<void> {
    const play = async (name: string, scenario: Scenario) => {
      const project = new Project(product, name);
      await project.begin(scenario);
      await observe(product, project, scenario.observations);
      if (scenario !== reboot) await project.call(`-p ${name} down --remove-orphans`);
      return project;
    };
    const waiting = Object.entries(scenarios);
    const work = async () => {
      for (let next = waiting.shift(); next; next = waiting.shift()) await play(...next);
    };
    // Much of the time is spent waiting, but all scenarios at once overload a machine with two cores.
    const [rebooted] = await Promise.all([play('reboot', reboot), ...Array.from({ length: 4 }, work)]);
    await product.host.powerOff();
    await product.host.powerOn();
    if (product.name === 'shoal') await product.host.startShoald();
    await observe(product, rebooted, afterReboot);
  }

  before(async function () {
    if (
      labMissing() ||
      !isInstalled('docker', condaDockerFolder) ||
      !isInstalled('docker-compose', composeFolder)
    )
      return this.skip();
    this.timeout(1_100_000);
    lab = await Lab.up(2, 'shoal-life');
    const products = productsOn(lab);
    // The hosts share this machine's disk, but the node must not see the client's files.
    const { host, folder } = products[0]!;
    mkdirSync(folder);
    await host.exec('mount', '-t', 'tmpfs', 'client', folder);
    await formCluster({ hosts: [host] }, 1);
    await Promise.all(products.map(live));
  });

  after(() => lab?.down());

  it('has at least 80 observations in which the products agree, each with its own title', () => {
    const titles = new Set(all.map(([title]) => title));
    assert.equal(titles.size, all.length);
    assert.deepEqual(
      Object.keys(knownDifferences).filter((title) => !titles.has(title)),
      [],
    );
    assert.ok(titles.size - Object.keys(knownDifferences).length >= 80);
  });

  it('the documentation gives the reason for each known difference', () => {
    const page = documentedDifferences();
    assert.deepEqual(
      Object.values(knownDifferences)
        .map(([, reason]) => reason)
        .filter((reason) => !page.includes(reason)),
      [],
    );
  });

  for (const [title, , withCompose] of all) {
    const [withShoal = withCompose, reason] = knownDifferences[title] ?? [];
    it(`${title}: ${reason ? 'differs as documented' : 'the same'}`, () => {
      const [compose, shoal] = [seen.get(`compose ${title}`)!, seen.get(`shoal ${title}`)!];
      assert.deepEqual(
        { compose: compose.result, shoal: shoal.result },
        { compose: withCompose, shoal: withShoal },
        `${compose.transcript}\n${shoal.transcript}`,
      );
      if (reason) assert.notEqual(withShoal, withCompose);
    });
  }
});
