/**
 * Reads from a service's spec which named volumes its tasks mount, and which rules apply to them. Pure. Managers and
 * agents both use it.
 */

import { type Labels, type Mount, type ServiceSpec, stackLabel } from '../objects/objects.ts';
import {
  directoryName,
  hostPathLabel,
  isDirectoryName,
  isOfSystem,
  projectServiceLabel,
} from '../syntax/host-directory.ts';
import { expand } from '../syntax/template.ts';
import { serviceOption } from './service-options.ts';

/** A named volume in the tasks of a service, or a path of the host that a Compose project uses in place. */
export interface VolumeMount {
  /**
   * What its name depends on. `service`: all tasks have the same name. With `node` and `task`, the name is not known
   * before the task is placed.
   */
  readonly scope: 'service' | 'slot' | 'node' | 'task';
  /** Whether the spec leaves its data to the node's disk. */
  readonly isLocal: boolean;
  readonly isWritable: boolean;
  readonly target: string;
  /** The path of the host. It gets a record once its node has found a directory there. */
  readonly path?: string | undefined;
  /** It is a bind mount, so the engine knows no volume of its name. */
  readonly isBind?: true;
  /** The slot of a global service's task is the id of its node. */
  nameIn(slot: number | string): string;
}

const known = new WeakMap<ServiceSpec, { serviceId: string; mounts: readonly VolumeMount[] }>();
const noMounts: readonly VolumeMount[] = [];

export function volumeMountsOf(spec: ServiceSpec, serviceId: string): readonly VolumeMount[] {
  const all = spec.TaskTemplate.ContainerSpec?.Mounts;
  if (!all?.length) return noMounts;
  const cached = known.get(spec);
  if (cached?.serviceId === serviceId) return cached.mounts;
  const mounts = all.flatMap((mount) =>
    mount.Type === 'volume' && mount.Source
      ? volumeMount(mount, spec, serviceId)
      : directoryMount(mount, spec),
  );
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
      // The agent rejects the task with the reason.
      return task;
    }
  };
  const { Name: driver, Options = {} } = mount.VolumeOptions?.DriverConfig ?? {};
  const variants = { task: nameIn(1, 'NODE', ''), node: nameIn(1, ''), slot: nameIn(2) };
  return {
    scope: (['task', 'node', 'slot'] as const).find((one) => variants[one] !== nameIn(1)) ?? 'service',
    isLocal: isLocalVolume(driver, Options),
    isWritable: mount.ReadOnly !== true,
    target: mount.Target,
    path: isDirectoryName(source) && hostPathOf(mount) === Options.device ? Options.device : undefined,
    nameIn: (slot) => nameIn(slot),
  };
}

/** Other services than those of Compose projects may run on any node, as in Docker Swarm. */
function directoryMount(mount: Mount, { Labels }: ServiceSpec): VolumeMount[] {
  const [path, stack] = [hostPathOf(mount), Labels[stackLabel]];
  if (!path || !stack || !(projectServiceLabel in Labels) || path.includes('{{')) return [];
  const name = directoryName(stack, path);
  const use = { isWritable: mount.ReadOnly !== true, target: mount.Target };
  return [{ scope: 'service', isLocal: false, isBind: true, path, ...use, nameIn: () => name }];
}

/** The file or directory of the host that a mount shows, unless it belongs to the system. */
export function hostPathOf({ Type, Source, VolumeOptions }: Mount): string | undefined {
  if (Type === 'bind') return Source && !isOfSystem(Source) && !systemPath.test(Source) ? Source : undefined;
  return VolumeOptions?.DriverConfig?.Options?.device && VolumeOptions.Labels?.[hostPathLabel];
}

/** Whether a volume keeps its data in the engine's directory. Apart from a quota, the options of `local` mount something. */
export function isLocalVolume(driver: string | undefined, options: Labels): boolean {
  return (!driver || driver === 'local') && Object.keys(options).every((option) => option === 'size');
}

/** Paths of the host that hold no data of an application. */
const systemPath = /^\/(dev|proc|sys|run|var\/run|etc\/(localtime|timezone))(\/|$)|\.sock$/;

/** The directories and files of the host that the tasks may write to. */
export function writableBinds(spec: ServiceSpec): string[] {
  return (spec.TaskTemplate.ContainerSpec?.Mounts ?? []).flatMap(({ Type, Source, ReadOnly }) =>
    Type === 'bind' && Source && !ReadOnly && !systemPath.test(Source) ? [Source] : [],
  );
}

/** Whether the service's backups are to leave out the mount at `target`. */
export function isExcluded({ Labels }: ServiceSpec, target: string): boolean {
  const plain = (path: string) => path.replace(/\/+$/, '');
  return serviceOption(Labels, 'backup.exclude').some((one) => plain(one) === plain(target));
}

/** Whether a service with these labels lets the old and the new container of a slot write one volume together. */
export function allowsOverlap(labels: Labels): boolean {
  return serviceOption(labels, 'volume.overlap') || serviceOption(labels, 'volume.sticky') === false;
}

/** The volume because of which a slot's old task has to stop before the new one starts; undefined: there is none. */
export function exclusiveVolume(spec: ServiceSpec, serviceId = ''): string | undefined {
  const mount = volumeMountsOf(spec, serviceId).find(
    ({ isWritable, isBind, scope }) => isWritable && !isBind && scope !== 'task',
  );
  return mount && !allowsOverlap(spec.Labels) ? mount.nameIn(1) : undefined;
}

/** The name of the record that pins a slot without a volume of its own. No volume can have such a name. */
export function slotPinName(service: string, slot: number): string {
  return `slot:${service}.${slot}`;
}

export function isSlotPin(name: string): boolean {
  return name.startsWith('slot:');
}
