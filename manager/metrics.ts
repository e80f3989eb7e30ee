/**
 * Registers a manager's metrics with prom-client. Metrics that Docker Swarm also has use Docker's names, so that existing dashboards work. Gauges are
 * read from the store on demand.
 */

import { Counter, Gauge, Histogram, type Metric, Registry } from 'prom-client';
import type { Problem } from '../proto/api/problems.ts';
import type { DataPlaneMetrics } from '../proto/networks/data-plane.ts';
import { nodeName } from '../proto/objects/node.ts';
import { taskStates } from '../proto/objects/task-state.ts';
import type { RouteFigures } from '../proto/routes/figures.ts';
import type { Clock } from '../proto/runtime/runtime.ts';
import { certificateGauges } from './model/routes/certificate-figures.ts';
import { kinds } from './model/tables.ts';
import { backupStatuses } from './model/volumes/backup-status.ts';
import { listedMirrors } from './model/volumes/pair-descriptions.ts';
import type { RaftStatus } from './raft/raft-node.ts';
import { routeMetrics } from './route-metrics.ts';
import { addServiceGauges } from './service-metrics.ts';
import type { Store } from './store/store.ts';
import { backupGauges } from './volumes/backups/backup-figures.ts';
import { lackOfProtection } from './volumes/replication/replication-problems.ts';

/** The sources of the gauges. They return undefined while this node is not a manager, or has no data plane. */
export interface MetricsSource {
  store(): Store | undefined;
  raft(): RaftStatus | undefined;
  problems?(): readonly Problem[] | undefined;
  networks(): NetworkSource | undefined;
  routes?(): Promise<readonly RouteFigures[]> | undefined;
  /** Returns the ids of this node and its cluster; undefined while the node is in no cluster. */
  node(): { readonly nodeId: string; readonly clusterId: string } | undefined;
}

/** Counters from this node's kernel. */
interface KernelFigures {
  readonly connections: Readonly<Record<(typeof destinations)[number], number>>;
  readonly drops: Readonly<Record<(typeof dropReasons)[number], number>>;
  readonly tracked: number;
  readonly trackedMax: number;
}

/** The metrics of this node's data plane. */
export interface NetworkSource {
  figures(): DataPlaneMetrics;
  /** Reads the kernel's counters. */
  kernelFigures(): Promise<KernelFigures>;
}

const destinations = ['virtual_address', 'published_port'] as const;
const dropReasons = ['stranger', 'unencrypted', 'isolated', 'refused'] as const;

export interface Metrics {
  readonly registry: Registry;
  /** Time from a proposal until it is applied here. */
  observeCommit(latencyMs: number): void;
  /** Time from a task's creation to its assignment to a node. */
  observeSchedulingDelay(delayMs: number): void;
  /** Time from the arrival of an update at this node's data plane until its rules are programmed. */
  observeProgramming(tookMs: number): void;
  /** Records the time from the leader's commit of a change until a node reports that the change is programmed in its kernel. */
  observeConvergence(tookMs: number): void;
}

const networkBuckets = [0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30];

const nodeStates = ['unknown', 'down', 'ready', 'disconnected'] as const;

/** Creates the registry of a daemon. */
export function createMetrics(source: MetricsSource, clock: Clock): Metrics {
  const registry = new Registry();
  const commit = new Histogram({
    name: 'swarm_raft_transaction_latency_seconds',
    help: 'Raft transaction latency.',
    buckets: [0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10],
    registers: [registry],
  });
  const scheduling = new Histogram({
    name: 'swarm_dispatcher_scheduling_delay_seconds',
    help: 'Scheduling delay is the time a task takes to go from NEW to ASSIGNED state.',
    buckets: [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60],
    registers: [registry],
  });
  const programming = new Histogram({
    name: 'shoal_network_programming_seconds',
    help: 'Time from the arrival of a network update at this node until its rules are in the kernel',
    buckets: networkBuckets,
    registers: [registry],
  });
  const convergence = new Histogram({
    name: 'shoal_network_convergence_seconds',
    help: 'On the leader: time from the commit of a network change until a node confirms that its kernel has it',
    buckets: networkBuckets,
    registers: [registry],
  });
  addRaftGauges(registry, source);
  addObjectGauges(registry, source);
  addServiceGauges(registry, () => source.store(), clock);
  addCertificateGauges(registry, source);
  addProblemGauge(registry, source);
  addClockGauge(registry, source);
  addBackupGauges(registry, source, clock);
  addMirrorGauges(registry, source);
  addNetworkGauges(registry, source);
  addKernelCounters(registry, source);
  for (const metric of routeMetrics(() => source.routes?.()))
    registry.registerMetric(metric as unknown as Metric);
  return {
    registry,
    observeCommit: (latencyMs) => commit.observe(latencyMs / 1000),
    observeSchedulingDelay: (delayMs) => scheduling.observe(delayMs / 1000),
    observeProgramming: (tookMs) => programming.observe(tookMs / 1000),
    observeConvergence: (tookMs) => convergence.observe(tookMs / 1000),
  };
}

