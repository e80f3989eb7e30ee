/**
 * Rolling updates and rollbacks. All decisions depend only on stored objects, so that a new leader can continue an update. They
 * use which tasks are dirty (dirty-task.ts), which tasks this update created (Private.Cause 'update', with the service's
 * revision, after UpdateStatus.StartedAt), and when those tasks ran and ended.
 *
 * An update tries each slot once, or twice if a node can't start the task (slot/start-failures.ts). The slot is busy until its new task runs or has ended, plus the update's delay.
 * In a careful update (update-style.ts), it is also busy while it has no new task that is ready. At most `Parallelism` slots are busy at a time.
 *
 * A slot whose new task has no suitable node does not hold up other slots, unless the update has already stopped its old task.
 * Such a slot is not busy if it was already waiting before the update. If its old task still serves, it is retried after the
 * other slots.
 */

import type { Service, Task, UpdateState, UpdateStatus } from '../../proto/objects/objects.ts';
import { isPaused, isRollingOut } from '../../proto/objects/service.ts';
import { currentTask, isActive, isAssigned, isStopping } from '../../proto/objects/task-state.ts';
import { formatDurationMs } from '../../proto/syntax/duration.ts';
import { nounWithNames } from '../../proto/syntax/wording.ts';
import { type Change, markTask } from '../model/change.ts';
import { probationMs, progressDeadlineMs } from '../model/judge/judge.ts';
import { stackByLabel } from '../model/kinds/kind.ts';
import { describePortConflict } from '../model/networks/conflicts.ts';
import { earlier, nothing, type Reconciliation, reconciliation } from '../model/reconciler-interface.ts';
import { describeOpened, keptProtection } from '../model/routes/kept-protection.ts';
import { describeRouteConflict } from '../model/routes/route-checks.ts';
import { isBlockedByReplaced } from '../model/services/blocked-replacement.ts';
import { unmetDependencies } from '../model/services/dependencies.ts';
import { begunAtMs, endedByItself, isIntendedExit, runsOf } from '../model/services/failures.ts';
import { firstMissing, referencesOf } from '../model/services/object-references.ts';
import { withCurrentCredentials } from '../model/services/pull-credentials.ts';
import { nextLookMs, readyAtMs } from '../model/services/readiness.ts';
import { withCurrentReplicas } from '../model/services/replica-count.ts';
import {
  buildChangeRecord,
  managersAsAuthor,
  newRevision,
  pauseChange,
  withRecord,
} from '../model/services/service-changes.ts';
import { isAttempt, settledAtMs, updateTimes } from '../model/services/update-progress.ts';
import {
  awaitsReadiness,
  type FailureAction,
  failureActionOf,
  type UpdateOrder,
  updateOrderOf,
} from '../model/services/update-style.ts';
import { beganAt, timestamp } from '../model/stored-time.ts';
import { mayClaim } from '../model/volumes/claims.ts';
import { slotsAtATime } from './batching.ts';
import { createTask, type ServiceContext, stopTask } from './slot/service-context.ts';
import { isServing } from './slot/slot.ts';
import { awaitsStop, type SlotRepair } from './slot/slot-repair.ts';

interface SlotProgress {
  readonly plan: SlotRepair;
  /** Active dirty tasks. */
  readonly outdated: readonly Task[];
  /** Whether the slot still needs a task of the current revision. */
  readonly isDirty: boolean;
  /** Tasks that this update created in the slot. */
  readonly attempts: readonly Task[];
  /** Whether this update has withdrawn a new task that had no suitable node. That task doesn't count as an attempt. */
  readonly isPostponed: boolean;
  /** The time until which the slot is busy; infinite when unknown. */
  readonly busyUntil: number;
  /** The new task for whose readiness a careful update waits. */
  readonly awaited: Task | undefined;
}

/** A service's context, with the settings of its update or rollback. */
interface Rollout extends ServiceContext {
  /** How many slots are updated at a time; Infinity means all at once. */
  readonly parallelism: number;
  readonly delayMs: number;
  readonly monitorMs: number;
  readonly maxFailureRatio: number;
  readonly failureAction: FailureAction;
  readonly order: UpdateOrder;
  /** Whether each new task must be ready before the next old one stops, so that a rollback finds replicas that still serve. */
  readonly isCareful: boolean;
  /** Whether a new task is ready. */
  readonly isProven: boolean;
}

