/**
 * New versions of configs and secrets. Each version is a separate object, so a service's spec, its revisions and its rollback
 * refer to exactly the data that they were given.
 *
 * The newest version has the name that the user chose. The previous version is kept as NAME@n for a rollback. Older versions are
 * kept while a service, or a revision that it can return to, uses them. (Users' names contain no @.) The result is one log entry
 * that changes the objects and every service that uses them, according to the service's label (proto/options/rotation.ts).
 */

import type { ConfigId, NewId, RevisionId, SecretId } from '../../../proto/objects/ids.ts';
import { engineIdLabel } from '../../../proto/objects/node-labels.ts';
import type { Config, Secret, Service, ServiceSpec, Task } from '../../../proto/objects/objects.ts';
import { isLive } from '../../../proto/objects/task-state.ts';
import type { Rotation } from '../../../proto/options/rotation.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { type Change, newMeta } from '../change.ts';
import type { View } from '../view.ts';
import { dirtyTest } from './dirty-task.ts';
import { referencesOf } from './object-references.ts';
import { type Author, type ServiceChanges, updateServiceChanges } from './service-changes.ts';

export type DataKind = 'config' | 'secret';
type DataObject = Config | Secret;
type DataId = ConfigId | SecretId;

/** A service that used the previous version, and how it gets the new version. A job uses the new version from its next run on. */
export interface RotatedService {
  readonly service: Service;
  readonly rotation: Rotation['kind'] | 'next-run';
}

export interface DataRotation {
  /** The id of the newest version. */
  readonly id: string;
  readonly services: readonly RotatedService[];
  readonly changes: readonly Change[];
}

/** Returns an object's name as the user chose it, without the version number. */
export function withoutNumber(name: string): string {
  return name.replace(/@\d+$/, '');
}

/** Returns the earlier versions of a config or secret, newest first. */
function earlierVersions(view: View, kind: DataKind, name: string): DataObject[] {
  const objects: readonly DataObject[] = view.list(kind);
  return objects
    .filter((object) => object.Spec.Name !== name && withoutNumber(object.Spec.Name) === name)
    .sort((left, right) => numberOf(right) - numberOf(left));
}

/**
 * Creates a new version with `Data` (base64), unless the current version has the same data. Throws 'failed-precondition' when
 * `current` is not the newest version. `now` is in ms since the epoch.
 */
export function newVersion(
  view: View,
  kind: DataKind,
  current: DataObject,
  Data: string,
  now: number,
  newId: NewId,
): DataRotation {
  requireNewest(kind, current);
  if (current.Spec.Data === Data) return { id: current.ID, services: [], changes: [] };
  const { id, changes } = replaceObject(view, kind, current, { ...current.Spec, Data }, newId);
  // A rollback may have left a service with an earlier version.
  const replaced = [current, ...earlierVersions(view, kind, current.Spec.Name)].map(({ ID }) => ID);
  const rotated = rotateServices(view, kind, replaced, id, now, newId);
  return { ...rotated, changes: [...changes, ...rotated.changes] };
}

/** Returns the changes that replace `current` with a new object and keep it as an earlier version. Services don't change. */
export function replaceObject(
  view: View,
  kind: DataKind,
  current: DataObject,
  Spec: DataObject['Spec'],
  newId: NewId,
): { readonly id: DataId; readonly changes: readonly Change[] } {
  const made = { ...newMeta(newId<DataId>()), Spec };
  const earlier = earlierVersions(view, kind, current.Spec.Name);
  return {
    id: made.ID,
    changes: [
      keepAsEarlier(kind, current, earlier),
      { op: 'create', kind, object: made } as Change,
      ...earlier.filter((object) => !isUsed(view, kind, object.ID)).map((object) => removal(kind, object)),
    ],
  };
}

/**
 * Makes the previous version the newest again; a second call undoes the first. Throws 'failed-precondition' if there is no
 * previous version.
 */
export function previousVersion(
  view: View,
  kind: DataKind,
  current: DataObject,
  now: number,
  newId: NewId,
): DataRotation {
  requireNewest(kind, current);
  const { Name } = current.Spec;
  const earlier = earlierVersions(view, kind, Name);
  const [previous] = earlier;
  if (previous === undefined) {
    throw new ShoalError('failed-precondition', `${kind} ${Name} has no earlier version to go back to`);
  }
  const rotated = rotateServices(view, kind, [current.ID], previous.ID, now, newId);
  const restored = { ...previous, Spec: { ...previous.Spec, Name } };
  const renames = [keepAsEarlier(kind, current, earlier), { op: 'update', kind, object: restored } as Change];
  return { ...rotated, changes: [...renames, ...rotated.changes] };
}

/** Returns the changes that remove the unused earlier versions of a config or secret. */
export function earlierRemovals(view: View, kind: DataKind, name: string): Change[] {
  return earlierVersions(view, kind, name)
    .filter((object) => view.find('service', kind, object.ID).length === 0)
    .map((object) => removal(kind, object));
}

function requireNewest(kind: DataKind, { Spec: { Name } }: DataObject): void {
  if (withoutNumber(Name) === Name) return;
  throw new ShoalError(
    'failed-precondition',
    `${Name} is an earlier version of the ${kind} ${withoutNumber(Name)}: use that name`,
  );
}

function numberOf({ Spec }: DataObject): number {
  return Number(/@(\d+)$/.exec(Spec.Name)?.[1] ?? 0);
}

