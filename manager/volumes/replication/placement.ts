/** Decides where a replicated volume's second copy goes, and whether its services can follow a change of roles. Pure. */
import type { NodeId } from '../../../proto/objects/ids.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import type { Volume } from '../../../proto/objects/objects.ts';
import type { View } from '../../model/view.ts';
import { copyOn, mayHoldData } from '../../model/volumes/copies.ts';
import { reasonToStay } from '../../model/volumes/directories.ts';
import { isMember, mirrorOn, refusalOfMirrors } from '../../model/volumes/pairs.ts';
import { volumesPlacedWith } from '../../model/volumes/users.ts';
import { type MoveTarget, placementRefusals } from '../operations/move-targets.ts';

/** Returns the nodes that are not in the volume's pair, best first, each with the reason why it can't have the second copy. */
export function secondaryCandidates(view: View, volume: Volume): MoveTarget[] {
  const { Name } = volume.Spec;
  const group = volumesPlacedWith(view, volume);
  const rank = (id: NodeId) => {
    if (group.some((other) => isMember(other, id))) return -1;
    return (view.get('node', id)?.Volumes ?? []).filter(({ Mirror }) => Mirror).length;
  };
  return placementRefusals(view, group)
    .filter(({ node }) => node.ID !== volume.NodeID && !isMember(volume, node.ID))
    .map(({ node, refusal }) => {
      const hasOther =
        mayHoldData(copyOn(node, Name)) &&
        !(volume.Pair && mirrorOn(view, node.ID, volume)?.Pair?.ID === volume.Pair.ID);
      const other = `node ${nodeName(node)} has another volume ${Name}: if you don't need it, run "shoal volume rm --node ${nodeName(node)} ${Name}"`;
      return { node, refusal: refusal ?? refusalOfMirrors(node) ?? (hasOther ? other : undefined) };
    })
    .sort((a, b) => rank(a.node.ID) - rank(b.node.ID) || nodeName(a.node).localeCompare(nodeName(b.node)));
}

/**
 * Returns the node that is to replace the volume's secondary: the best candidate if it `needsNew`, or else a node that it lacks of the first volume
 * that is mounted with it. The order is by name and not by state, so that two volumes never follow each other.
 */
export function spareFor(view: View, volume: Volume, needsNew: boolean): NodeId | undefined {
  const first = groupOf(view, volume).find(({ Pair }) => Pair);
  const shared = first?.NodeID === volume.NodeID ? first.Pair?.Secondary : first?.NodeID;
  if (!needsNew && (!shared || isMember(volume, shared))) return undefined;
  return secondaryCandidates(view, volume).find(
    ({ node, refusal }) => !refusal && (needsNew || node.ID === shared),
  )?.node.ID;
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
  return found ? (reasonToStay(view, group) ?? found.refusal) : 'its second node is not in the cluster';
}

/** Returns the volume to whose primary the volumes that are mounted with it go: a volume that can't swap its roles, or else the first by name. */
export function leadingVolume(view: View, volume: Volume): Volume {
  const group = groupOf(view, volume);
  return group.find(({ Pair }) => Pair?.State !== 'current') ?? group[0] ?? volume;
}

function groupOf(view: View, volume: Volume): Volume[] {
  return volumesPlacedWith(view, volume).sort((a, b) => a.Spec.Name.localeCompare(b.Spec.Name));
}