/** Whether a change of `task` may let the service's update go on. */
export function concernsUpdate(service: Service, task: Task): boolean {
  return isRollingOut(service) || service.Private.PausedBy === task.ID;
}

/** Decides the next step of the service's update from the state of its slots. */
export function rollOut(context: ServiceContext, plans: readonly SlotRepair[]): Reconciliation {
  const { service, view } = context;
  if (isPaused(service)) return resume(context);
  const { State = 'updating', Message = '', StartedAt = '' } = service.UpdateStatus ?? {};
  // A start time in the future comes from a clock that was ahead. It must be corrected, or new tasks would not count as part of
  // this update.
  if (isRollingOut(service) && Date.parse(StartedAt) > context.now) {
    return { changes: [setStatus(service, State, Message, { StartedAt: timestamp(context.now) })] };
  }
  // A slot without dirty tasks is the usual case. It is checked first, because large services have many such slots.
  const isCurrent = (plan: SlotRepair) => !plan.slot.tasks.some((task) => context.isDirty(task));
  if (!isRollingOut(service) && plans.every(isCurrent)) return nothing;
  // The slot would look failed and free until the second task is stored.
  if (plans.some(({ isSecondTry }) => isSecondTry)) return nothing;
  const rollout = rolloutOf(context, plans);
  const slots = plans.map((plan) => slotProgress(rollout, plan));
  if (!isRollingOut(service)) return slots.some(needsReplacement) ? begin(context) : nothing;
  const blocked = endBlocked(rollout, slots);
  if (blocked.changes.length > 0) return blocked;
  const failed = failureToActOn(rollout, slots);
  if (failed) return { changes: actOnFailure(rollout, failed) };
  const stalled = pauseStalled(rollout, slots);
  if (stalled.changes.length > 0) return stalled;
  const unmet = slots.some(isUntried) ? unmetDependencies(view, service, 'update') : [];
  const message = unmet[0] ?? updatingMessage;
  // A rollback's message gives the reason for the rollback and must be kept.
  if (State === 'updating' && Message !== message) return { changes: [setStatus(service, State, message)] };
  // A running task is never stopped for a replacement that could not start.
  if (unmet.length > 0) return stalled;
  const postponed = postpone(rollout, slots);
  if (postponed.changes.length > 0) return postponed;
  const next = advance(rollout, slots);
  return reconciliation(
    next.changes,
    [blocked.wakeAt, stalled.wakeAt, postponed.wakeAt].reduce(earlier, next.wakeAt),
  );
}

const updatingMessage = 'update in progress';
/** The scheduler needs this long to notice the room that a stopped task has left. */
const reschedulingMs = 1_000;

function rolloutOf(context: ServiceContext, plans: readonly SlotRepair[]): Rollout {
  const { view, service, now } = context;
  const { config, delayMs, monitorMs } = updateTimes(service);
  const isCareful = awaitsReadiness(service);
  const isReady = (task: Task) =>
    isServing(task) && !context.isDirty(task) && readyAtMs(context, task) <= now;
  return {
    ...context,
    isCareful,
    isProven: isCareful && plans.some(({ slot }) => slot.tasks.some(isReady)),
    parallelism: config.Parallelism > 0 ? config.Parallelism : Number.POSITIVE_INFINITY,
    delayMs,
    monitorMs,
    maxFailureRatio: config.MaxFailureRatio ?? 0,
    failureAction: failureActionOf(service),
    order: updateOrderOf(view, service),
  };
}

// ---------------------------------------------------------------- state of a slot

