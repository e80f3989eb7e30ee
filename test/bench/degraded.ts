/**
 * Puts one of three hosts into each state of the campaign `lab/degraded`, and measures the requests of one client. For Shoal, that host holds the entry
 * address. Docker Swarm has no such address, and its routing mesh needs IPVS, so its client asks a healthy host's own task, which finds `api` by DNS.
 */
import { realClock } from '../../cli/runtime.ts';
import { delay } from '../../proto/runtime/runtime.ts';
import {
  Client,
  DegradedCluster,
  ports,
  serviceFlags,
  startHosts,
  webPath,
} from '../lab/degraded/degraded-cluster.ts';
import { longestRecoverySeconds } from '../lab/degraded/round.ts';
import { type HostState, hostStates, type Place, packetLoss } from '../lab/degraded/states.ts';
import { type Lab, labMissing } from '../lab/lab.ts';
import { type Bench, type BenchOptions, sized } from './bench-options.ts';
import { MeasuredCluster, type Side } from './measured-cluster.ts';
import type { Metric } from './report.ts';

/** A state lasts until the requests work again, within these bounds. A reaction may also cost requests, so it must have time to happen. */
const shortestStateMs = sized(30_000, 0);
const longestStateMs = 45_000;
const states = Object.entries<HostState>({ ...hostStates, 'packet loss': packetLoss }).filter(([name]) =>
  sized(true, name === 'forwarding off'),
);

interface Sample {
  readonly seconds: number;
  readonly failed: number;
}

interface Subject {
  readonly client: Client;
  place(): Promise<Place>;
  /** Brings the cluster back to where it was before the state. */
  settle(): Promise<unknown>;
}

export const degraded: Bench = {
  name: 'degraded',
  description: 'failed requests and seconds to recovery with a half-alive host; peer: Docker Swarm',
  missing: labMissing,
  run: measure,
};

async function measure({ withPeer, progress }: BenchOptions): Promise<Metric[]> {
  process.env.DOCKER_SERVICE_PREFER_OFFLINE_IMAGE = '1';
  // Both sides mostly wait, so they run at the same time.
  const [ours, peer] = await Promise.all([
    measureSide('ours', progress),
    withPeer ? measureSide('peer', progress) : undefined,
  ]);
  return states.flatMap(([name, state]): Metric[] => {
    const metric = (figure: keyof Sample, unit: string) => {
      const samplesOf = (side: Map<string, Sample> | undefined) => [side?.get(name)?.[figure] ?? []].flat();
      return {
        name: `${name.replaceAll(/\W+/g, '-')}-${figure}`,
        unit,
        ours: samplesOf(ours),
        peer: samplesOf(peer),
      };
    };
    const limit = { kind: 'worst', atMost: longestRecoverySeconds } as const;
    return [
      metric('failed', 'requests'),
      { ...metric('seconds', 's'), ...(state !== packetLoss && { limit }) },
    ];
  });
}

async function measureSide(side: Side, progress: BenchOptions['progress']): Promise<Map<string, Sample>> {
  const lab = await startHosts(`shoal-bench-${side}`);
  const samples = new Map<string, Sample>();
  let subject: Subject | undefined;
  try {
    subject = await (side === 'ours' ? withShoal(lab) : withSwarm(lab));
    for (const [name, state] of states.filter(([, { isCommon }]) => side === 'ours' || isCommon)) {
      const sample = await measureState(subject, state);
      samples.set(name, sample);
      progress(`${side}, ${name}: ${sample.failed} requests failed in ${sample.seconds.toFixed(1)} s`);
    }
    return samples;
  } finally {
    subject?.client.stop();
    await lab.down();
  }
}

async function measureState({ client, place, settle }: Subject, { begin, end }: HostState): Promise<Sample> {
  const where = await place();
  const beganMs = Date.now();
  await begin(where);
  await delay(realClock, shortestStateMs);
  const seconds = await client
    .recovery(beganMs, longestStateMs - shortestStateMs)
    .catch(() => longestStateMs / 1000);
  const failed = client.failuresSince(beganMs).filter(({ url }) => url.includes(`:${ports.web}/`)).length;
  await end?.(where);
  await settle();
  return { seconds, failed };
}

async function withShoal(lab: Lab): Promise<Subject> {
  const cluster = await DegradedCluster.form(lab);
  return {
    client: cluster.client,
    async place() {
      const host = await cluster.hostWith('holder');
      return { lab, host, peer: lab.hosts.find((other) => other !== host)! };
    },
    async settle() {
      await cluster.deploy(lab.host(1)).catch(() => {});
      await cluster.settle();
    },
  };
}

async function withSwarm(lab: Lab): Promise<Subject> {
  const [peer, host] = [lab.host(1), lab.host(3)];
  const cluster = new MeasuredCluster('peer', lab);
  await cluster.form(3);
  await peer.engine('network', 'create', '-d', 'overlay', 'app');
  const create = (name: string, ...flags: string[]) =>
    peer.engine(
      'service',
      'create',
      '-q',
      '--name',
      name,
      '--endpoint-mode',
      'dnsrr',
      '--mode',
      'global',
      ...flags,
      ...serviceFlags,
    );
  await create('api');
  await create('web', '--publish', `mode=host,published=${ports.web},target=80`);
  const client = new Client(lab, [`http://${peer.address}:${ports.web}${webPath}`]);
  const settle = async () => {
    await cluster.allReady(peer, 120_000);
    for (const name of ['api', 'web'])
      await peer.engine('service', 'update', '-q', '--force', '--update-parallelism', '0', name);
    await client.recovery(Date.now(), 120_000);
  };
  await settle();
  return { client, place: async () => ({ lab, host, peer }), settle };
}
