/**
 * Decides what follows from the directories of hosts that Compose projects use in place: which of them get a record,
 * where their services run, and what must not leave a node without them. Pure.
 */

import type { NodeId } from '../../../proto/objects/ids.ts';
import { type ServiceSpec, stackLabel, type Task, type Volume } from '../../../proto/objects/objects.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import {
  hostPathOf,
  isSlotPin,
  type VolumeMount,
  volumeMountsOf,
} from '../../../proto/options/volume-mounts.ts';
import { isDirectoryName, isWithin, projectServiceLabel } from '../../../proto/syntax/host-directory.ts';
import { timeOfOldCopy } from '../../../proto/volumes/copy-names.ts';
import type { Change } from '../change.ts';
import { featureVersionOf } from '../feature-version.ts';
import type { View } from '../view.ts';
import { claimsOfSlot, directoryOf, mayBeRecorded, volumeNamed } from './claims.ts';
import { damageOf, ownerName } from './copies.ts';
import { boundUsersOf, liveTasksOf, namesPlacedWith, usersOf } from './users.ts';

/** The position of the constraint with which `compose up` has tied a service to a node; -1 without one. */
function pinIndex({ Labels, TaskTemplate }: ServiceSpec): number {
  const constraints = projectServiceLabel in Labels ? TaskTemplate.Placement?.Constraints : undefined;
  return constraints?.findLastIndex((one) => one.startsWith('node.id==')) ?? -1;
}

/** The paths that a service writes to on its one node. Those that are directories get a record. */
export function writtenPaths(spec: ServiceSpec, serviceId: string): VolumeMount[] {
  const { Mode, Labels } = spec;
  if (pinIndex(spec) < 0 || Mode.Global || Mode.GlobalJob || serviceOption(Labels, 'volume.sticky') === false)
    return [];
  return volumeMountsOf(spec, serviceId).filter(({ path, isWritable }) => path && isWritable);
}

/** The paths without a record that a task uses now. Before its start, the engine may not have created them. */
export function unrecordedPaths(view: View, task: Task): VolumeMount[] {
  const { Status, DesiredState, RevisionID, ServiceID } = task;
  const isInUse =
    DesiredState === 'complete'
      ? Status.State === 'complete'
      : DesiredState === 'running' && Status.State === 'running';
  const spec = isInUse && featureVersionOf(view) >= 3 && view.get('revision', RevisionID)?.Spec;
  const service = spec && view.get('service', ServiceID);
  if (!spec || !service || serviceOption(service.Spec.Labels, 'volume.sticky') === false) return [];
  return writtenPaths(spec, ServiceID).filter(({ nameIn }) => !volumeNamed(view, nameIn(1)));
}

/**
 * The spec by which a service's tasks are placed. The record of a directory takes the place of the constraint from
 * `compose up`, so the service follows the directory to another node, also after a rollback.
 */
export function placedSpec(view: View, ServiceID: Task['ServiceID'], spec: ServiceSpec): ServiceSpec {
  const pin = pinIndex(spec);
  const claims = pin < 0 ? [] : claimsOfSlot(view, { ServiceID, Slot: 1 }, spec);
  const names = claims[0] ? [...claims, ...namesPlacedWith(view, claims[0])] : [];
  if (!names.some((name) => volumeNamed(view, name)?.Path)) return spec;
  const { Placement } = spec.TaskTemplate;
  const Constraints = Placement?.Constraints?.filter((_, at) => at !== pin) ?? [];
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, Placement: { ...Placement, Constraints } } };
}

/** Whether the record of a directory keeps a pinned slot on its node, so that the pin is not needed. */
export function isReplacedPin(view: View, name: string): boolean {
  const services = isSlotPin(name) ? usersOf(view, name).map(({ service }) => service) : [];
  return services.some(({ ID, Spec }) => volumeMountsOf(Spec, ID).some((mount) => directoryOf(view, mount)));
}

/** A container keeps a directory that was deleted, so it has to be replaced when the user provides another one. */
export function evictionsFromMissing(view: View, name: string): Change[] {
  const volume = volumeNamed(view, name);
  if (!volume?.Path || damageOf(view, volume) !== 'missing') return [];
  const Eviction = { Reason: `the directory ${volume.Path} was missing`, isForVolume: true as const };
  return liveTasksOf(view, volume)
    .filter(({ Private }) => !Private.Eviction)
    .map((task) => ({
      op: 'update',
      kind: 'task',
      object: { ...task, Private: { ...task.Private, Eviction } },
    }));
}

