/** Makes the records of volumes. Pure. */

import type { NodeId, RemovedVolumeId, VolumeId } from '../../../proto/objects/ids.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import {
  type ClusterNode,
  type RemovedVolume,
  stackLabel,
  type Volume,
} from '../../../proto/objects/objects.ts';
import type { VolumeMarker } from '../../../proto/objects/volume.ts';
import { operationOfStaging, timeOfOldCopy } from '../../../proto/volumes/copy-names.ts';
import { newMeta } from '../change.ts';
import { canStore } from '../feature-version.ts';
import type { View } from '../view.ts';
import { volumeNamed } from './claims.ts';
import { damageOf, isRemovedCopy, mayHoldData, nodesWithData } from './copies.ts';
import { boundUsersOf, usersOf } from './users.ts';

/** Copies of earlier generations have no known age. */
const keptGenerations = 10;

/** `node` need not be in the cluster yet: the first one that joins with its name and the volume becomes the owner. */
export function newVolume(
  id: VolumeId,
  Name: string,
  stack: string | undefined,
  node: { ID: NodeId; Description: { Hostname: string } } & Pick<ClusterNode, 'Volumes'>,
): Volume {
  const Path = node.Volumes?.find((copy) => copy.Name === Name)?.Path;
  return {
    ...newMeta(id),
    Spec: { Name, Labels: stack ? { [stackLabel]: stack } : {} },
    ...(Path && { Path }),
    NodeID: node.ID,
    Hostname: node.Description.Hostname || node.ID,
    Generation: 1,
  };
}

export function newRemovedVolume(
  id: RemovedVolumeId,
  Name: string,
  stack: string | undefined,
  holders: readonly ClusterNode[],
): RemovedVolume {
  const Spec = { Name, Labels: stack ? { [stackLabel]: stack } : {} };
  return { ...newMeta(id), Spec, NodeIDs: holders.map(({ ID }) => ID), Hostnames: holders.map(nodeName) };
}

/**
 * The record after whatever `node` has, or is about to get, became the volume's data. All other copies are outdated
 * from then on, and the leader stops the tasks that use them.
 */
export function nextGeneration({ Seen: _, IsReserved: __, ...volume }: Volume, node: ClusterNode): Volume {
  return { ...volume, NodeID: node.ID, Hostname: nodeName(node), Generation: volume.Generation + 1 };
}

/**
 * Notes when the present generation ends, which is the age of the copy that it leaves behind. The time at which that
 * copy is set aside would be wrong, because a node that was away does that only when it returns.
 */
export function withEndedGeneration(view: View, volume: Volume, now: number, isMoved = false): Volume {
  const owner = view.get('node', volume.NodeID);
  if (!owner || damageOf(view, volume)) return volume;
  const Until = new Date(owner.Private.DownSince ?? owner.Private.EngineDownSince ?? now).toISOString();
  const ended = { Generation: volume.Generation, Until, ...(isMoved && { IsMoved: true as const }) };
  return { ...volume, Ended: [...(volume.Ended ?? []), ended].slice(-keptGenerations) };
}

/**
 * Until when a copy with this marker was the volume's data; undefined when that is not known. `isReplaced`: the volume's
 * present data may not come from that copy.
 */
export function lastUseOfCopy({ ID, Generation, Ended = [] }: Volume, marker: VolumeMarker | undefined) {
  if (marker?.ID !== ID) return undefined;
  const since = Ended.filter((ended) => ended.Generation >= marker.Generation);
  if (since[0]?.Generation !== marker.Generation) return undefined;
  const moves = since.filter(({ IsMoved }) => IsMoved).length;
  return { until: since[0].Until, isReplaced: moves < Generation - marker.Generation };
}

/** The series of the volume's new snapshots. Another one begins whenever the data may lack what earlier backups have. */
export function seriesOf({ ID, AssignedGeneration = 0 }: Volume): string {
  return `${ID}-${AssignedGeneration}`;
}

/**
 * The names without a record whose data only `node` has. Its report is removed with the node, so they need a record
 * then. Volumes that a service uses on any node are left out, because a record would make its tasks wait.
 */
export function unrecordedOnlyOn(view: View, node: ClusterNode): string[] {
  if (!canStore(view, 'volume')) return [];
  return (node.Volumes ?? [])
    .filter((copy) => mayHoldData(copy) && !copy.IsExternal && !copy.Path)
    .map(({ Name }) => Name)
    .filter(
      (name) =>
        !volumeNamed(view, name) &&
        operationOfStaging(name) === undefined &&
        timeOfOldCopy(name) === undefined &&
        !isRemovedCopy(view, node, name) &&
        nodesWithData(view, name).length === 1 &&
        boundUsersOf(view, name).length === usersOf(view, name).length,
    );
}
