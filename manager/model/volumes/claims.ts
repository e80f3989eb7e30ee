/**
 * Decides which volumes tie a task to a node. In: a service's spec and a slot. Out: the names of the records that the
 * task needs, whether or not they exist yet. Pure.
 */

import type { Service, ServiceSpec, Task, Volume } from '../../../proto/objects/objects.ts';
import { matchesConstraints, parseConstraints } from '../../../proto/options/placement-constraint.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import {
  hostPathOf,
  slotPinName,
  type VolumeMount,
  volumeMountsOf,
  writableBinds,
} from '../../../proto/options/volume-mounts.ts';
import { writtenVolumesOf } from '../../../proto/volumes/sent-files.ts';
import type { View } from '../view.ts';
import { isExternal, isStoredOnNodes, nodesWithData } from './copies.ts';
import { isSingle, isSpread, pathTieOf, type RuledService, spreadsPaths, tieOf } from './rules.ts';

const noNames: readonly string[] = [];

export function volumeNamed(view: View, name: string): Volume | undefined {
  return view.find('volume', 'name', name)[0];
}

/** Returns the names of the volume records that determine on which node a task runs. */
export function claimsOfTask(view: View, task: Task): readonly string[] {
  const spec = view.get('revision', task.RevisionID)?.Spec;
  return spec ? claimsOfSlot(view, task, spec) : noNames;
}

/** Returns the existing volume records for the names that claimsOfTask returns. */
export function volumesOfTask(view: View, task: Task): Volume[] {
  return claimsOfTask(view, task).flatMap((name) => volumeNamed(view, name) ?? []);
}

/** Like claimsOfTask, but for a task with the mounts of `spec`. Labels and replicas come from the service's current spec. */
export function claimsOfSlot(
  view: View,
  { ServiceID, Slot }: Pick<Task, 'ServiceID' | 'Slot'>,
  spec: ServiceSpec,
): readonly string[] {
  if (Slot === undefined) return noNames;
  const mounted = claimsOfMounts(view, ServiceID, Slot, spec);
  const written = writtenVolumesOf(spec).filter((name) => followsFile(view, spec, name, mounted));
  return written.length === 0 ? mounted : [...new Set([...mounted, ...written])];
}

/**
 * Whether a task must run on the node of a written file. Any container may have written it, and that must not stop a service that can't run on
 * that node. Such a service goes on with its own copy, until `compose up` reports the contradiction.
 */
function followsFile(view: View, spec: ServiceSpec, name: string, mounted: readonly string[]): boolean {
  const volume = volumeNamed(view, name);
  if (!volume || (isSpread(spec) && !isSingle(spec))) return false;
  const owner = view.get('node', volume.NodeID);
  if (!owner || view.find('service', 'volume', name).length <= 1) return true;
  const constraints = parseConstraints(spec.TaskTemplate.Placement?.Constraints ?? []);
  const isElsewhere = (other: string) => (volumeNamed(view, other)?.NodeID ?? owner.ID) !== owner.ID;
  return matchesConstraints(constraints, owner) && !mounted.some(isElsewhere);
}

function claimsOfMounts(
  view: View,
  ServiceID: Task['ServiceID'],
  Slot: number,
  spec: ServiceSpec,
): readonly string[] {
  const service = view.get('service', ServiceID) ?? { Spec: spec };
  const present = service.Spec;
  const sticky = serviceOption(present.Labels, 'volume.sticky');
  const mounts = volumeMountsOf(spec, ServiceID);
  if (sticky === false || (sticky === undefined && mounts.length === 0)) return noNames;
  const pin = slotPinName(present.Name, Slot);
  const { directories, pins } = claimsOfPaths(view, service, Slot, mounts);
  // A host directory's record already keeps all slots on its node, so the slots need not be pinned separately.
  const isPinned = sticky === true && directories.length === 0 && volumeNamed(view, pin) !== undefined;
  const isClaimed = (mount: VolumeMount, name: string): boolean => {
    if (!mount.isLocal) return lacksOptions(view, mount, name, isSingle(present));
    // With `sticky`, replicas that mount the same name each keep a separate copy on their own node.
    if (sticky && mount.scope === 'service' && (isPinned || Slot > 1)) return false;
    if (volumeNamed(view, name)) return true;
    if (isExternal(view, name)) return false;
    if (mount.isWritable && (mount.scope === 'slot' || tieOf(service) === 'together')) return true;
    return !(sticky && !isSingle(present)) && hasWriterOnOneNode(view, name);
  };
  const names = mounts.filter(hasFixedName).flatMap((mount) => {
    const name = mount.nameIn(Slot);
    return isClaimed(mount, name) ? [name] : [];
  });
  names.push(...directories, ...(sticky ? [] : pins));
  return [...new Set(isPinned || (sticky && names.length === 0) ? [...names, pin] : names)];
}

/**
 * Returns the records that tie a slot because of its host paths. A pin ties the slot until its node has found either a directory, which
 * gets a record of its own, or a network file system. Of replicas that run apart, only the first has the directory's record.
 */
