/**
 * Reads from a service's spec which named volumes its tasks mount, and which rules apply to them. Pure. Managers and
 * agents both use it.
 */
import type { Labels, Mount, ServiceSpec } from '../objects/objects.ts';
import { expand } from '../syntax/template.ts';
import { serviceOption } from './service-options.ts';

/** A named volume in the tasks of a service. */
export interface VolumeMount {
  /**
   * What its name depends on. `service`: all tasks have the same name. With `node` and `task`, the name is not known
   * before the task is placed.
   */
  readonly scope: 'service' | 'slot' | 'node' | 'task';
  /** Whether the spec leaves its data to the node's disk. */
  readonly isLocal: boolean;
  readonly isWritable: boolean;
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
  const mounts = all
    .filter(({ Type, Source }) => Type === 'volume' && Source)
    .map((mount) => volumeMount(mount, spec, serviceId));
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
    nameIn: (slot) => nameIn(slot),
  };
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

/** Whether a service with these labels lets the old and the new container of a slot write one volume together. */
export function allowsOverlap(labels: Labels): boolean {
  return serviceOption(labels, 'volume.overlap') || serviceOption(labels, 'volume.sticky') === false;
}

/** The volume because of which a slot's old task has to stop before the new one starts; undefined: there is none. */
export function exclusiveVolume(spec: ServiceSpec, serviceId = ''): string | undefined {
  const mount = volumeMountsOf(spec, serviceId).find(
    ({ isWritable, scope }) => isWritable && scope !== 'task',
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
