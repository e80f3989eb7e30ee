/** Describes the problems with a service's tasks, and their remedies. `model/judge/` says what counts as a crash loop or as given up. Pure. */

import type { Problem, ProblemKind, Remedy } from '../../proto/api/problems.ts';
import { clusterHost, takeoverCopyName } from '../../proto/images/cluster-images.ts';
import type { Service, Task } from '../../proto/objects/objects.ts';
import { isRollingOut } from '../../proto/objects/service.ts';
import type { TaskState } from '../../proto/objects/task-state.ts';
import { stableRunMs } from '../../proto/objects/task-state.ts';
import { isOneOff } from '../../proto/options/service-options.ts';
import { readOnly, restartRemedy } from '../../proto/problems/remedies.ts';
import { formatDurationMs } from '../../proto/syntax/duration.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { plural } from '../../proto/syntax/wording.ts';
import { isDnsHookJob } from '../model/dns-hook.ts';
import { taggedImages } from '../model/images/image-use.ts';
import {
  hasRolledItselfBack,
  hasUpdateRecovered,
  isLooping,
  policyOf,
  refusingPolicy,
} from '../model/judge/faults.ts';
import { changedAtMs, type Details, problemOf, serviceObject } from '../model/problem.ts';
import { unmetDependencies } from '../model/services/dependencies.ts';
import { dirtyTest } from '../model/services/dirty-task.ts';
import { endedByItself, failuresWith, lostSince, runsPeriodically } from '../model/services/failures.ts';
import { keepsContainer } from '../model/services/kept-containers.ts';
import { worksUnobserved } from '../model/services/kept-tasks.ts';
import {
  isStartingAsAsked,
  lackingSince,
  lacksAddress,
  longestStartMs,
  runs,
  type SlotState,
  slotStates,
} from '../model/services/slot-states.ts';
import { dataCaveat, undoCommand } from '../model/services/undo-command.ts';
import { isRecent } from '../model/stored-time.ts';
import { explainLimit, explainTask } from '../model/task-reason.ts';
import type { View } from '../model/view.ts';
import { listedVolume } from '../model/volume-descriptions.ts';
import { claimsOfSlot, volumeNamed } from '../model/volumes/claims.ts';
import { failedRuns } from './job-problems.ts';

/** The grace period for a missing task. Tasks take a moment to start, and the default restart delay is 5 s. */
const graceMs = 10_000;
/** If different replicas keep going missing briefly, one after another, the problem is listed after this time. */
const lackingMs = 20_000;
/** How long an automatic rollback is listed. The service is running again, so nothing else would clear the problem. */
export const rollbackShownMs = 60 * 60_000;
const clockToleranceMs = 2_000;
/** The label with which users ask swarm-cronjob to start a service on a schedule. */
const cronjobLabel = 'swarm.cronjob.enable';

interface Scene {
  readonly view: View;
  readonly service: Service;
  readonly name: string;
  readonly now: number;
  readonly slots: readonly SlotState[];
  readonly empty: readonly SlotState[];
  /** How many slots should be filled. */
  readonly wanted: number;
  readonly filled: number;
}

type Found = Details & { readonly kind: ProblemKind };

/** `isListed` means that the previous list reported missing replicas for this service. Any missing replica then continues that problem. */
export function serviceProblems(view: View, service: Service, now: number, isListed: boolean): Problem[] {
  if (isExempt(service)) return [];
  const scene = sceneOf(view, service, now);
  const replicas =
    crashLoop(scene) ?? failedRuns(scene) ?? noRestart(scene) ?? missingReplicas(scene, isListed);
  const update = failedUpdate(scene) ?? rolledBack(scene) ?? (replicas ? undefined : waitingUpdate(scene));
  return [
    // These kinds share one topic, because one kind can turn into another while the service stays down.
    ...(replicas ? [problemOf(serviceObject(service), replicas.kind, { topic: 'tasks', ...replicas })] : []),
    ...(update ? [update] : []),
  ];
}

