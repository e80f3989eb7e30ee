/**
 * Jobs: services whose tasks run to completion. A replicated job has as many slots as completions, numbered from 0 as
 * Docker's clients expect, with at most MaxConcurrent tasks at a time. A global job has one slot on each eligible
 * node. Each change of the service starts a new iteration (model/services/service-changes.ts), which runs the job
 * again. Remaining tasks of earlier iterations are stopped and removed; completed ones stay in the history.
 *
 * A slot is complete when one of its tasks has completed. A failed task is restarted according to the restart policy,
 * where `any` means `on-failure`, because a successful job is not run again. When the policy allows no further
 * attempt, the slot has failed until the next iteration, and the other slots continue. A run that was ended early
 * gets no further tasks (run-limits.ts).
 *
 * A key is a service or, when only one slot is affected, its slot (as slotKey of model/tables.ts).
 */

import type { Service, Task } from '../../proto/objects/objects.ts';
import { currentTask, isActive, isLive, isTerminal } from '../../proto/objects/task-state.ts';
import { maxReplicasOf } from '../../proto/options/cluster-settings.ts';
import { cronOptions } from '../../proto/options/service-options.ts';
import type { Change } from '../model/change.ts';
import {
  earlier,
  nothing,
  type Reconciler,
  type Reconciliation,
  reconciliation,
} from '../model/reconciler-interface.ts';
import { finishesOnDrain } from '../model/services/drained-jobs.ts';
import { earlyEndOf } from '../model/services/ended-runs.ts';
import { endedByItself } from '../model/services/failures.ts';
import { modeName, slotKey } from '../model/tables.ts';
import type { View } from '../model/view.ts';
import { inBatches, type Step } from './batching.ts';
import { type EventOf, serviceReconciler, slotsByNode } from './service-reconciler.ts';
import { lossReason } from './slot/disruption.ts';
import { ineligibility, removeTask, type ServiceContext, stopTask } from './slot/service-context.ts';
import { isOfIteration, type Slot } from './slot/slot.ts';
import { fillSlot, repairSlot } from './slot/slot-repair.ts';

type JobMode = 'ReplicatedJob' | 'GlobalJob';

export const replicatedJobs: Reconciler = jobReconciler('replicated jobs', 'ReplicatedJob', reconcileSlots);
export const globalJobs: Reconciler = jobReconciler('global jobs', 'GlobalJob', reconcileNodes);

function jobReconciler(
  name: string,
  mode: JobMode,
  reconcileService: (context: ServiceContext) => Reconciliation,
): Reconciler {
  return serviceReconciler(name, mode, {
    keyForTask,
    keysForNode: (event, view) => keysForNode(event, view, mode),
    reconcile(context, key) {
      const { view, service } = context;
      if (earlyEndOf(service) || waitsForSchedule(context)) return nothing;
      if (key === service.ID) return reconcileService(context);
      const slot = slotOf(relevantTasks(service, view.find('task', 'slot', key)), key);
      const { changes, wakeAt } = repairJobSlot(context, slot);
      return reconciliation(changes, wakeAt);
    },
  });
}

/** Whether a job with a schedule has not reached its next run yet. */
function waitsForSchedule({ view, service }: ServiceContext): boolean {
  const { ID, Spec, JobStatus, Private } = service;
  if (cronOptions(Spec.Labels) === undefined) return false;
  if (Private.Cron?.Runs.some((run) => run.Iteration === JobStatus?.JobIteration.Index)) return false;
  // A node that was offline catches up on the last run, even when that run is no longer in the history.
  return !(
    Spec.Mode.GlobalJob && view.find('task', 'service', ID).some((task) => isOfIteration(service, task))
  );
}

/** Returns the tasks that count for the current iteration. When runs may overlap, the tasks of earlier runs are ignored. */
function relevantTasks(service: Service, tasks: readonly Task[]): readonly Task[] {
  const options = cronOptions(service.Spec.Labels);
  return options?.overlap === 'allow' ? tasks.filter((task) => isOfIteration(service, task)) : tasks;
}

/** When runs may overlap, tasks of earlier runs are allowed to finish, unless they have not started yet or their node is lost. */
function endEarlierRuns(context: ServiceContext): Change[] {
  const { view, service } = context;
  if (cronOptions(service.Spec.Labels)?.overlap !== 'allow') return [];
  return view
    .find('task', 'service', service.ID)
    .filter((task) => !isOfIteration(service, task) && isLive(task))
    .flatMap((task) => {
      if (task.DesiredState === 'ready') return [removeTask(task, 'the next run of the job has started')];
      const loss = lossReason(context, task);
      return loss === undefined ? [] : [stopTask(context, task, loss)];
    });
}