function slotProgress(context: Rollout, plan: SlotRepair): SlotProgress {
  const { tasks } = plan.slot;
  const active = tasks.filter(isActive);
  const outdated = active.filter((task) => context.isDirty(task));
  // Tasks created before a dirty task belong to an earlier update. Timestamps alone can't show this, because managers' clocks differ.
  const recent = tasks.slice(tasks.findLastIndex((task) => context.isDirty(task)) + 1);
  const created = recent.filter((task) => isAttempt(context.service, task));
  const attempts = created.filter((task) => !task.Private.IsWithdrawn);
  const last = currentTask(tasks);
  const isDirtyAndFinished = plan.state === 'finished' && last !== undefined && context.isDirty(last);
  const isOutdated = active.length === 0 ? isDirtyAndFinished : outdated.length === active.length;
  const isDirty = plan.mayReplace && isOutdated;
  const isUnsettled = active.some(
    (task) =>
      task.Private.Cause === 'update' &&
      settledAtMs(task) === undefined &&
      !outdated.includes(task) &&
      !stillWaits(task),
  );
  const lastSettled = latest(attempts.map(settledAtMs));
  const delayEndsAt = lastSettled === undefined ? 0 : beganAt(lastSettled, context) + context.delayMs;
  // A slot that gets no further task, as on a drained node, can prove nothing.
  const newest = context.isCareful && plan.mayReplace ? recent.at(-1) : undefined;
  // A crash loop soon pushes the attempt out of the slot's history.
  const isTried = attempts.length > 0 || newest?.Private.Failures !== undefined;
  const awaited = newest && isTried && holdsUp(context, newest, recent, outdated) ? newest : undefined;
  return {
    plan,
    outdated,
    isDirty,
    attempts,
    isPostponed: attempts.length < created.length,
    busyUntil: isUnsettled || awaited ? Number.POSITIVE_INFINITY : delayEndsAt,
    awaited,
  };
}

/** Whether a careful update has to wait for the newest of a slot's `recent` tasks. */
function holdsUp(
  context: Rollout,
  newest: Task,
  recent: readonly Task[],
  outdated: readonly Task[],
): boolean {
  if (recent.flatMap(runsOf).some((task) => isIntendedExit(context.service, task))) return false;
  // A task that was lost with its node, and is not replaced, says nothing about the release.
  if (!isActive(newest)) return endedByItself(newest);
  if (stillWaits(newest)) return false;
  return outdated.length > 0 || readyAtMs(context, newest, context) > context.now;
}

function isUnschedulable({ Status }: Task): boolean {
  return Status.State === 'pending' && Status.Err !== undefined;
}

/** Whether a new task waits for a node in a slot that was already waiting before the update. */
function stillWaits(task: Task): boolean {
  return task.Private.WasSlotWaiting === true && isUnschedulable(task);
}

function latest(times: readonly (number | undefined)[]): number | undefined {
  const known = times.filter((time) => time !== undefined);
  return known.length === 0 ? undefined : known.reduce((left, right) => Math.max(left, right));
}

function isUntried(progress: SlotProgress): boolean {
  return progress.isDirty && progress.attempts.length === 0;
}

/** Whether a slot has a dirty task that this update still has to replace. */
function needsReplacement(progress: SlotProgress): boolean {
  const isSwapping = progress.plan.mayReplace && progress.outdated.length > 0;
  return (progress.isDirty || isSwapping) && progress.attempts.length === 0;
}

// ---------------------------------------------------------------- failures

/**
 * Handles new tasks that would wait forever, because the slot's old task holds resources that they need. A start-first update fails. Any other update
 * now stops the old task first. Before that, new tasks get the monitoring period to start, counted from when the service's last old task stopped.
 */
function endBlocked(context: Rollout, slots: readonly SlotProgress[]): Reconciliation {
  const { monitorMs, order } = context;
  const isStartFirst = order === 'start-first';
  const tasks = slots.flatMap(({ plan }) => plan.slot.tasks);
  // Let the replacement of a rejected task keep waiting. Rejecting it too would make the slot create tasks endlessly.
  const blocked = tasks.filter(
    (task) =>
      isActive(task) && isBlockedByReplaced(task) && !(isStartFirst && task.Private.Cause === 'failure'),
  );
  const isReady = ({ NodeID }: Task) => context.view.get('node', NodeID)?.Status.State === 'ready';
  if (blocked.length === 0 || tasks.some((task) => isStopping(task) && isReady(task))) return nothing;
  const created = blocked.map(({ CreatedAt }) => Date.parse(CreatedAt));
  const lastChange = latest([...created, ...tasks.map(({ Private }) => Private.EndedAt)]) ?? 0;
  const dueAt = beganAt(lastChange, context) + (order === 'overlap' ? reschedulingMs : monitorMs);
  if (dueAt > context.now) return { changes: [], wakeAt: dueAt };
  const Timestamp = timestamp(context.now);
  const changes = blocked.slice(0, slotsAtATime).flatMap((task): Change | Change[] => {
    const old = context.view.get('task', task.Private.TakesOver);
    if (old) return isActive(old) ? stopTask(context, old, `task ${task.ID} needs its address`) : [];
    const stop = stopTask(context, task, 'the old task is stopped first');
    if (order === 'overlap') return [markTask(task, { IsWithdrawn: true }), stop];
    if (!isStartFirst) return stop;
    const Status = { ...task.Status, Timestamp, State: 'rejected' as const };
    return { op: 'merge', kind: 'task', id: task.ID, fields: { Status } };
  });
  return { changes };
}

