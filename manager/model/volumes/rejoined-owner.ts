/** Recognizes a volume's host after it has joined the cluster again as a new node. Pure. */
import { nodeName } from '../../../proto/objects/node.ts';
import { engineIdLabel } from '../../../proto/objects/node-labels.ts';
import type { ClusterNode, Volume } from '../../../proto/objects/objects.ts';
import type { View } from '../view.ts';
import { generationOn } from './recovery.ts';

/** Any node could report these facts, so they only choose advice, and never change the volume's owner. */
export function isRejoinedOwner(view: View, volume: Volume, node: ClusterNode): boolean {
  const owner = view.get('node', volume.NodeID);
  // A mirror has the current marker even if it is outdated.
  if (volume.Pair || owner?.Status.State !== 'down' || owner.ID === node.ID) return false;
  const engineOf = ({ Description }: ClusterNode) => Description.Engine.Labels[engineIdLabel];
  const isSameHost = nodeName(owner) === nodeName(node) && engineOf(owner) === engineOf(node);
  return isSameHost && generationOn(node, volume) === volume.Generation;
}
