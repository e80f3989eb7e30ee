/** Finds the services and tasks that use a volume, and the other volumes that must be on the same node. Pure. */

import type { NodeId } from '../../../proto/objects/ids.ts';
import type { Service, Task, Volume } from '../../../proto/objects/objects.ts';
import { compareTaskStates, isTerminal } from '../../../proto/objects/task-state.ts';
import { isSlotPin, type VolumeMount, volumeMountsOf } from '../../../proto/options/volume-mounts.ts';
import { changingFilesOf } from '../../../proto/volumes/sent-files.ts';
import type { Change } from '../change.ts';
import { claimsOfServices, networkGroupOf } from '../network-groups.ts';
import { volumeKey } from '../tables.ts';
import type { View } from '../view.ts';
import { claimsOfSlot, claimsOfTask, volumeNamed } from './claims.ts';
import { pathTieOf } from './rules.ts';

/** A service whose spec mounts a volume, whether or not the service has tasks. */
export interface VolumeUser {
  readonly service: Service;
  /** The slot that mounts the volume; undefined when all slots mount it. */
  readonly slot: number | undefined;
  readonly isWritable: boolean;
}

/** Returns all services that mount the volume, including services whose placement ignores it, such as global services. */
export function usersOf(view: View, name: string): VolumeUser[] {
  if (isSlotPin(name)) return usersOfPin(view, name);
  const found = [name, volumeKey(name)].flatMap((key) => view.find('service', 'volume', key));
  const services = [...new Map(found.map((one) => [one.ID, one])).values()];
  services.sort(
    (one, other) => Number(one.CreatedAt > other.CreatedAt) - Number(one.CreatedAt < other.CreatedAt),
  );
  return services.flatMap((service) => {
    const mounts = volumeMountsOf(service.Spec, service.ID).filter(
      (one) => slotWith(one, name) !== undefined,
    );
    const [first] = mounts;
    if (!first) {
      const files = changingFilesOf(service.Spec).filter(({ volume }) => volume === name);
      const isWritable = files.some((file) => file.isWritable);
      return files.length > 0 ? [{ service, slot: undefined, isWritable }] : [];
    }
    const slot = first.scope === 'slot' ? slotWith(first, name) : undefined;
    return [{ service, slot, isWritable: mounts.some(({ isWritable }) => isWritable) }];
  });
}

/** The pin of a host path holds all replicas that run together, also those of other services that share the path. */
function usersOfPin(view: View, name: string): VolumeUser[] {
  const [, serviceName = '', slot] = /^slot:(.*)\.(\d+)$/.exec(name) ?? [];
  const mounting = view.find('service', 'volume', name);
  return [...new Set([...view.find('service', 'name', serviceName), ...mounting])].map((service) => {
    const isForAll = mounting.includes(service) && pathTieOf(service) === 'together';
    return { service, slot: isForAll ? undefined : Number(slot), isWritable: true };
  });
}

/** Returns the lowest slot in which the mount's source expands to `name`. */
function slotWith({ scope, nameIn }: VolumeMount, name: string): number | undefined {
  if (scope !== 'slot') return scope === 'service' && nameIn(1) === name ? 1 : undefined;
  // Every suffix of each run of digits is tried, because the slot's number may follow other digits.
  const endings = (name.match(/\d+/g) ?? []).flatMap((run) => [...run].map((_, at) => Number(run.slice(at))));
  return endings.find((slot) => slot > 0 && nameIn(slot) === name);
}

/** Returns the services whose tasks must run on the volume's node. */
export function boundUsersOf(view: View, name: string): VolumeUser[] {
  return usersOf(view, name).filter((user) => claimsOfUser(view, user).includes(name));
}

function claimsOfUser(view: View, { service, slot = 1 }: VolumeUser): readonly string[] {
  const { Global, GlobalJob } = service.Spec.Mode;
  return Global || GlobalJob ? [] : claimsOfSlot(view, { ServiceID: service.ID, Slot: slot }, service.Spec);
}

/** Returns `name` and the names of all volumes that tasks mount together with that volume, directly or transitively. Tasks that share a network namespace count as one. */
export function namesPlacedWith(view: View, name: string): string[] {
  return placedWith(view, name).names;
}

/** Like namesPlacedWith, but also returns the services that are bound to these volumes. */
export function placedWith(view: View, name: string): { names: string[]; services: Service[] } {
  const names = new Set([name]);
  const services = new Set<Service>();
  // A service is found again through each of its volumes, but its claims are computed only once.
  const followed = new Set<string>();
  for (const next of names) {
    for (const user of usersOf(view, next)) {
      const key = `${user.service.ID} ${user.slot}`;
      if (followed.has(key) || !claimsOfUser(view, user).includes(next)) continue;
      followed.add(key);
      services.add(user.service);
      const group = networkGroupOf(view, user.service.Spec);
      for (const service of group) services.add(service);
      for (const other of claimsOfServices(view, group)) names.add(other);
      const slots = user.slot === undefined ? slotsOf(user.service) : [user.slot];
      for (const slot of slots) for (const other of claimsOfUser(view, { ...user, slot })) names.add(other);
    }
  }
  return { names: [...names], services: [...services] };
}

/** The slots in which a service may mount different volumes. */
function slotsOf({ ID, Spec }: Service): number[] {
  const hasOwn = volumeMountsOf(Spec, ID).some(({ scope }) => scope === 'slot');
  const count = hasOwn ? Math.max(1, Spec.Mode.Replicated?.Replicas ?? 1) : 1;
  return Array.from({ length: count }, (_, at) => at + 1);
}

/** Returns the existing records for the names from namesPlacedWith. These volumes move together. */
export function volumesPlacedWith(view: View, volume: Volume): Volume[] {
  return namesPlacedWith(view, volume.Spec.Name).flatMap((name) => volumeNamed(view, name) ?? []);
}

/** Returns the node's tasks that claim the volume, including ended tasks and tasks of removed services. */
export function tasksUsing(view: View, name: string, nodeId: NodeId): Task[] {
  return view.find('task', 'node', nodeId).filter((task) => claimsOfTask(view, task).includes(name));
}

/** The tasks on the owner that run or may still start. When there are none, the cluster doesn't write to the volume. */
export function liveTasksOf(view: View, { Spec, NodeID }: Volume): Task[] {
  return tasksUsing(view, Spec.Name, NodeID).filter(
    ({ Status }) => compareTaskStates(Status.State, 'assigned') >= 0 && !isTerminal(Status.State),
  );
}

/** Evicts a task because of its volume. This is an `update`, because the store also writes times into `Private` and a `merge` could revert those times. */
export function volumeEviction(task: Task, Reason: string): Change {
  const Private = { ...task.Private, Eviction: { Reason, isForVolume: true as const } };
  return { op: 'update', kind: 'task', object: { ...task, Private } };
}

/** Returns the services that currently mount the volume. Slots that were removed by scaling down don't count. */
export function presentUsersOf(view: View, name: string): VolumeUser[] {
  return (isSlotPin(name) ? boundUsersOf : usersOf)(view, name).filter((user) => hasSlot(view, user));
}

/** Whether the service has the slot, or is about to create it. */
function hasSlot(view: View, { service, slot }: VolumeUser): boolean {
  const replicas = service.Spec.Mode.Replicated?.Replicas;
  if (slot === undefined || replicas === undefined) return true;
  const tasks = view.find('task', 'service', service.ID);
  const slots = new Set(
    tasks.filter(({ DesiredState }) => DesiredState !== 'remove').map(({ Slot }) => Slot),
  );
  return slots.has(slot) || (slots.size < replicas && slot <= replicas);
}
