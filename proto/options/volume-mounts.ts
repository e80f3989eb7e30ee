/**
 * Reads from a service's spec which named volumes its tasks mount, and which rules apply to them. Pure. Managers and
 * agents both use it.
 */

import { type Labels, type Mount, type ServiceSpec, stackLabel } from '../objects/objects.ts';
import {
  directoryName,
  hostPathLabel,
  isDirectoryName,
  isOfProject,
  isOfSystem,
  serviceDirectoryName,
} from '../syntax/host-directory.ts';
import { expand } from '../syntax/template.ts';
import { optionLabel, serviceOption } from './service-options.ts';
import { sharedPathOf } from './shared-paths.ts';

/** A named volume that a service's tasks mount, or a host path that they mount directly. */
export interface VolumeMount {
  /**
   * What the volume's name depends on. With `service`, all tasks use the same name. With `node` and `task`, the name is not known
   * before the task is placed.
   */
  readonly scope: 'service' | 'slot' | 'node' | 'task';
  /** Whether the spec stores the volume's data on the node's disk. */
  readonly isLocal: boolean;
  readonly isWritable: boolean;
  readonly target: string;
  /** The host path. It gets a volume record once its node has found a directory there. */
  readonly path?: string | undefined;
  /** The number of copies that the volume's own label asks for. */
  readonly copies?: number | undefined;
  /** Set for a bind mount, for which the engine has no volume of this name. */
  readonly isBind?: true;
  /** The slot pin that stands in for the record of a host path, if the path ties its tasks. Projects have constraints instead. */
  readonly pin?: string | undefined;
  /** Returns the volume's name in a slot. For a global service, the slot is the node's id. */
  nameIn(slot: number | string): string;
}

const known = new WeakMap<ServiceSpec, { serviceId: string; mounts: readonly VolumeMount[] }>();
const noMounts: readonly VolumeMount[] = [];

export function volumeMountsOf(spec: ServiceSpec, serviceId: string): readonly VolumeMount[] {
  const all = spec.TaskTemplate.ContainerSpec?.Mounts;
  if (!all?.length) return noMounts;
  const cached = known.get(spec);
  if (cached?.serviceId === serviceId) return cached.mounts;
  const mounts = all.flatMap((mount) => [
    ...(mount.Type === 'volume' && mount.Source ? [volumeMount(mount, spec, serviceId)] : []),
    ...directoryMount(mount, spec),
  ]);
  known.set(spec, { serviceId, mounts });
  return mounts;
}

function volumeMount(mount: Mount, { Name, Labels }: ServiceSpec, ID: string): VolumeMount {
  const source = mount.Source ?? '';
  const nameIn = (slot: number | string, node = 'NODE', task = 'TASK'): string => {
    try {
      return expand(source, {
        Service: { ID, Name, Labels },
        Node: { ID: node, Hostname: node, Platform: { Architecture: node, OS: node } },
        Task: { ID: task, Name: task, Slot: String(slot) },
      });
    } catch {
      // The error is ignored here, because the agent will reject the task and report the reason.
      return task;
    }
  };
  const { Name: driver, Options = {} } = mount.VolumeOptions?.DriverConfig ?? {};
  const firstName = nameIn(1);
  const variants = { task: nameIn(1, 'NODE', ''), node: nameIn(1, ''), slot: nameIn(2) };
  return {
    scope: (['task', 'node', 'slot'] as const).find((one) => variants[one] !== firstName) ?? 'service',
    isLocal: isLocalVolume(driver, Options),
    isWritable: mount.ReadOnly !== true,
    target: mount.Target,
    copies: [1, 2].find(
      (count) => mount.VolumeOptions?.Labels?.[optionLabel('volume.copies')] === String(count),
    ),
    path: isDirectoryName(source) ? hostPathOf(mount) : undefined,
    // Most callers ask for the first slot, some of them for each pair of mounts.
    nameIn: (slot) => (slot === 1 ? firstName : nameIn(slot)),
  };
}

