/**
 * Repairs one slot independently of other slots: restarts ended tasks according to the restart policy, replaces lost tasks,
 * starts tasks whose delay is over, completes replacements, and stops duplicates.
 */

import type { Task } from '../../../proto/objects/objects.ts';
import { isPaused, isRollingOut } from '../../../proto/objects/service.ts';
import { currentTask, isActive, isAssigned, isTerminal } from '../../../proto/objects/task-state.ts';
import { preStopLimitMs } from '../../../proto/options/hooks.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import { hasRoutes } from '../../../proto/routes/route.ts';
import { type Change, markTask } from '../../model/change.ts';
import { earlier } from '../../model/reconciler-interface.ts';
import { isResponsive } from '../../model/services/dependencies.ts';
import {
  begunAtMs,
  endedByItself,
  failuresWith,
  isIntendedExit,
  runsOf,
} from '../../model/services/failures.ts';
import { keptTask, taskToResume } from '../../model/services/kept-containers.ts';
import { nextLookMs, readyAtMs } from '../../model/services/readiness.ts';
import { graceMsOf } from '../../model/services/stop-grace.ts';
import { isAttempt } from '../../model/services/update-progress.ts';
import { awaitsReadiness } from '../../model/services/update-style.ts';
import { beganAt } from '../../model/stored-time.ts';
import { hasRun } from '../../model/volumes/last-use.ts';
import { drainReason, lossReason } from './disruption.ts';
import { explainToleration, stopDeadline, toleratedUntil } from './partition-policy.ts';
import { mayRestart, restartDelayMs, startsAt } from './restart-policy.ts';
import { resumption } from './resumption.ts';
import { createTask, type ServiceContext, stopForServing, stopTask } from './service-context.ts';
import { goalState, isServing, type Slot } from './slot.ts';
import { avoidedAfter, getsSecondTry } from './start-failures.ts';

export interface SlotRepair {
  readonly slot: Slot;
  /** Whether tasks may be created in the slot. */
  readonly mayReplace: boolean;
  readonly changes: readonly Change[];
  readonly wakeAt: number | undefined;
  /**
   * - live: a task of the slot runs or will run
   * - finished: the slot's last task ended and is not restarted
   * - dead: the slot has no task, and nothing prevents a new task
   */
  readonly state: 'live' | 'finished' | 'dead';
  /** Set when the changes withdraw a failed task of the update, and create another in its place. */
  readonly isSecondTry?: true;
}

/** An active task that ended or can't stay on its node. */
interface FailedTask {
  readonly task: Task;
  /** Why the task can't stay on its node; undefined when the task ended by itself. */
  readonly loss: string | undefined;
}

const minimumStopWaitMs = 60_000;
const stopWaitMarginMs = 10_000;

