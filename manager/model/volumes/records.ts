/** Makes the records of volumes. Pure. */

import type { NodeId, RemovedVolumeId, VolumeId } from '../../../proto/objects/ids.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import {
  type ClusterNode,
  type RemovedVolume,
  stackLabel,
  type Volume,
} from '../../../proto/objects/objects.ts';
import { operationOfStaging, timeOfOldCopy } from '../../../proto/volumes/copy-names.ts';
import { newMeta } from '../change.ts';
import { canStore } from '../feature-version.ts';
import type { View } from '../view.ts';
import { volumeNamed } from './claims.ts';
import { isRemovedCopy, mayHoldData, nodesWithData } from './copies.ts';
import { boundUsersOf, usersOf } from './users.ts';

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
  return { ...newMeta(id), Spec, NodeIDs: holders.map(({ ID }) => ID) };
}

/**
 * The record after whatever `node` has, or is about to get, became the volume's data. All other copies are outdated
 * from then on, and the leader stops the tasks that use them.
 */
export function nextGeneration({ Seen: _, IsReserved: __, ...volume }: Volume, node: ClusterNode): Volume {
  return { ...volume, NodeID: node.ID, Hostname: nodeName(node), Generation: volume.Generation + 1 };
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
