/** Records the nodes that lose the role manager before they have entered the Raft group, because their certificates stay valid. Pure. */
import type { Cluster, ClusterNode } from '../../../proto/objects/objects.ts';
import type { Change } from '../change.ts';
import type { View } from '../view.ts';

/** Returns the cluster after `nodes` were demoted or removed. */
export function withDismissed(cluster: Cluster, nodes: readonly ClusterNode[]): Cluster {
  const known = cluster.Private.DismissedManagers ?? [];
  const added = nodes.filter(isOutsideOfGroup).map(({ ID }) => ID);
  if (added.length === 0) return cluster;
  return {
    ...cluster,
    Private: { ...cluster.Private, DismissedManagers: [...new Set([...known, ...added])] },
  };
}

/** Returns the changes for the entry that demotes or removes `nodes`. Unlike a merge, an update can't overwrite a concurrent dismissal. */
export function dismissal(view: View, nodes: readonly ClusterNode[]): Change[] {
  const cluster = view.cluster();
  if (!cluster || !nodes.some(isOutsideOfGroup)) return [];
  return [{ op: 'update', kind: 'cluster', object: withDismissed(cluster, nodes) }];
}

export function wasDismissed(view: View, nodeId: string): boolean {
  return view.cluster()?.Private.DismissedManagers?.some((id) => id === nodeId) ?? false;
}

function isOutsideOfGroup({ Spec, ManagerStatus }: ClusterNode): boolean {
  return Spec.Role === 'manager' && !ManagerStatus;
}