/** Decides the changes for a slot. `mayReplace` says whether new tasks may be created in the slot. */
export function repairSlot(context: ServiceContext, slot: Slot, mayReplace = true): SlotRepair {
  if (needsNothing(context, slot)) return { slot, mayReplace, changes: [], wakeAt: undefined, state: 'live' };
  const { failed, healthy } = sortOut(context, slot);
  const resumed = failed.length === 0 && healthy.length === 1 ? resumption(context, slot, healthy[0]!) : [];
  if (resumed.length > 0) return { slot, mayReplace, changes: resumed, wakeAt: undefined, state: 'live' };
  // Tasks on nodes that are down say why they are not replaced yet, and until when.
  const tolerated = healthy.flatMap((task) => {
    const node = context.view.get('node', task.NodeID);
    const until = node && toleratedUntil(context, task, node);
    return node && until !== undefined ? [{ task, node, until }] : [];
  });
  // A new task that has ended as it should may never have been ready, but has replaced the old one all the same.
  const isOutlived =
    awaitsReadiness(context.service) &&
    [...failed.map(({ task }) => task), ...healthy].some(
      (task) => !context.isDirty(task) && runsOf(task).some((run) => isIntendedExit(context.service, run)),
    );
  const candidates = chooseKept(
    context,
    isOutlived ? healthy.filter((task) => !context.isDirty(task)) : healthy,
  );
  const kept = candidates.filter((task) => !canBeReplaced(context, task, candidates));
  const dropped = healthy.filter((task) => !kept.includes(task));
  // A failed replacement on a paused node stays active, so that it is retried when the node accepts tasks again.
  const source = mayReplace || kept.length > 0 ? taskToReplace(context, failed, kept) : undefined;
  const delayedUntil = source && isStillDelayed(context, source) ? startsAt(context, source.task) : undefined;
  const isPostponed = source !== undefined && (!mayReplace || delayedUntil !== undefined);
  const stopped = [...dropped, ...failed.map(({ task }) => task)].filter(
    (task) => !isPostponed || task !== source?.task,
  );
  const reasons = new Map(failed.map(({ task, loss }) => [task, loss ?? `it ended (${task.Status.State})`]));
  const serving = kept.find(isServing);
  const changes = stopped.map((task) =>
    serving && isServing(task)
      ? stopForServing(context, task, serving)
      : stopTask(context, task, reasons.get(task) ?? stopReason(task, kept)),
  );
  const isSecondTry = source !== undefined && !isPostponed && getsSecondTry(context, source.task);
  if (isSecondTry) changes.unshift(markTask(source.task, { IsWithdrawn: true }));
  const replace = isSecondTry ? tryElsewhere : replaceTask;
  const replacement = source && !isPostponed ? replace(context, slot, source, stopped, kept) : undefined;
  const isEmpty = kept.length === 0 && delayedUntil === undefined;
  const successor =
    replacement ?? (mayReplace && isEmpty ? requestedRestart(context, slot, stopped) : undefined);
  if (successor) changes.push(successor);
  const starts = startWaiting(context, slot, kept, stopped);
  changes.push(...starts.changes);
  for (const { task, node, until } of tolerated)
    if (kept.includes(task)) changes.push(...explainToleration(context, task, node, until));
  const tolerationEnds = tolerated.map(({ until }) => until).filter(Number.isFinite);
  const lookAt = kept.length > 1 ? nextLookMs(context, kept[0]!) : undefined;
  const isLive = kept.length > 0 || successor !== undefined || delayedUntil !== undefined;
  return {
    slot,
    mayReplace,
    changes,
    wakeAt: tolerationEnds.reduce(earlier, [starts.wakeAt, lookAt].reduce(earlier, delayedUntil)),
    state: isLive ? 'live' : restState(context, slot),
    ...(isSecondTry && { isSecondTry }),
  };
}

function sortOut(context: ServiceContext, slot: Slot): { failed: FailedTask[]; healthy: Task[] } {
  const failed: FailedTask[] = [];
  const healthy: Task[] = [];
  for (const task of slot.tasks.filter(isActive)) {
    const loss = task.Private.IsRestartRequested ? 'a user has restarted it' : lossReason(context, task);
    if (loss !== undefined || isTerminal(task.Status.State)) failed.push({ task, loss });
    else healthy.push(task);
  }
  return { failed, healthy };
}

/**
 * Whether the slot has exactly one task, which is healthy and meant to run. This common case is checked first, because large
 * services have many such slots.
 */
function needsNothing(context: ServiceContext, slot: Slot): boolean {
  const [task, ...others] = slot.tasks;
  if (!task || others.length > 0 || task.DesiredState !== goalState(context.service)) return false;
  if (isTerminal(task.Status.State) || task.Private.IsRestartRequested) return false;
  if (lossReason(context, task) !== undefined) return false;
  return context.view.get('node', task.NodeID)?.Status.State !== 'down';
}

