/** Finds the data that a backup must save before a stack is deployed. In: the new specs. Out: what is written to, and what can't be saved. Pure. */
import { asId, type ServiceId } from '../../../proto/objects/ids.ts';
import { nodeName, runsShoald } from '../../../proto/objects/node.ts';
import {
  type ClusterNode,
  type Service,
  type ServiceSpec,
  stackLabel,
  type Volume,
} from '../../../proto/objects/objects.ts';
import { matchesConstraints, parseConstraints } from '../../../proto/options/placement-constraint.ts';
import { isOneOff, serviceOption } from '../../../proto/options/service-options.ts';
import { isExcluded, type VolumeMount, volumeMountsOf } from '../../../proto/options/volume-mounts.ts';
import { isWithin } from '../../../proto/syntax/host-directory.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { nounWithNames } from '../../../proto/syntax/wording.ts';
import { newKeptMount, slotTemplate } from '../../../proto/volumes/kept-volumes.ts';
import type { View } from '../view.ts';
import { dataMountsOf } from './backup-policy.ts';
import { claimsOfSlot, pathMounts, volumeNamed } from './claims.ts';
import { copyOn, mayHoldData } from './copies.ts';
import { describeOwnCopy, placedSpec, writtenPaths } from './directories.ts';
import { isSingle, keepsData, pathTieOf, plannedService, tieOf } from './rules.ts';

/** A volume or host path that a slot of a service writes to. */
export interface Write {
  readonly name: string;
  readonly spec: ServiceSpec;
  readonly mount: VolumeMount;
  readonly slot: number | string;
}

/** Claims of this service follow from the spec alone, and not from a deployed service of the same name. */
const newService = asId<ServiceId>('');

export function presentServices(view: View, stack: string): Service[] {
  return view.find('service', 'stack', stack).filter(({ Spec }) => !isOneOff(Spec));
}

/** The file can exclude a mount that the present service doesn't exclude yet. */
function isWanted(specs: readonly ServiceSpec[], spec: ServiceSpec, target: string): boolean {
  return !isExcluded(specs.find(({ Name }) => Name === spec.Name) ?? spec, target);
}

/** Returns what the present services and `specs` write to: first the volumes, and then the paths, each before the paths inside it. */
export function writesOfDeploy(view: View, stack: string, specs: readonly ServiceSpec[]): Write[] {
  const writes = [...presentServices(view, stack).map(({ Spec }) => Spec), ...specs]
    .flatMap((spec) => writesOf(view, spec))
    .filter(({ spec, mount }) => isWanted(specs, spec, mount.target));
  return [...new Map(writes.map((write) => [write.name, write])).values()].sort(
    (left, right) => (left.mount.path?.length ?? 0) - (right.mount.path?.length ?? 0),
  );
}

function writesOf(view: View, spec: ServiceSpec): Write[] {
  const [service] = view.find('service', 'name', spec.Name);
  const slots = (): (number | string)[] => {
    if (spec.Mode.Global || spec.Mode.GlobalJob) return view.list('node').map(({ ID }) => ID);
    const { Replicated, ReplicatedJob } = spec.Mode;
    const count =
      Replicated?.Replicas ?? ReplicatedJob?.TotalCompletions ?? ReplicatedJob?.MaxConcurrent ?? 1;
    const used = service ? view.find('task', 'service', service.ID).map(({ Slot = 1 }) => Slot) : [];
    return [...used, ...Array.from({ length: count }, (_, at) => at + 1)];
  };
  const mounts = volumeMountsOf(spec, service?.ID ?? newService);
  const paths = pathMounts(view, mounts);
  // A volume that binds a directory appears twice, and its data is in only one of the two places.
  const hasData = (mount: VolumeMount) =>
    mount.path ? paths.includes(mount) : !paths.some(({ target }) => target === mount.target);
  return mounts
    .filter((mount) => mount.isWritable && hasData(mount))
    .flatMap((mount) =>
      (mount.scope === 'slot' ? slots() : [1]).map((slot) => ({
        name: mount.nameIn(slot),
        spec,
        mount,
        slot,
      })),
    );
}

/** Returns the volumes that a removed service had for its image. A new service's spec gets them only once a node has that image. */
export function leftImageVolumes(view: View, spec: ServiceSpec): Volume[] {
  if (view.find('service', 'name', spec.Name)[0] || !keepsData(plannedService(view, spec))) return [];
  const excluded = serviceOption(spec.Labels, 'backup.exclude').map(
    (target) => newKeptMount(spec, target, []).Source,
  );
  return view.list('volume').filter(({ Spec: { Name, Labels }, Path }) => {
    const source = Name.replace(/(?<=\.)\d+$/, slotTemplate);
    const isOwn = Labels[stackLabel] === spec.Labels[stackLabel] && Name.startsWith(`${spec.Name}.`);
    return isOwn && !Path && source !== Name && !excluded.includes(source);
  });
}

