/** Measures the seconds from creating a service until all of its replicas run, for Shoal and Docker Swarm on the same engine. */
import { labMissing, waitClosely } from '../lab/lab.ts';
import { type Bench, type BenchOptions, sized } from './bench-options.ts';
import { labUp, MeasuredCluster, type Side } from './measured-cluster.ts';
import type { Metric } from './report.ts';

const replicas = sized(30, 2);
const defaultRuns = 7;
const boundMs = 120_000;
/** The polling interval. More frequent requests would take CPU time from the engine. */
const checkEveryMs = 100;

export const startup: Bench = {
  name: 'startup',
  description: `service create --replicas ${replicas} to all running, one engine; peer: Docker Swarm`,
  missing: labMissing,
  run: measureStartup,
};

async function measureStartup({ runs, withPeer, progress }: BenchOptions): Promise<Metric[]> {
  const samples: Record<Side, number[]> = { ours: [], peer: [] };
  const lab = await labUp(1);
  try {
    const sides: Side[] = withPeer ? ['ours', 'peer'] : ['ours'];
    const clusters = sides.map((side) => new MeasuredCluster(side, lab));
    for (const cluster of clusters) await cluster.form(1);
    for (let run = 1; run <= (runs ?? defaultRuns); run += 1) {
      // The two clusters alternate, and take turns at going first, because the machine's load varies.
      const order = run % 2 === 1 ? clusters : [...clusters].reverse();
      for (const cluster of order) {
        const seconds = await secondsToRun(cluster, `bench${run}`);
        progress(`run ${run}, ${cluster.side}: ${seconds.toFixed(2)} s`);
        samples[cluster.side].push(seconds);
      }
    }
  } finally {
    await lab.down();
  }
  // The engine takes nine tenths of the CPU time on both sides, and the ratio differs by 0.15 between runs.
  const [limit, target] = [1.2, 1].map((atMost) => ({ kind: 'ratio', atMost }) as const);
  return [{ name: 'all-running', unit: 's', ...samples, limit: limit!, target: target! }];
}

async function secondsToRun(cluster: MeasuredCluster, name: string): Promise<number> {
  const host = cluster.lab.host(1);
  const begin = performance.now();
  const id = await cluster.createService(host, name, replicas);
  let nextCheckMs = 0;
  await waitClosely(`${replicas} replicas to run`, boundMs, async () => {
    if (performance.now() < nextCheckMs) return false;
    nextCheckMs = performance.now() + checkEveryMs;
    return (await cluster.runningSlots(host, id)) === replicas;
  });
  const seconds = (performance.now() - begin) / 1000;
  await cluster.removeService(host, id);
  return seconds;
}