/** Whether the service has no problem with its tasks, and can't develop one merely because time passes. */
export function isSettled(view: View, service: Service, now: number): boolean {
  if (isExempt(service)) return true;
  const scene = sceneOf(view, service, now);
  const isWaiting = scene.slots.some(({ task }) => !runs(view, task) && task.Status.State !== 'complete');
  if (isWaiting || isRollingOut(service) || scene.filled < scene.wanted) return false;
  return !(crashLoop(scene) ?? failedRuns(scene) ?? failedUpdate(scene) ?? rolledBack(scene));
}

/** Nobody expects a stopped service to run, the client of a one-off container reports its failure, and an order reports the DNS hook's. */
function isExempt(service: Service): boolean {
  return service.IsStopped === true || isOneOff(service.Spec) || isDnsHookJob(service.Spec);
}

function sceneOf(view: View, service: Service, now: number): Scene {
  const slots = slotStates(view, service);
  const empty = slots.filter(({ isFilled }) => !isFilled);
  const { Replicated } = service.Spec.Mode;
  const wanted = Replicated ? (Replicated.Replicas ?? 1) : slots.length;
  return {
    view,
    service,
    name: service.Spec.Name,
    now,
    slots,
    empty,
    wanted,
    filled: slots.length - empty.length,
  };
}

function countOf({ view, service, empty, filled, wanted }: Scene): string {
  if (service.JobStatus) return `${wanted - filled} of its ${wanted} tasks can’t run`;
  const verb = empty.some(({ task }) => worksUnobserved(view, task))
    ? `${plural(filled, 'is', 'are')} known to run`
    : plural(filled, 'runs', 'run');
  return `${filled} of ${wanted} replicas ${verb}`;
}

function earliest(slots: readonly SlotState[], timeOf: (slot: SlotState) => number): SlotState | undefined {
  return slots.reduce<SlotState | undefined>(
    (first, slot) => (first && timeOf(first) <= timeOf(slot) ? first : slot),
    undefined,
  );
}

function emptySinceOf({ emptySinceMs }: SlotState): number {
  return emptySinceMs;
}

function isPeriodic({ service }: Scene, { failures }: SlotState): boolean {
  return failures?.Last.State === 'complete' && runsPeriodically(service);
}

function crashLoop(scene: Scene): Found | undefined {
  const looping = scene.slots.filter((slot) => isLooping(scene, slot));
  const slot = earliest(looping, ({ failures }) => failures!.Since);
  if (!slot) return undefined;
  const { Count, Since, Last } = slot.failures!;
  const which = scene.wanted > 1 ? ` of ${looping.length} of its ${scene.wanted} replicas` : '';
  const after = Last.RanMs >= 1_000 ? ` after ${formatDurationMs(Last.RanMs)}` : '';
  return {
    kind: 'crash-loop',
    Cause: `crash loop${which}: ${Count} runs in a row have ended, the last one${after} with: ${Last.Text}`,
    Advice: [logRemedy(scene.name), ...wayBack(scene, slot)],
    sinceMs: Since,
    TaskID: Last.ID,
  };
}

function logRemedy(name: string): Remedy {
  return whyRemedy(name, 'to see its last log lines');
}

/** Whether the last update can be the reason why `slot` has no running task, or why the update waits. */
function mayBeDueToUpdate({ view, service }: Scene, slot: SlotState | undefined): boolean {
  const { PreviousSpec, UpdateStatus } = service;
  if (!PreviousSpec || !UpdateStatus || UpdateStatus.State.startsWith('rollback')) return false;
  if (!slot) return true;
  const { task, failures } = slot;
  if (lostSince(view, task.NodeID) !== undefined) return false;
  const isUnusable = (name: string) => {
    const volume = volumeNamed(view, name);
    return volume && (volume.Operation?.StopsUsers || listedVolume(view, volume).Problem);
  };
  if (claimsOfSlot(view, task, PreviousSpec).some(isUnusable)) return false;
  if (UpdateStatus.State !== 'completed') return true;
  // The new version has run, so the update is a likely cause only if the tasks began to fail soon after it.
  const isFailing = failures !== undefined && (endedByItself(task) || !task.Status.Err);
  return isFailing && failures.Since - Date.parse(UpdateStatus.CompletedAt ?? '') < stableRunMs;
}