/** Chooses the healthy tasks to keep. It prefers an up-to-date task, and keeps two tasks while one replaces the other. */
function chooseKept(context: ServiceContext, healthy: readonly Task[]): Task[] {
  const replaceable = healthy.filter((task) => mustBeReplaced(context, task));
  // While an update is paused, a task that replaces a leaving task is dirty too, but must be kept.
  const staying = isPaused(context.service) ? replaceable.filter((task) => !isLeaving(context, task)) : [];
  const lasting = preferred(healthy.filter((task) => !replaceable.includes(task))) ?? preferred(staying);
  const others = replaceable.filter((task) => task !== lasting);
  // If the node is drained during a start-first update, don't keep the old task in place of the new task.
  const other = others.find((task) => isServing(task) && !context.isDirty(task)) ?? preferred(others);
  if (lasting && other && isServing(other) && !mayReplaceNow(context, lasting, other)) {
    return isCancelled(context, lasting, other) ? [other] : [lasting, other];
  }
  const one = lasting ?? other;
  return one ? [one] : [];
}

function mayReplaceNow(context: ServiceContext, next: Task, old: Task): boolean {
  if (!isServing(next)) return false;
  return (
    !context.isDirty(old) || !awaitsReadiness(context.service) || readyAtMs(context, next) <= context.now
  );
}

/** Whether a replacement that has not started or has crashed must be cancelled, because a paused update must not stop the serving task. */
function isCancelled(context: ServiceContext, next: Task, serving: Task): boolean {
  if (!isPaused(context.service) || isLeaving(context, serving)) return false;
  const isWaiting = next.Private.TakesOver === serving.ID && next.DesiredState === 'ready';
  return isWaiting || next.Private.Exits !== undefined;
}

/** Whether the replacement of a serving task is prepared and can start now. */
function canBeReplaced(context: ServiceContext, task: Task, kept: readonly Task[]): boolean {
  const next = kept.find((other) => other.Private.TakesOver === task.ID);
  return (
    next?.DesiredState === 'ready' &&
    next.Status.State === 'ready' &&
    startsAt(context, next) <= context.now &&
    !isHeld(context, kept, next)
  );
}

/**
 * Whether a task must still wait for its service's dependencies. It doesn't wait if the task that it replaces was already stopped, because that would
 * cause an outage. If the slot is moving off a node, the task waits only briefly.
 */
function isHeld(context: ServiceContext, tasks: readonly Task[], task: Task): boolean {
  // Its node decides whether an earlier task is resumed in its place.
  if (isAssigned(task) ? taskToResume(context.view, task) : keptTask(context.view, task)) return true;
  if (!context.awaitsDependencies(task) && !context.mustHoldMove()) return false;
  if (!isAssigned(task)) return true;
  const before = context.view.get('task', task.Private.TakesOver);
  if (before && wasStoppedWhileRunning(context, before)) return false;
  const isMove = tasks.some((other) => other !== task && isLeaving(context, other));
  return isMove ? context.mustHoldMove() : context.awaitsDependencies(task);
}

/** Whether a running task was stopped on purpose, rather than failing or being lost with its node. */
function wasStoppedWhileRunning({ view }: ServiceContext, task: Task): boolean {
  if (task.DesiredState !== 'shutdown' || task.Private.RunningSince === undefined) return false;
  const node = view.get('node', task.NodeID);
  return !endedByItself(task) && node !== undefined && isResponsive(node);
}

function stopReason(task: Task, kept: readonly Task[]): string {
  const next = kept.find((other) => other.Private.TakesOver === task.ID);
  if (next) return `task ${next.ID} is ready to take over`;
  const belongsToUpdate = kept.some((other) => other.ID === task.Private.TakesOver);
  return belongsToUpdate ? 'the update is paused' : 'its slot has another task';
}

function mustBeReplaced(context: ServiceContext, task: Task): boolean {
  return context.isDirty(task) || isLeaving(context, task);
}

