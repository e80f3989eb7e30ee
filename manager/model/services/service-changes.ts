/**
 * Creates the changes that create or update a service; used by the API, stack deployments and rollbacks. Each
 * stored spec becomes a revision, which tasks refer to.
 *
 * In: a validated spec with networks, secrets and configs resolved to ids. Out: changes for one log entry. Tasks
 * are not changed: the orchestrators react to the new revision.
 */

import { endpointOf } from '../../../proto/networks/published-ports.ts';
import type { NewId, RevisionId, ServiceId, TaskId } from '../../../proto/objects/ids.ts';
import type {
  CronRun,
  Service,
  ServiceChangeRecord,
  ServiceRevision,
  ServiceSpec,
  UpdateStatus,
} from '../../../proto/objects/objects.ts';
import { type FieldChange, isPaused } from '../../../proto/objects/service.ts';
import { fieldChanges, shortened, updateLine } from '../../../proto/objects/spec-diff.ts';
import { sameServiceSpec, sameValue, storedSpec } from '../../../proto/objects/spec-normalization.ts';
import { cronOptions } from '../../../proto/options/service-options.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { type Change, newMeta } from '../change.ts';
import { timestamp } from '../stored-time.ts';
import { modeName } from '../tables.ts';
import type { View } from '../view.ts';
import { addedDigest, differenceTest } from './dirty-task.ts';
import { withCurrentCredentials } from './pull-credentials.ts';
import { keptAutoscale, withAutoscaledReplicas, withCurrentReplicas } from './replica-count.ts';
import { isAttempt } from './update-progress.ts';

/** The author of a change, and a description if the specs don't show the reason. */
export interface Author {
  readonly by: string;
  readonly what?: string;
}

const unknownAuthor: Author = { by: '' };
export const managersAsAuthor: Author = { by: 'the managers' };
const keptRecords = 20;

export interface ServiceChanges {
  /** The service as it will be stored, except for version and times. */
  readonly service: Service;
  readonly changes: Change[];
}

/** Returns the changes that create a service from `spec` with its first revision. `now` is in ms since the epoch. */
export function createServiceChanges(
  spec: ServiceSpec,
  now: number,
  newId: NewId,
  author: Author = unknownAuthor,
  serviceId = newId<ServiceId>(),
): ServiceChanges {
  const accepted = storedSpec(spec);
  const revision = { ...newMeta(newId<RevisionId>()), ServiceID: serviceId, Number: 1, Spec: accepted };
  const isJob = ['ReplicatedJob', 'GlobalJob'].includes(modeName(accepted.Mode));
  const service: Service = {
    ...newMeta(serviceId),
    Spec: accepted,
    Endpoint: endpointOf({ Spec: accepted, Endpoint: { Spec: {} } }),
    ...(isJob && { JobStatus: { JobIteration: { Index: 0 }, LastExecution: timestamp(now) } }),
    Private: { RevisionID: revision.ID, History: [buildChangeRecord(revision, now, author, 'created')] },
  };
  return {
    service,
    changes: [
      { op: 'create', kind: 'revision', object: revision },
      { op: 'create', kind: 'service', object: service },
    ],
  };
}

/**
 * An update: to a new spec, to the previous spec (`docker service rollback`), or to any revision that is still
 * kept. `amended` is that revision's spec with the later changes that the service keeps.
 */
export type ServiceUpdate =
  | { readonly spec: ServiceSpec }
  | { readonly rollback: 'previous' }
  | { readonly rollbackTo: RevisionId; readonly amended?: ServiceSpec };

/**
 * Returns the changes that update `service`. The store refuses them with 'out-of-sequence' if the service has changed since the
 * caller read it. Throws ShoalError 'not-supported' when the update renames the service or changes its mode,
 * 'failed-precondition' when there is nothing to roll back to, and 'not-found' when the revision belongs to another service.
 */
export function updateServiceChanges(
  view: View,
  service: Service,
  update: ServiceUpdate,
  now: number,
  newId: NewId,
  author: Author = unknownAuthor,
): ServiceChanges {
  const { UpdateStatus: _status, PreviousSpec: _previous, ...kept } = service;
  const target = targetOf(view, service, update, newId);
  const isRollback = !('spec' in update);
  const asked = target.revision.Spec;
  const Spec = isRollback
    ? withCurrentCredentials(service, withCurrentReplicas(service, asked))
    : withAutoscaledReplicas(service, asked);
  const Autoscale = keptAutoscale(service, Spec);
  const job = pinsLastRun(view, service, asked) ? undefined : nextRun(service, asked, isRollback, now);
  checkSameService(service, target.revision.Spec);
  if (!isRollback && isCredentialsOnly(service.Spec, target.revision.Spec)) {
    return withCredentialsOf(
      isPausedByRejection(view, service) ? resumed(service, now, 'with new registry credentials') : service,
      target,
      buildChangeRecord(target.revision, now, author, 'new registry credentials'),
    );
  }
  const changes = fieldChanges(service.Spec, Spec);
  const summary = changes.length > 0 ? '' : `${isRollback ? 'rollback, ' : ''}nothing differs`;
  const { Autoscale: _autoscale, Careful, ...keptPrivate } = service.Private;
  // A deploy marks its services afterwards. Scaling must not change a deploy's update halfway.
  const staysCareful =
    sameValue(Spec.TaskTemplate, service.Spec.TaskTemplate) &&
    sameValue(Spec.EndpointSpec, service.Spec.EndpointSpec) &&
    sameValue(Spec.UpdateConfig, service.Spec.UpdateConfig);
  const next: Service = {
    ...kept,
    Spec,
    Endpoint: endpointOf({ Spec, Endpoint: service.Endpoint }),
    PreviousSpec: service.Spec,
    ...(isRollback && { UpdateStatus: rollbackStatus(service, now) }),
    ...(job && { JobStatus: job.JobStatus }),
    Private: {
      ...keptPrivate,
      ...(Autoscale && { Autoscale }),
      ...(Careful && staysCareful && { Careful }),
      ...job?.cron,
      RevisionID: target.revision.ID,
      PreviousRevisionID: service.Private.RevisionID,
      History: withRecord(service, buildChangeRecord(target.revision, now, author, summary, changes)),
    },
  };
  return { service: next, changes: [...target.changes, { op: 'update', kind: 'service', object: next }] };
}