/** The outcome of the present iteration. It has ended when every slot is complete or has failed. */
export function outcomeOfIteration(context: ServiceContext): 'running' | 'complete' | 'failed' {
  const { view, service } = context;
  const isGlobal = modeName(service.Spec.Mode) === 'GlobalJob';
  const { slots, completions } = goalOf(context);
  const places: Slot['place'][] = isGlobal
    ? view
        .list('node')
        .filter((node) => !ineligibility(context, node.ID))
        .map((node) => ({ NodeID: node.ID }))
    : Array.from({ length: slots }, (_, Slot) => ({ Slot }));
  const states = places.map((place) => {
    const key = slotKey({ ServiceID: service.ID, ...place });
    const tasks = relevantTasks(service, view.find('task', 'slot', key));
    return tasks.length === 0 ? 'open' : repairJobSlot(context, { key, place, tasks }).state;
  });
  if (view.find('task', 'service', service.ID).some((task) => finishesRun(context, task))) return 'running';
  const isPart = !isGlobal && slots < completions;
  if (isPart || states.some((state) => state === 'live' || state === 'open')) return 'running';
  return states.includes('given-up') ? 'failed' : 'complete';
}

/** A task that ended or was removed may allow another slot to start. */
function keyForTask({ op, object }: EventOf<'task'>): string {
  return op === 'remove' || isTerminal(object.Status.State) ? object.ServiceID : slotKey(object);
}

function keysForNode(event: EventOf<'node'>, view: View, mode: JobMode): readonly string[] {
  if (mode === 'GlobalJob') return view.find('service', 'mode', mode).map((service) => service.ID);
  return [...new Set(view.find('task', 'node', event.object.ID).map((task) => task.ServiceID))];
}

function slotOf(tasks: readonly Task[], key: string): Slot {
  const first = tasks[0];
  const place = first?.Slot === undefined ? { NodeID: first?.NodeID } : { Slot: first.Slot };
  return { key, place: place as Slot['place'], tasks };
}

// ---------------------------------------------------------------- one slot

interface JobSlot {
  readonly changes: readonly Change[];
  readonly wakeAt: number | undefined;
  /**
   * - complete: a task of the slot has completed
   * - live: a task of the slot runs or will run
   * - given-up: the slot's tasks failed, and the restart policy allows no further attempt
   * - open: the slot has had no task in this iteration, or lost its task
   */
  readonly state: 'complete' | 'live' | 'given-up' | 'open';
}

function repairJobSlot(context: ServiceContext, slot: Slot): JobSlot {
  const { service } = context;
  const current = slot.tasks.filter((task) => isOfIteration(service, task));
  const leftovers = slot.tasks
    .filter((task) => !isOfIteration(service, task) && isLive(task))
    .map((task) => removeTask(task, 'the job is run again'));
  if (current.some((task) => task.Status.State === 'complete')) {
    const surplus = current.filter((task) => isActive(task) && task.Status.State !== 'complete');
    return {
      changes: [...leftovers, ...surplus.map((task) => stopTask(context, task, 'its slot is complete'))],
      wakeAt: undefined,
      state: 'complete',
    };
  }
  const plan = repairSlot(context, withoutEarlierIterations(context, slot));
  const last = currentTask(current);
  const hasFailed = plan.state === 'finished' && last !== undefined && endedByItself(last);
  const state = plan.state === 'live' ? 'live' : hasFailed ? 'given-up' : 'open';
  return { changes: [...leftovers, ...plan.changes], wakeAt: plan.wakeAt, state };
}

/** Tasks of earlier iterations matter only until they have stopped. */
function withoutEarlierIterations({ service }: ServiceContext, slot: Slot): Slot {
  const retired = (task: Task): Task => ({ ...task, DesiredState: 'remove' });
  return { ...slot, tasks: slot.tasks.map((task) => (isOfIteration(service, task) ? task : retired(task))) };
}

