/** Decides which failures a service keeps. In: a change of a task, and the failures so far. Out: the new records, and those to remove. Pure. */

import type { Failure } from '../../../proto/objects/failure.ts';
import type { FailureId } from '../../../proto/objects/ids.ts';
import type { ContainerExit, Service, Task } from '../../../proto/objects/objects.ts';
import { stableRunMs } from '../../../proto/objects/task-state.ts';
import { isOneOff } from '../../../proto/options/service-options.ts';
import { type Change, newMeta } from '../change.ts';
import { isDnsHookJob } from '../dns-hook.ts';
import { isRecent, timestamp } from '../stored-time.ts';
import { nodeNameById, type View } from '../view.ts';
import { endedByItself, failuresWith, isIntendedExit, runOf, survivedKillReason } from './failures.ts';

const keptFailures = 20;
/** The latest failures stay even if all others are the first of their series. */
const keptLatest = 5;

/** A failure as a task's status shows it. */
export interface Sighting {
  readonly fields: Omit<Failure, keyof ReturnType<typeof newMeta> | 'Number' | 'MemoryKills' | 'Lines'>;
  /** More than 1 if the node has restarted the container several times between two reports. */
  readonly count: number;
  /** Whether the slot had failed before, and has not run steadily since. */
  readonly isRepeat: boolean;
  /** The part of the container's log that belongs to the failed run, by the node's clock. */
  readonly logAfter: string | undefined;
  readonly logUntil: string | undefined;
}

/** Returns the failures that `task` shows and `previous` doesn't, oldest first. */
export function sightingsOf(view: View, task: Task, previous: Task | undefined): Sighting[] {
  const { LastExit, ProcessKilledAt, State } = task.Status;
  if (!LastExit && !ProcessKilledAt && State !== 'failed' && State !== 'complete') return [];
  const service = view.get('service', task.ServiceID);
  // The client of a one-off container reports its failure, and an order reports the DNS hook's.
  if (!service || isOneOff(service.Spec) || isDnsHookJob(service.Spec)) return [];
  const scene = { view, service, task, previous };
  return [...restarts(scene), ...survivedKill(scene), ...end(scene)];
}

interface Scene {
  readonly view: View;
  readonly service: Service;
  readonly task: Task;
  readonly previous: Task | undefined;
}

/** A node's clock may be ahead, so a failure is never later than its report. */
function fieldsOf({ view, task }: Scene, at: string | undefined, reportedMs = Date.parse(task.UpdatedAt)) {
  return {
    ServiceID: task.ServiceID,
    RevisionID: task.RevisionID,
    Revision: view.get('revision', task.RevisionID)?.Number ?? 0,
    TaskID: task.ID,
    ...(task.Slot !== undefined && { Slot: task.Slot }),
    Node: nodeNameById(view, task.NodeID),
    At: timestamp(Math.min(at ? Date.parse(at) : reportedMs, reportedMs)),
  };
}

function restarts(scene: Scene): Sighting[] {
  const { service, task, previous } = scene;
  const { LastExit, FirstExit, RestartCount = 0, Round } = task.Status;
  const before = previous?.Status;
  const count = before ? RestartCount - (before.RestartCount ?? 0) : 1;
  if (!LastExit || count <= 0 || (before && before.Round !== Round)) return [];
  const knownUntil = before?.LastExit?.EndedAt;
  const sighting = (exit: ContainerExit, count: number, logAfter: string | undefined): Sighting[] => {
    const run = runOf(task, exit, 0);
    if (isIntendedExit(service, run)) return [];
    const fields = {
      ...fieldsOf(scene, exit.EndedAt, task.Private.Exits?.at(-1)?.At),
      ...(exit.ExitCode !== undefined && { ExitCode: exit.ExitCode }),
      ...(exit.IsOutOfMemory && { IsOutOfMemory: exit.IsOutOfMemory }),
      Reason: failuresWith(run).Last.Text,
    };
    const isRepeat = exit.EndedAt !== FirstExit?.EndedAt;
    return [{ fields, count, isRepeat, logAfter, logUntil: exit.EndedAt }];
  };
  const hasMissedFirst = count > 1 && FirstExit?.EndedAt && FirstExit.EndedAt > (knownUntil ?? '');
  if (!hasMissedFirst || FirstExit.EndedAt === LastExit.EndedAt) return sighting(LastExit, count, knownUntil);
  return [...sighting(FirstExit, 1, knownUntil), ...sighting(LastExit, count - 1, FirstExit.EndedAt)];
}

