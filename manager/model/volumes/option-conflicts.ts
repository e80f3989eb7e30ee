/**
 * Finds the volumes that a node has with other options than a spec names. An engine never changes an existing volume, so a task there would silently
 * ignore the spec's options. Pure.
 */

import { runsShoald } from '../../../proto/objects/node.ts';
import {
  type ClusterNode,
  type Mount,
  type Service,
  stackLabel,
  type VolumeCopy,
} from '../../../proto/objects/objects.ts';
import { volumeMountsOf } from '../../../proto/options/volume-mounts.ts';
import { hashOfOptions } from '../../../proto/volumes/volume-options.ts';
import type { View } from '../view.ts';
import { volumeNamed } from './claims.ts';
import { copyOn, nodesWithData } from './copies.ts';
import { usersOf } from './users.ts';

/** Only this many slots are checked, because a service may have any number of replicas and the check must not block the manager. */
const checkedSlots = 100;

/** A service's mount of an engine's volume. */
interface NamedMount {
  readonly name: string;
  readonly service: Service;
  readonly mount: Mount;
  readonly isLocal: boolean;
  /** The hash of the mount's options, if it has any. */
  readonly options: string | undefined;
}

export interface OptionConflict extends NamedMount {
  /** The nodes whose volume has other options. */
  readonly holders: readonly Holder[];
}

interface Holder {
  readonly node: ClusterNode;
  readonly copy: VolumeCopy;
}

const known = new WeakMap<Service, Map<string, NamedMount[]>>();

/** The result is kept, because it is needed for each volume of the service. */
function mountsByName(service: Service): Map<string, NamedMount[]> {
  if (!known.has(service))
    known.set(
      service,
      Map.groupBy(namedMounts(service), ({ name }) => name),
    );
  return known.get(service)!;
}

function firstMounts(service: Service): NamedMount[] {
  if (!service.Spec.TaskTemplate.ContainerSpec?.Mounts?.length) return [];
  return [...mountsByName(service).values()].map(([first]) => first!);
}

function namedMounts(service: Service): NamedMount[] {
  const { Mode, TaskTemplate } = service.Spec;
  return volumeMountsOf(service.Spec, service.ID).flatMap(
    ({ isBind, path, scope, target, isLocal, nameIn }) => {
      if (isBind || path || scope === 'node' || scope === 'task') return [];
      const mount = TaskTemplate.ContainerSpec.Mounts!.find(({ Target }) => Target === target)!;
      const { Name, Options } = mount.VolumeOptions?.DriverConfig ?? {};
      const options = hashOfOptions(Name, Options);
      const slots = scope === 'slot' ? Math.min(Mode.Replicated?.Replicas || 1, checkedSlots) : 1;
      return Array.from({ length: slots }, (_, at) => ({
        name: nameIn(at + 1),
        service,
        mount,
        isLocal,
        options,
      }));
    },
  );
}

/** Returns how the deployed services mount the volume. */
export function deployedMountsOf(view: View, name: string): NamedMount[] {
  return usersOf(view, name).flatMap(({ service }) => mountsByName(service).get(name) ?? []);
}

/** Returns the conflicts of a deployed service. They come from the previous release, or from a node that has joined with such a volume. */
export function presentConflicts(view: View, service: Service): OptionConflict[] {
  return firstMounts(service).flatMap((named) => conflictOf(view, named, false));
}

/** Returns the conflicts that the store would gain with this version of a service. */
export function newConflicts(before: View, service: Service): OptionConflict[] {
  return firstMounts(service).flatMap((named) => {
    const { name, options } = named;
    if (holdersOf(before, name).length === 0) return [];
    if (options !== undefined && volumeNamed(before, name)?.IgnoredOptions === options) return [];
    const deployed = deployedMountsOf(before, name);
    const own = deployed.filter((other) => other.service.ID === service.ID);
    if ((own.length > 0 ? own : deployed).some((other) => other.options === options)) return [];
    if (deployed.length === 0 && wereDropped(before, named)) return [];
    return conflictOf(before, named, own.length > 0);
  });
}

/**
 * Whether the previous release has made the volume from this mount, for a stack that was down during the upgrade. It dropped options without a driver's name, and
 * neither recorded nor marked such a volume.
 */
function wereDropped(view: View, { name, service, mount, isLocal }: NamedMount): boolean {
  const stack = service.Spec.Labels[stackLabel];
  if (isLocal || !stack || mount.VolumeOptions?.DriverConfig?.Name || volumeNamed(view, name)) return false;
  return holdersOf(view, name).every(({ copy }) => copy.Stack === stack && !copy.Marker && !copy.IsExternal);
}

/** A stock engine reports no volumes, but only a plain volume gets a record. */
function holdersOf(view: View, name: string): Holder[] {
  const volume = volumeNamed(view, name);
  const owner = view.get('node', volume?.NodeID);
  if (owner && !runsShoald(owner) && !volume?.IsReserved) return [{ node: owner, copy: { Name: name } }];
  return nodesWithData(view, name).map((node) => ({ node, copy: copyOn(node, name)! }));
}

/** `isChanged` says that the service has mounted the volume with other options so far. */
function conflictOf(view: View, named: NamedMount, isChanged: boolean): OptionConflict[] {
  const holders = holdersOf(view, named.name).filter(({ copy }) => differs(named, copy, isChanged));
  return holders.length > 0 ? [{ ...named, holders }] : [];
}

function differs(
  { service, mount, isLocal, options }: NamedMount,
  copy: VolumeCopy,
  isChanged: boolean,
): boolean {
  const isPlain = !copy.IsExternal && copy.Options === undefined;
  if (options === undefined) {
    // A mount without options usually takes the volume as it is, as `external: true` does. A stack's own volumes have its label.
    const stack = service.Spec.Labels[stackLabel];
    if (!stack) return !isPlain && isChanged;
    return (
      !isPlain && mount.VolumeOptions?.Labels?.[stackLabel] === stack && (isChanged || copy.Stack === stack)
    );
  }
  // A move doesn't keep a quota, so the lack of one proves nothing.
  if (isPlain) return !isLocal || isChanged;
  const { Options = {} } = mount.VolumeOptions?.DriverConfig ?? {};
  // A node reports the options only for the driver `local`, and with their templates filled in.
  const isComparable =
    copy.Options !== undefined && !Object.values(Options).some((value) => value.includes('{{'));
  return isComparable ? copy.Options !== options : isChanged || isLocal;
}
