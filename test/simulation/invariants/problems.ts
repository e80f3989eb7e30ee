/**
 * Checks the leader's list of problems. The list must contain every service that has lacked replicas for 30 s, and must be empty when the cluster is
 * healthy. This file evaluates both conditions itself, without the product's code.
 */
import type { View } from '../../../manager/model/view.ts';
import type { Problem } from '../../../proto/api/problems.ts';
import type { Service, Task } from '../../../proto/objects/objects.ts';
import type { SimulatedCluster } from '../cluster/cluster.ts';

const checkEveryMs = 500;
const keptFailures = 20;
const listedAfterMs = 30_000;
/** A crash loop stays listed until a task has run for twice as long as the previous task, plus this margin. */
const loopEndMs = 11_000;

export class Problems {
  readonly #cluster: SimulatedCluster;
  /** When each service in the watched store began to lack replicas. */
  readonly #belowSince = new Map<string, number>();
  #watched: View | undefined;
  #stopWatching = (): void => {};
  /** How many checks found a service that lacked replicas, and how many found a healthy cluster. */
  readonly counts = { lacking: 0, healthy: 0 };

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

  /** Waits long enough for services that still lack replicas at the end to appear in the list. */
  async finish(): Promise<void> {
    this.#check();
    if (this.#belowSince.size === 0) return;
    const firstMs = Math.min(...this.#belowSince.values());
    await this.#cluster.pass(
      Math.max(0, firstMs + listedAfterMs + checkEveryMs - this.#cluster.clock.monotonicMs()),
    );
  }

  #check(): void {
    const leader = this.#cluster.leader();
    if (!leader?.process.isRunning) return;
    const { store, problems } = leader.manager;
    if (store !== this.#watched) {
      this.#stopWatching();
      this.#belowSince.clear();
      this.#watched = store;
      // Watch every commit, because a service may briefly have all its replicas between two checks.
      this.#stopWatching = store.onCommit(() => this.#forgetComplete(store));
    }
    const nowMs = this.#cluster.clock.monotonicMs();
    for (const service of store.list('service'))
      if (isBelow(store, service) && !this.#belowSince.has(service.ID))
        this.#belowSince.set(service.ID, nowMs);
    // These kinds tell of the past, so they neither explain missing replicas nor contradict a healthy cluster.
    const listed = problems
      .list()
      .filter(({ Kind }) => Kind !== 'out-of-memory' && Kind !== 'repeated-failures');
    for (const [id, sinceMs] of this.#belowSince) {
      if (nowMs - sinceMs < listedAfterMs) continue;
      this.counts.lacking += 1;
      if (!listed.some((problem) => problem.Object.ID === id && problem.Kind !== 'configuration'))
        this.#violate(
          `service ${id} has been below its replicas for ${Math.round(nowMs - sinceMs)} ms`,
          listed,
        );
    }
    this.#checkFailures(store);
    if (!isHealthy(store, leader.process.now())) return;
    this.counts.healthy += 1;
    // Configuration problems are expected, because a run may have any number of managers, and its mounts may spread data over nodes.
    if (listed.some(({ Kind }) => Kind !== 'configuration')) this.#violate('the cluster is healthy', listed);
  }

  #checkFailures(store: View): void {
    for (const [id, failures] of Map.groupBy(store.list('failure'), ({ ServiceID }) => ServiceID)) {
      const numbers = failures.map((failure) => failure.Number);
      const isRising = numbers.every((number, at) => number > (numbers[at - 1] ?? 0));
      if (numbers.length > keptFailures || !isRising || !failures.some(({ IsFirst }) => IsFirst))
        this.#cluster.invariants.violate('failures-kept', `service ${id} has the failures ${numbers}`);
    }
  }

  #forgetComplete(store: View): void {
    for (const id of this.#belowSince.keys()) {
      const service = store.get('service', id as Service['ID']);
      if (!service || !isBelow(store, service)) this.#belowSince.delete(id);
    }
  }

  #violate(state: string, listed: readonly Problem[]): void {
    const causes = listed.map(({ Object: { Name }, Cause }) => `${Name}: ${Cause}`).join('; ') || 'nothing';
    this.#cluster.invariants.violate('problems-listed', `${state}, and the list of problems has: ${causes}`);
  }
}

function isRunning(store: View, { Status, NodeID }: Task): boolean {
  return Status.State === 'running' && store.get('node', NodeID)?.Status.State !== 'down';
}

/** Whether the service lacks replicas, counted as in `service ls`. */
function isBelow(store: View, { ID, IsStopped, Spec: { Mode } }: Service): boolean {
  if (IsStopped || (!Mode.Replicated && !Mode.Global)) return false;
  const tasks = store.find('task', 'service', ID);
  const wanted = tasks.filter(({ DesiredState }) => DesiredState === 'running' || DesiredState === 'ready');
  const replicas = Mode.Replicated?.Replicas ?? new Set(wanted.map(({ NodeID }) => NodeID)).size;
  return tasks.filter((task) => isRunning(store, task)).length < replicas;
}

function isHealthy(store: View, now: number): boolean {
  const nodesAreWell = store
    .list('node')
    .every(({ Spec, Status, ManagerStatus, Private, ClockAheadMs, Problems }) => {
      const isReachable = ManagerStatus ? ManagerStatus.Reachability === 'reachable' : Spec.Role === 'worker';
      const hasFault =
        Private.EngineDownSince !== undefined || ClockAheadMs !== undefined || Problems?.length;
      return Status.State === 'ready' && isReachable && !hasFault;
    });
  // Volumes and jobs have invariants of their own.
  if (!nodesAreWell || store.count('volume') > 0) return false;
  return store.list('service').every((service) => {
    const { ID, Spec, UpdateStatus, JobStatus } = service;
    const wasRolledBackByUser = UpdateStatus?.State === 'rollback_completed' && service.PreviousSpec;
    if (JobStatus || (UpdateStatus && UpdateStatus.State !== 'completed' && !wasRolledBackByUser))
      return false;
    const tasks = store.find('task', 'service', ID).filter(({ DesiredState }) => DesiredState !== 'remove');
    const slots = new Set(tasks.map(({ Slot, NodeID }) => Slot ?? NodeID));
    const steady = tasks.filter((task) => task.DesiredState === 'running' && isSteady(store, task, now));
    const isWaiting = tasks.some((task) => task.DesiredState !== 'shutdown' && !steady.includes(task));
    return !isWaiting && steady.length >= (Spec.Mode.Replicated?.Replicas ?? slots.size);
  });
}

function isSteady(store: View, task: Task, now: number): boolean {
  const { RunningSince = now, Failures } = task.Private;
  const provenMs = Failures ? 2 * Failures.Last.RanMs + loopEndMs : 0;
  return isRunning(store, task) && now - RunningSince >= provenMs;
}
