/** Runs the examples of Compose's keys under Compose on one host and under Shoal on another, and compares their effects. */
import assert from 'node:assert/strict';
import { generateKeyPairSync } from 'node:crypto';
import { cpSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { Workstation, workstationMissing } from '../clients/workstation.ts';
import { formCluster } from '../cluster.ts';
import { Lab, type LabHost, newestEngineFolders, waitFor } from '../lab.ts';
import { serviceOf } from '../requests.ts';
import { type Example, examples, keysInManual, projectFolder } from './keys/examples.ts';
import {
  ask,
  engineObservations,
  type Observations,
  ownLabels,
  placesThatReach,
  programObservations,
} from './keys/observations.ts';

const externalNetworks = ['outside', 'outside-quoted', 'outside-other'];
const externalVolumes = ['existing', 'existing-quoted', 'existing-other'];
const externalData = ['stored', 'stored-quoted', 'stored-other'];
const hostPaths = `mkdir -p /run/keys/inner; mount -t tmpfs inner /run/keys/inner; touch /run/keys/inner/mounted`;

interface Side {
  readonly host: LabHost;
  /** The socket that answers for the project's networks. */
  readonly socket: string;
  /** The label filter for the containers of a service. */
  filter(service: string): string;
  publishedPort(service: string, target: number): Promise<string>;
  compose(...words: string[]): Promise<{ stdout: string; stderr: string }>;
}

async function prepareHost(lab: Lab, host: LabHost): Promise<Workstation> {
  const workstation = await Workstation.on(lab, host);
  const folder = join(workstation.home, 'keys');
  cpSync(projectFolder, folder, { recursive: true });
  const { privateKey } = generateKeyPairSync('ed25519');
  // The examples also give a number and a boolean as the paths of keys.
  for (const name of ['key', '1', 'true'])
    writeFileSync(join(folder, name), privateKey.export({ type: 'pkcs8', format: 'pem' }));
  const platform = `linux/${process.arch === 'x64' ? 'amd64' : process.arch}`;
  writeFileSync(join(folder, '.env'), `FROM_PROJECT=set\nPLATFORM=${platform}\nKEY_FILE=${folder}/key\n`);
  await host.exec('sh', '-c', hostPaths);
  const mounts = externalVolumes.flatMap((name) => ['-v', `${name}:/${name}`]);
  const fill = 'mkdir /existing/part; echo data >/existing/part/file';
  await host.engine('run', '--rm', ...mounts, 'busybox:lab', 'sh', '-c', fill);
  return workstation;
}

async function composeSide(lab: Lab, host: LabHost): Promise<Side> {
  const workstation = await prepareHost(lab, host);
  for (const name of externalNetworks) await host.engine('network', 'create', name);
  const compose = (...words: string[]) => workstation.run('keys', 'docker', 'compose', ...words);
  return {
    host,
    socket: host.dockerSocket,
    filter: (service) => `com.docker.compose.service=${service}`,
    publishedPort: async (service, target) =>
      (await compose('port', service, String(target))).stdout.trim().split(':').at(-1)!,
    compose,
  };
}

async function shoalSide(lab: Lab, host: LabHost): Promise<Side> {
  const workstation = await prepareHost(lab, host);
  const flags = ['gpu=3', 'ssd=3'].flatMap((resource) => ['--node-generic-resource', resource]);
  await formCluster({ hosts: [host] }, 1, { flags });
  await host.shoal('swarm', 'update', '--allow-privileges', 'all');
  for (const name of externalNetworks) await host.shoal('network', 'create', name);
  for (const kind of ['secret', 'config'])
    for (const name of externalData) await host.dockerWithInput('stored', kind, 'create', name, '-');
  return {
    host,
    socket: host.shoalSocket,
    filter: (service) => `com.docker.swarm.service.name=keys_${service}`,
    publishedPort: async (service, target) => {
      const { Endpoint } = await serviceOf(host, `keys_${service}`);
      return String(Endpoint?.Ports?.find(({ TargetPort }) => TargetPort === target)?.PublishedPort);
    },
    compose: (...words) =>
      workstation.run('keys', 'shoal', '-H', `unix://${host.shoalSocket}`, 'compose', ...words),
  };
}

async function runningContainers({ host, filter }: Side, service: string): Promise<string[]> {
  const filters = encodeURIComponent(JSON.stringify({ label: [filter(service)], status: ['running'] }));
  return (await ask(host.dockerSocket, `/containers/json?filters=${filters}`)).map(
    ({ Id }: { Id: string }) => Id,
  );
}

/** Repeats the probe until it succeeds, because some examples restart first. */
function probe(side: Side, service: string, script = 'echo runs') {
  return waitFor(`the probe of ${service} on ${side.host.name}`, 30_000, async () => {
    const ids = await runningContainers(side, service);
    const { stdout } = await side.host.engine('exec', ids[0]!, 'sh', '-ec', script.replaceAll('$$', '$'));
    return stdout !== '' && { ids, output: stdout };
  });
}

async function observe(lab: Lab, side: Side, service: string, example: Example): Promise<Observations> {
  if (example['x-exits']) return { replicas: (await runningContainers(side, service)).length };
  const { ids, output } = await probe(side, service, example['x-probe']);
  const ports = (example['x-ports'] ?? []).map(async (target) => {
    const port = await side.publishedPort(service, target);
    const connect = (from: string, address: string) =>
      lab.script('exec', from, 'busybox', 'nc', '-w', '1', address, port, '-e', 'true');
    return `${port.startsWith('808') ? port : 'chosen'} from ${await placesThatReach(connect, side.host)}`;
  });
  return {
    replicas: ids.length,
    probe: output,
    ports: await Promise.all(ports),
    ...(await engineObservations(side.host, ids[0]!)),
    ...(await programObservations(side.host, ids[0]!)),
  };
}

describe('lab: the keys of the Compose specification', function () {
  this.timeout(400_000);
  let lab: Lab;
  let programs: string;
  let sides: [compose: Side, shoal: Side];
  let warnings: string;

  before(async function () {
    if (workstationMissing()) return this.skip();
    // An engine serves requests for GPUs if it finds this hook.
    programs = mkdtempSync(join(tmpdir(), 'shoal-keys-'));
    writeFileSync(join(programs, 'nvidia-container-runtime-hook'), '#!/bin/sh\n', { mode: 0o755 });
    lab = await Lab.up(2, 'shoal-keys', {
      // Without a limit of the engine's own, Shoal would add one to every log.
      LAB_DOCKERD_FLAGS: '--add-runtime nvidia=runc --log-opt max-size=10m',
      LAB_ENGINE_BIN: [programs, process.env.LAB_ENGINE_BIN ?? newestEngineFolders].filter(Boolean).join(':'),
    });
    sides = await Promise.all([composeSide(lab, lab.host(1)), shoalSide(lab, lab.host(2))]);
    [, { stderr: warnings }] = await Promise.all([
      sides[0].compose('--progress', 'quiet', 'up', '-d'),
      sides[1].compose('--profile', 'cluster', 'up', '-d', '--no-resolve-image'),
    ]);
  });

  after(async () => {
    await lab?.down();
    if (programs) rmSync(programs, { recursive: true, force: true });
  });

  for (const [service, example] of Object.entries(examples)) {
    const inCluster = example['x-only-in-cluster'];
    if (inCluster) {
      it(`${service} runs only in a cluster`, async () => {
        await assert.rejects(sides[0].compose('create', service), /unsupported external|does not support/);
        assert.equal((await probe(sides[1], service, example['x-probe'])).output, inCluster.shows);
      });
      continue;
    }
    it(`${service} has the same effect, except for what the manual lists`, async () => {
      const [expected = {}, actual = {}] = await Promise.all(
        sides.map((side) => observe(lab, side, service, example)),
      );
      for (const name of Object.keys(example['x-differs'] ?? {})) {
        assert.ok(!isDeepStrictEqual(actual[name], expected[name]), `${name} no longer differs`);
        delete actual[name];
        delete expected[name];
      }
      assert.deepEqual(actual, expected);
      if (example['x-spec'])
        assert.partialDeepStrictEqual(
          (await serviceOf(sides[1].host, `keys_${service}`)).Spec,
          example['x-spec'],
        );
    });
  }

  it('a service has its interfaces and MAC addresses again after `restart`', async () => {
    const look = async () => (await probe(sides[1], 'server', examples.server!['x-probe'])).output;
    const before = await look();
    await sides[1].compose('restart', 'server');
    assert.equal(await look(), before);
  });

  it('the networks have the same settings', async () => {
    for (const name of ['keys-front', 'keys_back', 'keys_quoted']) {
      const [expected, actual] = await Promise.all(
        sides.map(async ({ socket }) => {
          const { Internal, EnableIPv6, Labels } = await ask(socket, `/networks/${name}`);
          return { Internal, EnableIPv6, labels: ownLabels(Labels) };
        }),
      );
      assert.deepEqual(actual, expected, name);
    }
  });

  it('`up` ignores only keys that the manual lists', () => {
    const ignored = [...warnings.matchAll(/(\w+): ignored/g)].map(([, key]) => key!);
    for (const key of Object.values(examples).flatMap((example) => example['x-warns'] ?? []))
      assert.ok(ignored.includes(key), warnings);
    assert.deepEqual(new Set(ignored).difference(keysInManual('differs')), new Set());
  });
});