/** Creates a slot's first task of an iteration. The task waits for tasks of earlier iterations that are still stopping. */
function startSlot(context: ServiceContext, slot: Slot): Change {
  const creation = fillSlot(context, withoutEarlierIterations(context, slot));
  const { Private, JobStatus } = context.service;
  if (
    Private.SkippedRun !== JobStatus!.JobIteration.Index ||
    creation.kind !== 'task' ||
    creation.op !== 'create'
  )
    return creation;
  // With a completed task, dependencies and clients need no rule for a run that was skipped.
  const Status = {
    ...creation.object.Status,
    State: 'complete',
    Message: 'skipped by a rollback',
    IsSkipped: true,
  } as const;
  return { ...creation, object: { ...creation.object, Status, DesiredState: 'complete' } };
}

// ---------------------------------------------------------------- replicated jobs

/**
 * Returns how many completions a replicated job needs and how many tasks may run at once; the default is 1. `slots` is capped at the cluster's replica
 * limit, so a job that needs more completions than the limit never finishes.
 */
function goalOf({ view, service }: Pick<ServiceContext, 'view' | 'service'>) {
  const { MaxConcurrent = 1, TotalCompletions = MaxConcurrent } = service.Spec.Mode.ReplicatedJob ?? {};
  const slots = Math.min(TotalCompletions, maxReplicasOf(view.cluster()?.Spec));
  return { completions: TotalCompletions, slots, concurrent: MaxConcurrent };
}

function reconcileSlots(context: ServiceContext): Reconciliation {
  const { view, service } = context;
  const { completions, slots, concurrent } = goalOf(context);
  const all = relevantTasks(service, view.find('task', 'service', service.ID));
  const bySlot = Map.groupBy(all, (task) => task.Slot ?? 0);
  const changes = endEarlierRuns(context);
  let wakeAt: number | undefined;
  let live = 0;
  const open: Slot[] = [];
  for (let number = 0; number < slots; number += 1) {
    const tasks = bySlot.get(number) ?? [];
    // Skips empty slots once there are enough open slots for the concurrency limit.
    if (tasks.length === 0 && open.length >= concurrent) continue;
    const slot: Slot = { key: `${service.ID}/${number}`, place: { Slot: number }, tasks };
    bySlot.delete(number);
    const repaired = tasks.length === 0 ? undefined : repairJobSlot(context, slot);
    for (const change of repaired?.changes ?? []) changes.push(change);
    wakeAt = earlier(wakeAt, repaired?.wakeAt);
    if (repaired?.state === 'live') live += 1;
    if (repaired === undefined || repaired.state === 'open') open.push(slot);
  }
  for (const task of [...bySlot.values()].flat()) {
    if ((task.Slot ?? 0) < completions) continue;
    if (isLive(task)) changes.push(removeTask(task, 'the job needs fewer completions'));
  }
  const available = Math.max(0, concurrent - live);
  const steps = open.slice(0, available).map(
    (slot): Step =>
      (present) => [startSlot(present, slot)],
  );
  return inBatches(context, reconciliation(changes, wakeAt), steps.values());
}

// ---------------------------------------------------------------- global jobs

function reconcileNodes(context: ServiceContext): Reconciliation {
  const { view, service } = context;
  const slots = slotsByNode(context, relevantTasks(service, view.find('task', 'service', service.ID)));
  const ended = endEarlierRuns(context);
  const plans = slots.map((slot) => reconcileNode(context, slot));
  const wakeAt = plans.map((plan) => plan.wakeAt).reduce(earlier, undefined);
  return reconciliation([...ended, ...plans.flatMap((plan) => plan.changes)], wakeAt);
}

function finishesRun({ view, service }: ServiceContext, task: Task): boolean {
  return isOfIteration(service, task) && finishesOnDrain(view, task);
}

function reconcileNode(context: ServiceContext, slot: Slot): Pick<JobSlot, 'changes' | 'wakeAt'> {
  const nodeId = slot.place.NodeID!;
  const problem = ineligibility(context, nodeId);
  if (problem !== undefined) {
    const remaining = slot.tasks.filter((task) => isLive(task) && !finishesRun(context, task));
    return { changes: remaining.map((task) => stopTask(context, task, problem)), wakeAt: undefined };
  }
  const repaired = repairJobSlot(context, slot);
  const node = context.view.get('node', nodeId);
  const mayStart = node?.Spec.Availability === 'active' && node.Status.State === 'ready';
  if (repaired.state !== 'open' || !mayStart) return repaired;
  return { changes: [...repaired.changes, startSlot(context, slot)], wakeAt: repaired.wakeAt };
}
