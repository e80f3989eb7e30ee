/** Decides whether a directory as the backup target keeps snapshots when a node is lost. In: what the nodes found there. Out: the faults. Pure. */

import type { NodeId } from '../../../proto/objects/ids.ts';
import type { Cluster, ClusterNode, Volume } from '../../../proto/objects/objects.ts';
import type { TargetFault } from '../../../proto/objects/volume.ts';
import { backupSettingsOf, isS3Target } from '../../../proto/options/backup-options.ts';
import { nounWithNames } from '../../../proto/syntax/wording.ts';
import type { TargetDirectory } from '../../../proto/volumes/requests.ts';
import type { Change } from '../change.ts';
import { nodeNameById, type View } from '../view.ts';
import { afterTargetChange } from './backup-schedule.ts';

export const targetRemedy =
  'use an S3 bucket, or mount the same network share from a machine outside of the cluster on all nodes';

/** A cluster with one node may keep its backups in any directory. */
export function needsSharing(view: View, target: string): boolean {
  return !isS3Target(target) && view.list('node').length > 1;
}

/** Returns the cluster's target if it is a directory that the nodes must share. */
export function sharedDirectoryOf(view: View): string | undefined {
  const target = backupSettingsOf(view.cluster()?.Spec.Labels)?.target;
  return target !== undefined && needsSharing(view, target) ? target : undefined;
}

/** Returns the faults that the leader has found with the present target. */
export function storedFaults(view: View): TargetFault[] {
  const stored = view.cluster()?.BackupTarget;
  if (!stored || stored.Path !== sharedDirectoryOf(view)) return [];
  return stored.Faults.filter(({ NodeID }) => view.get('node', NodeID));
}

/** A node that has not answered keeps its fault from `earlier`. */
export function targetFaults(
  view: View,
  found: ReadonlyMap<NodeId, TargetDirectory>,
  earlier: readonly TargetFault[] = [],
): TargetFault[] {
  // A directory that was copied from another node has that node's mark too, so the other node must confirm it.
  const isSharedWith = (nodeId: NodeId, other: NodeId): boolean => {
    const ofOther = found.get(other);
    return ofOther === undefined || (ofOther.kind === 'local' && ofOther.marks.includes(nodeId));
  };
  const nodes = view.list('node');
  return nodes
    .filter((node) => mayWriteBackups(view, node))
    .flatMap(({ ID: NodeID }): TargetFault[] => {
      const directory = found.get(NodeID);
      if (!directory) return earlier.filter((fault) => fault.NodeID === NodeID);
      if (directory.kind === 'network') return [];
      if (directory.kind === 'missing') return [{ NodeID, Kind: 'missing' }];
      const marks = new Set(directory.marks);
      const isShared = nodes.some(({ ID }) => ID !== NodeID && marks.has(ID) && isSharedWith(NodeID, ID));
      return isShared ? [] : [{ NodeID, Kind: 'own-disk' }];
    });
}

/** A worker that has no volumes and gets no tasks writes no backups, so it may serve the share from its own disk. */
function mayWriteBackups(view: View, { ID, Spec }: ClusterNode): boolean {
  return (
    Spec.Role === 'manager' || Spec.Availability === 'active' || view.find('volume', 'node', ID).length > 0
  );
}

export function describeFaults(view: View, target: string, faults: readonly TargetFault[]): string {
  const sentence = (kind: TargetFault['Kind'], text: (nodes: string) => string) => {
    const names = faults.filter(({ Kind }) => Kind === kind).map(({ NodeID }) => nodeNameById(view, NodeID));
    return names.length > 0 ? [text(nounWithNames('node', names.sort()))] : [];
  };
  const parts = [
    ...sentence('missing', (nodes) => `is missing or does not answer on ${nodes}`),
    ...sentence('own-disk', (nodes) => `is on the own disk of ${nodes}, so backups are lost with their node`),
  ];
  return `the backup target ${target} ${parts.join(', and ')}`;
}

/** Returns the changes that store `cluster`. If it has another target than before, the earlier backups are no longer shown as the last ones. */
export function clusterUpdate(view: View, cluster: Cluster): Change[] {
  const [from, to] = [view.cluster(), cluster].map(
    (version) => backupSettingsOf(version?.Spec.Labels)?.target,
  );
  const changed = <Owner extends Cluster | Volume>(owner: Owner): Owner =>
    owner.Backup ? { ...owner, Backup: afterTargetChange(owner.Backup, from, to) } : owner;
  const saved = from === to ? [] : view.list('volume').filter(({ Backup }) => Backup);
  return [
    { op: 'update', kind: 'cluster', object: changed(cluster) },
    ...saved.map((volume): Change => ({ op: 'update', kind: 'volume', object: changed(volume) })),
  ];
}
