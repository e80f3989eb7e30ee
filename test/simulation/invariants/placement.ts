/**
 * Checks that a cluster with a quorum schedules tasks. A client creates a service with one task, and creates the next service as soon as that task has a
 * node. Each task must get its node within a time limit. The limit applies only while a majority of the managers run without delays, can reach each
 * other, and can reach a node that accepts tasks.
 */
import type { SimulatedCluster } from '../cluster/cluster.ts';
import type { Machine } from '../cluster/machine.ts';
import { askForService, probePrefix } from '../events/own-services.ts';

const checkEveryMs = 100;
const askEveryMs = 2_000;
const restMs = 1_000;
/** This limit allows for elections, restarts and a leader that is half a second late at each step. */
const boundMs = 30_000;
/** A process that lags by more than this does not count as running. */
const lateMs = 1_000;

export class Placement {
  readonly #cluster: SimulatedCluster;
  #isOver = false;
  #count = 0;
  #isPlaced = true;
  #askAtMs = 0;
  /** The time at which the task began to wait in a cluster with a quorum. */
  #sinceMs = 0;
  /** The number of tasks that got a node, and the longest wait. */
  readonly counts = { placed: 0, longestMs: 0 };

  constructor(cluster: SimulatedCluster) {
    this.#cluster = cluster;
  }

  /** Creates one service after the other until stop() is called. */
  start(): void {
    this.#cluster.clock.after(checkEveryMs, () => {
      if (this.#isOver) return;
      this.#check();
      this.start();
    });
  }

  stop(): void {
    this.#isOver = true;
  }

  /** Creates one more service, and waits until its task has a node. */
  async once(): Promise<void> {
    this.#isOver = false;
    this.#next();
    this.start();
    await this.#cluster.passUntil(() => this.#isPlaced, 2 * boundMs);
    this.stop();
  }

  #next(): void {
    this.#count += 1;
    this.#isPlaced = false;
    this.#sinceMs = this.#cluster.clock.monotonicMs();
    this.#askAtMs = this.#sinceMs;
  }

  #check(): void {
    const nowMs = this.#cluster.clock.monotonicMs();
    if (this.#isPlaced) {
      if (nowMs >= this.#askAtMs) this.#next();
      return;
    }
    const name = `${probePrefix}${this.#count}`;
    if (this.#hasNode(name)) {
      this.#isPlaced = true;
      this.#askAtMs = nowMs + restMs;
      this.counts.placed += 1;
      this.counts.longestMs = Math.max(this.counts.longestMs, nowMs - this.#sinceMs);
      return;
    }
    if (!hasQuorum(this.#cluster)) this.#sinceMs = nowMs;
    if (nowMs - this.#sinceMs > boundMs)
      this.#cluster.invariants.violate(
        'places-in-time',
        `service ${name} has had no task on a node for ${boundMs / 1000} s, with a quorum all along`,
      );
    if (nowMs >= this.#askAtMs) this.#ask(name);
  }

  #hasNode(name: string): boolean {
    const store = this.#cluster.leader()?.manager.store;
    const [service] = store?.find('service', 'name', name) ?? [];
    return service !== undefined && store!.find('task', 'service', service.ID).some(({ NodeID }) => NodeID);
  }

  /** Asks the managers in turn, because some may not respond. */
  #ask(name: string): void {
    this.#askAtMs = this.#cluster.clock.monotonicMs() + askEveryMs;
    const running = this.#cluster.managers();
    const asked = running[Math.floor(this.#askAtMs / askEveryMs) % running.length];
    if (asked === undefined) return;
    const isFormer = (other: string): boolean => other.startsWith(probePrefix) && other !== name;
    void askForService(this.#cluster, this.#cluster.machine(asked.machine), {
      name,
      replicas: 1,
      isFormer,
    }).catch(() => {});
  }
}

/** Whether a majority of the voters are running, can reach each other, and can reach a node that accepts tasks. */
function hasQuorum(cluster: SimulatedCluster): boolean {
  const { network, machines } = cluster;
  const newest = cluster
    .managers()
    .map(({ manager }) => ({ store: manager.store, status: manager.raft.status() }))
    .sort((left, right) => right.status.appliedIndex - left.status.appliedIndex)[0];
  if (newest === undefined || network.weather.lossRate > 0.02) return false;
  const voters = newest.status.members.filter((member) => !member.isLearner);
  const well = voters.flatMap(({ nodeId }) => {
    const machine = cluster.machineOfNode(nodeId);
    return machine && isManagerWell(machine) ? [machine] : [];
  });
  const isOpen = (one: Machine, other: Machine): boolean =>
    !network.isUnsettled(one.name, other.name) && !network.isUnsettled(other.name, one.name);
  const connected = well.filter((one) => well.every((other) => isOpen(one, other)));
  const isTaking = (machine: Machine): boolean =>
    machine.agent?.process.isLateBy(lateMs) === false &&
    machine.refusal === undefined &&
    machine.removalReason() === undefined &&
    newest.store.get('node', machine.nodeId)?.Spec.Availability === 'active' &&
    connected.every((manager) => isOpen(manager, machine));
  return connected.length > voters.length / 2 && machines.some(isTaking);
}

function isManagerWell({ manager, disk }: Machine): boolean {
  return manager?.process.isLateBy(lateMs) === false && !disk.isSlow && !disk.isLimited;
}