function keepAsEarlier(kind: DataKind, current: DataObject, earlier: readonly DataObject[]): Change {
  const Name = `${current.Spec.Name}@${1 + Math.max(0, ...earlier.map(numberOf))}`;
  return { op: 'update', kind, object: { ...current, Spec: { ...current.Spec, Name } } } as Change;
}

function removal(kind: DataKind, object: DataObject): Change {
  return { op: 'remove', kind, id: object.ID as never };
}

/** Whether a service uses a version, or would use it after a rollback to any kept revision. */
function isUsed(view: View, kind: DataKind, id: string): boolean {
  if (view.find('service', kind, id).length > 0) return true;
  if (view.list('revision').some(({ Spec }) => refersTo(Spec, kind, id))) return true;
  return view.list('service').some(({ PreviousSpec }) => PreviousSpec && refersTo(PreviousSpec, kind, id));
}

function refersTo(spec: ServiceSpec, kind: DataKind, id: string): boolean {
  return referencesOf(spec).some((one) => one.kind === kind && one.target === id);
}

// ---------------------------------------------------------------- services

function rotateServices(
  view: View,
  kind: DataKind,
  from: readonly string[],
  to: DataId,
  now: number,
  newId: NewId,
) {
  const users = new Set(from.flatMap((id) => view.find('service', kind, id)));
  const updates = [...users].map((service) => {
    const spec = withVersions(service.Spec, new Map(from.map((id) => [id, to])));
    return { service, ...rotateService(view, service, spec, now, newId) };
  });
  const services = updates.map(({ service, rotation }) => ({ service, rotation }));
  return { id: to, services, changes: updates.flatMap(({ changes }) => changes) };
}

/** Replaces versions in a spec by id; their paths in the container stay the same. */
export function withVersions(spec: ServiceSpec, versions: ReadonlyMap<string, DataId>): ServiceSpec {
  const { ContainerSpec } = spec.TaskTemplate;
  const isConcerned =
    ContainerSpec.Secrets?.some(({ SecretID }) => versions.has(SecretID)) ||
    ContainerSpec.Configs?.some(({ ConfigID }) => versions.has(ConfigID));
  if (!isConcerned) return spec;
  const Secrets = ContainerSpec.Secrets?.map((ref) => ({
    ...ref,
    SecretID: (versions.get(ref.SecretID) ?? ref.SecretID) as SecretId,
  }));
  const Configs = ContainerSpec.Configs?.map((ref) => ({
    ...ref,
    ConfigID: (versions.get(ref.ConfigID) ?? ref.ConfigID) as ConfigId,
  }));
  const changed = { ...ContainerSpec, ...(Secrets && { Secrets }), ...(Configs && { Configs }) };
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, ContainerSpec: changed } };
}

/**
 * Updates a service to `spec`, which differs only in config and secret versions. The service's rotation label decides how. Also
 * returns the service's resulting revision.
 */
export function rotateService(
  view: View,
  service: Service,
  spec: ServiceSpec,
  now: number,
  newId: NewId,
  author?: Author,
): { rotation: RotatedService['rotation']; changes: readonly Change[]; revision: RevisionId } {
  const { kind } = serviceOption(service.Spec.Labels, 'rotate');
  if (kind === 'none') return { rotation: kind, changes: [], revision: service.Private.RevisionID };
  const update = updateServiceChanges(view, service, { spec }, now, newId, author);
  const revision = update.service.Private.RevisionID;
  if (service.JobStatus) {
    const job = { ...update.service, JobStatus: service.JobStatus };
    return { rotation: 'next-run', changes: replaceService(update.changes, job), revision };
  }
  if (kind === 'restart') return { rotation: kind, changes: update.changes, revision };
  return { rotation: kind, changes: moveRunningTasks(view, service, update), revision };
}

/**
 * Moves running tasks to the new revision without a restart: their agent notices the changed files, writes them and sends the
 * signal. Docker Engines can't do that, so their tasks keep the old revision and are replaced by the rolling update. An update in
 * progress continues and keeps its rollback target.
 */
function moveRunningTasks(view: View, service: Service, update: ServiceChanges): Change[] {
  const { PreviousSpec, UpdateStatus } = service;
  const { PreviousRevisionID } = service.Private;
  const RevisionID = update.service.Private.RevisionID;
  const isUnsettled =
    UpdateStatus !== undefined && !['completed', 'rollback_completed'].includes(UpdateStatus.State);
  const kept: Service = {
    ...update.service,
    ...(UpdateStatus && { UpdateStatus }),
    ...(isUnsettled && PreviousSpec && { PreviousSpec }),
    Private: {
      ...update.service.Private,
      ...(isUnsettled && PreviousRevisionID !== undefined && { PreviousRevisionID }),
    },
  };
  const isDirty = dirtyTest(view, service);
  const moved = view
    .find('task', 'service', service.ID)
    .filter((task) => !isDirty(task) && canReplaceFiles(view, task))
    .map((task): Change => ({ op: 'merge', kind: 'task', id: task.ID, fields: { RevisionID } }));
  return [...replaceService(update.changes, kept), ...moved];
}

/** Whether a task's files can be replaced without a restart: the task has no node yet, or its node runs a Shoal agent. */
function canReplaceFiles(view: View, task: Task): boolean {
  if (!isLive(task)) return false;
  if (task.NodeID === undefined) return true;
  return view.get('node', task.NodeID)?.Description.Engine.Labels[engineIdLabel] !== undefined;
}

function replaceService(changes: readonly Change[], service: Service): Change[] {
  return changes.map((change) =>
    change.op === 'update' && change.kind === 'service' ? { ...change, object: service } : change,
  );
}