/** Marks the service of a change as deployed by `shoal`. The mark is no part of the spec, so it restarts no task. Other changes stay as they are. */
export function deployedByShoal(change: Change): Change {
  if (change.kind !== 'service' || (change.op !== 'create' && change.op !== 'update')) return change;
  const { object } = change;
  // Other rules for data would move or restart the tasks of an existing service.
  const rules = change.op === 'create' && { KeepsData: true as const };
  return {
    ...change,
    object: { ...object, Private: { ...object.Private, ...rules, IsDeployedByShoal: true } },
  };
}

/** A job has no rolling update that would end its rollback. */
function rollbackStatus({ JobStatus }: Service, now: number): UpdateStatus {
  const status = { StartedAt: timestamp(now), Message: 'manually requested rollback' };
  return JobStatus
    ? { ...status, State: 'rollback_completed', CompletedAt: timestamp(now) }
    : { ...status, State: 'rollback_started' };
}

/**
 * Updates only the registry credentials. Tasks keep running, a job does not run again, and an update in progress continues with
 * the same rollback target.
 */
function withCredentialsOf(
  service: Service,
  { revision, changes }: Target,
  record: ServiceChangeRecord,
): ServiceChanges {
  // The API now shows a previous spec, so a rollback should find one. A service that was rolled back keeps none, because its problem is listed for that reason.
  const isFirstUpdate = !service.PreviousSpec && !service.UpdateStatus;
  const refreshed: Service = {
    ...service,
    Spec: revision.Spec,
    ...(isFirstUpdate && { PreviousSpec: service.Spec }),
    Private: {
      ...service.Private,
      ...(isFirstUpdate && { PreviousRevisionID: service.Private.RevisionID }),
      RevisionID: revision.ID,
      History: withRecord(service, { ...record, IsCredentialsOnly: true }),
    },
  };
  return { service: refreshed, changes: [...changes, { op: 'update', kind: 'service', object: refreshed }] };
}

/**
 * Whether the update is paused because a node rejected a task, for example after a failed image pull. New credentials resume an update only in this
 * case. Otherwise each routine renewal of the credentials would resume a broken update and stop one more task.
 */
function isPausedByRejection(view: View, service: Service): boolean {
  if (!isPaused(service)) return false;
  const tasks = view.find('task', 'service', service.ID);
  return tasks.some((task) => isAttempt(service, task) && task.Status.State === 'rejected');
}

/** Pauses the update or rollback. It resumes by itself once task `pausedBy` runs. */
export function pauseChange(service: Service, reason: string, pausedBy?: TaskId): Change {
  const isRollback = service.UpdateStatus?.State === 'rollback_started';
  const { PausedBy: _, ...Private } = service.Private;
  const UpdateStatus: UpdateStatus = {
    ...service.UpdateStatus,
    State: isRollback ? 'rollback_paused' : 'paused',
    Message: `${isRollback ? 'rollback' : 'update'} paused, because ${reason}`,
  };
  const object = {
    ...service,
    UpdateStatus,
    Private: { ...Private, ...(pausedBy && { PausedBy: pausedBy }) },
  };
  return { op: 'update', kind: 'service', object };
}

export function resumed(service: Service, now: number, cause: string): Service {
  const isRollback = service.UpdateStatus?.State === 'rollback_paused';
  const UpdateStatus: UpdateStatus = {
    State: isRollback ? 'rollback_started' : 'updating',
    StartedAt: timestamp(now),
    Message: `${isRollback ? 'rollback' : 'update'} resumed ${cause}`,
  };
  return { ...service, UpdateStatus };
}

function isCredentialsOnly(before: ServiceSpec, after: ServiceSpec): boolean {
  const [old, fresh] = [before, after].map((spec) => spec.TaskTemplate.ContainerSpec.PullOptions);
  if (fresh === undefined || sameValue(old, fresh)) return false;
  return sameServiceSpec(withPullOptions(before, fresh), after);
}

