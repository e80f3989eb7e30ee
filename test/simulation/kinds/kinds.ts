/**
 * Drives the runs that test jobs, schedules and scaling. It simulates the tasks' load, and checks the invariants at every entry and every 250 ms. At the
 * end it checks that the services have reached their desired state.
 */

import { buildServiceStatus } from '../../../manager/api/http/object-responses.ts';
import { slotKey } from '../../../manager/model/tables.ts';
import type { Store } from '../../../manager/store/store.ts';
import { taskIdLabel } from '../../../proto/objects/container-labels.ts';
import type { Service, Task } from '../../../proto/objects/objects.ts';
import { isActive, isTerminal } from '../../../proto/objects/task-state.ts';
import { cronOptions } from '../../../proto/options/service-options.ts';
import type { ClusterView } from '../cluster/cluster-view.ts';
import type { Machine } from '../cluster/machine.ts';
import { short } from '../invariants/invariants.ts';
import type { AppliedEvent, InvariantContext } from './invariant-context.ts';
import { JobInvariants } from './jobs.ts';
import { Load } from './load.ts';
import { isScaledTo, ScalingInvariants } from './scaling.ts';
import { ScheduleInvariants } from './schedules.ts';
import { periodMsOf } from './specs.ts';

const checkEveryMs = 250;

/** A period during which the leader stayed the same, its clock did not jump, and it could commit entries. */
interface Steady {
  readonly leads: string;
  readonly commitIndex: number;
  readonly sinceMs: number;
}

export class Kinds {
  readonly load: Load;
  readonly #cluster: ClusterView;
  readonly #jobs: JobInvariants;
  readonly #schedules: ScheduleInvariants;
  readonly #scaling: ScalingInvariants;
  #steady: Steady = { leads: '', commitIndex: 0, sinceMs: 0 };
  #isSkewed = false;
  #leaders = 0;
  /** Coverage counters for completed tasks, scheduled runs and changes by autoscaling. */
  readonly counts = { completions: 0, runs: 0, changes: 0 };

  constructor(cluster: ClusterView) {
    this.#cluster = cluster;
    this.load = new Load(cluster);
    const context: InvariantContext = {
      violate: (invariant, what) => cluster.invariants.violate(invariant, what),
      nowMs: () => cluster.clock.monotonicMs(),
      leaders: () => this.#leaders,
      isSkewed: () => this.#isSkewed,
    };
    this.#jobs = new JobInvariants(context);
    this.#schedules = new ScheduleInvariants(context);
    this.#scaling = new ScalingInvariants(context);
  }

  start(): void {
    this.load.start();
    this.#checkSoon();
  }

  onEvent(happening: AppliedEvent): void {
    this.#count(happening);
    this.#jobs.onEvent(happening);
    this.#schedules.onEvent(happening);
    this.#scaling.onEvent(happening);
  }

  started(machine: Machine, id: string): void {
    const labels = machine.engine.requests().get(id)?.labels ?? {};
    this.#jobs.started(labels[taskIdLabel] ?? '');
    this.load.mayFail(machine, id, labels);
  }

  /** Called when the leader changes. */
  onLeader(): void {
    this.#leaders += 1;
  }

  /** Called when entries were lost. */
  forget(): void {
    this.#jobs.forget();
  }

