/**
 * Measures a large cluster in phases: nodes join, get ten tasks each and idle; the leader is killed; a tenth of the nodes is
 * lost; one small service per node doubles the tasks. Managers are real daemons. Agents share processes and have simulated
 * engines.
 */
import type { ChildProcess } from 'node:child_process';
import { getPriority, setPriority } from 'node:os';
import { realClock } from '../../../cli/runtime.ts';
import type { ServiceStatus } from '../../../proto/api/docker.ts';
import type { ClusterNode } from '../../../proto/objects/objects.ts';
import { delay } from '../../../proto/runtime/runtime.ts';
import { waitClosely } from '../../lab/lab.ts';
import { type Bench, type BenchOptions, sized } from '../bench-options.ts';
import { ask, endProcess } from '../child-process.ts';
import { forkAgents } from '../overload/overload-cluster.ts';
import type { AgentsOrder } from '../overload/simulated-agents.ts';
import { type Limit, type Metric, ownMetric, percentileOf, repeated } from '../report.ts';
import { type MeasuredDaemon, percentOfCore, withDaemons } from './measured-daemon.ts';

const defaultSizes = sized([100, 1_000, 3_000, 10_000], [10]);
const tasksPerNode = 10;
const maxAgentsPerProcess = 1_000;
const joinsAtOnce = 40;
const servicesAtOnce = 50;
const listings = 21;
const lostShare = 0.1;
/** V8 collects the garbage of a busy phase during the first idle seconds. */
const settleMs = sized(25_000, 0);
/** Agents report the usage of their tasks once in this period. */
const restMs = sized(60_000, 500);
const boundMs = 600_000;

const ratio = (atMost: number): Limit => ({ kind: 'ratio', atMost });
const worst = (atMost: number): Limit => ({ kind: 'worst', atMost });

/** Limits and targets by the number of nodes and the metric's name. What depends on the processor's speed is relative to the earlier release. */
const bounds: Readonly<Record<number, Readonly<Record<string, Pick<Metric, 'limit' | 'target'>>>>> = {
  1000: {
    // SwarmKit needs 7 to 17 s.
    joined: { limit: ratio(1.5), target: worst(17) },
    'tasks-running': { limit: ratio(1.5) },
    'leader-at-rest': { limit: ratio(1.5), target: worst(5) },
    'leader-killed-write': { limit: worst(1.5) },
    // Agents whose first attempt times out wait and try again, which can double the time.
    'leader-killed-reconnected': { limit: ratio(2), target: worst(10) },
    'lost-nodes-detected': { limit: worst(4) },
    // This doubles when V8 happens to be marking the heap.
    'service-ls-processor': { limit: ratio(2.5) },
  },
  3000: { 'tasks-running': { limit: ratio(1.5) } },
  // The leader is busy at this size, and such time counts only in part as a node's silence.
  10000: { 'lost-nodes-detected': { limit: ratio(1.5), target: worst(8) } },
};

export const agents: Bench = {
  name: 'agents',
  description: `clusters of ${defaultSizes.join(', ')} nodes: joining, ${tasksPerNode} tasks a node, rest, failures; peer: an earlier release`,
  missing: () => undefined,
  baseline: ({ nodes = Object.keys(bounds).map(Number), managers = 3 }) => [
    '--nodes',
    nodes.join(),
    '--managers',
    String(managers),
  ],
  async run({ runs = 1, nodes: sizes = defaultSizes, managers = 3, progress }) {
    const metrics: Metric[] = [];
    for (const nodes of sizes) {
      const measure = (daemons: readonly MeasuredDaemon[]) => new Run(daemons, nodes, progress).measure();
      metrics.push(...(await repeated(runs, () => withDaemons({ managers, workers: 0 }, measure))));
    }
    return metrics;
  },
};

class Run {
  readonly #managers: readonly MeasuredDaemon[];
  readonly #nodes: number;
  readonly #progress: BenchOptions['progress'];
  readonly #metrics: Metric[] = [];
  /** The agent processes. The first process runs the nodes that the bench later kills. */
  readonly #processes: ChildProcess[] = [];
  #nodesToLose: readonly string[] = [];
  /** Nodes whose agents were killed, and which should therefore be marked as down. */
  readonly #killed = new Set<string>();
  #leader: MeasuredDaemon;