function pathsOf({ TaskTemplate }: ServiceSpec): string[] {
  return (TaskTemplate.ContainerSpec.Mounts ?? []).flatMap((mount) => hostPathOf(mount) ?? []);
}

/**
 * Why a drain leaves these volumes, which move together, on their node; undefined when it moves them. Completes
 * "because …".
 */
export function reasonToStay(view: View, volumes: readonly Volume[]): string | undefined {
  const directory = volumes.find(({ Path }) => Path);
  if (directory)
    return `a drain does not move the directory ${directory.Path}. To move it: shoal volume move ${directory.Spec.Name} NODE`;
  const users = volumes.flatMap(({ Spec }) => boundUsersOf(view, Spec.Name));
  const isPinned = volumes.some(({ Spec }) => isSlotPin(Spec.Name));
  for (const { service } of users) {
    const paths = isPinned || pinIndex(service.Spec) >= 0 ? pathsOf(service.Spec) : [];
    if (paths.length > 0)
      return `service ${service.Spec.Name} uses ${paths.join(', ')} of that node, which is not moved`;
  }
  const { Spec, NodeID } = volumes[0]!;
  const stack = Spec.Labels[stackLabel];
  if (users.length > 0 || !stack || !hasDirectories(view, NodeID, stack)) return undefined;
  return `stack ${stack} may need it again beside directories of that node, which are not moved`;
}

/** After `compose down`, only these say that a project has data in place. An unused pin may stand for a path. */
function hasDirectories(view: View, nodeId: NodeId, stack: string): boolean {
  const records = view.find('volume', 'node', nodeId).filter(({ Spec }) => Spec.Labels[stackLabel] === stack);
  const isUnusedPin = (name: string) => isSlotPin(name) && usersOf(view, name).length === 0;
  return (
    records.some(({ Path, Spec }) => Path || isUnusedPin(Spec.Name)) ||
    (view.get('node', nodeId)?.Volumes ?? []).some(
      ({ Name, Stack, Path = '' }) =>
        Stack === stack &&
        isDirectoryName(Name) &&
        !volumeNamed(view, Name) &&
        timeOfOldCopy(Path) === undefined,
    )
  );
}

/** Why these volumes can't get new data on `target` together, because of a directory among them; undefined when they can. */
export function refusalOfNewDirectories(
  view: View,
  volumes: readonly Volume[],
  target: NodeId,
): string | undefined {
  for (const volume of volumes) {
    const { Path, NodeID, Spec } = volume;
    if (!Path) continue;
    // What is on a lost node can't come along anyway.
    const isLeaving = target !== NodeID && view.get('node', NodeID)?.Status.State === 'ready';
    const nested = (isLeaving ? view.find('volume', 'node', NodeID) : volumes).find(
      (other) =>
        other.ID !== volume.ID && other.Path && (isWithin(Path, other.Path) || isWithin(other.Path, Path)),
    );
    if (nested)
      return `the directories ${Path} and ${nested.Path} (volume ${nested.Spec.Name}) overlap, so they can't be moved, and can be restored only one at a time, with --alone`;
    const left = isLeaving && leftBehind(view, Spec.Name);
    if (left)
      return `${left} on node ${ownerName(view, volume)}, which the cluster does not record and can't move. Remove that mount, or move the data by hand (docs/directories.md)`;
  }
  return undefined;
}

/** A place without a record that the services of a directory would lose on another node. */
function leftBehind(view: View, name: string): string | undefined {
  const users = namesPlacedWith(view, name).flatMap((one) => boundUsersOf(view, one));
  for (const { ID, Spec } of users.map(({ service }) => service)) {
    const mounts = volumeMountsOf(Spec, ID);
    const recorded = mounts.flatMap((mount) => directoryOf(view, mount)?.Path ?? []);
    const path = pathsOf(Spec).find((one) => !recorded.some((directory) => isWithin(directory, one)));
    const claims = claimsOfSlot(view, { ServiceID: ID, Slot: 1 }, Spec);
    const volume = mounts.find((mount) => mayBeRecorded(mount) && !claims.includes(mount.nameIn(1)));
    if (path ?? volume) return `service ${Spec.Name} also uses ${path ?? `volume ${volume?.nameIn(1)}`}`;
  }
  return undefined;
}