/** A prune may have removed an image that only the nodes had. The takeover of a Swarm keeps a copy of such an image. */
function takeoverCopy({ view, service, name }: Scene, lastEnd: TaskState | undefined): Remedy[] {
  const copy = takeoverCopyName(service.Spec.TaskTemplate.ContainerSpec.Image);
  if (lastEnd !== 'rejected' || !copy || taggedImages(view, copy).length === 0) return [];
  const Text =
    'if its image is gone from the nodes, to use the takeover’s copy, which the stack’s file must then name too';
  return [{ Text, Command: `${shoal} service update --image ${clusterHost}/${copy} ${name}` }];
}

function wayBack(scene: Scene, slot: SlotState | undefined): Remedy[] {
  const { view, service } = scene;
  const Command = undoCommand(view, service);
  if (!Command || !mayBeDueToUpdate(scene, slot)) return [];
  // A changed config must be rolled back too, or the service's next deploy would use the new version again.
  const before = service.PreviousSpec!.TaskTemplate.ContainerSpec.Configs ?? [];
  const rotated = service.Spec.TaskTemplate.ContainerSpec.Configs?.find(({ ConfigID, ConfigName }) =>
    before.some((one) => one.ConfigName === ConfigName && one.ConfigID !== ConfigID),
  );
  return [
    ...(rotated
      ? [
          {
            Text: 'if its new config is the cause',
            Command: `${shoal} config rollback ${rotated.ConfigName}`,
          },
        ]
      : []),
    { Text: `if its last update is the cause${dataCaveat(service)}`, Command },
  ];
}

function noRestart(scene: Scene): Found | undefined {
  const { view, service, name, now } = scene;
  // Empty slots are not a problem during an update, because the update starts new tasks in them.
  if (isRollingOut(service) || scene.filled >= scene.wanted) return undefined;
  const finished = scene.empty.filter((slot) => refusingPolicy(view, slot));
  const failed = finished.filter((slot) => !hasDoneItsWork(scene, slot.task));
  const slot =
    earliest(failed, emptySinceOf) ?? (finished.length === scene.empty.length ? finished[0] : undefined);
  if (!slot) return undefined;
  const { task, failures } = slot;
  const end = endedByItself(task) ? failures!.Last.Text : stopReason(view, slot, now);
  const what = service.JobStatus ? 'the job has failed' : `${countOf(scene)}, and no task will be started`;
  const remove = service.Spec.Mode.Replicated ? `scale ${name}=0` : `rm ${name}`;
  const found: Found = {
    kind: service.JobStatus ? 'job-failed' : 'restarts-exhausted',
    Cause: `${what}, because ${refusingPolicy(view, slot)}. Its last task ended: ${end}`,
    Advice: [logRemedy(name)],
    sinceMs: slot.emptySinceMs,
    TaskID: task.ID,
  };
  // Uses a separate topic, so that the slot's earlier failure counts as resolved.
  if (failed.length === 0) return { ...found, isPlanned: true, topic: 'exited' };
  const again = task.Status.State === 'complete' ? 'if it is meant to keep running' : 'to start it again';
  // A forced update would replace the container, with its files.
  const start = keepsContainer(view, task) ? 'start' : 'update --force';
  return {
    ...found,
    Advice: [
      ...takeoverCopy(scene, failures?.Last.State),
      { Text: again, Command: `${shoal} service ${start} ${name}` },
      ...(service.JobStatus || endedByItself(task) ? [] : [restartRemedy(service)]),
      logRemedy(name),
      { Text: 'if it is no longer needed', Command: `${shoal} service ${remove}` },
    ],
  };
}

/**
 * Whether a task ran once and exited as intended. Compose files often have a service that prepares something and exits.
 * A task that ran for long is taken for a server, because servers also exit with 0, for example when their host shuts down.
 */
function hasDoneItsWork({ view, service }: Scene, task: Task): boolean {
  if (task.Status.State !== 'complete' || !endedByItself(task)) return false;
  if (!['none', 'on-failure'].includes(policyOf(view, task).Condition ?? '')) return false;
  return isCronjob(service) || failuresWith(task).Last.RanMs < stableRunMs;
}

