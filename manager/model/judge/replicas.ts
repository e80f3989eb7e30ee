/** The replicas that a service should have, and how far each one has come. Pure. */
import { nodeName } from '../../../proto/objects/node.ts';
import type { ClusterNode, Service, Task } from '../../../proto/objects/objects.ts';
import { hasRunningContainer, isActive, isLive, isTerminal } from '../../../proto/objects/task-state.ts';
import { maxReplicasOf } from '../../../proto/options/cluster-settings.ts';
import { matchesConstraints, parseConstraints } from '../../../proto/options/placement-constraint.ts';
import { outdatedTest } from '../services/dirty-task.ts';
import {
  begunAtMs,
  endedByItself,
  isIntendedExit,
  neverRan,
  runsOf,
  runsPeriodically,
} from '../services/failures.ts';
import { readyAtMs } from '../services/readiness.ts';
import { allSlotStates, runs, type SlotState } from '../services/slot-states.ts';
import { reasonForList } from '../task-reason.ts';
import { nodeNameById, type View } from '../view.ts';

/** Clocks that differ by much less are already listed as a problem. */
const largestSkewMs = 10_000;

export interface Replica {
  /** The slot's number from 1, or the node of a global service. */
  readonly place: number | ClusterNode;
  /** Undefined while the replica has had no task. */
  readonly slot: SlotState | undefined;
  /** The slot's tasks that have the service's present spec, with their earlier runs, oldest first. */
  readonly tasks: readonly Task[];
  /** The slot's current task, if it is one of those and no user has asked for its successor. */
  readonly task: Task | undefined;
}

/** What the judge knows about a service. Times are in ms since the epoch. */
export interface Scene {
  readonly view: View;
  readonly service: Service;
  readonly now: number;
  /** Tasks that ended before this time belong to an earlier change. */
  readonly sinceMs: number;
  readonly replicas: readonly Replica[];
  /** Whether replicas that are no longer wanted have yet to be told to stop. */
  readonly hasSurplus: boolean;
  /** Whether the service decides the outcome of the deployment that is judged. Its tasks must then be ready, and not only run. */
  readonly isWatched: boolean;
}

/** With `onlySlot`, the other replicas are left out. */
export function sceneOf(
  view: View,
  service: Service,
  times: Pick<Scene, 'now' | 'sinceMs'> & { readonly isWatched?: boolean },
  onlySlot?: number,
): Scene {
  const { Global, GlobalJob } = service.Spec.Mode;
  const slots = allSlotStates(view, service);
  const isGlobal = (Global ?? GlobalJob) !== undefined;
  const places = isGlobal ? nodePlaces(view, service, slots) : numberedPlaces(view, service, slots);
  const isDirty = outdatedTest(view, service);
  const replicas = places
    .filter(({ place }) => onlySlot === undefined || place === onlySlot)
    .map(({ place, slot }): Replica => {
      const isCurrent = slot !== undefined && !isDirty(slot.task) && !slot.task.Private.IsRestartRequested;
      const tasks = slot?.tasks.filter((task) => !isDirty(task)).flatMap(runsOf) ?? [];
      return { place, slot, tasks, task: isCurrent ? slot.task : undefined };
    });
  const live = slots.filter(({ task }) => isLive(task));
  const hasSurplus = service.Spec.Mode.Replicated !== undefined && live.length > places.length;
  return {
    view,
    service,
    now: times.now,
    sinceMs: byLeadersClock(service, slots, times.sinceMs),
    replicas,
    hasSurplus,
    isWatched: times.isWatched ?? false,
  };
}

/** A change has the time of the manager that took it. If the leader's clock is behind, the update and the tasks that followed must still count. */
function byLeadersClock(
  { Private, UpdateStatus }: Service,
  slots: readonly SlotState[],
  sinceMs: number,
): number {
  const { History = [], RevisionID } = Private;
  if (!History.some(({ At }) => Date.parse(At) >= sinceMs)) return sinceMs;
  const isNewRevision = History.filter((record) => record.RevisionID === RevisionID).length === 1;
  const tasks = isNewRevision ? slots.flatMap(({ tasks }) => tasks) : [];
  const creations = tasks.flatMap((task) => (task.RevisionID === RevisionID ? task.CreatedAt : []));
  return [UpdateStatus?.StartedAt ?? '', ...creations]
    .map(Date.parse)
    .filter((atMs) => atMs > sinceMs - largestSkewMs)
    .reduce((earliestMs, atMs) => Math.min(earliestMs, atMs), sinceMs);
}

type Place = Pick<Replica, 'place' | 'slot'>;

/** A paused node keeps its task, but gets no new one. */
function nodePlaces(view: View, { Spec }: Service, slots: readonly SlotState[]): Place[] {
  const constraints = parseConstraints(Spec.TaskTemplate.Placement?.Constraints);
  const byNode = new Map(slots.map((slot) => [slot.task.NodeID, slot]));
  const takesTask = ({ ID, Spec: { Availability } }: ClusterNode) =>
    Availability === 'active' || (Availability === 'pause' && isLive(byNode.get(ID)?.task));
  return view
    .list('node')
    .filter((node) => node.Status.State === 'ready' && takesTask(node))
    .filter((node) => matchesConstraints(constraints, node))
    .sort((left, right) => nodeName(left).localeCompare(nodeName(right)))
    .map((node) => ({ place: node, slot: byNode.get(node.ID) }));
}