function claimsOfPaths(view: View, service: RuledService, slot: number, mounts: readonly VolumeMount[]) {
  const directories: string[] = [];
  const pins: string[] = [];
  for (const mount of pathMounts(view, mounts)) {
    const name = mount.nameIn(1);
    if (mount.pin && pathTieOf(service) === 'none') continue;
    const isOwnData = mount.pin !== undefined && hasOwnPaths(view, service, slot);
    if (!isOwnData && directoryOf(view, mount)) directories.push(name);
    else if (!mount.pin || isExternal(view, name)) continue;
    else if (!isOwnData) pins.push(mount.pin);
    else if (mount.isWritable) pins.push(slotPinName(service.Spec.Name, slot));
  }
  return { directories, pins };
}

/** Whether a replica has other copies of the paths than the first replica. It keeps them when its service is scaled down to one replica or none. */
export function hasOwnPaths(view: View, service: RuledService, slot: number): boolean {
  if (slot === 1 || !spreadsPaths(service)) return false;
  return !isSingle(service.Spec) || volumeNamed(view, slotPinName(service.Spec.Name, slot)) !== undefined;
}

/** Returns the mounts of host paths. A volume that lacks its options on a node doesn't use the path that they name. */
export function pathMounts(view: View, mounts: readonly VolumeMount[]): VolumeMount[] {
  const isBypassed = ({ target }: VolumeMount) =>
    mounts.some((other) => other.target === target && !other.path && isStoredOnNodes(view, other.nameIn(1)));
  return mounts.filter((mount) => mount.path && !isBypassed(mount));
}

/** Returns the record of the host directory that a mount refers to, if any. */
export function directoryOf(view: View, { path, nameIn }: VolumeMount): Volume | undefined {
  const volume = path === undefined ? undefined : volumeNamed(view, nameIn(1));
  return volume?.Path === path ? volume : undefined;
}

/** Returns false if the service's tasks can never claim a volume, whichever records exist. */
export function mayClaim(spec: ServiceSpec): boolean {
  const { Labels, TaskTemplate } = spec;
  const hasVolume = TaskTemplate.ContainerSpec?.Mounts?.some(
    (mount) => mount.Type === 'volume' || hostPathOf(mount),
  );
  return hasVolume || serviceOption(Labels, 'volume.sticky') === true || writtenVolumesOf(spec).length > 0;
}

/** Returns every volume name that a slot could claim, regardless of labels, replica count and existing records. */
export function possibleClaims({ ID, Spec }: Service, slot: number): string[] {
  const mounts = volumeMountsOf(Spec, ID).filter((mount) => hasFixedName(mount) || mount.path);
  const pins = [slotPinName(Spec.Name, slot), ...mounts.flatMap(({ pin }) => pin ?? [])];
  return [...mounts.map(({ nameIn }) => nameIn(slot)), ...pins, ...writtenVolumesOf(Spec)];
}

export function mayBeRecorded(mount: VolumeMount): boolean {
  return mount.isLocal && hasFixedName(mount);
}

/** Whether the mount is of an engine's volume whose name is known before the task is placed. */
function hasFixedName({ isBind, path, scope }: VolumeMount): boolean {
  return !isBind && path === undefined && (scope === 'service' || scope === 'slot');
}

/** Whether a volume that should be stored elsewhere has its data on a node. Replicas that have written to several copies can't have one record. */
function lacksOptions(view: View, { scope }: VolumeMount, name: string, isOnlyTask: boolean): boolean {
  if (!isStoredOnNodes(view, name)) return false;
  if (isOnlyTask || scope === 'slot' || volumeNamed(view, name)) return true;
  return nodesWithData(view, name).length === 1;
}

/** Whether a service's task prefers its previous node, because it writes to a directory on that host. */
export function prefersLastNode(spec: ServiceSpec): boolean {
  const hasBind = writableBinds(spec).length > 0;
  return hasBind && isSingle(spec) && serviceOption(spec.Labels, 'volume.sticky') !== false;
}

/** Whether the task's replacement would have to run on the same node, or would prefer it. */
export function hasDataOnNode(view: View, task: Task): boolean {
  const spec = view.get('revision', task.RevisionID)?.Spec;
  if (!spec || task.Private.PreferredNode || prefersLastNode(spec)) return true;
  return claimsOfTask(view, task).length > 0;
}

const knownWritten = new WeakMap<readonly VolumeMount[], Set<string>>();

/** The result is kept, because it is needed for each mount of each task. */
function writtenNames(mounts: readonly VolumeMount[]): Set<string> {
  if (!knownWritten.has(mounts)) {
    const written = mounts.filter(
      ({ isWritable, isLocal, scope }) => isWritable && isLocal && scope === 'service',
    );
    knownWritten.set(mounts, new Set(written.map(({ nameIn }) => nameIn(1))));
  }
  return knownWritten.get(mounts)!;
}

/** Whether a service whose replicas share a node writes to the volume. Other services that mount it then run on that node. */
function hasWriterOnOneNode(view: View, name: string): boolean {
  return view
    .find('service', 'volume', name)
    .some(
      (service) =>
        tieOf(service) === 'together' &&
        service.Spec.Mode.Replicated?.Replicas !== 0 &&
        writtenNames(volumeMountsOf(service.Spec, service.ID)).has(name),
    );
}
