/** A small test cluster with a store, reconcilers, a scheduler that chooses the emptiest node, and agents that the test controls. */

import assert from 'node:assert/strict';
import { allocate, networkReconciler } from '../../../../manager/allocator/allocator.ts';
import { WakeQueue } from '../../../../manager/leader/wake-queue.ts';
import type { Change } from '../../../../manager/model/change.ts';
import type { Reconciler, Reconciliation } from '../../../../manager/model/reconciler-interface.ts';
import type { TaskUsage } from '../../../../manager/model/services/autoscaling.ts';
import type { Commit } from '../../../../manager/model/store-event.ts';
import { slotKey } from '../../../../manager/model/tables.ts';
import { autoscaler } from '../../../../manager/orchestrator/autoscale.ts';
import { reconcilers as plain } from '../../../../manager/orchestrator/orchestrator.ts';
import { avoidanceReconciler } from '../../../../manager/scheduler/avoidance.ts';
import { schedulerReconciler } from '../../../../manager/scheduler/scheduler.ts';
import { deploymentOutcomes } from '../../../../manager/stack/outcomes.ts';
import { Store } from '../../../../manager/store/store.ts';
import { declaredVolumes } from '../../../../manager/volumes/declared-volumes.ts';
import { volumeOwnership } from '../../../../manager/volumes/ownership.ts';
import type { NodeId, RevisionId, ServiceId, TaskId } from '../../../../proto/objects/ids.ts';
import type { ClusterNode, Service, ServiceSpec, Task } from '../../../../proto/objects/objects.ts';
import {
  compareTaskStates,
  isActive,
  isTerminal,
  type TaskState,
} from '../../../../proto/objects/task-state.ts';
import { matchesConstraints, parseConstraints } from '../../../../proto/options/placement-constraint.ts';
import { makeCluster, makeNode, makeRevision, makeService } from './objects.ts';

const maximumRounds = 200;

function jobStatus(spec: ServiceSpec, Index: number): Pick<Service, 'JobStatus'> {
  const isJob = spec.Mode.ReplicatedJob !== undefined || spec.Mode.GlobalJob !== undefined;
  return isJob ? { JobStatus: { JobIteration: { Index } } } : {};
}