function addProblemGauge(registry: Registry, source: MetricsSource): void {
  const gauge = new Gauge({
    name: 'shoal_problems',
    help: 'Problems that `shoal doctor` lists, excluding problems caused by planned updates and restarts',
    labelNames: ['kind', 'type', 'name'],
    registers: [registry],
    collect() {
      gauge.reset();
      for (const { Kind, Object: object, IsPlanned } of source.problems?.() ?? [])
        if (!IsPlanned) gauge.inc({ kind: Kind, type: object.Type, name: object.Name });
    },
  });
}

function addNetworkGauges(registry: Registry, source: MetricsSource): void {
  const gauge = (name: string, help: string, read: (figures: DataPlaneMetrics) => number) =>
    addGauge(registry, name, help, () => {
      const figures = source.networks()?.figures();
      return figures ? read(figures) : 0;
    });
  gauge('shoal_network_networks', 'Networks between hosts on this node', (f) => f.networks);
  gauge('shoal_network_services', 'Services in the rules of this node', (f) => f.services);
  gauge('shoal_network_endpoints', 'Tasks that are targets of the rules of this node', (f) => f.endpoints);
  gauge('shoal_network_problems', 'Problems of this node with its desired network state', (f) => f.problems);
  gauge('shoal_network_revision', 'Revision of the last update that is in the kernel', (f) => f.revision);
  gauge(
    'shoal_network_reconcile_lag_seconds',
    'Age of the oldest update that is not in the kernel yet',
    (f) => f.lagMs / 1000,
  );
}

/** Adds gauges for the kernel's counters, which are read once per scrape. */
function addKernelCounters(registry: Registry, source: MetricsSource): void {
  let reading: Promise<KernelFigures | undefined> | undefined;
  const read = () => {
    reading ??= Promise.resolve(source.networks()?.kernelFigures()).finally(() => {
      reading = undefined;
    });
    return reading;
  };
  const counter = (
    name: string,
    help: string,
    label: string,
    values: readonly string[],
    field: 'connections' | 'drops',
  ) => {
    new Counter({
      name,
      help,
      labelNames: [label],
      registers: [registry],
      async collect() {
        const counts: Readonly<Record<string, number>> = (await read())?.[field] ?? {};
        this.reset();
        for (const value of values) this.inc({ [label]: value }, counts[value] ?? 0);
      },
    });
  };
  const forwarded = 'Connections that this node forwarded, to virtual addresses and to published ports';
  const dropped = 'Packets that the rules of this node dropped, by reason';
  counter('shoal_network_connections_total', forwarded, 'to', destinations, 'connections');
  counter('shoal_network_drops_total', dropped, 'reason', dropReasons, 'drops');
  const name = 'shoal_network_conntrack_entries';
  const now = async () => (await read())?.tracked ?? 0;
  const limit = async () => (await read())?.trackedMax ?? 0;
  addGauge(registry, name, 'Connections that the kernel of this host is tracking', now);
  addGauge(registry, `${name}_limit`, 'Connections that the kernel of this host can track', limit);
}

function addGauge(
  registry: Registry,
  name: string,
  help: string,
  read: () => number | Promise<number>,
): void {
  new Gauge({
    name,
    help,
    registers: [registry],
    async collect() {
      this.set(await read());
    },
  });
}

function addRaftGauges(registry: Registry, source: MetricsSource): void {
  const gauge = (name: string, help: string, read: (status: RaftStatus) => number) =>
    addGauge(registry, name, help, () => {
      const status = source.raft();
      return status ? read(status) : 0;
    });
  gauge('swarm_manager_leader', 'Indicates if this manager node is a leader', (s) =>
    s.role === 'leader' ? 1 : 0,
  );
  gauge('swarm_node_manager', 'Whether this node is a manager or not', () => 1);
  new Gauge({
    name: 'swarm_node_info',
    help: 'Information related to the swarm',
    labelNames: ['swarm_id', 'node_id'],
    registers: [registry],
    collect() {
      this.reset();
      const node = source.node();
      if (node) this.set({ swarm_id: node.clusterId, node_id: node.nodeId }, 1);
    },
  });
  gauge('shoal_raft_term', 'Raft term', (s) => s.term);
  gauge('shoal_raft_commit_index', 'Index of the last committed log entry', (s) => s.commitIndex);
  gauge('shoal_raft_applied_index', 'Index of the last applied log entry', (s) => s.appliedIndex);
  gauge('shoal_raft_members', 'Members of the Raft group', (s) => s.members.length);
}

