/** Compares what nodes report of their volumes with the records. Pure. */
import { nodeName } from '../../../proto/objects/node.ts';
import type { ClusterNode, Volume, VolumeCopy, VolumeEvidence } from '../../../proto/objects/objects.ts';
import { hasCapability } from '../../../proto/options/agent-capabilities.ts';
import type { View } from '../view.ts';

export function copyOn(node: ClusterNode | undefined, name: string): VolumeCopy | undefined {
  return node?.Volumes?.find(({ Name }) => Name === name);
}

/** Stock engines and older agents don't. */
export function reportsVolumes(node: ClusterNode): boolean {
  return hasCapability(node.Description.Engine.Labels, 'volumes');
}

/** Whether the node reports copies of this kind of volume. Agents of 0.3.0 don't report directories of the host. */
export function reportsCopiesOf(node: ClusterNode, { Path }: Pick<Volume, 'Path'>): boolean {
  return hasCapability(node.Description.Engine.Labels, Path ? 'host-directories' : 'volumes');
}

/** A spec doesn't show that a volume was created by hand with a driver or an NFS server. Only nodes know. */
export function isExternal(view: View, name: string): boolean {
  return view.find('node', 'volume', name).some((node) => copyOn(node, name)?.IsExternal);
}

/** Whether a copy may hold data: it was not only created for a task that never started. */
export function mayHoldData(copy: VolumeCopy | undefined): copy is VolumeCopy {
  return copy !== undefined && copy.Marker?.Generation !== 0;
}

/** Whether the node's copy stayed behind when the user removed the volume, and the user has not chosen it again. */
export function isRemovedCopy(view: View, node: ClusterNode, name: string): boolean {
  const removals = view.find('removedVolume', 'name', name);
  if (removals.length === 0) return false;
  const [copy, [volume]] = [copyOn(node, name), view.find('volume', 'name', name)];
  if (!mayHoldData(copy) || copy.IsExternal || (volume?.NodeID === node.ID && !volume.IsReserved))
    return false;
  return removals.some(
    ({ VolumeID, NodeIDs, Hostnames = [] }) =>
      !view.get('volume', VolumeID) &&
      (NodeIDs.includes(node.ID) ||
        Hostnames.includes(nodeName(node)) ||
        (VolumeID !== undefined && copy.Marker?.ID === VolumeID)),
  );
}

/** The nodes on which a volume of the name may hold data. For a node that is down, its last report counts. */
export function nodesWithData(view: View, name: string): ClusterNode[] {
  return view
    .find('node', 'volume', name)
    .filter((node) => mayHoldData(copyOn(node, name)) && !isRemovedCopy(view, node, name));
}

/** What a node reports of the volume's present generation. */
export function evidenceOn(node: ClusterNode | undefined, volume: Volume): VolumeEvidence | undefined {
  const copy = copyOn(node, volume.Spec.Name);
  if (!mayHoldData(copy)) return undefined;
  return copy.Marker?.ID === volume.ID && copy.Marker.Generation === volume.Generation ? 'marker' : 'volume';
}

/** `missing`: the owner no longer has the volume. `replaced`: it has another one of that name. */
export function damageOf(view: View, volume: Volume): 'missing' | 'replaced' | undefined {
  const node = view.get('node', volume.NodeID);
  if (!volume.Seen || !node || !reportsCopiesOf(node, volume)) return undefined;
  const evidence = evidenceOn(node, volume);
  if (evidence === undefined) return 'missing';
  return volume.Seen === 'marker' && evidence !== 'marker' ? 'replaced' : undefined;
}

export function ownerName(view: View, volume: Volume): string {
  const node = view.get('node', volume.NodeID);
  return node ? nodeName(node) : volume.Hostname;
}
