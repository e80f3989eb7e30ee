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
import { plainShoal } from '../proto/syntax/recommended-commands.ts';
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
  const histogram = (name: string, help: string, buckets: number[]) => {
    const seconds = new Histogram({ name, help, buckets, registers: [registry] });
    return (durationMs: number) => seconds.observe(durationMs / 1000);
  };
  const metrics: Metrics = {
    registry,
    observeCommit: histogram(
      'swarm_raft_transaction_latency_seconds',
      'Raft transaction latency.',
      [0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10],
    ),
    observeSchedulingDelay: histogram(
      'swarm_dispatcher_scheduling_delay_seconds',
      'Scheduling delay is the time a task takes to go from NEW to ASSIGNED state.',
      [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60],
    ),
    observeProgramming: histogram(
      'shoal_network_programming_seconds',
      'Time from the arrival of a network update at this node until its rules are in the kernel',
      networkBuckets,
    ),
    observeConvergence: histogram(
      'shoal_network_convergence_seconds',
      'On the leader: time from the commit of a network change until a node confirms that its kernel has it',
      networkBuckets,
    ),
  };
  addRaftGauges(registry, source);
  addObjectGauges(registry, source);
  addServiceGauges(registry, () => source.store(), clock);
  addCertificateGauges(registry, source);
  addProblemGauges(registry, source);
  addVolumeGauges(registry, source, clock);
  addNetworkGauges(registry, source);
  addKernelCounters(registry, source);
  for (const metric of routeMetrics(() => source.routes?.()))
    registry.registerMetric(metric as unknown as Metric);
  return metrics;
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

/** At each scrape, the gauge is emptied and `fill` sets its values. */
function addLabelledGauge(
  registry: Registry,
  name: string,
  help: string,
  labelNames: string[],
  fill: (gauge: Gauge) => void,
): void {
  new Gauge({
    name,
    help,
    labelNames,
    registers: [registry],
    collect() {
      this.reset();
      fill(this);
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
  const info = 'Information related to the swarm';
  addLabelledGauge(registry, 'swarm_node_info', info, ['swarm_id', 'node_id'], (labelled) => {
    const node = source.node();
    if (node) labelled.set({ swarm_id: node.clusterId, node_id: node.nodeId }, 1);
  });
  gauge('shoal_raft_term', 'Raft term', (s) => s.term);
  gauge('shoal_raft_commit_index', 'Index of the last committed log entry', (s) => s.commitIndex);
  gauge('shoal_raft_applied_index', 'Index of the last applied log entry', (s) => s.appliedIndex);
  gauge('shoal_raft_members', 'Members of the Raft group', (s) => s.members.length);
}

function addProblemGauges(registry: Registry, source: MetricsSource): void {
  const problems = `Problems that \`${plainShoal} doctor\` lists, excluding problems caused by planned updates and restarts`;
  addLabelledGauge(registry, 'shoal_problems', problems, ['kind', 'type', 'name'], (gauge) => {
    for (const { Kind, Object: object, IsPlanned } of source.problems?.() ?? [])
      if (!IsPlanned) gauge.inc({ kind: Kind, type: object.Type, name: object.Name });
  });
  const ahead = 'How far the clock of each manager is ahead of the leader’s; 0 for less than a second';
  addLabelledGauge(registry, 'shoal_manager_clock_ahead_seconds', ahead, ['node'], (gauge) => {
    for (const { ID, Description, ClockAheadMs = 0, ManagerStatus } of source.store()?.list('node') ?? []) {
      if (ManagerStatus) gauge.set({ node: nodeName({ Description, ID }) }, ClockAheadMs / 1000);
    }
  });
}

function addCertificateGauges(registry: Registry, source: MetricsSource): void {
  for (const { name, help, read } of certificateGauges) {
    addLabelledGauge(registry, name, help, ['host'], (gauge) => {
      const store = source.store();
      for (const { host, value } of store ? read(store) : []) gauge.set({ host }, value);
    });
  }
}

/** In the time series for the cluster's own backup, the label `volume` is empty. */
function addVolumeGauges(registry: Registry, source: MetricsSource, clock: Clock): void {
  for (const { name, help, read } of backupGauges) {
    addLabelledGauge(registry, name, help, ['of', 'volume'], (gauge) => {
      const store = source.store();
      for (const status of store ? backupStatuses(store, clock.now()) : []) {
        const value = read(status);
        if (value !== undefined)
          gauge.set({ of: status.Volume ? 'volume' : 'cluster', volume: status.Volume }, value);
      }
    });
  }
  const protection = 'For each replicated volume: 1 if its secondary could take over now, and otherwise 0.';
  addLabelledGauge(registry, 'shoal_volume_protected', protection, ['volume'], (gauge) => {
    const store = source.store();
    for (const volume of store?.find('volume', 'copies', '2') ?? [])
      gauge.set({ volume: volume.Spec.Name }, lackOfProtection(store!, volume) ? 0 : 1);
  });
  const synced =
    'For each copy of a replicated volume: 1 if it is current, the progress while it catches up, and otherwise 0.';
  const copyLabels = ['volume', 'node', 'role', 'state'];
  addLabelledGauge(registry, 'shoal_volume_copy_synced_ratio', synced, copyLabels, (gauge) => {
    const store = source.store();
    for (const volume of store?.find('volume', 'copies', '2') ?? []) {
      for (const { Node: node, Role: role, State: state, Percent = 0 } of listedMirrors(store!, volume))
        gauge.set({ volume: volume.Spec.Name, node, role, state }, state === 'current' ? 1 : Percent / 100);
    }
  });
}

function addObjectGauges(registry: Registry, source: MetricsSource): void {
  const byState = (name: string, help: string, kind: 'node' | 'task') =>
    addLabelledGauge(registry, name, help, ['state'], (gauge) => {
      const store = source.store();
      const states = kind === 'task' ? taskStates : nodeStates;
      for (const state of states) gauge.set({ state }, store ? countInState(store, kind, state) : 0);
    });
  byState('swarm_manager_nodes', 'The number of nodes', 'node');
  byState('swarm_manager_tasks_total', 'The number of tasks in the cluster object store', 'task');
  addLabelledGauge(registry, 'shoal_store_objects', 'Objects in the store, by kind', ['kind'], (gauge) => {
    for (const kind of kinds) gauge.set({ kind }, source.store()?.count(kind) ?? 0);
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