function isLeaving(context: ServiceContext, task: Task): boolean {
  return drainReason(context, task) !== undefined;
}

function preferred(tasks: readonly Task[]): Task | undefined {
  return tasks.find(isServing) ?? tasks[0];
}

/** Returns the failed task that needs a replacement, if any. */
function taskToReplace(
  context: ServiceContext,
  failed: readonly FailedTask[],
  kept: readonly Task[],
): FailedTask | undefined {
  if (kept.some((task) => !mustBeReplaced(context, task))) return undefined;
  const source = failed.findLast(({ task }) => !context.isDirty(task)) ?? failed.at(-1);
  if (!source || kept.length === 0) return source;
  // Another task still serves. A failed replacement is retried if the slot is being moved, but not if it belongs to a paused update.
  if (isPaused(context.service)) return kept.every((task) => isLeaving(context, task)) ? source : undefined;
  return context.isDirty(source.task) ? undefined : source;
}

/** Whether a task failed before its restart delay was over. Replacing it now would create tasks in a tight loop. */
function isStillDelayed(context: ServiceContext, { task, loss }: FailedTask): boolean {
  return loss === undefined && startsAt(context, task) > context.now;
}

function replaceTask(
  context: ServiceContext,
  slot: Slot,
  { task, loss }: FailedTask,
  stopped: readonly Task[],
  kept: readonly Task[],
): Change | undefined {
  // requestedRestart fills only an empty slot. An update would take a restarted attempt for its last one, and leave the old task running.
  const isWanted = task.Private.IsRestartRequested ? kept.length > 0 : mayRestart(context, slot.tasks, task);
  if (!isWanted) return undefined;
  const hasEnded = isTerminal(task.Status.State);
  // If a task of the update was lost before it ran, its replacement is part of the update too.
  const isUnsettled = task.Private.Cause === 'update' && !hasRun(task);
  const isUpdate = !hasEnded && isUnsettled && !context.isDirty(task);
  const startAt = loss === undefined ? context.now + restartDelayMs(context, task) : startsAt(context, task);
  return createTask(context, slot.place, {
    replaces: task.ID,
    takesOver: kept.find((other) => other.ID === task.Private.TakesOver)?.ID,
    cause:
      isUpdate || awaitsAttempt(context, slot, kept) ? 'update' : endedByItself(task) ? 'failure' : 'node',
    failures: endedByItself(task) ? failuresWith(task) : undefined,
    avoids: avoidedAfter(context, task),
    marks: {
      ...(task.Private.Eviction?.isPreemption && { IsDeferred: true }),
      ...(isUpdate && task.Private.WasSlotWaiting && { WasSlotWaiting: true }),
    },
    startAt,
    waits: awaitsStop(context, slot, stopped),
    reason: loss ?? `task ${task.ID} ended (${task.Status.State})`,
  });
}

/** The restart policy doesn't apply, because the program has not run. */
function tryElsewhere(
  context: ServiceContext,
  slot: Slot,
  { task }: FailedTask,
  stopped: readonly Task[],
  kept: readonly Task[],
): Change {
  return createTask(context, slot.place, {
    replaces: task.ID,
    takesOver: kept.find((other) => other.ID === task.Private.TakesOver)?.ID,
    cause: 'update',
    failures: failuresWith(task),
    avoids: avoidedAfter(context, task),
    waits: awaitsStop(context, slot, stopped),
    reason: `task ${task.ID} could not start on its node`,
  });
}

/** Carries out a requested restart. Dirty tasks are left to the rolling update, unless that is paused. */
function requestedRestart(context: ServiceContext, slot: Slot, stopped: readonly Task[]): Change | undefined {
  const last = currentTask(slot.tasks);
  if (!last?.Private.IsRestartRequested) return undefined;
  if (context.isDirty(last) && !isPaused(context.service)) return undefined;
  return createTask(context, slot.place, {
    replaces: last.ID,
    waits: awaitsStop(context, slot, stopped),
    marks: last.Private.SkipsDependencies ? { SkipsDependencies: true } : {},
    reason: `a user has restarted task ${last.ID}`,
  });
}

