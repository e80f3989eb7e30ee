/** Finds the data that a backup must save before a stack is deployed. In: the new specs. Out: the volumes, and what can't be saved. Pure. */
import type { VolumeToSave } from '../../../proto/api/stacks.ts';
import { asId, type ServiceId } from '../../../proto/objects/ids.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import type { ServiceSpec, Volume } from '../../../proto/objects/objects.ts';
import { isOneOff } from '../../../proto/options/service-options.ts';
import { isExcluded, type VolumeMount, volumeMountsOf } from '../../../proto/options/volume-mounts.ts';
import { nounWithNames } from '../../../proto/syntax/wording.ts';
import type { View } from '../view.ts';
import { dataMountsOf } from './backup-policy.ts';
import { claimsOfSlot, volumeNamed } from './claims.ts';
import { copyOn, isExternal, mayHoldData, nodesWithData, reportsCopiesOf } from './copies.ts';
import { describeOwnCopy } from './directories.ts';
import { refusalOfSource } from './operations.ts';

/** A volume or host path that a slot of a service writes to. */
export interface Write {
  readonly name: string;
  readonly spec: ServiceSpec;
  readonly mount: VolumeMount;
  readonly slot: number | string;
}

export interface WrittenData {
  readonly volumes: VolumeToSave[];
  readonly refusals: string[];
  /** The host paths without a record. Only the nodes know whether they have data. */
  readonly unknownPaths: Write[];
}

/** Claims of this service follow from the spec alone, and not from a deployed service of the same name. */
const newService = asId<ServiceId>('');

export function writtenData(view: View, stack: string, specs: readonly ServiceSpec[]): WrittenData {
  // The file can exclude a mount that the present service doesn't exclude yet.
  const isWanted = (spec: ServiceSpec, target: string) =>
    !isExcluded(specs.find(({ Name }) => Name === spec.Name) ?? spec, target);
  const present = view.find('service', 'stack', stack).filter(({ Spec }) => !isOneOff(Spec));
  const writes = [...present.map(({ Spec }) => Spec), ...specs]
    .flatMap((spec) => writesOf(view, spec))
    .filter(({ spec, mount }) => isWanted(spec, mount.target));
  const data: WrittenData = { volumes: [], refusals: [], unknownPaths: [] };
  for (const service of present) {
    const { ID, Spec } = service;
    for (const mount of volumeMountsOf(Spec, ID).filter(({ target }) => isWanted(Spec, target))) {
      const ownCopy = describeOwnCopy(view, service, mount);
      if (ownCopy)
        data.refusals.push(`${ownCopy}, which can't be backed up. ${exclusionOf(Spec, mount.target)}`);
    }
    const named = volumeMountsOf(Spec, ID).map(({ target }) => target);
    for (const { Target, ReadOnly } of dataMountsOf(Spec)) {
      if (ReadOnly || named.includes(Target) || !isWanted(Spec, Target)) continue;
      data.refusals.push(
        `${Target} could not be backed up: it is not a named volume. ${exclusionOf(Spec, Target)}`,
      );
    }
  }
  for (const write of new Map(writes.map((write) => [write.name, write])).values()) {
    const { name, spec, mount } = write;
    const volume = volumeNamed(view, name);
    if (volume) addRecorded(view, volume, data);
    else if (mount.isLocal && mount.scope === 'node')
      data.refusals.push(
        `volume ${name} could not be backed up: each node has its own. ${exclusionOf(spec, mount.target)}`,
      );
    else if (isExternal(view, name)) continue;
    else if (mount.path) data.unknownPaths.push(write);
    else addUnrecorded(view, write, data);
  }
  return data;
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
  return volumeMountsOf(spec, service?.ID ?? newService)
    .filter(({ isWritable }) => isWritable)
    .flatMap((mount) =>
      (mount.scope === 'slot' ? slots() : [1]).map((slot) => ({
        name: mount.nameIn(slot),
        spec,
        mount,
        slot,
      })),
    );
}

function addRecorded(view: View, volume: Volume, { volumes, refusals }: WrittenData): void {
  const { Name } = volume.Spec;
  const owner = view.get('node', volume.NodeID);
  const isUnused =
    !volume.Seen && owner && reportsCopiesOf(owner, volume) && !mayHoldData(copyOn(owner, Name));
  if (isUnused) return;
  const refusal = refusalOfSource(view, volume);
  if (refusal) refusals.push(`volume ${Name} could not be backed up: ${refusal}`);
  else volumes.push({ Name });
}

/** A volume that Docker has created gets the owner that the deploy would give it anyway. */
function addUnrecorded(view: View, write: Write, { volumes, refusals }: WrittenData): void {
  const { name, spec, mount, slot } = write;
  const [holder, ...others] = nodesWithData(view, name);
  if (!holder) return;
  const isClaimed =
    typeof slot === 'number' &&
    !spec.Mode.Global &&
    !spec.Mode.GlobalJob &&
    claimsOfSlot(view, { ServiceID: newService, Slot: slot }, spec).includes(name);
  if (isClaimed && others.length === 0) return void volumes.push({ Name: name, AssignTo: holder.ID });
  const nodes = nounWithNames('node', [holder, ...others].map(nodeName).sort());
  const remedy = isClaimed
    ? `Choose the copy to use with "shoal volume assign ${name} NODE"`
    : exclusionOf(spec, mount.target);
  refusals.push(`volume ${name} could not be backed up: it has data on ${nodes}, and no owner. ${remedy}`);
}

export function exclusionOf({ Name }: ServiceSpec, target: string): string {
  return `If it needs no backup, add ${target} to the label shoal.backup.exclude of service ${Name}`;
}