/** Takes the slots that have tasks, and free numbers for the other replicas. */
function numberedPlaces(view: View, { Spec }: Service, slots: readonly SlotState[]): Place[] {
  const { Replicated, ReplicatedJob: job } = Spec.Mode;
  const asked = (job ? (job.TotalCompletions ?? job.MaxConcurrent) : Replicated?.Replicas) ?? 1;
  // A service from before the cluster's limit may ask for any number. One replica stands for all that it never gets.
  const wanted = Math.min(asked, Math.max(slots.length, maxReplicasOf(view.cluster()?.Spec)) + 1);
  // A job's slots are numbered from 0.
  const numberOf = ({ task }: SlotState) => (task.Slot ?? 0) + (job ? 1 : 0);
  const held = slots.toSorted((left, right) => Number(left.isFinished) - Number(right.isFinished));
  const byNumber = new Map<number, SlotState | undefined>(
    held.slice(0, wanted).map((slot) => [numberOf(slot), slot]),
  );
  for (let free = 1; byNumber.size < wanted; free += 1)
    if (!byNumber.has(free)) byNumber.set(free, undefined);
  return [...byNumber].sort(([left], [right]) => left - right).map(([place, slot]) => ({ place, slot }));
}

/** Returns the replica's tasks whose program has ended by itself since the change. */
function endsOf({ sinceMs }: Scene, { tasks }: Replica): Task[] {
  return tasks.filter(
    (task) => endedByItself(task) && !neverRan(task) && (task.Private.EndedAt ?? 0) >= sinceMs,
  );
}

export function crashesOf(scene: Scene, replica: Replica): Task[] {
  return endsOf(scene, replica).filter((task) => !isIntendedExit(scene.service, task));
}

export function hasExited({ task }: Replica): boolean {
  return task !== undefined && isTerminal(task.Status.State);
}

/** Whether the replica runs, or has ended as it should. */
export function isDone({ view, service }: Scene, { task, tasks }: Replica): boolean {
  if (service.JobStatus) return tasks.some(({ Status }) => Status.State === 'complete');
  if (!task) return false;
  if (tasks.some((own) => isActive(own) && runs(view, own))) return true;
  // A periodic program spends most of its time waiting for the next run.
  return isIntendedExit(service, task) || followsIntendedExit(service, task, tasks);
}

export function followsIntendedExit(service: Service, task: Task, tasks: readonly Task[]): boolean {
  const { Cause, Replaces } = task.Private;
  const isRestart = runsPeriodically(service) || Cause === 'failure';
  const ownRun = tasks.slice(0, tasks.indexOf(task)).findLast(({ ID }) => ID === task.ID);
  const previous = ownRun ?? (isRestart ? tasks.findLast(({ ID }) => ID === Replaces) : undefined);
  return previous !== undefined && isIntendedExit(service, previous);
}

export function isReady(scene: Scene, replica: Replica): boolean {
  if (!isDone(scene, replica)) return false;
  const { service, isWatched, now } = scene;
  const { tasks } = replica;
  if (!isWatched || tasks.some((task) => isIntendedExit(service, task))) return true;
  return tasks.some((task) => isActive(task) && readyAtMs(scene, task) <= now);
}

export function hasStarted(scene: Scene, replica: Replica): boolean {
  const { task } = replica;
  if (!task || downNodeOf(scene.view, task)) return false;
  if (hasRunningContainer(task)) return true;
  const isOldEnd = !isActive(task) && begunAtMs(task) < scene.sinceMs;
  // A container that exits immediately and is restarted may never be seen running.
  return (hasExited(replica) && (!neverRan(task) || isOldEnd)) || endsOf(scene, replica).length > 0;
}

/** Returns the name of the task's node if that is down, which the task's last known state doesn't show. */
export function downNodeOf(view: View, { NodeID, Status }: Task): string | undefined {
  const isDown = !isTerminal(Status.State) && view.get('node', NodeID)?.Status.State === 'down';
  return isDown ? nodeNameById(view, NodeID) : undefined;
}

/** Says why a replica doesn't run. */
export function whyMissing({ view, now }: Scene, replica: Replica): string | undefined {
  const downNode = replica.task && downNodeOf(view, replica.task);
  if (downNode) return `node ${downNode} is down`;
  const task = explainingTask(replica);
  return (task && reasonForList(view, task, now)) || undefined;
}

export function explainingTask({ task, tasks }: Replica): Task | undefined {
  if (task?.Status.State === 'pending' && task.Status.Err) return task;
  // An error from before a task that has run no longer explains anything.
  const lastRun = tasks.findLastIndex(({ Private, Status }) => Private.RunningSince && !Status.Err);
  const failed = tasks.slice(lastRun + 1).findLast(({ Status }) => isTerminal(Status.State) && Status.Err);
  // The message of a starting task only names its next step, so the previous failure says more.
  return failed ?? task;
}