export function withPullOptions(
  spec: ServiceSpec,
  PullOptions: NonNullable<ServiceSpec['TaskTemplate']['ContainerSpec']['PullOptions']>,
): ServiceSpec {
  const ContainerSpec = { ...spec.TaskTemplate.ContainerSpec, PullOptions };
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, ContainerSpec } };
}

export function buildChangeRecord(
  revision: ServiceRevision,
  now: number,
  author: Author,
  summary: string,
  changes: readonly FieldChange[] = [],
): ServiceChangeRecord {
  const Summary = [author.what, summary].filter(Boolean).join(': ');
  const What = updateLine({ Summary, Changes: changes });
  return {
    Number: revision.Number,
    RevisionID: revision.ID,
    At: timestamp(now),
    By: author.by,
    What,
    Update: { Summary, Changes: changes.map(shortened) },
  };
}

export function withRecord(service: Service, record: ServiceChangeRecord): ServiceChangeRecord[] {
  return [...(service.Private.History ?? []), record].slice(-keptRecords);
}

interface Target {
  readonly revision: ServiceRevision;
  readonly changes: Change[];
}

/** Returns the revision to update to, and creates that revision if it does not exist yet. */
function targetOf(view: View, service: Service, update: ServiceUpdate, newId: NewId): Target {
  if ('rollbackTo' in update) {
    const revision = view.get('revision', update.rollbackTo);
    if (revision?.ServiceID !== service.ID) {
      throw new ShoalError(
        'not-found',
        `service ${service.Spec.Name} has no revision ${update.rollbackTo}: it never existed, or is no longer kept`,
      );
    }
    const { amended = revision.Spec } = update;
    return sameServiceSpec(amended, revision.Spec)
      ? { revision, changes: [] }
      : newRevision(view, service, amended, newId);
  }
  if ('rollback' in update) {
    const kept = view.get('revision', service.Private.PreviousRevisionID);
    if (kept) return { revision: kept, changes: [] };
    if (!service.PreviousSpec) {
      throw new ShoalError('failed-precondition', `service ${service.ID} does not have a previous spec`);
    }
    return newRevision(view, service, service.PreviousSpec, newId);
  }
  return newRevision(view, service, storedSpec(update.spec), newId);
}

export function newRevision(view: View, service: Service, spec: ServiceSpec, newId: NewId): Target {
  const numbers = view.find('revision', 'service', service.ID).map((revision) => revision.Number);
  const number = numbers.reduce((highest, one) => Math.max(highest, one), 0) + 1;
  const revision = { ...newMeta(newId<RevisionId>()), ServiceID: service.ID, Number: number, Spec: spec };
  return { revision, changes: [{ op: 'create', kind: 'revision', object: revision }] };
}

function checkSameService(service: Service, spec: ServiceSpec): void {
  if (spec.Name !== service.Spec.Name) {
    throw new ShoalError('not-supported', 'renaming services is not supported');
  }
  if (modeName(spec.Mode) !== modeName(service.Spec.Mode)) {
    throw new ShoalError(
      'not-supported',
      `service mode change is not allowed: use another name, or first run "${shoal} service rm ${service.Spec.Name}"`,
    );
  }
}

/** Whether a job's update only pins the image to the digest that the job's last run used. */
function pinsLastRun(view: View, service: Service, spec: ServiceSpec): boolean {
  const { JobStatus, Spec } = service;
  if (!JobStatus || addedDigest(Spec, spec) === undefined || !sameValue(Spec.Mode, spec.Mode)) return false;
  const differenceOf = differenceTest(view, spec);
  const tasks = view
    .find('task', 'service', service.ID)
    .filter(
      (task) => task.JobIteration?.Index === JobStatus.JobIteration.Index && task.Status.State !== 'rejected',
    );
  return tasks.length > 0 && tasks.every((task) => differenceOf(task) !== 'container');
}

/**
 * An update runs a job again. A scheduled job runs again only when that is forced, and the run is added to its
 * history.
 */
function nextRun(
  service: Service,
  spec: ServiceSpec,
  isRollback: boolean,
  now: number,
): { JobStatus: NonNullable<Service['JobStatus']>; cron: Pick<Service['Private'], 'Cron'> } | undefined {
  if (!service.JobStatus) return undefined;
  const Iteration = service.JobStatus.JobIteration.Index + 1;
  const JobStatus = { JobIteration: { Index: Iteration }, LastExecution: timestamp(now) };
  const { Cron } = service.Private;
  if (cronOptions(spec.Labels) === undefined) return { JobStatus, cron: {} };
  const isForced = (spec.TaskTemplate.ForceUpdate ?? 0) !== (service.Spec.TaskTemplate.ForceUpdate ?? 0);
  // A rollback must not start a run, even though it changes ForceUpdate when it undoes a forced run.
  if (!isForced || isRollback) return undefined;
  const run: CronRun = { ScheduledAt: now, StartedAt: now, Iteration, Outcome: 'running', IsForced: true };
  return { JobStatus, cron: { Cron: { Schedule: '', ...Cron, Runs: [...(Cron?.Runs ?? []), run] } } };
}
