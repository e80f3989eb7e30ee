/**
 * Measures how long a program in a task takes to resolve a service's name with glibc's getaddrinfo, which queries the server in
 * the task's /etc/resolv.conf. Shoal and Docker Swarm run on the same engine, and are measured alternately.
 */
import { realImage } from '../../lab/images/real-images.ts';
import { type LabHost, waitClosely } from '../../lab/lab.ts';
import { type BenchOptions, sized } from '../bench-options.ts';
import { labUp, MeasuredCluster, type Side } from '../measured-cluster.ts';
import type { Metric } from '../report.ts';

const defaultRuns = 11;
const lookups = sized(2_000, 20);
const image = 'glibc-client:lab';
const boundMs = 120_000;

export async function dnsLookups({ runs = defaultRuns, withPeer, progress }: BenchOptions): Promise<Metric> {
  const samples: Record<Side, number[]> = { ours: [], peer: [] };
  const archive = await realImage('glibc-client');
  const lab = await labUp(1);
  try {
    await lab.script('image', image, archive);
    const clients = new Map<Side, () => Promise<number>>();
    for (const side of withPeer ? (['peer', 'ours'] as const) : (['ours'] as const)) {
      await new MeasuredCluster(side, lab).form(1);
      clients.set(side, await startClient(lab.host(1), side));
    }
    for (let run = 1; run <= runs; run += 1) {
      for (const [side, measure] of clients) {
        samples[side].push(await measure());
        progress(`DNS look-up, ${side}: ${samples[side].at(-1)} µs`);
      }
    }
  } finally {
    await lab.down();
  }
  return { name: 'dns-lookup', unit: 'µs', ...samples, limit: { kind: 'ratio', atMost: 1.5 } };
}

/** Starts a service. The returned function measures the median time, in microseconds, that its task needs to resolve the service. */
async function startClient(host: LabHost, side: Side): Promise<() => Promise<number>> {
  const run = (...words: string[]) => (side === 'ours' ? host.shoal(...words) : host.engine(...words));
  const name = `client-${side}`;
  await run('network', 'create', '-d', 'overlay', `net-${side}`);
  await run(
    ...['service', 'create', '--detach', '--no-resolve-image', '--name', name, '--network', `net-${side}`],
    // Uses DNS round robin, because Docker Swarm's virtual addresses need IPVS, which not every kernel has.
    ...['--endpoint-mode', 'dnsrr', image, 'sleep', '1000000'],
  );
  const container = await waitClosely(`the task of ${name}`, boundMs, async () => {
    const { stdout } = await host.engine(
      'ps',
      '-q',
      '--filter',
      `label=com.docker.swarm.service.name=${name}`,
    );
    if (stdout.trim() !== '') return stdout.trim();
    throw new Error((await run('service', 'ps', '--no-trunc', name)).stdout);
  });
  const measure = async () =>
    Number((await host.engine('exec', container, 'resolve', name, String(lookups))).stdout);
  // The first round also warms the server up.
  await waitClosely(`the name ${name}`, boundMs, measure);
  return measure;
}