  constructor(managers: readonly MeasuredDaemon[], nodes: number, progress: BenchOptions['progress']) {
    this.#managers = managers;
    this.#nodes = nodes;
    this.#progress = progress;
    this.#leader = managers[0]!;
  }

  async measure(): Promise<Metric[]> {
    try {
      await this.#join();
      await this.#timed('tasks-running', () => this.#deploy('large', 1));
      await delay(realClock, settleMs);
      this.#record('leader-at-rest', '% of a core', await percentOfCore(this.#leader, restMs));
      this.#record('leader-memory', 'MB', this.#leader.memory().resident);
      if (this.#managers.length >= 3) await this.#killLeader();
      await this.#loseNodes();
      await this.#timed('tasks-doubled', () => this.#deploy('small', this.#nodes));
      this.#record('leader-peak-memory', 'MB', this.#leader.memory().peak);
      await this.#listServices('small');
      const healthy = [...this.#markedDown()].filter((nodeId) => !this.#killed.has(nodeId));
      this.#record('healthy-marked-down', 'nodes', healthy.length, { limit: worst(0) });
      return this.#metrics;
    } finally {
      await Promise.all(this.#processes.map(endProcess));
    }
  }

  async #join(): Promise<void> {
    const counts = [Math.ceil(this.#nodes * lostShare)];
    // Spreads the remaining agents over at least two processes, so that they are not limited to one core.
    const agentsPerProcess = Math.min(maxAgentsPerProcess, Math.ceil((this.#nodes - counts[0]!) / 2));
    for (let left = this.#nodes - counts[0]!; left > 0; left -= agentsPerProcess) {
      counts.push(Math.min(left, agentsPerProcess));
    }
    this.#processes.push(...(await Promise.all(counts.map(() => forkAgents()))));
    // Lowers the agents' priority, because real managers don't share their processors with thousands of agents.
    for (const { pid } of this.#processes) setPriority(pid!, Math.min(19, getPriority() + 5));
    const { address } = this.#leader.process;
    const token = await this.#leader.joinToken('worker');
    await this.#timed('joined', async () => {
      const nodeIds = await this.#askAgents<string[]>((at) => ({
        kind: 'join',
        address,
        token,
        count: counts[at]!,
        atOnce: Math.ceil((joinsAtOnce * counts[at]!) / this.#nodes),
      }));
      this.#nodesToLose = nodeIds[0]!;
      await this.#untilConnected(this.#managers);
    });
  }

  /** Adds `tasksPerNode` tasks for each node, as `count` services. */
  async #deploy(prefix: string, count: number): Promise<void> {
    const Mode = { Replicated: { Replicas: (this.#nodes * tasksPerNode) / count } };
    const TaskTemplate = { ContainerSpec: { Image: 'web:1' } };
    for (let first = 0; first < count; first += servicesAtOnce) {
      const names = Array.from(
        { length: Math.min(servicesAtOnce, count - first) },
        (_, at) => `${prefix}${first + at}`,
      );
      await Promise.all(
        names.map((Name) => this.#leader.api.post('/services/create', { Name, Mode, TaskTemplate })),
      );
    }
    await this.#untilRunning();
  }

  async #listServices(prefix: string): Promise<void> {
    const samples: number[] = [];
    while (samples.length < listings) {
      const beforeMs = this.#leader.processorMs();
      await this.#leader.api.get('/services', {
        status: 'true',
        filters: JSON.stringify({ name: [prefix] }),
      });
      samples.push(this.#leader.processorMs() - beforeMs);
    }
    this.#record('service-ls-processor', 'ms', percentileOf(samples, 50));
  }

  async #killLeader(): Promise<void> {
    const { nodeId, daemon } = await this.#findLeader(this.#leader);
    const others = this.#managers.filter((manager) => manager !== daemon);
    this.#killed.add(nodeId);
    const seconds = stopwatch();
    await daemon.process.end('SIGKILL');
    let attempt = 0;
    await waitClosely('a write', boundMs, () =>
      others[0]!.api.post('/configs/create', { Name: `write${attempt++}`, Data: 'eA==' }),
    );
    this.#record('leader-killed-write', 's', seconds());
    await this.#untilConnected(others);
    this.#record('leader-killed-reconnected', 's', seconds());
    await delay(realClock, settleMs);
    this.#leader = (await this.#findLeader(others[0]!)).daemon;
  }

  async #loseNodes(): Promise<void> {
    const downBefore = this.#markedDown();
    const healthy = this.#nodesToLose.filter((nodeId) => !downBefore.has(nodeId));
    for (const nodeId of healthy) this.#killed.add(nodeId);
    const seconds = stopwatch();
    await endProcess(this.#processes.shift()!);
    await waitClosely('the lost nodes to be down', boundMs, () => {
      const down = this.#markedDown();
      return healthy.every((nodeId) => down.has(nodeId));
    });
    this.#record('lost-nodes-detected', 's', seconds());
    await this.#untilRunning();
    this.#record('lost-tasks-replaced', 's', seconds());
  }

  async #findLeader(asked: MeasuredDaemon): Promise<{ nodeId: string; daemon: MeasuredDaemon }> {
    return waitClosely('a leader', boundMs, async () => {
      const nodes = await asked.api.get<ClusterNode[]>('/nodes', { filters: '{"role":["manager"]}' });
      const node = nodes.find(({ ID, ManagerStatus }) => ManagerStatus?.Leader && !this.#killed.has(ID));
      const daemon = this.#managers.find(({ process }) => process.address === node?.ManagerStatus?.Addr);
      return node && daemon && { nodeId: node.ID, daemon };
    });
  }

  async #untilConnected(managers: readonly MeasuredDaemon[]): Promise<void> {
    const addresses = managers.map(({ process }) => process.address);
    await waitClosely('all agents to have a session', boundMs, async () => {
      const counts = await this.#askAgents<number>(() => ({ kind: 'sessions', addresses }));
      return counts.reduce((sum, count) => sum + count) === this.#nodes;
    });
  }

  async #untilRunning(): Promise<void> {
    await waitClosely('all tasks to run', boundMs, async () => {
      // Polls larger clusters less often, because each poll costs the leader time in proportion to the number of tasks.
      await delay(realClock, this.#nodes / 10);
      const services = await this.#leader.api.get<{ ServiceStatus: ServiceStatus }[]>('/services', {
        status: 'true',
      });
      return services.every(({ ServiceStatus: status }) => status.RunningTasks >= status.DesiredTasks);
    });
  }

  #askAgents<T>(orderFor: (at: number) => AgentsOrder): Promise<T[]> {
    return Promise.all(this.#processes.map((child, at) => ask<T>(child, orderFor(at))));
  }

  #markedDown(): Set<string> {
    return new Set(this.#managers.flatMap((manager) => manager.markedDown()));
  }

  /** Times `action`, and also records the leader's CPU time, which depends less on how many cores the agents have. */
  async #timed(name: string, action: () => Promise<void>): Promise<void> {
    const [seconds, beforeMs] = [stopwatch(), this.#leader.processorMs()];
    await action();
    this.#record(name, 's', seconds());
    this.#record(`${name}-leader-processor`, 's', (this.#leader.processorMs() - beforeMs) / 1000);
  }

  #record(name: string, unit: string, value: number, bound = bounds[this.#nodes]?.[name]): void {
    this.#progress(`${this.#nodes} nodes: ${name} ${Number(value.toFixed(2))} ${unit}`);
    this.#metrics.push({ ...ownMetric(`${this.#nodes}-${name}`, unit, [value]), ...bound });
  }
}

/** Starts a stopwatch. The returned function gives the elapsed seconds. */
function stopwatch(): () => number {
  const startMs = performance.now();
  return () => (performance.now() - startMs) / 1000;
}
