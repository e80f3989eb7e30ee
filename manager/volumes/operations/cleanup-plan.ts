/** Decides whether data that operations have left on a node is removed or becomes an old copy. Pure. */
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { ClusterNode, Volume } from '../../../proto/objects/objects.ts';
import type { VolumeMarker } from '../../../proto/objects/volume.ts';
import { oldCopyKeptMs, operationOfStaging, timeOfOldCopy } from '../../../proto/volumes/copy-names.ts';
import type { View } from '../../model/view.ts';
import { volumeNamed } from '../../model/volumes/claims.ts';
import { evidenceOn } from '../../model/volumes/copies.ts';
import { volumesOfOperation } from '../../model/volumes/operations.ts';
import { isMember } from '../../model/volumes/pairs.ts';
import { usersOf } from '../../model/volumes/users.ts';

export interface CleanupPlan {
  /** Staging volumes without an operation, expired old copies, and mirrors whose pair has two other current copies. */
  readonly remove: string[];
  /** The copies to keep as old copies, because this node no longer owns their volumes. */
  readonly retire: { readonly name: string; readonly marker: VolumeMarker }[];
  /** When the next old copy expires. */
  nextAt?: number;
}

export function planCleanup(view: View, node: ClusterNode, now: number): CleanupPlan {
  const plan: CleanupPlan = { remove: [], retire: [] };
  for (const { Name, Marker, Mirror } of node.Volumes ?? []) {
    const volume = volumeNamed(view, Name);
    if (volume) {
      const { ID, Epoch, State, Inquiry } = volume.Pair ?? {};
      const isInformed = Mirror?.Pair && Mirror.Pair.ID === ID && Mirror.Pair.Epoch === Epoch;
      if (isInformed && State === 'current' && !Inquiry && !isMember(volume, node.ID)) plan.remove.push(Name);
      const isOutdated = Marker?.ID === volume.ID && Marker.Generation < volume.Generation;
      if (isOutdated && mayRetire(view, volume, node.ID)) plan.retire.push({ name: Name, marker: Marker });
      continue;
    }
    const [operation, retiredAt] = [operationOfStaging(Name), timeOfOldCopy(Name)];
    if (operation !== undefined && volumesOfOperation(view, operation).length === 0) plan.remove.push(Name);
    if (retiredAt === undefined || usersOf(view, Name).length > 0) continue;
    const expiresAt = retiredAt + oldCopyKeptMs;
    if (expiresAt <= now) plan.remove.push(Name);
    else plan.nextAt = Math.min(plan.nextAt ?? expiresAt, expiresAt);
  }
  return plan;
}

/** The copy is kept while the new owner is down or has lost the data, because the user may assign the volume back. */
function mayRetire(view: View, volume: Volume, nodeId: NodeId): boolean {
  const { FormerOwners, Generation, NodeID, Operation } = volume;
  if (Operation || FormerOwners?.Generation !== Generation || !FormerOwners.NodeIDs.includes(nodeId))
    return false;
  const owner = view.get('node', NodeID);
  return owner?.Status.State === 'ready' && evidenceOn(owner, volume) === 'marker';
}
