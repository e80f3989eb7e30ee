/** Creates and updates the records of volumes. Pure. */

import type { NodeId, RemovedVolumeId, VolumeId } from '../../../proto/objects/ids.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import {
  type ClusterNode,
  type RemovedVolume,
  stackLabel,
  type Volume,
} from '../../../proto/objects/objects.ts';
import type { VolumeMarker } from '../../../proto/objects/volume.ts';
import { volumeMountsOf } from '../../../proto/options/volume-mounts.ts';
import { operationOfStaging, timeOfOldCopy } from '../../../proto/volumes/copy-names.ts';
import { newMeta } from '../change.ts';
import type { View } from '../view.ts';
import { volumeNamed } from './claims.ts';
import { copyOn, damageOf, isRemovedCopy, mayHoldData, nodesWithData } from './copies.ts';
import { boundUsersOf, usersOf } from './users.ts';

/** A record keeps the end times of this many generations. The age of older copies is unknown. */
const keptGenerations = 10;

/** `node` need not be in the cluster yet. The first node to join with that name and this volume becomes the owner. */
export function newVolume(
  id: VolumeId,
  Name: string,
  stack: string | undefined,
  node: { ID: NodeId; Description: { Hostname: string } },
): Volume {
  return {
    ...newMeta(id),
    Spec: { Name, Labels: stack ? { [stackLabel]: stack } : {} },
    NodeID: node.ID,
    Hostname: nodeName(node),
    Generation: 1,
  };
}

/**
 * Returns the directory that the node reports under this name, if a service mounts it under that name too. A move writes to a record's path as root
 * on another node, so a report alone must not choose it.
 */
export function mountedPath(view: View, name: string, node: ClusterNode | undefined): Pick<Volume, 'Path'> {
  const Path = copyOn(node, name)?.Path;
  if (!Path) return {};
  const mounts = usersOf(view, name).flatMap(({ service }) => volumeMountsOf(service.Spec, service.ID));
  return mounts.some(({ path, nameIn }) => path === Path && nameIn(1) === name) ? { Path } : {};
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
 * Returns the record with the copy on `node` (existing or about to be created) as the volume's current data. All other copies are
 * then outdated, and the leader stops the tasks that use them.
 */
export function nextGeneration(
  { Seen: _, IsReserved: __, Pair: ___, ...volume }: Volume,
  node: ClusterNode,
): Volume {
  return { ...volume, NodeID: node.ID, Hostname: nodeName(node), Generation: volume.Generation + 1 };
}

/**
 * Records when the current generation ends, which determines the age of the old copy. The time of archiving can't be used for this, because an offline
 * node archives its copy only when it returns.
 */
export function withEndedGeneration(view: View, volume: Volume, now: number, isMoved = false): Volume {
  const owner = view.get('node', volume.NodeID);
  if (!owner || damageOf(view, volume)) return volume;
  const Until = new Date(owner.Private.DownSince ?? owner.Private.EngineDownSince ?? now).toISOString();
  const ended = { Generation: volume.Generation, Until, ...(isMoved && { IsMoved: true as const }) };
  return { ...volume, Ended: [...(volume.Ended ?? []), ended].slice(-keptGenerations) };
}

/**
 * Returns when the copy with this marker stopped being the volume's current data, or undefined if unknown. `isReplaced` in the result means that the
 * current data may not be derived from that copy.
 */
export function lastUseOfCopy({ ID, Generation, Ended = [] }: Volume, marker: VolumeMarker | undefined) {
  if (marker?.ID !== ID) return undefined;
  const since = Ended.filter((ended) => ended.Generation >= marker.Generation);
  if (since[0]?.Generation !== marker.Generation) return undefined;
  const moves = since.filter(({ IsMoved }) => IsMoved).length;
  return { until: since[0].Until, isReplaced: moves < Generation - marker.Generation };
}

/** Returns the series id for the volume's new snapshots. A new series begins when the volume may lack data that earlier backups contain. */
export function seriesOf({ ID, AssignedGeneration = 0 }: Volume): string {
  return `${ID}-${AssignedGeneration}`;
}

/**
 * Returns the unrecorded volumes whose data exists only on `node`. Removing the node deletes its report, so these volumes then need a record. Volumes
 * that a service uses on any node are omitted, because a record would block that service's tasks.
 */
export function unrecordedOnlyOn(view: View, node: ClusterNode): string[] {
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