function addClockGauge(registry: Registry, source: MetricsSource): void {
  new Gauge({
    name: 'shoal_manager_clock_ahead_seconds',
    help: 'How far the clock of each manager is ahead of the leader’s; 0 for less than a second',
    labelNames: ['node'],
    registers: [registry],
    collect() {
      this.reset();
      for (const { ID, Description, ClockAheadMs = 0, ManagerStatus } of source.store()?.list('node') ?? []) {
        if (ManagerStatus) this.set({ node: nodeName({ Description, ID }) }, ClockAheadMs / 1000);
      }
    },
  });
}

function addCertificateGauges(registry: Registry, source: MetricsSource): void {
  for (const { name, help, read } of certificateGauges) {
    new Gauge({
      name,
      help,
      labelNames: ['host'],
      registers: [registry],
      collect() {
        this.reset();
        const store = source.store();
        for (const { host, value } of store ? read(store) : []) this.set({ host }, value);
      },
    });
  }
}

/** In the time series for the cluster's own backup, the label `volume` is empty. */
function addBackupGauges(registry: Registry, source: MetricsSource, clock: Clock): void {
  for (const { name, help, read } of backupGauges) {
    new Gauge({
      name,
      help,
      labelNames: ['of', 'volume'],
      registers: [registry],
      collect() {
        this.reset();
        const store = source.store();
        for (const status of store ? backupStatuses(store, clock.now()) : []) {
          const value = read(status);
          if (value !== undefined)
            this.set({ of: status.Volume ? 'volume' : 'cluster', volume: status.Volume }, value);
        }
      },
    });
  }
}

function addMirrorGauges(registry: Registry, source: MetricsSource): void {
  new Gauge({
    name: 'shoal_volume_protected',
    help: 'For each replicated volume: 1 if its secondary could take over now, and otherwise 0.',
    labelNames: ['volume'],
    registers: [registry],
    collect() {
      this.reset();
      const store = source.store();
      for (const volume of store?.find('volume', 'copies', '2') ?? [])
        this.set({ volume: volume.Spec.Name }, lackOfProtection(store!, volume) ? 0 : 1);
    },
  });
  new Gauge({
    name: 'shoal_volume_copy_synced_ratio',
    help: 'For each copy of a replicated volume: 1 if it is current, the progress while it catches up, and otherwise 0.',
    labelNames: ['volume', 'node', 'role', 'state'],
    registers: [registry],
    collect() {
      this.reset();
      const store = source.store();
      for (const volume of store?.find('volume', 'copies', '2') ?? []) {
        for (const { Node: node, Role: role, State: state, Percent = 0 } of listedMirrors(store!, volume))
          this.set({ volume: volume.Spec.Name, node, role, state }, state === 'current' ? 1 : Percent / 100);
      }
    },
  });
}

function addObjectGauges(registry: Registry, source: MetricsSource): void {
  const byState = (name: string, help: string, kind: 'node' | 'task'): void => {
    new Gauge({
      name,
      help,
      labelNames: ['state'],
      registers: [registry],
      collect() {
        const store = source.store();
        const states = kind === 'task' ? taskStates : nodeStates;
        for (const state of states) this.set({ state }, store ? countInState(store, kind, state) : 0);
      },
    });
  };
  byState('swarm_manager_nodes', 'The number of nodes', 'node');
  byState('swarm_manager_tasks_total', 'The number of tasks in the cluster object store', 'task');
  new Gauge({
    name: 'shoal_store_objects',
    help: 'Objects in the store, by kind',
    labelNames: ['kind'],
    registers: [registry],
    collect() {
      for (const kind of kinds) this.set({ kind }, source.store()?.count(kind) ?? 0);
    },
  });
  const totals = { service: 'services', network: 'networks', secret: 'secrets', config: 'configs' } as const;
  for (const [kind, plural] of Object.entries(totals)) {
    const help = `The number of ${plural} in the cluster object store`;
    const count = () => source.store()?.count(kind as keyof typeof totals) ?? 0;
    addGauge(registry, `swarm_manager_${plural}_total`, help, count);
  }
}

function countInState(store: Store, kind: 'node' | 'task', state: string): number {
  if (kind === 'task') return store.find('task', 'state', state).length;
  return store.list('node').filter((node) => node.Status.State === state).length;
}