  #count({ event }: AppliedEvent): void {
    if (event.op !== 'update') return;
    if (event.kind === 'task' && event.object.JobIteration && event.object.Status.State === 'complete')
      if (event.previous?.Status.State !== 'complete') this.counts.completions += 1;
    if (event.kind !== 'service') return;
    const [before, after] = [event.previous?.Private, event.object.Private];
    if (before?.Cron?.NextAt !== after.Cron?.NextAt) this.counts.runs += 1;
    if (before?.Autoscale?.ChangedAt !== after.Autoscale?.ChangedAt) this.counts.changes += 1;
  }

  // ------------------------------------------------------------ at any moment

  #checkSoon(): void {
    this.#cluster.clock.after(checkEveryMs, () => {
      this.#check();
      this.#checkSoon();
    });
  }

  #check(): void {
    this.#isSkewed ||= this.#cluster.machines.some(({ skewMs }) => skewMs !== 0);
    const leader = this.#cluster.leader();
    if (leader === undefined) {
      this.#steady = { leads: '', commitIndex: 0, sinceMs: 0 };
      return;
    }
    const nowMs = this.#cluster.clock.monotonicMs();
    const { term, commitIndex, lastIndex } = leader.manager.raft.status();
    const { skewMs } = this.#cluster.machine(leader.machine);
    const leads = `${leader.machine} in term ${term}, off by ${skewMs} ms`;
    const isStalled = lastIndex > commitIndex && commitIndex === this.#steady.commitIndex;
    const isSame = leads === this.#steady.leads && !isStalled && leader.process.isRunning;
    this.#steady = { leads, commitIndex, sinceMs: isSame ? this.#steady.sinceMs : nowMs };
    const steadyMs = nowMs - this.#steady.sinceMs;
    const { store } = leader.manager;
    this.#schedules.check(store, leader.process.now(), steadyMs);
    this.#scaling.check(store, steadyMs);
  }

  // ------------------------------------------------------------ in the end

  /** Lists how a job or an autoscaled service differs from its desired state. Returns undefined for other services. */
  differences(store: Store, service: Service): string[] | undefined {
    const { Mode, Name } = service.Spec;
    if (Mode.ReplicatedJob || Mode.GlobalJob) return this.#ofJob(store, service);
    const work = this.load.workOf(service);
    if (isScaledTo(service, work)) return undefined;
    const why = service.Private.Autoscale?.Reason ?? 'nothing is said';
    return [`${Name} has ${Mode.Replicated?.Replicas} tasks for the work of ${work}: ${why}`];
  }

  #ofJob(store: Store, service: Service): string[] {
    const { Mode, Name } = service.Spec;
    const iteration = service.JobStatus?.JobIteration.Index;
    const runs = service.Private.Cron?.Runs ?? [];
    const options = cronOptions(service.Spec.Labels);
    if (periodMsOf(options?.schedule) !== undefined) return [`${Name} runs every now and then`];
    if (runs.some(({ Outcome }) => Outcome === 'running')) return [`${Name} has a run that is not over`];
    if (options && runs.length === 0 && iteration === 0) return [];
    const tasks = store.find('task', 'service', service.ID);
    const busy = tasks.filter((task) => isActive(task) && !isTerminal(task.Status.State));
    if (busy.length > 0) return [`${Name} is at work still`];
    const complete = tasks.filter(
      (task) => task.JobIteration?.Index === iteration && task.Status.State === 'complete',
    );
    const slots = new Set(complete.map((task) => slotKey(task)));
    const { MaxConcurrent = 1, TotalCompletions = MaxConcurrent } = Mode.ReplicatedJob ?? {};
    const wanted: Pick<Task, 'Slot' | 'NodeID'>[] = Mode.GlobalJob
      ? store.list('node').map(({ ID }) => ({ NodeID: ID }))
      : Array.from({ length: TotalCompletions }, (_, Slot) => ({ Slot }));
    const missing = wanted.filter(
      (slot) =>
        !slots.has(slotKey({ ServiceID: service.ID, ...slot })) &&
        !this.#jobs.mayBeGivenUp(store, service, slot),
    );
    const { CompletedTasks } = buildServiceStatus(store, service);
    return [
      ...missing.map(({ Slot, NodeID }) => `${Name} has not completed ${Slot ?? short(NodeID ?? '')}`),
      ...(CompletedTasks === slots.size
        ? []
        : [`${Name} counts ${CompletedTasks} completions of ${slots.size}`]),
    ];
  }
}
