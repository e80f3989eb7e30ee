/**
 * Runs a simulated cluster from one seed. The cluster starts and serves clients while faults happen. It is then repaired, and has to reach the desired
 * state. The same seed gives the same run.
 */

import type { Change } from '../../manager/model/change.ts';
import { updateServiceChanges } from '../../manager/model/services/service-changes.ts';
import type { View } from '../../manager/model/view.ts';
import type { Id } from '../../proto/objects/ids.ts';
import { newId } from '../../proto/objects/ids.ts';
import type { Service } from '../../proto/objects/objects.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import { type ClusterOptions, SimulatedCluster } from './cluster/cluster.ts';
import { Faults } from './events/faults.ts';
import { askForLoad, replicasOfLoad, runningOfLoad } from './events/overload.ts';
import { unreachableLabel } from './events/specs.ts';
import { Workload } from './events/workload.ts';
import { differences } from './invariants/converged.ts';
import type { Violation } from './invariants/invariants.ts';
import { linearizabilityFault } from './invariants/linearizability.ts';
import { Placement } from './invariants/placement.ts';
import { Problems } from './invariants/problems.ts';
import { Reasons } from './invariants/reasons.ts';
import { needlessWaitMs, WaitingTasks } from './invariants/waiting-tasks.ts';
import { cronLabel, periodMsOf, rareSchedule } from './kinds/specs.ts';
import type { Overload } from './scope.ts';
import { SharedWriters } from './shared-storage/writers.ts';
import { WhatIfRun } from './what-if/what-if.ts';

export interface RunReport {
  readonly seed: number;
  readonly violation: Violation | undefined;
  /** The hash of the run's events, which is equal for all runs of the same seed. */
  readonly hash: string;
  readonly lastLines: readonly string[];
  /** The virtual time, entries and requests of the run, which show how much the run covered. */
  readonly virtualMs: number;
  readonly entries: number;
  readonly done: number;
  readonly unknown: number;
  /** How often each kind of fault happened. */
  readonly faults: Readonly<Record<string, number>>;
  /** How often a check found a task with a reason for its state, and how often it found a task in transition. */
  readonly told: Readonly<Reasons['counts']>;
  /** How many checks of the problem list found a service that lacked replicas, and how many found a healthy cluster. */
  readonly listed: Readonly<Problems['counts']>;
  /** How many tasks of the simulation's own services were placed, and the longest wait for a node. */
  readonly placed: Readonly<Placement['counts']>;
  /** Event counts for jobs, schedules, scaling or `node what-if`, in runs that test those features. */
  readonly kinds: Readonly<Record<string, number>> | undefined;
  /** How often each case occurred, in runs with volumes. */
  readonly volumes: Readonly<Record<string, number>> | undefined;
}

/** The cluster has to reach the desired state within this virtual time after the faults. */
const convergenceBoundMs = 180_000;
/** Every manager has to answer a read within this time. */
const readBoundMs = 10_000;
/** Once the cluster has converged, it must propose no entry for this long. */
const restMs = 2_500;
/** Replaces `restMs` in runs with autoscaling, which changes services only from time to time. */
const scaledRestMs = 16_000;
/** Scheduled jobs keep running for this long after the faults end. */
const scheduledMs = 14_000;
const longLifeNs = 90 * 86_400_000 * 1e6;

/** Runs one seed. Failures of the cluster are returned in the report instead of being thrown. */
export async function runSeed(options: ClusterOptions): Promise<RunReport> {
  const cluster = new SimulatedCluster(options);
  if (cluster.scope.isWhatIf) return runWhatIf(cluster, options);
  if (cluster.scope.sharedStorage) return runSharedStorage(cluster, options);
  const { invariants } = cluster;
  const workload = new Workload(cluster);
  const faults = new Faults(cluster);
  await cluster.begin();
  if (cluster.leader() === undefined) invariants.violate('converges', 'the cluster did not form');
  if (options.plant?.weather) cluster.network.weather = options.plant.weather;
  if (cluster.scope.overload) await runLoad(cluster, cluster.scope.overload);
  cluster.volumes?.start();
  await cluster.replication?.start();
  workload.start(cluster.scope.clients);
  faults.start();
  const reasons = new Reasons(cluster);
  if (cluster.scope.hasServices && !cluster.replication) reasons.start();
  if (cluster.scope.isScarce) new WaitingTasks(cluster).start();
  const problems = new Problems(cluster);
  if (cluster.scope.hasServices && !cluster.replication) problems.start();
  cluster.kinds?.start();
  const placement = new Placement(cluster);
  if (cluster.scope.overload) placement.start();
  await passFaults(cluster, faults);
  workload.stop();
  placement.stop();
  faults.healAll();
  cluster.volumes?.finish();
  if (cluster.kinds) {
    cluster.kinds.load.hold();
    await cluster.pass(scheduledMs);
  }
  await placement.once();
  await settle(cluster);
  if (cluster.scope.isScarce) await cluster.pass(needlessWaitMs);
  if (invariants.violation === undefined && cluster.scope.hasServices) await problems.finish();
  if (invariants.violation === undefined) await everyManagerAnswers(cluster);
  if (invariants.violation === undefined) checkHistory(cluster, workload);
  return {
    ...outcomeOf(cluster),
    done: workload.counts.done,
    unknown: workload.counts.unknown,
    faults: faults.done,
    told: reasons.counts,
    listed: problems.counts,
    placed: placement.counts,
    kinds: cluster.kinds?.counts,
    volumes: (cluster.volumes ?? cluster.replication)?.counts,
  };
}

