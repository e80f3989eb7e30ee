/**
 * Checks that a task never waits for resources that are held only by other waiting tasks. A task counts as waiting while it has no node or its
 * dependencies are not met. The check counts addresses, memory, host ports and replicas itself, without the scheduler.
 */
import { unmetDependencies } from '../../../manager/model/services/dependencies.ts';
import type { View } from '../../../manager/model/view.ts';
import { engineUnavailableLabel } from '../../../proto/objects/node-labels.ts';
import type { ClusterNode, Network, ServiceSpec, Task } from '../../../proto/objects/objects.ts';
import { isTerminal } from '../../../proto/objects/task-state.ts';
import { matchesConstraints, parseConstraints } from '../../../proto/options/placement-constraint.ts';
import type { SimulatedCluster } from '../cluster/cluster.ts';
import { isWanted, short } from './invariants.ts';

const checkEveryMs = 500;
/** The time that the managers get to end a needless wait. It allows for slow disks. */
export const needlessWaitMs = 10_000;

export class WaitingTasks {
  readonly #cluster: SimulatedCluster;
  /** The time at which each task began to wait needlessly, keyed by Raft term and task. */
  #since = new Map<string, number>();

  constructor(cluster: SimulatedCluster) {
    this.#cluster = cluster;
  }

  /** Checks periodically until the run ends. */
  start(): void {
    this.#cluster.clock.after(checkEveryMs, () => {
      this.#check();
      this.start();
    });
  }

  #check(): void {
    const before = this.#since;
    this.#since = new Map();
    const leader = this.#cluster.leader();
    if (!leader?.process.isRunning) return;
    const { store, raft } = leader.manager;
    const { term, commitIndex, lastIndex } = raft.status();
    if (lastIndex > commitIndex) return;
    const nowMs = this.#cluster.clock.monotonicMs();
    for (const { task, node } of needlessWaits(store)) {
      const key = `${term} ${task.ID}`;
      const sinceMs = before.get(key) ?? nowMs;
      this.#since.set(key, sinceMs);
      if (nowMs - sinceMs < needlessWaitMs) continue;
      const what = `task ${short(task.ID)} would fit on ${node.Description.Hostname} without the tasks that wait`;
      this.#cluster.invariants.violate('no-wait-for-waiting', `${what}, and says: ${task.Status.Err}`);
    }
  }
}

/** Returns the tasks that could start if waiting tasks released their resources. Each task comes with a node on which it would fit. */
function needlessWaits(view: View): { task: Task; node: ClusterNode }[] {
  const isHeld = (task: Task) => {
    const service = view.get('service', task.ServiceID);
    return (
      task.DesiredState === 'ready' && service !== undefined && unmetDependencies(view, service).length > 0
    );
  };
  // A replacement does not wait for its dependencies once the task that it replaces has been stopped.
  const isReplacement = ({ Private }: Task) => Private.TakesOver !== undefined || Private.Cause === 'move';
  const holders = view
    .list('task')
    .filter(({ Status }) => Status.State !== 'pending' && !isTerminal(Status.State))
    .filter(
      (task) =>
        !isHeld(task) || isReplacement(task) || view.get('node', task.NodeID)?.Status.State !== 'ready',
    );
  return view
    .find('task', 'state', 'pending')
    .filter((task) => isWanted(task) && !isHeld(task) && view.get('service', task.ServiceID))
    .flatMap((task) => {
      const node = view
        .list('node')
        .find((one) => isSuitable(view, task, one) && hasRoom(view, task, one, holders));
      return node ? [{ task, node }] : [];
    });
}

function specOf(view: View, task: Task): ServiceSpec | undefined {
  return view.get('revision', task.RevisionID)?.Spec;
}

function isSuitable(view: View, task: Task, node: ClusterNode): boolean {
  return (
    (task.NodeID ?? node.ID) === node.ID &&
    node.Status.State === 'ready' &&
    node.Spec.Availability === 'active' &&
    node.Description.Engine.Labels[engineUnavailableLabel] === undefined &&
    matchesConstraints(parseConstraints(specOf(view, task)?.TaskTemplate.Placement?.Constraints), node)
  );
}

function hasRoom(view: View, task: Task, node: ClusterNode, holders: readonly Task[]): boolean {
  const memoryOf = (one: Task) => specOf(view, one)?.TaskTemplate.Resources?.Reservations?.MemoryBytes ?? 0;
  const hasPort = (one: Task) => Boolean(specOf(view, one)?.EndpointSpec?.Ports?.length);
  const { Placement, Networks = [] } = specOf(view, task)!.TaskTemplate;
  const onNode = holders.filter(({ NodeID }) => NodeID === node.ID);
  const replicas = onNode.filter(({ ServiceID }) => ServiceID === task.ServiceID).length;
  return (
    [task, ...onNode].reduce((sum, one) => sum + memoryOf(one), 0) <=
      node.Description.Resources.MemoryBytes &&
    // All simulated nodes share one engine, and all services use the same host port.
    !(hasPort(task) && holders.some(hasPort)) &&
    replicas < (Placement?.MaxReplicas || Number.POSITIVE_INFINITY) &&
    Networks.every(({ Target }) =>
      hasAddresses(view, task, node, view.get('network', Target as Network['ID'])!, holders),
    )
  );
}

function hasAddresses(
  view: View,
  task: Task,
  node: ClusterNode,
  network: Network,
  holders: readonly Task[],
): boolean {
  const isOn = (list: readonly { NetworkID: string }[] = []) =>
    list.some(({ NetworkID }) => NetworkID === network.ID);
  const tasks = holders.filter((one) => isOn(one.NetworksAttachments));
  const nodes = new Set([node.ID, ...tasks.map(({ NodeID }) => NodeID)]);
  const services = view
    .list('service')
    .filter(
      ({ ID, Spec, Endpoint }) =>
        isOn(Endpoint.VirtualIPs) || (ID === task.ServiceID && Spec.EndpointSpec?.Mode !== 'dnsrr'),
    );
  const prefixBits = Number(network.IPAMOptions.Configs[0]!.Subnet!.split('/')[1]);
  // The subnet's own address, the gateway and the broadcast address are never assigned.
  return 1 + tasks.length + nodes.size + services.length <= 2 ** (32 - prefixBits) - 3;
}
