/** Returns the changes that start, continue and end an operation on volumes, and checks the operation's preconditions. Pure. */

import type { NodeId } from '../../../proto/objects/ids.ts';
import { nodeName, runsShoald } from '../../../proto/objects/node.ts';
import type { ClusterNode, Volume, VolumeOperation } from '../../../proto/objects/objects.ts';
import { isSlotPin } from '../../../proto/options/volume-mounts.ts';
import { splitOutput } from '../../../proto/syntax/program-output.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { SourceVolume } from '../../../proto/volumes/transfer-requests.ts';
import type { Change } from '../change.ts';
import type { View } from '../view.ts';
import { copyOn, damageOf, mayHoldData, ownerName } from './copies.ts';
import { volumesPlacedWith } from './users.ts';
import { damaged, ownerRemoved } from './wait-reasons.ts';

const operationKinds: readonly VolumeOperation['Kind'][] = [
  'move',
  'swap',
  'conversion',
  'copy',
  'import',
  'export',
  'restore',
  'backup',
  'remove',
];

export function volumesWithOperations(view: View): Volume[] {
  return operationKinds.flatMap((kind) => view.find('volume', 'operation', kind));
}

export function volumesOfOperation(view: View, id: string): Volume[] {
  return volumesWithOperations(view).filter(({ Operation }) => Operation?.ID === id);
}

/** Stores the operation in the records. The entry is refused when one of them has changed since it was read. */
export function withOperation(volumes: readonly Volume[], Operation: VolumeOperation): Change[] {
  return volumes.map((volume) => ({ op: 'update', kind: 'volume', object: { ...volume, Operation } }));
}

/** Returns the volume record as it is after its operation has ended. */
export function withOutcome({ Operation, ...volume }: Volume, now: number, error?: string): Volume {
  if (!Operation) return volume;
  const { ID, Kind, PausedMs } = Operation;
  const EndedAt = new Date(now).toISOString();
  if (error === undefined)
    return { ...volume, Outcome: { ID, Kind, EndedAt, ...(PausedMs && { PausedMs }) } };
  const { sentence, output } = splitOutput(error);
  return { ...volume, Outcome: { ID, Kind, EndedAt, Error: sentence, ...(output && { Output: output }) } };
}

/** Whether the record has data. Records that only pin a slot to a node have none. */
export function hasData({ Spec }: Volume): boolean {
  return !isSlotPin(Spec.Name);
}

/** Returns the volumes that move together with `volume`. Volumes that are already on other nodes stay there. */
export function volumesMovedWith(view: View, volume: Volume): Volume[] {
  return volumesPlacedWith(view, volume).filter(({ NodeID }) => NodeID === volume.NodeID);
}

/** Returns the identity that the owner must verify on its copy before it sends the volume. */
export function sourceOf({ ID, Spec, Generation, Seen }: Volume): SourceVolume {
  return { name: Spec.Name, ...(Seen === 'marker' && { marker: { ID, Generation } }) };
}

/** Why a node can't send or receive data at present; undefined when it can. */
export function refusalOfHost(node: ClusterNode): string | undefined {
  if (!runsShoald(node))
    return `node ${nodeName(node)} is a stock engine, which can't copy volumes: install shoald there`;
  return node.Status.State === 'down' ? `node ${nodeName(node)} is down` : undefined;
}

/** Says where replaced data is kept, as text that completes "is kept …". */
export function keptAs({ Path }: Pick<Volume, 'Path'>): string {
  return Path ? `as ${Path}.old-DATE-TIME until you delete it` : 'as an old copy for a week';
}

/** Why the volume's data can't be read on its owner; undefined when it can. */
export function refusalOfSource(view: View, volume: Volume): string | undefined {
  const { Name } = volume.Spec;
  const owner = view.get('node', volume.NodeID);
  if (!owner) return ownerRemoved(view, volume);
  const refusal = refusalOfHost(owner);
  if (refusal) return `volume ${Name} can't be read, because ${refusal}`;
  const damage = damageOf(view, volume);
  if (damage) return damaged(view, volume, damage);
  if (mayHoldData(copyOn(owner, Name))) return undefined;
  return `volume ${Name} has no data yet, because no task has used it on node ${ownerName(view, volume)}. To change only its node, use "${shoal} volume assign ${Name} NODE --empty"`;
}

/** Returns why new data must not overwrite the volume of the same name on `target`; undefined if overwriting is allowed. */
export function refusalOfOverwrite(
  volume: Volume,
  target: ClusterNode,
  isForced: boolean,
): string | undefined {
  const [name, node] = [volume.Spec.Name, nodeName(target)];
  const copy = copyOn(target, name);
  // The node checks the host directory itself. The engine's volume is only a pointer to that directory.
  if (copy?.IsExternal && volume.Path) return undefined;
  if (copy?.IsExternal)
    return `volume ${name} on node ${node} uses a volume driver or a network server. Remove it there with "docker volume rm ${name}", or choose another node`;
  if (!mayHoldData(copy)) return undefined;
  const generation = copy.Marker?.ID === volume.ID ? copy.Marker.Generation : undefined;
  if (generation !== undefined && generation > volume.Generation)
    return `node ${node} has a newer copy of volume ${name} than the copy that the cluster has recorded. Compare them with "${shoal} volume inspect --pretty ${name}"`;
  if (isForced) return undefined;
  if (generation !== undefined && generation < volume.Generation) {
    if (generation >= (volume.AssignedGeneration ?? 0)) return undefined;
    return `node ${node} has the copy of volume ${name} from before "${shoal} volume assign", which may have data that the current copy lacks. Compare them with "${shoal} volume inspect --pretty ${name}". With --force, that copy is kept ${keptAs(volume)}`;
  }
  return `node ${node} has other data in a volume named ${name}. Check it with "${shoal} volume inspect --pretty ${name}". With --force, that data is kept ${keptAs(volume)}`;
}

/** Returns the record after its new data was activated on its owner. The data on `source` will become an old copy. */
export function afterActivation({ FormerOwners, ...volume }: Volume, source: NodeId): Volume {
  const { Generation, NodeID } = volume;
  // A source directory is left untouched, because other programs may use it or the nodes may share it.
  if (volume.Path) return { ...volume, Seen: 'marker' };
  const earlier = FormerOwners?.Generation === Generation - 1 ? FormerOwners.NodeIDs : [];
  const NodeIDs = [...new Set([...earlier, source])].filter((id) => id !== NodeID);
  return { ...volume, Seen: 'marker', ...(NodeIDs.length > 0 && { FormerOwners: { Generation, NodeIDs } }) };
}
