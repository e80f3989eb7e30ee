/**
 * Runs the leader's reconcilers on a temporary view of the store in which one node is down. It stands in for the clock and for the agents of the other
 * nodes, and decides nothing about tasks or volumes itself.
 */

import type { NewId, NodeId, ServiceId, TaskId } from '../../proto/objects/ids.ts';
import type { ClusterNode, Task, Volume } from '../../proto/objects/objects.ts';
import { type MirrorStatus, membersOf } from '../../proto/objects/pair.ts';
import { compareTaskStates, isActive, isAssigned, isTerminal } from '../../proto/objects/task-state.ts';
import { allocate, networkReconciler } from '../allocator/allocator.ts';
import { WakeQueue } from '../leader/wake-queue.ts';
import type { Change } from '../model/change.ts';
import type { Reconciliation } from '../model/reconciler-interface.ts';
import type { View } from '../model/view.ts';
import { mirrorOn } from '../model/volumes/pairs.ts';
import { isolation } from '../orchestrator/isolation.ts';
import { lostTasks } from '../orchestrator/lost-tasks.ts';
import { serviceReconcilers } from '../orchestrator/orchestrator.ts';
import { schedulerReconciler } from '../scheduler/scheduler.ts';
import { failuresToAvoid } from '../scheduler/spread.ts';
import { SpeculativeView } from '../store/speculative-view.ts';
import { volumeOwnership } from '../volumes/ownership.ts';
import { pairReconciler } from '../volumes/replication/pair-reconciler.ts';
import type { ImageVerdict } from './images.ts';

/** A task whose image is missing is retried without end. The rehearsal follows it over at most this many nodes. */
const mostFailingNodes = 8;
/** Limits a rehearsal whose reconcilers keep waking up, for example for a service that was failing before the loss. */
const mostWakeUps = 1_000;

export interface RehearsalOptions {
  /** The store before the loss. It must not change. */
  readonly before: View;
  readonly lost: ClusterNode;
  readonly now: number;
  readonly newId: NewId;
  readonly imageOf: (view: View, task: Task) => Promise<ImageVerdict>;
  /** Lets the event loop do other work, if that is due. */
  readonly pause: () => Promise<void>;
}

