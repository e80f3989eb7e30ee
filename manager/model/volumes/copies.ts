/** Compares the volumes that nodes report with the volume records in the store. Pure. */
import { nodeName, runsShoald } from '../../../proto/objects/node.ts';
import type { ClusterNode, Volume, VolumeCopy, VolumeEvidence } from '../../../proto/objects/objects.ts';
import type { View } from '../view.ts';

export function copyOn(node: ClusterNode | undefined, name: string): VolumeCopy | undefined {
  return node?.Volumes?.find(({ Name }) => Name === name);
}

/** Checks the nodes' reports, because a spec doesn't show that a volume was created by hand with a driver or an NFS server. */
export function isExternal(view: View, name: string): boolean {
  return view.find('node', 'volume', name).some((node) => copyOn(node, name)?.IsExternal);
}

/** Whether a node has the volume with options that mount one of its directories or disks. */
export function isOnOwnDisk(view: View, name: string): boolean {
  return view.find('node', 'volume', name).some((node) => copyOn(node, name)?.IsOnNode);
}

/** Whether the name stands for a single file on a host. */
export function isSingleFile(view: View, name: string): boolean {
  return view.find('node', 'volume', name).some((node) => copyOn(node, name)?.IsFile);
}

/** Whether a copy may hold data. A copy that was created for a task that never started holds none. */
export function mayHoldData(copy: VolumeCopy | undefined): copy is VolumeCopy {
  return copy !== undefined && copy.Marker?.Generation !== 0;
}

/** Whether the node's copy is left over from a volume that the user removed, and the user has not assigned the copy again. */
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

/** Returns the nodes on which the named volume may hold data. For a down node, its last report counts. */
export function nodesWithData(view: View, name: string): ClusterNode[] {
  return view
    .find('node', 'volume', name)
    .filter((node) => mayHoldData(copyOn(node, name)) && !isRemovedCopy(view, node, name));
}

/**
 * Whether the volume's data is in an engine's directory, whichever options a spec names. An engine ignores the options for a volume that exists, and
 * the previous release created volumes without their options. Once any node has the volume with options, tasks may have written newer data there.
 */
export function isStoredOnNodes(view: View, name: string): boolean {
  if (isExternal(view, name)) return false;
  return nodesWithData(view, name).length > 0 || view.find('volume', 'name', name)[0]?.Seen !== undefined;
}

/** Returns what a node reports about its copy of the volume's current generation. */
export function evidenceOn(node: ClusterNode | undefined, volume: Volume): VolumeEvidence | undefined {
  const copy = copyOn(node, volume.Spec.Name);
  if (!mayHoldData(copy)) return undefined;
  return copy.Marker?.ID === volume.ID && copy.Marker.Generation === volume.Generation ? 'marker' : 'volume';
}

/** Returns `missing` if the owner no longer has the volume, or `replaced` if the owner has a different volume of that name. */
export function damageOf(view: View, volume: Volume): 'missing' | 'replaced' | undefined {
  const node = view.get('node', volume.NodeID);
  if (!volume.Seen || !node || !runsShoald(node)) return undefined;
  const evidence = evidenceOn(node, volume);
  if (evidence === undefined) return 'missing';
  return volume.Seen === 'marker' && evidence !== 'marker' ? 'replaced' : undefined;
}

export function ownerName(view: View, volume: Volume): string {
  const node = view.get('node', volume.NodeID);
  return node ? nodeName(node) : volume.Hostname;
}
