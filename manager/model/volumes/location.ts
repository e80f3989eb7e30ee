/** Decides on which node a task has to run because of its volumes, or why it can run on none. Pure. */
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { Task } from '../../../proto/objects/objects.ts';
import { allowsOverlap } from '../../../proto/options/volume-mounts.ts';
import { slotKey } from '../tables.ts';
import type { View } from '../view.ts';
import { claimsOfTask, volumeNamed } from './claims.ts';
import { damageOf, nodesWithData } from './copies.ts';
import { lastUseInSlot, lastUses, reservationState } from './last-use.ts';
import { liveTasksOf } from './users.ts';
import * as reasons from './wait-reasons.ts';

export type VolumeLocation =
  /** None of the volumes exists yet. */
  | { readonly kind: 'anywhere' }
  /** `name`: one of the volumes that are there. */
  | { readonly kind: 'node'; readonly nodeId: NodeId; readonly name: string }
  | { readonly kind: 'blocked'; readonly reason: string };

/** The owners of new volumes that are decided but not stored yet, by name. */
export type Reservations = ReadonlyMap<string, NodeId>;

const noReservations: Reservations = new Map();

/** The nodes that may have the volume's present data. With more than one, the user has to choose. */
export function candidatesFor(view: View, name: string): NodeId[] {
  const volume = volumeNamed(view, name);
  if (volume) return [volume.NodeID];
  const used = new Set(lastUses(view, name).map(({ nodeId }) => nodeId));
  return used.size > 0 ? [...used] : nodesWithData(view, name).map(({ ID }) => ID);
}

/** `names` are the task's claims. */
export function locate(
  view: View,
  task: Task,
  names: readonly string[],
  reservations = noReservations,
): VolumeLocation {
  let found: Extract<VolumeLocation, { kind: 'node' }> | undefined;
  for (const name of names) {
    const reason = obstacleOf(view, name);
    if (reason !== undefined) return { kind: 'blocked', reason };
    const reserved = reservations.get(name);
    const [nodeId, ...others] = reserved ? [reserved] : nodesFor(view, task, name);
    if (nodeId === undefined) continue;
    if (others.length > 0)
      return { kind: 'blocked', reason: reasons.choice(view, name, [nodeId, ...others]) };
    found ??= { kind: 'node', nodeId, name };
    if (found.nodeId !== nodeId)
      return { kind: 'blocked', reason: reasons.apart(view, found, { name, nodeId }) };
  }
  return found ?? { kind: 'anywhere' };
}

/** Until the user has chosen between several copies, each slot stays with the copy that it has used. */
function nodesFor(view: View, task: Task, name: string): NodeId[] {
  const own = !volumeNamed(view, name) && lastUseInSlot(view, view.find('task', 'slot', slotKey(task)), name);
  return own ? [own.nodeId] : candidatesFor(view, name);
}

/** Why no task may start on a recorded volume now. */
function obstacleOf(view: View, name: string): string | undefined {
  const volume = volumeNamed(view, name);
  if (!volume) return undefined;
  if (volume.Operation?.StopsUsers) return reasons.operation(volume);
  // Another task on the same node would keep the reservation, so a task that fails there could never leave.
  if (volume.IsReserved && !volume.Operation && reservationState(view, volume) === 'unused')
    return reasons.release(view, volume);
  const node = view.get('node', volume.NodeID);
  if (!node) return reasons.ownerRemoved(volume);
  const damage = damageOf(view, volume);
  if (damage) return reasons.damaged(view, volume, damage);
  if (node.Status.State === 'down') return undefined;
  const writer = liveTasksOf(view, volume).find((task) => isOfRemovedService(view, task));
  return writer && reasons.removedWriter(view, volume, writer);
}

function isOfRemovedService(view: View, { ServiceID, RevisionID }: Task): boolean {
  if (view.get('service', ServiceID)) return false;
  return !allowsOverlap(view.get('revision', RevisionID)?.Spec.Labels ?? {});
}

/** The name of a volume that keeps an assigned task on its node; undefined when a replacement could run elsewhere. */
export function volumeOnNodeOf(view: View, task: Task): string | undefined {
  return claimsOfTask(view, task).find((name) => {
    const volume = volumeNamed(view, name);
    if (volume?.IsReserved && task.DesiredState === 'ready') return false;
    return volume === undefined || volume.NodeID === task.NodeID;
  });
}