export class World {
  readonly store = new Store();
  now = Date.UTC(2026, 0, 1);
  /** The number of log entries that the reconcilers have proposed. */
  proposals = 0;
  #index = 0;
  #ids = 0;
  #wakeTimes = new WakeQueue();
  /** The time when the current leader started. */
  #steadySince = this.now;
  /** Tasks' resource usage, as their agents would report it. */
  readonly usage = new Map<string, TaskUsage>();
  readonly #reconcilers = [
    deploymentOutcomes,
    ...plain,
    declaredVolumes,
    volumeOwnership,
    autoscaler((id) => this.usage.get(id)),
  ];
  #dirty: Set<string>[];
  readonly #hasRealScheduler: boolean;

  /** When `hasRealScheduler` is true, the real scheduler and allocator place the tasks. */
  constructor(nodes: number | readonly ClusterNode[] = 3, { hasRealScheduler = false } = {}) {
    this.#hasRealScheduler = hasRealScheduler;
    if (hasRealScheduler)
      this.#reconcilers.push(networkReconciler(), schedulerReconciler(), avoidanceReconciler());
    this.#dirty = this.#reconcilers.map(() => new Set());
    this.store.onCommit((commit) => this.#hear(commit));
    const made =
      typeof nodes === 'number' ? Array.from({ length: nodes }, (_, at) => makeNode(`n${at + 1}`)) : nodes;
    this.apply([
      { op: 'create', kind: 'cluster', object: makeCluster() },
      ...made.map((object): Change => ({ op: 'create', kind: 'node', object })),
    ]);
  }

  #hear(commit: Commit): void {
    if (commit.kind === 'restored') {
      this.newLeader();
      return;
    }
    for (const [at, reconciler] of this.#reconcilers.entries()) {
      for (const event of commit.events) {
        for (const key of reconciler.keysFor(event, this.store)) this.#dirty[at]!.add(key);
      }
    }
  }

  apply(wanted: readonly Change[]): void {
    const changes = this.#hasRealScheduler ? allocate(this.store, wanted, this.now) : wanted;
    this.#index += 1;
    const result = this.store.applyEntry(this.#index, { now: this.now, changes });
    assert.ok(result.ok, result.ok ? '' : result.message);
  }

  newId = <I extends string>(): I => {
    this.#ids += 1;
    return `t${this.#ids}` as I;
  };

  /** Replaces the leader: drops its state in memory and reconciles everything. */
  newLeader(): void {
    this.#wakeTimes = new WakeQueue();
    this.#steadySince = this.now;
    this.#dirty = this.#reconcilers.map((reconciler) => new Set(reconciler.allKeys(this.store)));
  }

  /** Reconciles until nothing is left to do. */
  settle(): this {
    for (let round = 0; round < maximumRounds; round += 1) if (!this.#round()) return this;
    throw new Error(`the reconcilers did not come to rest in ${maximumRounds} rounds`);
  }

  #round(): boolean {
    for (const [at, reconciler] of this.#reconcilers.entries()) {
      const all = this.#dirty[at]!;
      this.#dirty[at] = new Set();
      const changes: Change[] = [];
      for (const key of reconciler.distinct ? [...reconciler.distinct(all)] : all) {
        const wanted = this.#ask(reconciler, key);
        this.#wakeTimes.set(at, key, wanted.wakeAt);
        changes.push(...wanted.changes);
        // The key stays dirty, so that the next reconciliation decides the remaining batches.
        if (wanted.rest) this.#dirty[at]!.add(key);
      }
      if (changes.length === 0) continue;
      this.proposals += 1;
      this.apply(changes);
      return true;
    }
    return false;
  }

  /** Returns the changes that a full reconciliation would still make. The list is empty unless the event-driven reconciliation missed work. */
  unsettled(): Change[] {
    return this.#reconcilers.flatMap((reconciler) =>
      reconciler.allKeys(this.store).flatMap((key) => this.#ask(reconciler, key).changes),
    );
  }

  #ask(reconciler: Reconciler, key: string): Reconciliation {
    return reconciler.reconcile(this.store, key, this.now, this.newId as never, this.#steadySince);
  }

  /** Advances the time, and wakes the reconcilers at the times that they requested. */
  pass(durationMs: number): this {
    const end = this.now + durationMs;
    this.settle();
    for (
      let at = this.#wakeTimes.earliest();
      at !== undefined && at <= end;
      at = this.#wakeTimes.earliest()
    ) {
      this.now = Math.max(this.now, at);
      for (const { reconciler, key } of this.#wakeTimes.takeDue(this.now)) this.#dirty[reconciler]!.add(key);
      this.settle();
    }
    this.now = end;
    return this;
  }

  // ------------------------------------------------------------ what users do

  createService(id: string, spec: ServiceSpec): this {
    this.apply([
      { op: 'create', kind: 'revision', object: makeRevision(id, 1, spec) },
      { op: 'create', kind: 'service', object: makeService(id, spec, jobStatus(spec, 0)) },
    ]);
    return this;
  }

  /** Updates a service as the API does: creates a revision, stores the previous spec, and clears the update status. */
  updateService(id: string, change: (spec: ServiceSpec) => ServiceSpec): this {
    const { UpdateStatus: _, ...service } = this.service(id);
    const number = this.store.find('revision', 'service', id).reduce((max, r) => Math.max(max, r.Number), 0);
    const Spec = change(service.Spec);
    const revision = makeRevision(id, number + 1, Spec);
    this.apply([
      { op: 'create', kind: 'revision', object: revision },
      {
        op: 'update',
        kind: 'service',
        object: {
          ...service,
          Spec,
          PreviousSpec: service.Spec,
          ...jobStatus(Spec, (service.JobStatus?.JobIteration.Index ?? 0) + 1),
          Private: {
            RevisionID: revision.ID,
            PreviousRevisionID: service.Private.RevisionID,
            ...(service.Private.IsDeployedByShoal && { IsDeployedByShoal: true }),
          },
        },
      },
    ]);
    return this;
  }

  rollbackService(id: string): this {
    const { PreviousSpec, ...service } = this.service(id);
    const { PreviousRevisionID } = service.Private;
    if (!PreviousSpec || !PreviousRevisionID) return this;
    const StartedAt = new Date(this.now).toISOString();
    this.apply([
      {
        op: 'update',
        kind: 'service',
        object: {
          ...service,
          Spec: PreviousSpec,
          PreviousSpec: service.Spec,
          Private: { RevisionID: PreviousRevisionID },
          UpdateStatus: { State: 'rollback_started', StartedAt, Message: 'manually requested rollback' },
        },
      },
    ]);
    return this;
  }

  scale(id: string, Replicas: number): this {
    return this.updateService(id, (spec) => ({ ...spec, Mode: { Replicated: { Replicas } } }));
  }

  removeService(id: string): this {
    this.apply([{ op: 'remove', kind: 'service', id: id as ServiceId }]);
    return this;
  }

  setNode(id: string, over: Parameters<typeof makeNode>[1]): this {
    const node = this.store.get('node', id as NodeId)!;
    const { Spec, Description, Status, Private } = makeNode(id, over);
    const fields: Partial<ClusterNode> = {};
    if (over?.Spec) fields.Spec = { ...node.Spec, ...Spec, ...over.Spec } as ClusterNode['Spec'];
    if (over?.Description) fields.Description = Description;
    if (over?.Status) fields.Status = { ...node.Status, ...Status };
    if (over?.Private) fields.Private = Private;
    this.apply([{ op: 'merge', kind: 'node', id: node.ID, fields }]);
    return this;
  }

  // ------------------------------------------------------------ scheduler and agents

  /** Assigns waiting tasks. */
  schedule(): this {
    if (this.#hasRealScheduler) return this;
    const load = new Map<NodeId, number>();
    for (const task of this.store.list('task')) {
      if (task.NodeID && isActive(task)) load.set(task.NodeID, (load.get(task.NodeID) ?? 0) + 1);
    }
    for (const task of this.store.list('task')) {
      if (task.Status.State !== 'pending' || !isActive(task)) continue;
      const nodes = this.store
        .list('node')
        .filter((node) => node.Status.State === 'ready' && node.Spec.Availability === 'active')
        .filter((node) => matchesConstraints(this.#constraintsOf(task), node))
        .sort((left, right) => (load.get(left.ID) ?? 0) - (load.get(right.ID) ?? 0));
      const NodeID = task.NodeID ?? nodes[0]?.ID;
      if (!NodeID) {
        this.#explain(task, 'no suitable node');
        continue;
      }
      load.set(NodeID, (load.get(NodeID) ?? 0) + 1);
      const Status = { ...task.Status, State: 'assigned' as const, Message: 'assigned' };
      this.apply([{ op: 'merge', kind: 'task', id: task.ID, fields: { NodeID, Status } }]);
    }
    return this;
  }

  #constraintsOf(task: Task) {
    const revision = this.store.get('revision', task.RevisionID as RevisionId);
    return parseConstraints(revision?.Spec.TaskTemplate.Placement?.Constraints);
  }

  #explain(task: Task, Err: string): void {
    if (task.Status.Err === Err) return;
    this.apply([{ op: 'merge', kind: 'task', id: task.ID, fields: { Status: { ...task.Status, Err } } }]);
  }

  report(id: string, State: TaskState): this {
    const task = this.store.get('task', id as TaskId)!;
    const Timestamp = new Date(this.now).toISOString();
    this.apply([
      {
        op: 'merge',
        kind: 'task',
        id: task.ID,
        fields: { Status: { Timestamp, State, Message: State } },
      },
    ]);
    return this;
  }

  /** Rejects an update's task, and then its second try on another node. */
  rejectTwice(id: string): this {
    this.report(id, 'rejected').settle().schedule().settle();
    const second = this.store.list('task').find(({ Private }) => Private.Replaces === id)!;
    return this.report(second.ID, 'rejected');
  }

  /** Returns the tasks that have not reached their desired state and whose agents are connected. */
  workable(): Task[] {
    return this.store.list('task').filter((task) => {
      const node = this.store.get('node', task.NodeID);
      if (node?.Status.State !== 'ready') return false;
      if (compareTaskStates(task.Status.State, 'assigned') < 0 || isTerminal(task.Status.State)) return false;
      if (task.DesiredState === 'ready') return task.Status.State !== 'ready';
      return task.DesiredState !== 'running' || task.Status.State !== 'running';
    });
  }

  /** Moves a task one step towards its desired state, as its agent would. */
  work(task: Task): this {
    if (!isActive(task)) return this.report(task.ID, 'shutdown');
    if (task.DesiredState === 'complete' && task.Status.State === 'running') {
      return this.report(task.ID, 'complete');
    }
    return this.report(
      task.ID,
      compareTaskStates(task.Status.State, 'ready') < 0 && task.DesiredState === 'ready'
        ? 'ready'
        : 'running',
    );
  }

  /** Lets all tasks reach their desired state, until only work that waits for a timer remains. */
  run(): this {
    for (let step = 0; step < 1_000; step += 1) {
      this.settle().schedule().settle();
      const [task] = this.workable();
      if (!task) return this;
      this.work(task);
    }
    throw new Error('the agents did not come to rest');
  }

  /** Like `run`, but also advances the time. */
  runFor(durationMs: number, stepMs = 500): this {
    for (let passed = 0; passed < durationMs; passed += stepMs) this.run().pass(stepMs);
    return this.run();
  }

  // ------------------------------------------------------------ state

  service(id: string): Service {
    return this.store.get('service', id as ServiceId)!;
  }

  task(id: string): Task {
    return this.store.get('task', id as TaskId)!;
  }

  tasks(service: string): Task[] {
    return this.store.find('task', 'service', service);
  }

  active(service: string): Task[] {
    return this.tasks(service).filter(isActive);
  }

  running(service: string): Task[] {
    return this.active(service).filter((task) => task.Status.State === 'running');
  }

  image(task: Task): string {
    const revision = this.store.get('revision', task.RevisionID as RevisionId);
    return revision?.Spec.TaskTemplate.ContainerSpec.Image ?? '';
  }

  /** Returns a service's active tasks, grouped by slot. */
  bySlot(service: string): Map<string, Task[]> {
    const slots = new Map<string, Task[]>();
    for (const task of this.active(service)) {
      slots.set(slotKey(task), [...(slots.get(slotKey(task)) ?? []), task]);
    }
    return slots;
  }
}
