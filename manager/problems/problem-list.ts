/** Keeps the list of problems current on a manager. It examines only the tasks of services that are not settled. */

import type { Problem } from '../../proto/api/problems.ts';
import type { ServiceId } from '../../proto/objects/ids.ts';
import type { ClusterNode } from '../../proto/objects/objects.ts';
import { sameValue } from '../../proto/objects/spec-normalization.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import type { Clock, Log, Timer } from '../../proto/runtime/runtime.ts';
import { runInSlices } from '../event-loop/time-slicing.ts';
import type { Commit, StoreEvent } from '../model/store-event.ts';
import type { View } from '../model/view.ts';
import { problemsOf, type ReplicationProblems, type VolumeAdviser } from './problems.ts';
import { isSettled } from './service-problems.ts';

/** The cached list is reused for this long if there was no commit. */
const reuseMs = 1_000;
const refreshMs = 5_000;
/** The maximum fraction of time to spend on refreshing the list, which matters in very large clusters. */
const refreshShare = 0.002;

export class ProblemList {
  readonly #view: View;
  readonly #clock: Clock;
  readonly #adviser: VolumeAdviser | undefined;
  readonly #ofReplication: ReplicationProblems | undefined;
  /** The services that need examining; undefined means all services. */
  #unsettled: Set<ServiceId> | undefined;
  #last: { readonly problems: readonly Problem[]; readonly index: number; readonly atMs: number } | undefined;
  #timer: Timer | undefined;
  #isStopped = false;

  constructor(view: View, clock: Clock, adviser?: VolumeAdviser, ofReplication?: ReplicationProblems) {
    this.#ofReplication = ofReplication;
    this.#view = view;
    this.#clock = clock;
    this.#adviser = adviser;
  }

  list(): readonly Problem[] {
    const { index } = this.#view;
    const atMs = this.#clock.monotonicMs();
    if (this.#last?.index === index && atMs - this.#last.atMs < reuseMs) return this.#last.problems;
    for (const _step of this.#dropSettled());
    const now = this.#clock.now();
    const services = [...this.#candidates()].flatMap((id) => this.#view.get('service', id) ?? []);
    services.sort((left, right) => left.Spec.Name.localeCompare(right.Spec.Name));
    const problems = problemsOf(
      this.#view,
      now,
      services,
      this.#last?.problems,
      this.#adviser,
      this.#ofReplication,
    );
    this.#last = { problems, index, atMs };
    return problems;
  }

  onCommit(commit: Commit): void {
    if (commit.kind === 'restored') this.#unsettled = undefined;
    else if (this.#unsettled)
      for (const event of commit.events) for (const id of this.#servicesOf(event)) this.#unsettled.add(id);
  }

  /** Refreshes the list periodically even if nobody reads it. The store has no start time for some problems, so they must be observed. */
  keepCurrent(log: Log, waitMs = refreshMs): void {
    this.#timer = this.#clock.after(waitMs, async () => {
      const startMs = this.#clock.monotonicMs();
      try {
        await runInSlices(this.#clock, this.#dropSettled(), () => this.#isStopped);
        if (!this.#isStopped) this.list();
      } catch (error) {
        // All managers have the same state, so an uncaught error here would crash all of them.
        log.error({ error: messageOf(error) }, "can't update the list of problems; trying again");
      }
      if (this.#isStopped) return;
      this.keepCurrent(log, Math.max(refreshMs, (this.#clock.monotonicMs() - startMs) / refreshShare));
    });
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  #servicesOf(event: StoreEvent): ServiceId[] {
    if (event.kind === 'task') return [event.object.ServiceID];
    if (event.kind === 'service') return [event.object.ID];
    if (event.kind !== 'node') return [];
    const { op, object, previous } = event;
    const stateOf = (node: ClusterNode) => [node.Status.State, node.Private.EngineDownSince, node.Spec];
    const isSame = op === 'update' && previous && sameValue(stateOf(object), stateOf(previous));
    return isSame ? [] : this.#view.find('task', 'node', object.ID).map(({ ServiceID }) => ServiceID);
  }

  #candidates(): Set<ServiceId> {
    this.#unsettled ??= new Set(this.#view.list('service').map(({ ID }) => ID));
    return this.#unsettled;
  }

  *#dropSettled(): Generator<void> {
    const candidates = this.#candidates();
    for (const id of [...candidates]) {
      const service = this.#view.get('service', id);
      if (!service || isSettled(this.#view, service, this.#clock.now())) candidates.delete(id);
      yield;
    }
  }
}