function directoryMount(mount: Mount, spec: ServiceSpec): VolumeMount[] {
  const path = hostPathOf(mount);
  // A volume that `compose up` has made for a path is recorded under its own name.
  if (!path || mount.VolumeOptions?.Labels?.[hostPathLabel]) return [];
  const isWritable = mount.ReadOnly !== true;
  const use = { scope: 'service', isLocal: false, isBind: true, isWritable, target: mount.Target } as const;
  if (isOfProject(spec.Labels)) {
    const stack = spec.Labels[stackLabel];
    if (!stack || path.includes('{{')) return [];
    const name = directoryName(stack, path);
    return [{ ...use, path, nameIn: () => name }];
  }
  const shared = sharedPathOf(spec, path);
  if (!isWritable && !shared) return [];
  const owned = shared ?? { service: spec.Name, path };
  const name = serviceDirectoryName(owned.service, owned.path);
  return [{ ...use, path: owned.path, pin: slotPinName(owned.service, 1), nameIn: () => name }];
}

/** Returns the host file or directory behind a mount, unless it is a system path. */
export function hostPathOf({ Type, Source, VolumeOptions }: Mount): string | undefined {
  const { Name: driver, Options = {} } = VolumeOptions?.DriverConfig ?? {};
  const labelled = Options.device && VolumeOptions?.Labels?.[hostPathLabel];
  if (labelled) return labelled;
  const path = (Type === 'bind' ? Source : boundPathOf(driver, Options))?.replace(/(?<=[^/])\/+$/, '');
  return path && !isOfSystem(path) && !systemPath.test(path) ? path : undefined;
}

export function isLocalDriver(driver: string | undefined): boolean {
  return !driver || driver === 'local';
}

/** Returns the host path that a volume with these options binds, if any. */
export function boundPathOf(driver: string | undefined, { o = '', device }: Labels): string | undefined {
  return isLocalDriver(driver) && /(^|,)r?bind(,|$)/.test(o) ? device : undefined;
}

/** Whether a volume's data is in the engine's directory. With any `local` driver option other than a quota, the data is stored elsewhere. */
export function isLocalVolume(driver: string | undefined, options: Labels): boolean {
  return isLocalDriver(driver) && Object.keys(options).every((option) => option === 'size');
}

/** Whether the options mount a directory or a device of the node. NFS has devices such as `:/data`, and CIFS `//server/data`. */
export function mountsLocalDevice(driver: string | undefined, { device = '' }: Labels): boolean {
  return isLocalDriver(driver) && /^\/(?!\/)/.test(device);
}

/** Matches the host paths that hold no application data. */
const systemPath = /^\/(dev|proc|sys|run|var\/run|etc\/(localtime|timezone))(\/|$)|\.sock$/;

/** The directories and files of the host that the tasks may write to. */
export function writableBinds(spec: ServiceSpec): string[] {
  return (spec.TaskTemplate.ContainerSpec?.Mounts ?? []).flatMap(({ Type, Source, ReadOnly }) =>
    Type === 'bind' && Source && !ReadOnly && !systemPath.test(Source) ? [Source] : [],
  );
}

/** Whether the mount at `target` is excluded from the service's backups. */
export function isExcluded({ Labels }: ServiceSpec, target: string): boolean {
  return includesTarget(serviceOption(Labels, 'backup.exclude'), target);
}

/** Compares paths in a container, which may end with a slash. */
export function includesTarget(targets: readonly string[], target: string): boolean {
  const plain = (path: string) => path.replace(/(?<!\/)\/+$/, '');
  return targets.some((other) => plain(other) === plain(target));
}

/** Whether a service with these labels lets a slot's old and new containers write to the same volume at the same time. */
export function allowsOverlap(labels: Labels): boolean {
  return serviceOption(labels, 'volume.overlap') || serviceOption(labels, 'volume.sticky') === false;
}

/** Returns the volume that forces a slot's old task to stop before the new task starts, or undefined when there is none. */
export function exclusiveVolume(spec: ServiceSpec, serviceId = ''): string | undefined {
  const mount = volumeMountsOf(spec, serviceId).find(
    ({ isWritable, isBind, scope }) => isWritable && !isBind && scope !== 'task',
  );
  return mount && !allowsOverlap(spec.Labels) ? mount.nameIn(1) : undefined;
}

/** Returns the name of the record that pins a slot to its node when the slot has no volume. No real volume can have such a name. */
export function slotPinName(service: string, slot: number): string {
  return `slot:${service}.${slot}`;
}

export function isSlotPin(name: string): boolean {
  return name.startsWith('slot:');
}
