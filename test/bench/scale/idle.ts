/**
 * Measures the CPU time and memory of a small cluster without tasks. Docker Swarm runs at the same time on other hosts of the same lab, so the ratios
 * depend little on the machine's speed. `dockerd` is counted for both, because Shoal needs it too.
 */
import { realClock } from '../../../cli/runtime.ts';
import { delay } from '../../../proto/runtime/runtime.ts';
import { type LabHost, labMissing } from '../../lab/lab.ts';
import { type Bench, type BenchOptions, sized } from '../bench-options.ts';
import { usageOf } from '../host-usage.ts';
import { labUp, MeasuredCluster, type Side } from '../measured-cluster.ts';
import type { Limit, Metric } from '../report.ts';
import { measureGrowth } from './idle-growth.ts';

const { managers, workers } = sized({ managers: 3, workers: 2 }, { managers: 2, workers: 1 });
/** V8 and Go release their startup memory only after some idle time. */
const settleMs = sized(60_000, 0);
/** The kernel counts CPU time in steps of 10 ms, and an idle worker takes several seconds to use 10 ms. */
const measureMs = sized(120_000, 500);

const roles = ['leader', 'follower', 'worker'] as const;
type Role = (typeof roles)[number];

/** The highest allowed ratios to Docker Swarm. */
const limits: Record<Role, { percent: number; megabytes: number }> = {
  leader: { percent: 2.6, megabytes: 2.7 },
  follower: { percent: 2.6, megabytes: 2.7 },
  worker: { percent: 1.3, megabytes: 2.8 },
};

/** The usage of one node during one run. */
interface Sample {
  readonly side: Side;
  readonly role: Role;
  readonly percent: number;
  readonly megabytes: number;
  readonly shoalPercent: number;
  readonly shoalMegabytes: number;
}

type Figure = Exclude<keyof Sample, 'side' | 'role'>;

export const idle: Bench = {
  name: 'idle',
  description: `CPU time and memory of ${managers} managers and ${workers} workers at rest; peers: Docker Swarm, and the previous release`,
  missing: labMissing,
  run: async (options) => [
    ...(await measure(options)),
    ...(options.withPeer ? await measureGrowth(options) : []),
  ],
};

async function measure({ runs = 1, withPeer, progress }: BenchOptions): Promise<Metric[]> {
  const sides: Side[] = withPeer ? ['ours', 'peer'] : ['ours'];
  const size = managers + workers;
  const lab = await labUp(sides.length * size);
  try {
    const clusters = sides.map(
      (side, at) => new MeasuredCluster(side, lab, lab.hosts.slice(at * size, (at + 1) * size)),
    );
    for (const cluster of clusters) await cluster.form(managers);
    progress(`all nodes have joined; the result follows in ${(settleMs + runs * measureMs) / 1000} s`);
    await delay(realClock, settleMs);
    const samples: Sample[] = [];
    for (let run = 1; run <= runs; run += 1) {
      samples.push(...(await Promise.all(clusters.map(measureCluster))).flat());
    }
    return roles.flatMap((role) => roleMetrics(role, samples));
  } finally {
    await lab.down();
  }
}

async function measureCluster(cluster: MeasuredCluster): Promise<Sample[]> {
  const { side, hosts } = cluster;
  const leader = await cluster.leader(hosts[0]!);
  return Promise.all(
    hosts.map(async (host, at): Promise<Sample> => {
      const [engine, shoal] = await Promise.all([
        measureProgram(host, 'dockerd'),
        measureProgram(host, 'node'),
      ]);
      return {
        side,
        role: host === leader ? 'leader' : at < managers ? 'follower' : 'worker',
        percent: engine.percent + shoal.percent,
        megabytes: engine.megabytes + shoal.megabytes,
        shoalPercent: shoal.percent,
        shoalMegabytes: shoal.megabytes,
      };
    }),
  );
}

async function measureProgram(host: LabHost, program: string) {
  const before = usageOf(host, program);
  const startMs = performance.now();
  await delay(realClock, measureMs);
  const { cpuMs, resident } = usageOf(host, program);
  return { percent: (100 * (cpuMs - before.cpuMs)) / (performance.now() - startMs), megabytes: resident };
}

function roleMetrics(role: Role, samples: readonly Sample[]): Metric[] {
  const metric = (name: string, unit: string, ours: Figure, peer: Figure): Metric => {
    const values = (side: Side, figure: Figure) =>
      samples
        .filter((sample) => sample.side === side && sample.role === role)
        .map((sample) => sample[figure]);
    return { name: `${role}-${name}`, unit, ours: values('ours', ours), peer: values('peer', peer) };
  };
  const ratio = (atMost: number): Limit => ({ kind: 'ratio', atMost });
  const { percent, megabytes } = limits[role];
  return [
    { ...metric('processor', '% of a core', 'percent', 'percent'), limit: ratio(percent) },
    { ...metric('memory', 'MB', 'megabytes', 'megabytes'), limit: ratio(megabytes) },
    { ...metric('processor-without-engine', '% of a core', 'shoalPercent', 'percent'), target: ratio(1) },
    { ...metric('memory-without-engine', 'MB', 'shoalMegabytes', 'megabytes'), target: ratio(1) },
  ];
}