function outcomeOf({ seed, invariants, trace, clock }: SimulatedCluster) {
  return {
    seed,
    violation: invariants.violation,
    hash: trace.hash,
    lastLines: [...trace.lastLines],
    virtualMs: clock.monotonicMs(),
    entries: invariants.lastIndex,
  };
}

async function runWhatIf(cluster: SimulatedCluster, { plant }: ClusterOptions): Promise<RunReport> {
  const run = new WhatIfRun(cluster);
  await cluster.begin();
  await run.run(plant);
  const powerCuts = cluster.machines.filter(({ isOff }) => isOff).length;
  return reportWithoutClients(cluster, { 'power-cut': powerCuts }, run.counts);
}

async function runSharedStorage(cluster: SimulatedCluster, { plant }: ClusterOptions): Promise<RunReport> {
  const writers = new SharedWriters(cluster);
  const faults = new Faults(cluster);
  await cluster.begin();
  await writers.start(plant?.mark);
  faults.start();
  await cluster.pass(cluster.scope.faultsMs);
  faults.healAll();
  await writers.finish();
  await settle(cluster);
  return reportWithoutClients(cluster, faults.done, writers.counts);
}

function reportWithoutClients(
  cluster: SimulatedCluster,
  faults: RunReport['faults'],
  kinds: RunReport['kinds'],
): RunReport {
  return {
    ...outcomeOf(cluster),
    done: 0,
    unknown: 0,
    faults,
    told: new Reasons(cluster).counts,
    listed: new Problems(cluster).counts,
    placed: new Placement(cluster).counts,
    kinds,
    volumes: undefined,
  };
}

async function passFaults(cluster: SimulatedCluster, faults: Faults): Promise<unknown> {
  const { replication, scope, invariants } = cluster;
  if (!replication || invariants.violation) return cluster.pass(scope.faultsMs);
  let isTold = false;
  void faults.tell(replication).then(() => {
    isTold = true;
  });
  return cluster.passUntil(() => isTold, scope.faultsMs);
}

/** Waits until the tasks of the load service run. The cluster has to run the same load after the faults. */
async function runLoad(cluster: SimulatedCluster, { tasks }: Overload): Promise<void> {
  let nextCheckMs = 0;
  const isHandled = (): boolean => {
    const nowMs = cluster.clock.monotonicMs();
    if (nowMs < nextCheckMs) return false;
    nextCheckMs = nowMs + 200;
    void askForLoad(cluster, tasks);
    return runningOfLoad(cluster) === tasks;
  };
  if (!(await cluster.passUntil(isHandled, convergenceBoundMs)))
    cluster.invariants.violate('converges', `a load of ${tasks} tasks was never handled, without any fault`);
}

async function settle(cluster: SimulatedCluster): Promise<void> {
  const { invariants, clock } = cluster;
  let isAsking = false;
  let nextCheckMs = 0;
  const isSettled = (): boolean => {
    if (clock.monotonicMs() < nextCheckMs) return false;
    nextCheckMs = clock.monotonicMs() + 200;
    const nodes = cluster.leader()?.manager.store.list('node') ?? [];
    // An earlier request may still drain or pause a node.
    if (
      nodes.some((node) => node.Spec.Availability !== 'active') ||
      hasShortCertificates(cluster) ||
      isLoadOther(cluster) ||
      hasFrequentJobs(cluster)
    ) {
      if (!isAsking) {
        isAsking = true;
        prepareForRest(cluster)
          .catch(() => {})
          .finally(() => {
            isAsking = false;
          });
      }
      return false;
    }
    return !isAsking && differences(cluster).length === 0;
  };
  const endMs = clock.monotonicMs() + convergenceBoundMs;
  for (;;) {
    if (!(await cluster.passUntil(isSettled, endMs - clock.monotonicMs()))) {
      const left = differences(cluster).join('; ');
      const after = `${convergenceBoundMs / 1000} s after everything was put right`;
      const { overload } = cluster.scope;
      if (overload)
        invariants.violate(
          'settles-after-load',
          `${after}, with the load of ${overload.tasks} tasks that was handled before: ${left}`,
        );
      else invariants.violate('converges', `${after}: ${left}`);
      return;
    }
    const { lastIndex } = invariants;
    await cluster.pass(cluster.kinds ? scaledRestMs : restMs);
    if (invariants.lastIndex === lastIndex || hasUnreachable(cluster)) break;
    if (clock.monotonicMs() >= endMs) {
      invariants.violate(
        'comes-to-rest',
        `entries are written without end, ${invariants.lastIndex - lastIndex} in ${restMs} ms`,
      );
      return;
    }
  }
  for (const { machine, manager } of cluster.managers()) {
    invariants.compareStore(machine, manager.store, manager.store.index);
  }
}