/**
 * Whether the current update has not yet tried to replace the slot's dirty task. While an earlier replacement is being retried, the update creates no
 * task of its own. The next retry then counts as the update's attempt.
 */
function awaitsAttempt({ service, isDirty }: ServiceContext, slot: Slot, kept: readonly Task[]): boolean {
  return isRollingOut(service) && kept.some(isDirty) && !slot.tasks.some((task) => isAttempt(service, task));
}

/** Creates a slot's first task. The task waits for earlier tasks that are still stopping. */
export function fillSlot(context: ServiceContext, slot: Slot): Change {
  return createTask(context, slot.place, { waits: awaitsStop(context, slot) });
}

/** Whether an earlier task of a slot still has to stop. `stopped` lists the tasks that the current changes stop. */
export function awaitsStop(context: ServiceContext, slot: Slot, stopped: readonly Task[] = []): boolean {
  return waitsOf(context, slot, stopped).length > 0;
}

/** Returns, for each earlier task of a slot that may still run, when it began to stop and when it will have stopped. */
function waitsOf(context: ServiceContext, slot: Slot, stopped: readonly Task[]) {
  const stopping = stopped.map((task): Task => ({ ...task, DesiredState: 'shutdown' }));
  return [...slot.tasks, ...stopping].flatMap((task) => {
    const wait = stopDeadline(context, task);
    return wait ? [{ ...wait, stoppingSince: beganAt(task.Private.RetiredAt ?? context.now, context) }] : [];
  });
}

/** Starts tasks whose delay is over and whose predecessors have stopped, or had enough time to stop. */
function startWaiting(
  context: ServiceContext,
  slot: Slot,
  kept: readonly Task[],
  stopped: readonly Task[],
): { changes: Change[]; wakeAt: number | undefined } {
  const changes: Change[] = [];
  let wakeAt: number | undefined;
  for (const task of kept) {
    if (task.DesiredState !== 'ready') continue;
    const startAt = startsAt(context, task);
    if (kept.some(({ ID }) => ID === task.Private.TakesOver)) {
      if (startAt > context.now) wakeAt = earlier(wakeAt, startAt);
      continue;
    }
    const waits = waitsOf(context, slot, stopped).map(({ isGuarded, at, stoppingSince }) =>
      isGuarded
        ? at
        : Math.max(startAt, beganAt(begunAtMs(task), context), stoppingSince) + stopWaitMs(context),
    );
    const dueAt = Math.max(startAt, ...waits);
    if (dueAt === Number.POSITIVE_INFINITY) continue;
    const fields = { DesiredState: goalState(context.service) };
    if (dueAt > context.now) wakeAt = earlier(wakeAt, dueAt);
    else if (!isHeld(context, kept, task)) changes.push({ op: 'merge', kind: 'task', id: task.ID, fields });
  }
  return { changes, wakeAt };
}

/** Returns how long a replacement waits for the old task to stop: a minute, or as long as stopping may take. */
function stopWaitMs(context: ServiceContext): number {
  const { Spec } = context.service;
  // Requests in progress get a grace period before the stop signal, and the program gets another after it.
  const graceMs = graceMsOf(Spec) * (hasRoutes(Spec) ? 2 : 1);
  const hooksMs = preStopLimitMs(serviceOption(Spec.Labels, 'hooks'), graceMsOf(Spec));
  return Math.max(minimumStopWaitMs, graceMs + hooksMs + stopWaitMarginMs);
}

function restState(context: ServiceContext, slot: Slot): 'finished' | 'dead' {
  const last = currentTask(slot.tasks);
  return last && !mayRestart(context, slot.tasks, last) ? 'finished' : 'dead';
}