/** Describes the data of a present service that no record can stand for. `imageVolumes` are the paths that its image declares. */
export function unrecordableData(
  view: View,
  service: Service,
  specs: readonly ServiceSpec[],
  imageVolumes: readonly string[],
): string[] {
  const { ID, Spec } = service;
  return dataMountsOf(Spec, imageVolumes).flatMap(({ Target, ReadOnly }) => {
    if (ReadOnly || !isWanted(specs, Spec, Target)) return [];
    const mount = volumeMountsOf(Spec, ID).findLast(({ target }) => target === Target);
    const fault =
      !mount || mount.scope === 'task' || mount.path?.includes('{{')
        ? `${Target} has no fixed name. Copy its data into a named volume with "${shoal} volume import NAME PATH"`
        : (describeOwnCopy(view, service, mount) ?? describeOwnVolumes(view, Spec, mount));
    return fault ? `in service ${Spec.Name}, ${fault}. ${exclusionOf(Spec, Target)}` : [];
  });
}

/** A record stands for the copy on one node, which is not that of all replicas if they are free to run elsewhere. */
function describeOwnVolumes(view: View, spec: ServiceSpec, mount: VolumeMount): string | undefined {
  const name = mount.nameIn(1);
  if (!mount.isLocal || mount.scope !== 'service' || isSingle(spec) || !volumeNamed(view, name))
    return undefined;
  return claimsOf(view, spec, 2).includes(name) ? undefined : `each node has its own volume ${name}`;
}

/** Whether no task has used the volume yet. */
export function isUnused(view: View, volume: Volume): boolean {
  const owner = view.get('node', volume.NodeID);
  if (volume.Seen || volume.Path || !owner || !runsShoald(owner)) return false;
  return !mayHoldData(copyOn(owner, volume.Spec.Name));
}

/** Returns the nodes on which a slot may write to a path that none of the `saved` directories contains. */
export function nodesOfPath(
  view: View,
  { spec, mount, slot }: Write,
  saved: readonly Volume[],
): ClusterNode[] {
  const { Placement } = placedSpec(view, newService, spec).TaskTemplate;
  const owners = claimsOf(view, spec, slot).flatMap((name) => volumeNamed(view, name)?.NodeID ?? []);
  const isSavedOn = ({ ID }: ClusterNode) =>
    saved.some(({ NodeID, Path }) => NodeID === ID && Path && isWithin(Path, mount.path!));
  return view
    .list('node')
    .filter((node) => matchesConstraints(parseConstraints(Placement?.Constraints), node))
    .filter((node) => (owners.length === 0 || owners.includes(node.ID)) && !isSavedOn(node));
}

function claimsOf(view: View, spec: ServiceSpec, slot: Write['slot']): readonly string[] {
  if (typeof slot !== 'number' || spec.Mode.Global || spec.Mode.GlobalJob) return [];
  return claimsOfSlot(view, { ServiceID: newService, Slot: slot }, spec);
}

/** Returns why the data on `holders` can't get a record. A record ties the service to a node, so the deploy must be going to do that anyway. */
export function refusalOfRecord(
  view: View,
  { name, spec, mount, slot }: Write,
  holders: readonly ClusterNode[],
): string | undefined {
  const service = plannedService(view, spec);
  const isTied = mount.path
    ? pathTieOf(service) !== 'none' || writtenPaths(view, spec, newService).length > 0
    : tieOf(service) === 'together' || claimsOf(view, spec, slot).includes(name);
  if (isTied && holders.length === 1) return undefined;
  const choice = mount.path
    ? `Choose one with a constraint node.hostname==NODE of service ${spec.Name}`
    : `Choose one with "${shoal} volume assign ${name} NODE"`;
  const nodes = nounWithNames('node', holders.map(nodeName).sort());
  const fault = `${mount.path ?? `volume ${name}`} has data on ${nodes}, and no owner`;
  return [fault, ...(isTied ? [choice] : []), exclusionOf(spec, mount.target)].join('. ');
}

export function exclusionOf({ Name }: ServiceSpec, target: string): string {
  return `If it needs no backup, add ${target} to the label shoal.backup.exclude of service ${Name}`;
}