export class Rehearsal {
  readonly view: SpeculativeView;
  /** For each service, the last verdict on its image that users need to know. */
  readonly images = new Map<ServiceId, ImageVerdict>();
  now: number;
  readonly #options: RehearsalOptions;
  /** In the leader's order. Schedules, scaling and rebalancing are left out, because a loss doesn't cause them. */
  readonly #reconcilers = [
    networkReconciler(),
    isolation,
    lostTasks,
    ...serviceReconcilers,
    pairReconciler(),
    volumeOwnership,
    schedulerReconciler(),
  ].map((reconciler) => ({ reconciler, keys: new Set<string>() }));
  readonly #wakeTimes = new WakeQueue();
  readonly #changedTasks = new Set<TaskId>();
  readonly #pairs: readonly Volume[];

  constructor(options: RehearsalOptions) {
    const { before, lost, now } = options;
    this.#options = options;
    this.now = now;
    this.view = new SpeculativeView(before);
    this.#pairs = pairedWith(before, lost.ID);
    const Status = { State: 'down', Addr: lost.Status.Addr } as const;
    if (lost.Status.State !== 'down')
      this.#apply([{ op: 'merge', kind: 'node', id: lost.ID, fields: { Status } }]);
  }

  /** Lets time pass until `isRecovered`, or until the managers have nothing left to try. */
  async run(isRecovered: () => boolean): Promise<void> {
    for (let wakeUps = 0; wakeUps < mostWakeUps; wakeUps += 1) {
      do await this.#reconcile();
      while ((await this.#reportTasks()) || this.#reportMirrors());
      const next = this.#wakeTimes.earliest();
      if (next === undefined || isRecovered()) return;
      this.now = Math.max(this.now, next);
      for (const { reconciler, key } of this.#wakeTimes.takeDue(this.now))
        if (!this.#hasNewSecondary(key)) this.#reconcilers[reconciler]!.keys.add(key);
    }
  }

  /** Whether the key names a volume whose lost copy was replaced. No node fills the new copy here, so the pair would try other nodes without end. */
  #hasNewSecondary(key: string): boolean {
    const original = this.#pairs.find(({ Spec }) => Spec.Name === key);
    const pair = this.view.get('volume', original?.ID)?.Pair;
    return pair !== undefined && !membersOf(pair).includes(this.#options.lost.ID);
  }

  async #reconcile(): Promise<void> {
    const { newId, pause } = this.#options;
    while (this.#reconcilers.some(({ keys }) => keys.size > 0)) {
      for (const [at, { reconciler, keys }] of this.#reconcilers.entries()) {
        const due = [...(reconciler.distinct?.(keys) ?? keys)];
        keys.clear();
        for (const key of due) {
          let batch: Reconciliation | undefined = reconciler.reconcile(this.view, key, this.now, newId);
          for (; batch; batch = batch.rest?.(this.now)) {
            this.#wakeTimes.set(at, key, batch.wakeAt);
            this.#apply(batch.changes);
            await pause();
          }
        }
      }
    }
  }

  /** Returns whether anything has changed. */
  #apply(changes: readonly Change[]): boolean {
    const { view, now } = this;
    if (changes.length === 0) return false;
    const result = view.apply({ now, changes: allocate(view, changes, now) });
    const events = result.ok ? result.events : [];
    for (const event of events) {
      if (event.kind === 'task') this.#changedTasks.add(event.object.ID);
      for (const { reconciler, keys } of this.#reconcilers)
        for (const key of reconciler.keysFor(event, view)) keys.add(key);
    }
    return events.length > 0;
  }

  async #reportTasks(): Promise<boolean> {
    const tasks = [...this.#changedTasks].flatMap((id) => this.view.get('task', id) ?? []);
    this.#changedTasks.clear();
    const states = await Promise.all(tasks.map((task) => this.#nextState(task)));
    const Timestamp = new Date(this.now).toISOString();
    return this.#apply(
      tasks.flatMap(({ ID: id, Status }, at): Change[] => {
        const State = states[at];
        if (!State || compareTaskStates(State, Status.State) <= 0) return [];
        return [{ op: 'merge', kind: 'task', id, fields: { Status: { Timestamp, State, Message: State } } }];
      }),
    );
  }

  /** Returns the state that the task's agent would report. */
  async #nextState(task: Task): Promise<Task['Status']['State'] | undefined> {
    const { view } = this;
    const isUp = view.get('node', task.NodeID)?.Status.State === 'ready';
    if (!isUp || !isAssigned(task) || isTerminal(task.Status.State)) return undefined;
    if (!isActive(task)) return 'shutdown';
    if (compareTaskStates(task.Status.State, 'ready') < 0) {
      const verdict = await this.#options.imageOf(view, task);
      if (verdict.obstacle || verdict.doubt) this.images.set(task.ServiceID, verdict);
      const mostFailures = failuresToAvoid * Math.min(view.count('node') - 1, mostFailingNodes);
      const isRetried = !verdict.isAwaited && (task.Private.Failures?.Count ?? 0) < mostFailures;
      if (verdict.obstacle) return isRetried ? 'rejected' : undefined;
    }
    return task.DesiredState === 'ready' ? 'ready' : 'running';
  }

  /** A mirror that has lost its peer follows each change of its pair. Its disk stays as it is. */
  #reportMirrors(): boolean {
    const { view } = this;
    const reports = this.#pairs.map((original) => {
      const volume = view.get('volume', original.ID);
      const peerId = membersOf(original.Pair!).find((id) => id !== this.#options.lost.ID);
      const [peer, status] = [view.get('node', peerId), volume && mirrorOn(view, peerId, volume)];
      if (!volume?.Pair || !status || peer?.Status.State !== 'ready') return false;
      if (status.Link === 'off' && status.Pair?.Epoch === volume.Pair.Epoch) return false;
      const Role = writesAlone(volume, peer.ID) ? 'serving' : status.Role === 'idle' ? 'idle' : 'frozen';
      const Mirror: MirrorStatus = { ...status, Pair: volume.Pair, Link: 'off', Role };
      const Volumes = peer.Volumes!.map((one) => (one.Name === volume.Spec.Name ? { ...one, Mirror } : one));
      return this.#apply([{ op: 'merge', kind: 'node', id: peer.ID, fields: { Volumes } }]);
    });
    return reports.includes(true);
  }
}

/** Returns the replicated volumes that have a copy on the node. */
export function pairedWith(view: View, nodeId: NodeId): Volume[] {
  return view.find('volume', 'copies', '2').filter(({ Pair }) => Pair && membersOf(Pair).includes(nodeId));
}

/** Whether the node may complete writes without the volume's other copy. */
export function writesAlone({ Pair }: Volume, nodeId: NodeId | undefined): boolean {
  return Pair?.State === 'outdated' && Pair.Primary === nodeId;
}