function isCronjob(service: Service): boolean {
  return service.Spec.Labels[cronjobLabel] === 'true';
}

function stopReason(view: View, { task }: SlotState, now: number): string {
  const { History = [], ResumedAt = 0 } = task.Private;
  const order = History.find(({ At, Desired }) => At >= ResumedAt && Desired === 'shutdown');
  return order?.Text ?? (explainTask(view, task, now) || 'it was stopped');
}

function missingReplicas(scene: Scene, isListed: boolean): Found | undefined {
  const { view, service, name, now } = scene;
  if (scene.filled >= scene.wanted) return undefined;
  // A start time in the future was stored while a clock was ahead, so the real start may be long ago.
  const isLate = (sinceMs: number) =>
    isListed || now - sinceMs >= graceMs || sinceMs - now > clockToleranceMs;
  const late = scene.empty.filter(
    ({ emptySinceMs, isFinished }) => isLate(emptySinceMs) && !(isFinished && service.JobStatus),
  );
  const unexpected = late.filter((slot) => !isExpected(scene, slot));
  const slot = earliest(unexpected, emptySinceOf) ?? earliest(late, emptySinceOf) ?? oneOfMany(scene);
  if (!slot) return slotsWithoutTasks(scene);
  const { task, failures } = slot;
  const hasFailed = failures !== undefined && failures.Last.State !== 'complete';
  return {
    kind: lacksAddress(view, task) ? 'addresses-exhausted' : 'missing-replicas',
    Cause: `${countOf(scene)}: ${reasonOfSlot(view, slot, now)}`,
    Advice: [
      whyRemedy(name),
      ...takeoverCopy(scene, failures?.Last.State),
      ...(unexpected.length > 0 ? wayBack(scene, slot) : []),
    ],
    sinceMs: slot.emptySinceMs,
    isPlanned: unexpected.length === 0,
    ...(unexpected.length === 0 && isPeriodic(scene, slot) && { topic: 'exited' }),
    TaskID: hasFailed && failures.Last.State !== 'rejected' ? failures.Last.ID : undefined,
  };
}

function oneOfMany({ service, slots, empty, now }: Scene): SlotState | undefined {
  return service.JobStatus || isRecent(lackingSince(slots) ?? now, lackingMs, now) ? undefined : empty[0];
}

function isExpected(scene: Scene, slot: SlotState): boolean {
  if (hasDoneItsWork(scene, slot.task)) return true;
  return isPeriodic(scene, slot)
    ? !slot.task.Status.Err
    : isStartingAsAsked(scene.view, slot.task, scene.now);
}

/** For a task that keeps failing, reports the failure, which is more useful than the next task's restart delay. */
function reasonOfSlot(view: View, { task, failures, isFinished }: SlotState, now: number): string {
  const isOnLostNode = lostSince(view, task.NodeID) !== undefined;
  const hasOwnReason = isOnLostNode || (task.Status.Err !== undefined && !endedByItself(task));
  if (failures && !hasOwnReason && (failures.Last.State !== 'complete' || endedByItself(task)))
    return `last failure: ${failures.Last.Text}`;
  return isFinished ? 'waiting for the managers to start another task' : explainTask(view, task, now);
}

function slotsWithoutTasks(scene: Scene): Found | undefined {
  const { view, service, name, now } = scene;
  const sinceMs = changedAtMs(service);
  if (scene.slots.length >= scene.wanted || isRecent(sinceMs, graceMs, now)) return undefined;
  const reason = explainLimit(view, service) ?? 'waiting for the managers to create its tasks';
  const Cause = `${countOf(scene)}: ${reason}`;
  return { kind: 'missing-replicas', Cause, Advice: [whyRemedy(name)], sinceMs };
}

function rolledBack({ service, name, now }: Scene): Problem | undefined {
  const { State, Message = '', CompletedAt = '' } = service.UpdateStatus ?? {};
  const sinceMs = Date.parse(CompletedAt);
  if (
    State !== 'rollback_completed' ||
    !hasRolledItselfBack(service) ||
    !isRecent(sinceMs, rollbackShownMs, now)
  )
    return undefined;
  return problemOf(serviceObject(service), 'update-rolled-back', {
    Cause: `it runs its previous version: ${Message}`,
    Advice: [
      whyRemedy(name),
      { Text: 'correct the update and deploy it again; otherwise this problem is cleared after an hour' },
    ],
    sinceMs,
  });
}

