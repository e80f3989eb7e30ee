/**
 * Deploys images from a host outside of the cluster, over ssh and on links of 1 Gbit/s. The baseline is the usual workflow with a
 * registry: `docker push` to Debian's docker-registry, and the same service update on the same cluster. A second comparison makes
 * the same change in a Compose project, and includes the build.
 */
import { copyFileSync, existsSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import type { ListedTask } from '../../../cli/output/task-table.ts';
import type { ListedImage } from '../../../proto/api/images.ts';
import { clusterHost } from '../../../proto/images/cluster-images.ts';

import { writeFiles } from '../../cli/compose/project-folder.ts';
import { homeOn, installShoal, Workstation, workstationMissing } from '../../lab/clients/workstation.ts';
import { clientOf, formCluster } from '../../lab/cluster.ts';
import { registryAddress, startLabRegistry } from '../../lab/images/registry.ts';
import { type Lab, type LabHost, waitClosely } from '../../lab/lab.ts';
import { idle, serviceOf } from '../../lab/requests.ts';
import { type Bench, type BenchOptions, sized } from '../bench-options.ts';
import { labUp, type Side } from '../measured-cluster.ts';
import { type Metric, ownMetric } from '../report.ts';
import { limitLinks, markedDown, secondsOf, watchMemory } from '../transfers.ts';

const baseBytes = sized(200e6, 2e6);
const changedBytes = 1e6;
const largeBytes = sized(2e9, 5e6);
/** The last node is a worker. The service runs on all nodes except the first, so the image goes to managers and to a worker. */
const nodeCount = sized(4, 2);
const defaultRuns = 9;
const boundMs = 900_000;

/** The image has random bytes, so that it can't be compressed. Shoal and the baseline each have a base layer of 100 kB files. */
const dockerfile = `FROM busybox:lab
ARG SIDE
RUN mkdir /base; for at in $(seq ${baseBytes / 1e5}); do head -c 100000 /dev/urandom >/base/$at; done
ARG BYTES VERSION
RUN head -c $BYTES /dev/urandom >/app
`;

const constraint = 'node.hostname!=h1';

function projectOf(side: Side, version: string): object {
  const web = {
    build: { context: '../app', args: { SIDE: side, VERSION: `project-${version}`, BYTES: changedBytes } },
    ...(side === 'peer' && { image: `${registryAddress}/app:project` }),
    command: idle.slice(1),
    deploy: { mode: 'global', placement: { constraints: [constraint] }, update_config: { parallelism: 0 } },
  };
  return { services: { web } };
}

/** A script that `shoal` preloads. When the program exits, the script appends its peak resident memory in MB to a file. */
const peakRecorder = `process.on('exit', () => {
  require('node:fs').appendFileSync(__dirname + '/peak-memory', process.resourceUsage().maxRSS * 1024 / 1e6 + '\\n');
});`;

export const images: Bench = {
  name: 'images',
  description: 'deploys of a changed layer and of 2 GB: bytes, time, memory; peer: docker push to a registry',
  missing: workstationMissing,
  run: measure,
};

function timeBounds({
  limit,
  target,
}: {
  limit: number;
  target: number;
}): Required<Pick<Metric, 'limit' | 'target'>> {
  return { limit: { kind: 'ratio', atMost: limit }, target: { kind: 'ratio', atMost: target } };
}

async function measure({ runs, withPeer, progress }: BenchOptions): Promise<Metric[]> {
  const lab = await labUp(nodeCount + 1);
  try {
    const cluster = await DeployingCluster.start(lab);
    const since = String(Math.floor(Date.now() / 1000));
    const sides: Side[] = withPeer ? ['peer', 'ours'] : ['ours'];
    const samples = { ours: [] as Sample[], peer: [] as Sample[] };
    const projectSeconds = { ours: [] as number[], peer: [] as number[] };
    // Run 0 also sends the base layer. Shoal and the baseline take turns at going first.
    const turns = Array.from({ length: (runs ?? defaultRuns) + 1 }, (_, run) =>
      (run % 2 === 0 ? sides : [...sides].reverse()).map((side) => ({ run, side })),
    ).flat();
    for (const { run, side } of turns) {
      const sample = await cluster.deploy(side, await cluster.build(side, `v${run}`, changedBytes));
      samples[side].push(sample);
      const [seconds, push] = [sample.seconds, sample.pushSeconds].map((time) => time.toFixed(2));
      const received = sample.received.map((megabytes) => megabytes.toFixed(2)).join(', ');
      progress(`run ${run}, ${side}: ${seconds} s, of which ${push} s to push; received ${received} MB`);
    }
    for (const { run, side } of turns) {
      const seconds = await cluster.deployProject(side, `v${run}`);
      if (run > 0) projectSeconds[side].push(seconds);
      progress(`run ${run} of the project, ${side}: ${seconds.toFixed(2)} s`);
    }
    progress(`deploying a layer of ${largeBytes / 1e6} MB`);
    const large = await cluster.deployLarge();
    const changes = (name: string, unit: string, valuesOf: (sample: Sample) => number | number[]) => ({
      name,
      unit,
      ours: samples.ours.slice(1).flatMap(valuesOf),
      peer: samples.peer.slice(1).flatMap(valuesOf),
    });
    const first = (side: Side) => samples[side].slice(0, 1).map(({ seconds }) => seconds);
    return [
      {
        ...changes('change-time', 's', ({ seconds }) => seconds),
        ...timeBounds({ limit: 1.7, target: 1.1 }),
      },
      changes('change-push-time', 's', ({ pushSeconds }) => pushSeconds),
      {
        ...changes('change-received', 'MB', ({ received }) => received),
        limit: { kind: 'worst', atMost: 2 },
      },
      { name: 'project-time', unit: 's', ...projectSeconds, ...timeBounds({ limit: 1.3, target: 1 }) },
      { name: 'first-time', unit: 's', ours: first('ours'), peer: first('peer') },
      ownMetric('large-time', 's', [large.seconds]),
      ownMetric('large-daemon-growth', 'MB', large.daemons, 100),
      ownMetric('large-client-growth', 'MB', [large.client], 100),
      ownMetric('large-ssh-relay-growth', 'MB', [large.relay], 100),
      ownMetric('nodes-marked-down', 'nodes', [await markedDown(lab.host(1), since)], 0),
    ];
  } finally {
    await lab.down();
  }
}

interface Sample {
  /** Time from the start of the push until the new image runs on the nodes. */
  readonly seconds: number;
  readonly pushSeconds: number;
  /** The MB that arrived on each node's interface, with packet headers and all other traffic of the cluster. */
  readonly received: number[];
}

class DeployingCluster {
  readonly #nodes: readonly LabHost[];
  readonly #manager: LabHost;
  readonly #laptop: Workstation;
  readonly #sshHost: string;

  private constructor(nodes: readonly LabHost[], laptop: Workstation, sshHost: string) {
    this.#nodes = nodes;
    this.#manager = nodes[0]!;
    this.#laptop = laptop;
    this.#sshHost = sshHost;
  }

  static async start(lab: Lab): Promise<DeployingCluster> {
    const nodes = lab.hosts.slice(0, nodeCount);
    await limitLinks(lab.hosts);
    const laptop = await Workstation.on(lab, lab.host(nodeCount + 1));
    const [sshHost, { users }] = await Promise.all([
      laptop.authorizeAt(lab.host(1)),
      startLabRegistry(lab),
      formCluster({ hosts: nodes }, nodeCount - 1),
    ]);
    copyFileSync(join(users[0]!.dockerConfig, 'config.json'), join(laptop.home, '.docker', 'config.json'));
    writeFiles(laptop.home, { 'app/Dockerfile': dockerfile });
    const cluster = new DeployingCluster(nodes, laptop, sshHost);
    for (const side of ['ours', 'peer']) {
      const flags = `--name ${side} --mode global --constraint ${constraint} --update-parallelism 0`;
      await cluster.#shoal(
        'service',
        'create',
        '--detach',
        '--no-resolve-image',
        ...flags.split(' '),
        ...idle,
      );
      await cluster.#waitUntilRunning(side, (image) => image === idle[0]);
    }
    return cluster;
  }

  #shoal(...words: string[]): Promise<unknown> {
    return this.#laptop.run('.', 'shoal', '-H', this.#sshHost, ...words);
  }

  /** Builds the image and returns its name. The build is the same for Shoal and the baseline, and is not measured. */
  async build(side: Side, version: string, bytes: number): Promise<string> {
    const name = `${side === 'peer' ? `${registryAddress}/` : ''}app:${version}`;
    const values = [`SIDE=${side}`, `VERSION=${version}`, `BYTES=${bytes}`];
    await this.#laptop.run(
      'app',
      'docker',
      'build',
      ...values.map((value) => `--build-arg=${value}`),
      '-t',
      name,
      '.',
    );
    // Flushes the disk, so that no run waits for the writes of an earlier step.
    await this.#laptop.run('.', 'sync', '-f', '.');
    return name;
  }

  async deploy(side: Side, name: string): Promise<Sample> {
    const image = side === 'ours' ? `${clusterHost}/${name}` : name;
    const login = side === 'peer' ? ['--with-registry-auth'] : [];
    const before = await this.#receivedMegabytes();
    const pushSeconds = await secondsOf(() =>
      side === 'ours' ? this.#shoal('image', 'push', name) : this.#laptop.run('.', 'docker', 'push', name),
    );
    const updateSeconds = await secondsOf(async () => {
      // Without --detach the command would also wait for the update's monitoring period, which would hide differences.
      await this.#shoal('service', 'update', '--detach', ...login, '--image', image, side);
      await this.#waitUntilRunning(side, (running) => running.startsWith(`${image}@sha256:`));
    });
    await this.#waitForCopies();
    const received = (await this.#receivedMegabytes()).map((megabytes, at) => megabytes - before[at]!);
    return { seconds: pushSeconds + updateSeconds, pushSeconds, received };
  }

  /** Changes the project, and returns the seconds until the new image runs on the nodes. */
  async deployProject(side: Side, version: string): Promise<number> {
    const service = `${side}_web`;
    const old = await serviceOf(this.#manager, service).then(
      ({ Spec }) => Spec.TaskTemplate.ContainerSpec.Image,
      () => undefined,
    );
    writeFiles(this.#laptop.home, { [`${side}/compose.yaml`]: projectOf(side, version) });
    await this.#laptop.run('.', 'sync', '-f', '.');
    const flags = side === 'ours' ? ['--build'] : ['--pull', 'always', '--with-registry-auth'];
    const startedMs = performance.now();
    if (side === 'peer') await this.#laptop.run(side, 'docker', 'compose', 'build', '--push');
    // The end time comes from polling the tasks, because the command returns some time after they have started.
    const [, endedMs] = await Promise.all([
      this.#shoal('compose', '--project-directory', side, 'up', '-d', ...flags),
      this.#waitUntilRunning(service, (image) => image !== old).then(() => performance.now()),
    ]);
    await this.#waitForCopies();
    return (endedMs - startedMs) / 1000;
  }

  /**
   * Deploys a large image. Returns the memory growth of each daemon, the client, and the `shoal` relay that ssh starts on the manager. For client and
   * relay, the baseline is their peak during `image ls`.
   */
  async deployLarge(): Promise<{ seconds: number; daemons: number[]; client: number; relay: number }> {
    const name = await this.build('ours', 'large', largeBytes);
    const hosts = [this.#laptop.host, this.#manager];
    for (const host of hosts) {
      writeFiles(homeOn(host), { 'peak-memory.cjs': peakRecorder });
      installShoal(host, ['--require', join(homeOn(host), 'peak-memory.cjs')]);
    }
    await this.#shoal('image', 'ls');
    const idlePeaks = await Promise.all(hosts.map(takePeakMemory));
    const growth = watchMemory(this.#nodes);
    const { seconds } = await this.deploy('ours', name);
    const [client, relay] = (await Promise.all(hosts.map(takePeakMemory))).map(
      (peak, at) => peak - idlePeaks[at]!,
    );
    return { seconds, daemons: growth(), client: client!, relay: relay! };
  }

  async #waitUntilRunning(service: string, isNew: (image: string) => boolean): Promise<void> {
    const query = { filters: JSON.stringify({ service: [service], 'desired-state': ['running'] }) };
    await waitClosely(`the new tasks of ${service}`, boundMs, async () => {
      const tasks = await clientOf(this.#manager).get<ListedTask[]>('/tasks', query);
      const running = tasks.filter(
        ({ Spec, Status }) => Status.State === 'running' && isNew(Spec.ContainerSpec.Image),
      );
      if (running.length === nodeCount - 1) return true;
      throw new Error(tasks.map(({ Status }) => `${Status.State} ${Status.Err ?? ''}`).join(' | '));
    });
  }

  /** Waits until all managers have the blobs. A push ends once a majority has them, but the other managers' downloads count as received bytes too. */
  async #waitForCopies(): Promise<void> {
    await waitClosely('all managers to have all blobs', boundMs, async () => {
      const listed = await clientOf(this.#manager).get<ListedImage[]>('/swarm/images', { copies: 'true' });
      return listed.every(({ Copies }) => Copies?.Complete === nodeCount - 1);
    });
  }

  #receivedMegabytes(): Promise<number[]> {
    const counter = '/sys/class/net/eth0/statistics/rx_bytes';
    return Promise.all(
      this.#nodes.map(async (host) => Number((await host.exec('cat', counter)).stdout) / 1e6),
    );
  }
}

/** Waits until the host's `shoal` processes have exited, and returns their highest peak memory since the last call. */
async function takePeakMemory(host: LabHost): Promise<number> {
  const path = join(homeOn(host), 'peak-memory');
  await waitClosely(`shoal on ${host.name} to exit`, 30_000, async () => {
    const { stdout } = await host.exec('ps', '-eo', 'args');
    return !stdout.includes('peak-memory.cjs') && existsSync(path);
  });
  const peaks = readFileSync(path, 'utf8').trim().split('\n').map(Number);
  rmSync(path);
  return Math.max(...peaks);
}
