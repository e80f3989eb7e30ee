/**
 * Decides how to handle the host directories that services mount: which directories get a volume record, where their services run, and what must
 * stay on the same node as the directories. Pure.
 */

import type { NodeId, ServiceId } from '../../../proto/objects/ids.ts';
import {
  type Service,
  type ServiceSpec,
  stackLabel,
  type Task,
  type Volume,
} from '../../../proto/objects/objects.ts';
import { pinIndex } from '../../../proto/options/placement-constraint.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import {
  hostPathOf,
  isSlotPin,
  type VolumeMount,
  volumeMountsOf,
} from '../../../proto/options/volume-mounts.ts';
import { isDirectoryName, isOfProject, isWithin } from '../../../proto/syntax/host-directory.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { timeOfOldCopy } from '../../../proto/volumes/copy-names.ts';
import type { Change } from '../change.ts';
import { claimsOfServices, networkGroupOf } from '../network-groups.ts';
import type { View } from '../view.ts';
import { claimsOfSlot, directoryOf, hasOwnPaths, mayBeRecorded, pathMounts, volumeNamed } from './claims.ts';
import { damageOf, isExternal, isSingleFile, ownerName } from './copies.ts';
import { pathTieOf } from './rules.ts';
import { boundUsersOf, liveTasksOf, namesPlacedWith, placedWith, usersOf, volumeEviction } from './users.ts';

/** Returns the writable host paths that tie a service to one node. Paths that are directories get a volume record. */
export function writtenPaths(view: View, spec: ServiceSpec, serviceId: ServiceId): VolumeMount[] {
  const { Mode, Labels } = spec;
  const service = view.get('service', serviceId) ?? { Spec: spec };
  const isPinned = pinIndex(spec) >= 0 && !Mode.Global && !Mode.GlobalJob;
  const isTied = isOfProject(Labels) ? isPinned : pathTieOf(service) !== 'none';
  if (!isTied || serviceOption(Labels, 'volume.sticky') === false) return [];
  return pathMounts(view, volumeMountsOf(spec, serviceId)).filter(({ isWritable }) => isWritable);
}

/** Returns the host paths that a task uses and that have no volume record. The paths may not exist until the task starts. */
export function unrecordedPaths(view: View, task: Task): VolumeMount[] {
  const { Status, DesiredState } = task;
  const isInUse =
    DesiredState === 'complete'
      ? Status.State === 'complete'
      : DesiredState === 'running' && Status.State === 'running';
  return isInUse ? pathsWithoutRecord(view, task) : [];
}

/** Returns the host paths that a task's node must examine now. Replicas wait for the first answer, so a pin's path is examined early. */
export function pathsToExamine(view: View, task: Task): VolumeMount[] {
  if (task.Status.State !== 'assigned') return unrecordedPaths(view, task);
  return pathsWithoutRecord(view, task).filter(({ pin }) => pin);
}

function pathsWithoutRecord(view: View, { RevisionID, ServiceID, Slot = 1 }: Task): VolumeMount[] {
  const spec = view.get('revision', RevisionID)?.Spec;
  if (!spec?.TaskTemplate.ContainerSpec?.Mounts) return [];
  const service = view.get('service', ServiceID);
  if (!service || serviceOption(service.Spec.Labels, 'volume.sticky') === false) return [];
  if (hasOwnPaths(view, service, Slot)) return [];
  return writtenPaths(view, spec, ServiceID).filter(({ nameIn }) => !volumeNamed(view, nameIn(1)));
}

/** Describes a replica's copy of a written path that the path's record doesn't stand for, so that no backup saves it. */
export function describeOwnCopy(view: View, service: Service, mount: VolumeMount): string | undefined {
  if (!mount.pin || !mount.isWritable || isExternal(view, mount.nameIn(1))) return undefined;
  const slot = view
    .find('task', 'service', service.ID)
    .flatMap(({ Slot, DesiredState }) => (Slot && DesiredState !== 'remove' ? Slot : []))
    .find((slot) => hasOwnPaths(view, service, slot));
  return slot ? `replica ${slot} has its own copy of ${mount.path}` : undefined;
}

/**
 * Returns the spec to use for placing a service's tasks. A directory's volume record replaces the constraint from `compose up`,
 * so the service follows the directory to another node, even after a rollback.
 */
export function placedSpec(view: View, ServiceID: Task['ServiceID'], spec: ServiceSpec): ServiceSpec {
  const pin = pinIndex(spec);
  if (pin < 0) return spec;
  const claims = [
    ...claimsOfSlot(view, { ServiceID, Slot: 1 }, spec),
    ...claimsOfServices(view, networkGroupOf(view, spec)),
  ];
  const names = claims[0] ? [...claims, ...namesPlacedWith(view, claims[0])] : [];
  if (!names.some((name) => volumeNamed(view, name)?.Path)) return spec;
  const { Placement } = spec.TaskTemplate;
  const Constraints = Placement?.Constraints?.filter((_, at) => at !== pin) ?? [];
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, Placement: { ...Placement, Constraints } } };
}

