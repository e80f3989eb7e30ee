/**
 * Measures a cluster whose manager has too little CPU time, and a cluster that loses half of its nodes at once. The agents have
 * simulated engines, use gRPC and TLS, and start all at once.
 */
import { waitClosely } from '../../lab/lab.ts';
import { type Bench, type BenchOptions, sized } from '../bench-options.ts';
import { type Metric, repeated } from '../report.ts';
import { cpuLimitMissing } from './cpu-limit.ts';
import { type ClusterState, OverloadCluster } from './overload-cluster.ts';

const agents = Number(process.env.SHOAL_BENCH_AGENTS ?? sized(1_000, 8));
const replicas = agents * 10;
const agentProcesses = 4;
const share = sized(0.15, 0.8);
const mostCreated = 1.1;
const boundMs = 600_000;
const checkEveryMs = sized(2_000, 200);

export const overload: Bench = {
  name: 'overload',
  description: `${agents} agents and ${replicas} tasks, the manager at ${share * 100} % of a core; then half of the nodes lost (SHOAL_BENCH_AGENTS: how many)`,
  missing: cpuLimitMissing,
  run: ({ runs = 1, progress }) => repeated(runs, () => measureOnce(progress)),
};

async function measureOnce(progress: BenchOptions['progress']): Promise<Metric[]> {
  const cluster = await OverloadCluster.start();
  const interrupted = (): void => {
    cluster.stop().finally(() => process.exit(2));
  };
  for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, interrupted);
  const until = (what: string, holds: (state: ClusterState) => boolean) =>
    untilState(cluster, what, holds, progress);
  try {
    const nodes = await cluster.makeNodes(agents);
    progress(`${agents} nodes have certificates`);
    cluster.limit(share);
    const limitedAt = performance.now();
    await cluster.startAgents(nodes, agentProcesses);
    await until('every node to be ready', ({ ready }) => ready >= agents);
    const readyMs = performance.now() - limitedAt;
    await cluster.makeService(replicas);
    const deployed = await until('every task to run', ({ running }) => running >= replicas);
    const runningMs = performance.now() - limitedAt;
    const downWhileLimited = (await cluster.healthyMarkedDown()).length;

    progress('half of the nodes are lost, and the manager has a whole processor');
    cluster.limit(undefined);
    await cluster.lose(agentProcesses / 2);
    const lostAt = performance.now();
    const { onLost } = await cluster.state();
    const healed = await until('every task to run again', ({ running }) => running >= replicas);
    const healedMs = performance.now() - lostAt;
    const down = (await cluster.healthyMarkedDown()).length;
    return [
      ...overloadMetrics('limited', downWhileLimited, deployed.tasksCreated / replicas),
      seconds('limited-all-ready', readyMs),
      seconds('limited-all-running', runningMs),
      ...overloadMetrics(
        'half-lost',
        down - downWhileLimited,
        (healed.tasksCreated - deployed.tasksCreated) / onLost,
      ),
      seconds('half-lost-all-running', healedMs),
    ];
  } finally {
    for (const signal of ['SIGINT', 'SIGTERM'] as const) process.off(signal, interrupted);
    await cluster.stop();
  }
}

function overloadMetrics(phase: string, markedDown: number, created: number): Metric[] {
  const none = { peer: [] };
  return [
    {
      ...none,
      name: `${phase}-healthy-marked-down`,
      unit: 'nodes',
      ours: [markedDown],
      limit: { kind: 'worst', atMost: 0 },
    },
    {
      ...none,
      name: `${phase}-tasks-created`,
      unit: 'x necessary',
      ours: [created],
      limit: { kind: 'worst', atMost: mostCreated },
    },
  ];
}

function seconds(name: string, ms: number): Metric {
  return { name, unit: 's', ours: [ms / 1000], peer: [], limit: { kind: 'worst', atMost: boundMs / 1000 } };
}

async function untilState(
  cluster: OverloadCluster,
  what: string,
  holds: (state: ClusterState) => boolean,
  progress: BenchOptions['progress'],
): Promise<ClusterState> {
  let nextCheckMs = 0;
  return waitClosely(what, boundMs, async () => {
    if (performance.now() < nextCheckMs) return undefined;
    const state = await cluster.state();
    nextCheckMs = performance.now() + checkEveryMs;
    const { everDown, ...figures } = state;
    progress(
      `${what}: ${JSON.stringify({ ...figures, everDown: everDown.size, because: [...everDown.values()].at(-1) })}`,
    );
    return holds(state) ? state : undefined;
  });
}
