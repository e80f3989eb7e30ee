/**
 * Decides when a node's report outranks a volume's record. Any former owner knows a volume's id, and could claim to have later data. So that counts
 * only while the managers may have lost entries. Pure.
 */
import type { ClusterNode, Volume } from '../../../proto/objects/objects.ts';
import type { Change } from '../change.ts';
import { isRecent } from '../stored-time.ts';
import type { View } from '../view.ts';
import { copyOn, nodesWithData } from './copies.ts';

/** Long enough to repair and start the hosts that an outage has affected. */
const recoveryMs = 7 * 24 * 3_600_000;

/** Returns the first changes after a restored backup or a forced new cluster. They suspend all pairs until their nodes have answered. */
export function recoveryChanges(view: View, now: number): Change[] {
  const cluster = view.cluster();
  if (!cluster) return [];
  const inquiries = view
    .find('volume', 'copies', '2')
    .flatMap(({ ID: id, Pair }): Change[] =>
      Pair ? [{ op: 'merge', kind: 'volume', id, fields: { Pair: { ...Pair, Inquiry: now } } }] : [],
    );
  return [{ op: 'merge', kind: 'cluster', id: cluster.ID, fields: { RecoveredAt: now } }, ...inquiries];
}

export function mayHaveLostEntries(view: View, now: number): boolean {
  const recoveredAt = view.cluster()?.RecoveredAt;
  return recoveredAt !== undefined && isRecent(recoveredAt, recoveryMs, now);
}

/** Returns 0 when the node has no copy with the record's marker. */
export function generationOn(node: ClusterNode, volume: Volume): number {
  const marker = copyOn(node, volume.Spec.Name)?.Marker;
  return marker?.ID === volume.ID ? marker.Generation : 0;
}

/** Returns the nodes that report later data than the record knows. */
export function nodesAhead(view: View, volume: Volume): ClusterNode[] {
  return nodesWithData(view, volume.Spec.Name).filter(
    (node) => !node.Status.HasLeft && generationOn(node, volume) > volume.Generation,
  );
}