/** Evicts the tasks that mount a missing directory. Their containers keep the deleted directory mounted, and wouldn't see a new directory. */
export function evictionsFromMissing(view: View, name: string): Change[] {
  const volume = volumeNamed(view, name);
  if (!volume?.Path || damageOf(view, volume) !== 'missing') return [];
  return liveTasksOf(view, volume)
    .filter(({ Private }) => !Private.Eviction)
    .map((task) => volumeEviction(task, `the directory ${volume.Path} was missing`));
}

/** Returns the host paths that a service mounts, except those that are known to be on a network file system. */
export function pathsOf(view: View, { ID, Spec }: Service): string[] {
  const shared = volumeMountsOf(Spec, ID).filter(({ pin, nameIn }) => pin && isExternal(view, nameIn(1)));
  return (Spec.TaskTemplate.ContainerSpec.Mounts ?? [])
    .filter(({ Target }) => !shared.some(({ target }) => target === Target))
    .flatMap((mount) => hostPathOf(mount) ?? []);
}

/** Returns why a drain leaves this group of volumes on its node, as text that follows "because"; undefined if the drain moves it. */
export function reasonToStay(view: View, volumes: readonly Volume[]): string | undefined {
  const file = volumes.find(({ Spec }) => isSingleFile(view, Spec.Name));
  if (file) return `the single file ${file.Path} can't be moved`;
  const directory = volumes.find(({ Path }) => Path);
  if (directory)
    return `a drain does not move the directory ${directory.Path}. To move it: ${shoal} volume move ${directory.Spec.Name} NODE`;
  const users = volumes.flatMap(({ Spec }) => boundUsersOf(view, Spec.Name));
  const isPinned = volumes.some(({ Spec }) => isSlotPin(Spec.Name));
  for (const { service } of users) {
    const paths = isPinned || pinIndex(service.Spec) >= 0 ? pathsOf(view, service) : [];
    if (paths.length > 0)
      return `service ${service.Spec.Name} uses ${paths.join(', ')} of that node, which is not moved`;
  }
  const { Spec, NodeID } = volumes[0]!;
  const stack = Spec.Labels[stackLabel];
  if (users.length > 0 || !stack || !hasDirectories(view, NodeID, stack)) return undefined;
  return `stack ${stack} may need it again together with directories on that node, which are not moved`;
}

/**
 * Whether a stack has data in host directories on the node. After its removal, only volume records and the node's
 * report show this. An unused slot pin counts too, because it may represent a host path.
 */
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

/** Returns an error message if a host directory among these volumes prevents replacing their data on `target` in one operation. */
export function refusalOfNewDirectories(
  view: View,
  volumes: readonly Volume[],
  target: NodeId,
): string | undefined {
  for (const volume of volumes) {
    const { Path, NodeID, Spec } = volume;
    if (!Path) continue;
    // Data on a lost node can't be moved anyway, so it doesn't count as left behind.
    const isLeaving = target !== NodeID && view.get('node', NodeID)?.Status.State === 'ready';
    const nested = (isLeaving ? view.find('volume', 'node', NodeID) : volumes).find(
      (other) =>
        other.ID !== volume.ID && other.Path && (isWithin(Path, other.Path) || isWithin(other.Path, Path)),
    );
    if (nested)
      return `the directories ${Path} and ${nested.Path} (volume ${nested.Spec.Name}) overlap, so they can't be moved, and can be restored only one at a time, with --alone`;
    const left = isLeaving && leftBehind(view, Spec.Name);
    if (left)
      return `${left} on node ${ownerName(view, volume)}, which the cluster does not record and can't move. Remove that mount, or move the data by hand (docs/volumes.md#directories)`;
  }
  return undefined;
}

/** Describes an unrecorded path or volume that the directory's services would lose by moving to another node. */
function leftBehind(view: View, name: string): string | undefined {
  for (const service of placedWith(view, name).services) {
    const { ID, Spec } = service;
    const mounts = volumeMountsOf(Spec, ID);
    const recorded = mounts.flatMap((mount) => directoryOf(view, mount)?.Path ?? []);
    const path = pathsOf(view, service).find(
      (one) => !recorded.some((directory) => isWithin(directory, one)),
    );
    const claims = claimsOfSlot(view, { ServiceID: ID, Slot: 1 }, Spec);
    const volume = mounts.find((mount) => mayBeRecorded(mount) && !claims.includes(mount.nameIn(1)));
    if (path ?? volume) return `service ${Spec.Name} also uses ${path ?? `volume ${volume?.nameIn(1)}`}`;
  }
  return undefined;
}