/** The judge ends a careful update that fails. If a later change has ended its watch, the update must not wait for ever. */
function pauseStalled(context: Rollout, slots: readonly SlotProgress[]): Reconciliation {
  const { view, service, now } = context;
  const starts = slots.flatMap(({ awaited }) => {
    const { Failures, RunningSince, EndedAt } = awaited?.Private ?? {};
    return Failures?.Since ?? RunningSince ?? EndedAt ?? [];
  });
  if (starts.length === 0) return nothing;
  const firstMs = starts.reduce((left, right) => Math.min(left, right));
  const dueAt = beganAt(firstMs, context) + progressDeadlineMs;
  if (dueAt > now) return { changes: [], wakeAt: dueAt };
  const [stack] = view.find('stack', 'name', stackByLabel(service) ?? '');
  if (stack?.Deployment?.Outcome?.State === 'pending') return { changes: [], wakeAt: now + probationMs };
  const reason = `a new task is not ready after ${formatDurationMs(progressDeadlineMs)}`;
  return { changes: [pauseChange(service, reason)] };
}

/** Returns the task whose failure exceeds the allowed failure ratio, if any. */
function failureToActOn(context: Rollout, slots: readonly SlotProgress[]): Task | undefined {
  if (context.failureAction === 'continue' || context.failureAction === 'judge') return undefined;
  const failed = slots.flatMap((progress) =>
    progress.attempts.flatMap((task) => runsOf(task).find((run) => hasFailed(context, run)) ?? []),
  );
  // The failure ratio ignores slots that are only waiting. Counting them could keep the ratio low even if every attempted slot has failed.
  const tried = slots.filter(({ isDirty, attempts }) => isDirty || !attempts.every(stillWaits));
  if (failed.length === 0 || failed.length / tried.length <= context.maxFailureRatio) return undefined;
  return failed.reduce((last, task) =>
    (task.Private.EndedAt ?? 0) > (last.Private.EndedAt ?? 0) ? task : last,
  );
}

/** Whether a task is unhealthy, or ended by itself before it ran or within the monitoring period afterwards. */
function hasFailed(context: Rollout, task: Task): boolean {
  if (task.Status.IsUnhealthy && task.Private.RunningSince === undefined) return true;
  const { RunningSince, EndedAt } = task.Private;
  if (!endedByItself(task) || EndedAt === undefined) return false;
  return RunningSince === undefined || EndedAt - RunningSince <= context.monitorMs;
}