/** Checks that every manager answers a read. */
async function everyManagerAnswers(cluster: SimulatedCluster): Promise<void> {
  const silent = new Set(cluster.managers().map(({ machine }) => machine));
  for (const { machine } of cluster.managers()) {
    cluster
      .ask(cluster.machine(machine), (manager) => manager.readBarrier())
      .then(() => silent.delete(machine))
      .catch(() => {});
  }
  await cluster.passUntil(() => silent.size === 0, readBoundMs);
  if (silent.size > 0)
    cluster.invariants.violate('everyone-answers', `${[...silent].join(', ')} answers no read in the end`);
}

/** Whether certificates are renewed so often that the log never becomes idle. */
function hasShortCertificates(cluster: SimulatedCluster): boolean {
  const expiry = cluster.leader()?.manager.store.cluster()?.Spec.CAConfig.NodeCertExpiry;
  return expiry !== undefined && expiry < longLifeNs;
}

/** Jobs whose schedule is due within a run. */
function frequentJobs(store: View): Service[] {
  return store.list('service').filter(({ Spec }) => periodMsOf(Spec.Labels[cronLabel]) !== undefined);
}

/** Whether the load service has a different number of tasks than before the faults. */
function isLoadOther(cluster: SimulatedCluster): boolean {
  return replicasOfLoad(cluster) !== cluster.scope.overload?.tasks;
}

function hasFrequentJobs(cluster: SimulatedCluster): boolean {
  const store = cluster.kinds && cluster.leader()?.manager.store;
  return store !== undefined && frequentJobs(store).length > 0;
}

/** Lets the cluster become idle: activates all nodes, sets the load, and gives certificates and schedules long periods. */
async function prepareForRest(cluster: SimulatedCluster): Promise<void> {
  const leader = cluster.leader();
  if (leader === undefined) return;
  if (cluster.scope.overload) await askForLoad(cluster, cluster.scope.overload.tasks);
  await cluster.ask(cluster.machine(leader.machine), async (manager) => {
    await manager.readBarrier();
    const changes = manager.store.list('node').flatMap((node): Change[] => {
      if (node.Spec.Availability === 'active') return [];
      const Spec = { ...node.Spec, Availability: 'active' as const };
      return [{ op: 'update', kind: 'node', object: { ...node, Spec } }];
    });
    const object = manager.store.cluster();
    if (object && hasShortCertificates(cluster)) {
      const Spec = { ...object.Spec, CAConfig: { NodeCertExpiry: longLifeNs } };
      changes.push({ op: 'merge', kind: 'cluster', id: object.ID, fields: { Spec } });
    }
    for (const service of cluster.kinds ? frequentJobs(manager.store) : []) {
      const Labels = { ...service.Spec.Labels, [cronLabel]: rareSchedule };
      const update = { spec: { ...service.Spec, Labels } };
      const makeId = <I extends Id<string>>(): I => newId<I>(cluster.random);
      changes.push(
        ...updateServiceChanges(manager.store, service, update, cluster.clock.now(), makeId).changes,
      );
    }
    if (changes.length > 0) await manager.propose(changes);
  });
}

function hasUnreachable(cluster: SimulatedCluster): boolean {
  // Tasks that fit on no node write no entries.
  if (cluster.scope.isScarce) return false;
  const services = cluster.leader()?.manager.store.list('service') ?? [];
  return services.some(({ Spec: { Labels } }) =>
    cluster.kinds || cluster.volumes || cluster.replication
      ? Labels[unreachableLabel] !== undefined
      : Object.keys(Labels).length > 0,
  );
}

function checkHistory(cluster: SimulatedCluster, workload: Workload): void {
  const { invariants } = cluster;
  const store = cluster.leader()!.manager.store;
  for (const { kind, id, index } of workload.acknowledged.values()) {
    const object = store.get(kind, id as never);
    if (object === undefined ? !workload.mayBeRemoved.has(id) : object.Version.Index < index) {
      invariants.violate(
        'acknowledged-kept',
        `${kind} ${id}, acknowledged at index ${index}, is ${object ? `at ${object.Version.Index}` : 'gone'}`,
      );
      return;
    }
  }
  try {
    const fault = linearizabilityFault(workload.operations, workload.initial);
    if (fault !== undefined) invariants.violate('linearizable', fault);
  } catch (error) {
    invariants.violate('nothing-thrown', `the checker: ${messageOf(error)}`);
  }
}
