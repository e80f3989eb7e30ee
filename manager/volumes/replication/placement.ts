/** Decides where a replicated volume's second copy goes, and whether its services can follow a change of roles. Pure. */

import type { NodeId } from '../../../proto/objects/ids.ts';
import { nodeName, nodeReference } from '../../../proto/objects/node.ts';
import type { ClusterNode, Volume } from '../../../proto/objects/objects.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { refusalOfDisk } from '../../model/full-disk.ts';
import type { View } from '../../model/view.ts';
import { copyOn, mayHoldData } from '../../model/volumes/copies.ts';
import { reasonToStay } from '../../model/volumes/directories.ts';
import { refusalOfImages } from '../../model/volumes/member-images.ts';
import { bytesNeededOn, refusalOfSpace } from '../../model/volumes/mirror-space.ts';
import { isMember, mirrorOn, refusalOfMirrors } from '../../model/volumes/pairs.ts';
import { volumesPlacedWith } from '../../model/volumes/users.ts';
import { type MoveTarget, placementRefusals } from '../operations/move-targets.ts';

/** A node is preferred if a copy could grow to this multiple of its size there. */
const growthFactor = 2;

/** Returns the nodes that are not in the volume's pair, best first, each with the reason why it can't have the second copy. */
export function secondaryCandidates(view: View, volume: Volume): MoveTarget[] {
  const { Name } = volume.Spec;
  const group = volumesPlacedWith(view, volume);
  const needed = (node: ClusterNode) => bytesNeededOn(view, node, group);
  /** The first difference decides: other volumes of the group, when the node last failed, room for growth, and the number of its copies. */
  const ranksOf = (node: ClusterNode) => [
    Number(!group.some((other) => isMember(other, node.ID))),
    volume.Pair?.Replaced?.indexOf(node.ID) ?? -1,
    Number(refusalOfSpace(node, growthFactor * needed(node)) !== undefined),
    (node.Volumes ?? []).filter(({ Mirror }) => Mirror).length,
  ];
  const compare = (one: ClusterNode, other: ClusterNode) => {
    const otherRanks = ranksOf(other);
    const difference = ranksOf(one)
      .map((rank, at) => rank - otherRanks[at]!)
      .find(Boolean);
    return difference ?? nodeName(one).localeCompare(nodeName(other));
  };
  return placementRefusals(view, group)
    .filter(({ node }) => node.ID !== volume.NodeID && !isMember(volume, node.ID))
    .map(({ node, refusal }) => {
      const hasOther =
        mayHoldData(copyOn(node, Name)) &&
        !(volume.Pair && mirrorOn(view, node.ID, volume)?.Pair?.ID === volume.Pair.ID);
      const other = `node ${nodeName(node)} has another volume ${Name}: if you don't need it, run "${shoal} volume rm --node ${nodeReference(node)} ${Name}"`;
      return {
        node,
        refusal: refusal ?? refusalOfMirrors(node) ?? (hasOther ? other : refusalOfSpace(node, needed(node))),
      };
    })
    .sort((a, b) => compare(a.node, b.node));
}

/**
 * Returns the node that is to replace the volume's secondary: the best candidate if it `needsNew`, or else a node that it must share with the volumes
 * that are mounted with it.
 */
export function spareFor(view: View, volume: Volume, needsNew: boolean): NodeId | undefined {
  const shared = sharedNode(view, volume);
  if (!needsNew && (!shared || isMember(volume, shared))) return undefined;
  return secondaryCandidates(view, volume).find(
    ({ node, refusal }) => !refusal && (needsNew || node.ID === shared),
  )?.node.ID;
}

/**
 * Returns the primary of the group's first volume if that is another node, or else the first secondary with room for the whole group. The order is by
 * name and not by state, so that two volumes never follow each other. Only a secondary that has a volume's last copy comes first, because it can't be
 * replaced.
 */
function sharedNode(view: View, volume: Volume): NodeId | undefined {
  const group = groupOf(view, volume).filter(({ Pair }) => Pair);
  if (group[0]?.NodeID !== volume.NodeID) return group[0]?.NodeID;
  const withLastCopy = group.filter((one) => isServedBySecondary(view, one));
  const isFull = (node: ClusterNode | undefined) =>
    node && refusalOfSpace(node, bytesNeededOn(view, node, group));
  return [...withLastCopy, ...group]
    .map(({ Pair }) => Pair?.Secondary)
    .find((id) => !isFull(view.get('node', id)));
}

/** A primary whose disk has failed reads and writes the secondary's copy until the volume can fail over. */
function isServedBySecondary(view: View, volume: Volume): boolean {
  return volume.Pair?.State === 'current' && mirrorOn(view, volume.NodeID, volume)?.Disk === 'failed';
}

/** Returns why the volume's services could not run on its secondary, or undefined if they could. */
export function refusalOfFailover(view: View, volume: Volume): string | undefined {
  const target = volume.Pair?.Secondary;
  const group = volumesPlacedWith(view, volume);
  const canFollow = ({ NodeID, Pair }: Volume) =>
    NodeID === target || (Pair?.Secondary === target && Pair?.State === 'current');
  const staying = group.find((other) => other.ID !== volume.ID && !canFollow(other));
  if (staying)
    return `${staying.Path ?? `volume ${staying.Spec.Name}`} is used together with it, and has no current copy there`;
  const found = placementRefusals(view, group).find(({ node }) => node.ID === target);
  if (!found) return 'its second node is not in the cluster';
  // Without the primary, nothing works that a failover could stop, and the tasks start as soon as there is space.
  const ofDisk = isPrimaryIntact(view, volume) ? refusalOfDisk(found.node) : undefined;
  return reasonToStay(view, group) ?? found.refusal ?? refusalOfImages(view, volume) ?? ofDisk;
}

function isPrimaryIntact(view: View, volume: Volume): boolean {
  const isDown = view.get('node', volume.NodeID)?.Status.State === 'down';
  return !isDown && mirrorOn(view, volume.NodeID, volume)?.Disk === 'complete';
}

/** Returns the volume to whose primary the volumes that are mounted with it go: a volume that can't swap its roles, or else the first by name. */
export function leadingVolume(view: View, volume: Volume): Volume {
  const group = groupOf(view, volume);
  return group.find(({ Pair }) => Pair?.State !== 'current') ?? group[0] ?? volume;
}

function groupOf(view: View, volume: Volume): Volume[] {
  return volumesPlacedWith(view, volume).sort((a, b) => a.Spec.Name.localeCompare(b.Spec.Name));
}