function actOnFailure(context: Rollout, failed: Task): Change[] {
  const { service, view, now, newId } = context;
  const { Err } = failed.Status;
  const cause = `due to failure or early termination of task ${failed.ID}${Err ? `: ${Err}` : ''}`;
  const marked = { ...service, Private: { ...service.Private, PausedBy: failed.ID } };
  if (service.UpdateStatus?.State === 'rollback_started') {
    return [setStatus(marked, 'rollback_paused', `rollback paused ${cause}`)];
  }
  const pause = (more = '') => [setStatus(marked, 'paused', `update paused ${cause}${more}`)];
  if (context.failureAction !== 'rollback') return pause();
  const { PreviousSpec, ...rest } = service;
  const { PreviousRevisionID, ...privateRest } = service.Private;
  const previous = view.get('revision', PreviousRevisionID);
  if (!PreviousSpec || !previous) return pause('; there is no previous spec to roll back to');
  const missing = firstMissing(view, referencesOf(PreviousSpec));
  if (missing) return pause(`; the previous spec needs ${missing.kind} ${missing.name}, which was removed`);
  const conflict =
    describePortConflict(view, PreviousSpec, service.ID) ??
    describeRouteConflict(view, PreviousSpec, service.ID);
  if (conflict) return pause(`; it can't be rolled back, because ${conflict}`);
  const { Name } = service.Spec;
  const { specs, kept, opened } = keptProtection(view, [
    { name: Name, present: service.Spec, earlier: PreviousSpec },
  ]);
  if (opened.length > 0) return pause(`; it can't be rolled back, because ${describeOpened(opened)}`);
  const amended = specs.get(Name);
  // Later rollbacks return to revisions, so the protection must be in one.
  const { revision, changes } = amended
    ? newRevision(view, service, amended, newId)
    : { revision: previous, changes: [] };
  const protection = amended ? `, with the new protection of ${nounWithNames('route', kept)},` : '';
  const Message = `update rolled back${protection} ${cause}`;
  const History = withRecord(service, buildChangeRecord(revision, now, managersAsAuthor, Message));
  const rolledBack: Service = {
    ...rest,
    Spec: withCurrentCredentials(service, withCurrentReplicas(service, amended ?? PreviousSpec)),
    Private: { ...privateRest, RevisionID: revision.ID, History },
    UpdateStatus: { State: 'rollback_started', StartedAt: timestamp(now), Message },
  };
  return [...changes, { op: 'update', kind: 'service', object: rolledBack }];
}

/** Resumes a paused update once the unhealthy task that paused it has passed its health check. */
function resume({ view, service }: ServiceContext): Reconciliation {
  const task = view.get('task', service.Private.PausedBy);
  if (!task || !isServing(task) || !isAttempt(service, task)) return nothing;
  const change =
    service.UpdateStatus?.State === 'paused'
      ? setStatus(service, 'updating', updatingMessage)
      : setStatus(service, 'rollback_started', `rollback resumed, because task ${task.ID} is healthy`);
  return { changes: [change] };
}

// ---------------------------------------------------------------- progress

function begin({ service, now }: ServiceContext): Reconciliation {
  const UpdateStatus: UpdateStatus = {
    State: 'updating',
    StartedAt: timestamp(now),
    Message: updatingMessage,
  };
  return { changes: [{ op: 'update', kind: 'service', object: { ...service, UpdateStatus } }] };
}

/**
 * Withdraws a new task that has found no suitable node within the monitoring period, if its old task still serves. This lets other slots be updated. If
 * such tasks were kept, too many old tasks would stop at once when nodes become suitable.
 */
function postpone(context: Rollout, slots: readonly SlotProgress[]): Reconciliation {
  const { Spec } = context.service;
  // Only these services can have slots with different placement requirements. In other services, a node suits all slots or none.
  const slotsDiffer = Spec.Mode.Global || mayClaim(Spec) || Spec.TaskTemplate.Resources?.Reservations;
  const hasOthers = slotsDiffer && slots.some((progress) => isUntried(progress) && !progress.isPostponed);
  const waiting = slots
    .filter((progress) => (hasOthers || !progress.plan.mayReplace) && isServingNow(progress))
    .filter(({ plan }) => plan.changes.length === 0)
    .flatMap(({ attempts }) => attempts)
    .filter((task) => isActive(task) && isUnschedulable(task) && !isBlockedByReplaced(task));
  const dueAt = (task: Task) => beganAt(begunAtMs(task), context) + context.monitorMs;
  const changes = waiting
    .filter((task) => dueAt(task) <= context.now)
    .slice(0, slotsAtATime)
    .flatMap((task): Change[] => [
      markTask(task, { IsWithdrawn: true }),
      stopTask(context, task, 'no node is suitable for the task, so its slot will be updated later'),
    ]);
  return reconciliation(changes, waiting.map(dueAt).reduce<number | undefined>(earlier, undefined));
}