/** Reports a stuck update, in which the old tasks still run and no new task starts. */
function waitingUpdate(scene: Scene): Problem | undefined {
  const { view, service, name, now } = scene;
  if (!isRollingOut(service)) return undefined;
  const { State, StartedAt = '' } = service.UpdateStatus!;
  const stuck = (reason: string, sinceMs: number, slot?: SlotState) =>
    problemOf(serviceObject(service), 'update-stuck', {
      Cause: `its ${State === 'updating' ? 'update' : 'rollback'} can’t continue: ${reason}`,
      Advice: [whyRemedy(name), ...takeoverCopy(scene, slot?.failures?.Last.State), ...wayBack(scene, slot)],
      sinceMs,
    });
  const waitsSince = ({ task, failures }: SlotState) => failures?.Since ?? Date.parse(task.CreatedAt);
  const waiting = scene.slots.filter((slot) => {
    if (!slot.isFilled || slot.isFinished || runs(view, slot.task)) return false;
    return !isRecent(waitsSince(slot), graceMs, now) && !isStartingAsAsked(view, slot.task, now);
  });
  const slot = earliest(waiting, waitsSince);
  if (slot) return stuck(reasonOfSlot(view, slot, now), waitsSince(slot), slot);
  const [dependency] = unmetDependencies(view, service, 'update');
  // Allow a grace period. The same deploy may still be starting the dependency, and its downtime is unknown.
  const isLate = !isRecent(Date.parse(StartedAt), longestStartMs, now);
  return dependency && isLate ? stuck(dependency, now) : undefined;
}

function whyRemedy(service: string, Text = 'to see the history of its tasks'): Remedy {
  return readOnly(Text, `${shoal} service why ${service}`);
}

function failedUpdate(scene: Scene): Problem | undefined {
  const { view, service } = scene;
  const pausedBy = view.get('task', service.Private.PausedBy);
  const Command = undoCommand(view, service);
  const paused = pausedUpdate(service, [
    ...takeoverCopy(scene, pausedBy?.Status.State),
    ...(Command ? [{ Text: `to go back${dataCaveat(service)}`, Command }] : []),
  ]);
  return paused && !isPausedByFinishedRun(scene) && !hasRecovered(scene) ? paused : undefined;
}

/** Going back would then undo an update that works, such as that of a database whose data was converted meanwhile. */
function hasRecovered(scene: Scene): boolean {
  const isDirty = dirtyTest(scene.view, scene.service);
  return !scene.slots.some(({ task }) => isDirty(task)) && hasUpdateRecovered(scene);
}

/** As in Docker, any early exit pauses an update. That does no harm if the update only started another run, and the run has succeeded. */
function isPausedByFinishedRun(scene: Scene): boolean {
  const { view, service, slots } = scene;
  const pausedBy = view.get('task', service.Private.PausedBy);
  if (!pausedBy || !hasDoneItsWork(scene, pausedBy)) return false;
  const isDirty = dirtyTest(view, service);
  if (slots.some(({ task }) => runs(view, task) && isDirty(task))) return false;
  const replacesServer = ({ task }: SlotState) =>
    view.get('task', task.Private.Replaces)?.Status.State === 'shutdown';
  return isCronjob(service) || !slots.some(replacesServer);
}

export function pausedUpdate(service: Service, waysOut: readonly Remedy[]): Problem | undefined {
  const { Spec, PreviousSpec, UpdateStatus } = service;
  if (UpdateStatus?.State !== 'paused' && UpdateStatus?.State !== 'rollback_paused') return undefined;
  const canGoBack = PreviousSpec !== undefined && UpdateStatus.State === 'paused';
  return problemOf(serviceObject(service), 'update-stuck', {
    Cause: UpdateStatus.Message,
    Advice: [whyRemedy(Spec.Name), ...(canGoBack ? waysOut : [])],
    sinceMs: changedAtMs(service),
  });
}
