/**
 * Checks that no task or update stays in a state for more than 2 s without a reason that a user can act on. The reasons come from the product
 * (manager/model/task-reason.ts), as in `task why` and in lists. A text that only names the component that must act next does not count as a reason.
 */
import { explainUpdate } from '../../../manager/model/services/update-progress.ts';
import { explain, type Reason } from '../../../manager/model/task-reason.ts';
import type { Task } from '../../../proto/objects/objects.ts';
import type { SimulatedCluster } from '../cluster/cluster.ts';
import type { RunningManager } from '../cluster/manager-directory.ts';
import { short } from './invariants.ts';

const checkEveryMs = 250;
/** The longest time that a state may last without a reason. */
export const unexplainedMs = 2_000;

/** An unexplained state of a task or an update, and the time when it began. */
interface Unexplained {
  readonly where: string;
  readonly sinceMs: number;
}

export class Reasons {
  readonly #cluster: SimulatedCluster;
  #unexplained = new Map<string, Unexplained>();
  /** The leader and its commit index at the last check. */
  #onLeader = '';
  #commitIndex = 0;
  /** Coverage counters: how often a check found a task with a reason, and how often it found a task in transition. */
  readonly counts = { reasons: 0, steps: 0 };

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
    const leader = this.#cluster.leader();
    const canStoreReasons = leader !== undefined && this.#canStoreReasons(leader);
    const before = canStoreReasons ? this.#unexplained : new Map<string, Unexplained>();
    this.#unexplained = new Map();
    if (!leader || !canStoreReasons) return;
    const { store } = leader.manager;
    const now = leader.process.now();
    for (const task of store.list('task')) {
      const reason = explain(store, task, now);
      if (reason.kind === 'step' && reason.by === 'node' && !this.#canReport(task, leader)) continue;
      const where = `${task.Status.State}, to be ${task.DesiredState}`;
      this.#note(`task ${short(task.ID)}`, where, reason, before);
    }
    for (const service of store.list('service')) {
      const where = service.UpdateStatus?.State ?? 'as asked';
      this.#note(`service ${service.Spec.Name}`, where, explainUpdate(store, service, now), before);
    }
  }

  #note(who: string, where: string, reason: Reason, before: ReadonlyMap<string, Unexplained>): void {
    if (reason.kind === 'none') return;
    this.counts[reason.kind === 'cause' ? 'reasons' : 'steps'] += 1;
    if (reason.kind === 'cause') return;
    const nowMs = this.#cluster.clock.monotonicMs();
    const known = before.get(who);
    const sinceMs = known?.where === where ? known.sinceMs : nowMs;
    this.#unexplained.set(who, { where, sinceMs });
    if (nowMs - sinceMs <= unexplainedMs) return;
    const lasted = `${who} has been ${where} for ${Math.round(nowMs - sinceMs)} ms`;
    this.#cluster.invariants.violate('reason-told', `${lasted}, and all that is said is: ${reason.text}`);
  }

  /**
   * Whether the leader is unchanged since the last check, and has been able to store a reason since then. A slow disk rules this out, because each flush
   * takes a second and storing a status report takes several flushes.
   */
  #canStoreReasons({ machine, process, manager }: RunningManager): boolean {
    const { term, commitIndex, lastIndex } = manager.raft.status();
    const leads = `${machine} in term ${term}`;
    const isStalled = lastIndex > commitIndex && commitIndex === this.#commitIndex;
    const isSame = leads === this.#onLeader;
    this.#onLeader = leads;
    this.#commitIndex = commitIndex;
    const { isSlow } = this.#cluster.machine(machine).disk;
    return isSame && !isStalled && !isSlow && process.isRunning;
  }

  /** Whether the task's node can report to the leader. If it can't, the leader can only say that it is waiting for the node. */
  #canReport({ NodeID }: Task, leader: RunningManager): boolean {
    const { network } = this.#cluster;
    const machine = this.#cluster.machineOfNode(NodeID);
    const running = machine?.agent;
    if (!machine || !running?.process.isRunning) return false;
    const { session } = running.agent;
    const { address } = this.#cluster.machine(leader.machine);
    const isUnsettled =
      network.isUnsettled(machine.name, leader.machine) || network.isUnsettled(leader.machine, machine.name);
    return session.kind === 'established' && session.address === address && !isUnsettled;
  }
}