function advance(context: Rollout, slots: readonly SlotProgress[]): Reconciliation {
  const busy = slots.filter((progress) => progress.busyUntil > context.now);
  const open = slots.filter(isUntried);
  // A slot that is being repaired is updated after the repair. If it is not serving, it counts towards the parallelism. Otherwise the update could stop
  // another task and leave too few tasks serving.
  const repairing = open.filter((progress) => progress.plan.changes.length > 0 && !isServingNow(progress));
  const available = Math.max(0, context.parallelism - busy.length - repairing.length);
  const next = open
    .filter((progress) => progress.plan.changes.length === 0)
    .sort(
      (left, right) =>
        Number(isServingNow(left)) - Number(isServingNow(right)) ||
        Number(left.isPostponed) - Number(right.isPostponed),
    )
    .slice(0, Math.min(available, slotsAtATime));
  const changes = next.flatMap((progress) => replace(context, progress));
  const delayEndsAt = busy
    .map(({ awaited, busyUntil }) => (awaited && nextLookMs(context, awaited)) ?? busyUntil)
    .filter(Number.isFinite)
    .reduce<number | undefined>(earlier, undefined);
  const isPending = slots.some(
    (progress) => needsReplacement(progress) || progress.busyUntil === Number.POSITIVE_INFINITY,
  );
  // An update is not complete until one of its tasks has shown that the new spec works.
  const isUnproven = slots.length > 0 && slots.every(({ attempts }) => attempts.some(stillWaits));
  if (isPending || isUnproven) return reconciliation(changes, delayEndsAt);
  return complete(context, slots);
}

/** Whether a slot has a serving task. Slots without such a task are updated first, because that interrupts nothing. */
function isServingNow(progress: SlotProgress): boolean {
  return progress.outdated.some(isServing);
}

function replace(context: Rollout, progress: SlotProgress): Change[] {
  const { slot } = progress.plan;
  // Even with stop-first, the old task serves until the new task is prepared. A failed image pull then stops nothing, and a
  // successful pull finishes before the old task stops.
  const stopped = progress.outdated.filter((task) => !isServing(task));
  const serving = progress.outdated.find(isServing);
  const replaced = progress.outdated.at(-1) ?? slot.tasks.at(-1);
  const wasWaiting = progress.outdated.length > 0 && !progress.outdated.some(isAssigned);
  const isStartFirst =
    context.order === 'start-first' || (context.order === 'overlap' && !progress.isPostponed);
  const creation = createTask(context, slot.place, {
    ...(replaced ? { replaces: replaced.ID } : {}),
    takesOver: isStartFirst ? undefined : serving?.ID,
    cause: 'update',
    marks: wasWaiting ? { WasSlotWaiting: true } : {},
    waits: awaitsStop(context, slot, stopped),
    reason: replaced && `replaces task ${replaced.ID} in a rolling update`,
  });
  return [...stopped.map((task) => stopTask(context, task, 'replaced in a rolling update')), creation];
}

/** Completes the update when its last task has run for the monitoring period. An update that leaves failures to the judge has no such period. */
function complete(context: Rollout, slots: readonly SlotProgress[]): Reconciliation {
  const { service, now } = context;
  const lastSettled = latest(slots.flatMap((progress) => progress.attempts.map(settledAtMs)));
  const isMonitored = lastSettled !== undefined && context.failureAction !== 'judge';
  const completeAt = isMonitored ? beganAt(lastSettled, context) + context.monitorMs : now;
  if (completeAt > now) return { changes: [], wakeAt: completeAt };
  const { State, Message = '' } = service.UpdateStatus ?? {};
  const isRollback = State === 'rollback_started';
  // Keep the reason for an automatic rollback in the message, because the rollback may complete before anyone has read it. An automatic rollback leaves
  // no previous spec.
  const why = service.PreviousSpec === undefined ? ` (${Message})` : '';
  const CompletedAt = timestamp(now);
  return {
    changes: [
      isRollback
        ? setStatus(service, 'rollback_completed', `rollback completed${why}`, { CompletedAt })
        : setStatus(service, 'completed', 'update completed', { CompletedAt }),
    ],
  };
}

/** Uses `update`, not `merge`, so that the change is refused when the service has changed since the decision. */
function setStatus(
  service: Service,
  State: UpdateState,
  Message: string,
  more: { StartedAt?: string; CompletedAt?: string } = {},
): Change {
  const UpdateStatus: UpdateStatus = { ...service.UpdateStatus, State, Message, ...more };
  return { op: 'update', kind: 'service', object: { ...service, UpdateStatus } };
}