function survivedKill(scene: Scene): Sighting[] {
  const { ProcessKilledAt, LastExit } = scene.task.Status;
  const known = scene.previous?.Status.ProcessKilledAt;
  if (!ProcessKilledAt || ProcessKilledAt === known) return [];
  const fields = {
    ...fieldsOf(scene, ProcessKilledAt),
    IsOutOfMemory: true as const,
    Reason: survivedKillReason,
  };
  // The lines after the kill often say which process it was.
  return [{ fields, count: 1, isRepeat: false, logAfter: LastExit?.EndedAt, logUntil: undefined }];
}

/** A task that was rejected had no container, and one that was interrupted has ended with its host. */
function end(scene: Scene): Sighting[] {
  const { service, task, previous } = scene;
  const { State, Timestamp, ContainerStatus, IsInterrupted, IsOutOfMemory, Output, LastExit } = task.Status;
  if (!endedByItself(task) || State === previous?.Status.State) return [];
  if (State === 'rejected' || IsInterrupted || isIntendedExit(service, task)) return [];
  const { Count, Last } = failuresWith(task);
  const fields = {
    ...fieldsOf(scene, Timestamp, task.Private.EndedAt),
    ...(ContainerStatus && { ExitCode: ContainerStatus.ExitCode }),
    ...(IsOutOfMemory && { IsOutOfMemory }),
    ...(Output && { Output }),
    Reason: Last.Text,
  };
  return [{ fields, count: 1, isRepeat: Count > 1, logAfter: LastExit?.EndedAt, logUntil: Timestamp }];
}

/** Returns the record of a failure, without its lines. A new revision, or a first kill for memory, begins a series of its own. */
export function recordOf(
  id: FailureId,
  { fields, count, isRepeat }: Sighting,
  earlier: readonly Failure[],
): Failure {
  const last = earlier.at(-1);
  const isOfSameSeries = ({ RevisionID, IsOutOfMemory, At }: Failure) =>
    RevisionID === fields.RevisionID &&
    IsOutOfMemory === fields.IsOutOfMemory &&
    (isRepeat || isRecent(Date.parse(At), stableRunMs, Date.parse(fields.At)));
  return {
    ...newMeta(id),
    ...fields,
    Number: (last?.Number ?? 0) + count,
    MemoryKills: (last?.MemoryKills ?? 0) + (fields.IsOutOfMemory ? count : 0),
    ...(!earlier.some(isOfSameSeries) && { IsFirst: true }),
    Lines: [],
  };
}

/** Whether the failure's series is so long that another record adds little. */
export function isOfLongSeries(failure: Failure, earlier: readonly Failure[]): boolean {
  const first = [...earlier, failure].findLast(({ IsFirst }) => IsFirst);
  return failure.Number - (first?.Number ?? 0) >= keptFailures;
}

/** Returns the changes that store `added`. The oldest failures make room, but the first of a series goes only when there are no others. */
export function failureChanges(stored: readonly Failure[], added: readonly Failure[]): Change[] {
  const all = [...stored, ...added];
  const old = all.slice(0, -keptLatest);
  const byWorth = [...old.filter(({ IsFirst }) => !IsFirst), ...old.filter(({ IsFirst }) => IsFirst)];
  const dropped = new Set(byWorth.slice(0, Math.max(0, all.length - keptFailures)));
  return [
    ...stored.filter((one) => dropped.has(one)).map(failureRemoval),
    ...added
      .filter((one) => !dropped.has(one))
      .map((object): Change => ({ op: 'create', kind: 'failure', object })),
  ];
}

export function failureRemoval({ ID }: Failure): Change {
  return { op: 'remove', kind: 'failure', id: ID };
}
