/** Decides on which node a task must run because of its volumes, or why it can't run on any node. Pure. */
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { Task } from '../../../proto/objects/objects.ts';
import { allowsOverlap, volumeMountsOf } from '../../../proto/options/volume-mounts.ts';
import { isAgentUpgraded } from '../../../proto/rpc/upgraded.ts';
import { slotKey } from '../tables.ts';
import type { View } from '../view.ts';
import { claimsOfTask, volumeNamed } from './claims.ts';
import { copyOn, damageOf, nodesWithData } from './copies.ts';
import { lastUseInSlot, lastUses, reservationState } from './last-use.ts';
import { isSingle } from './rules.ts';
import { liveTasksOf } from './users.ts';
import * as reasons from './wait-reasons.ts';

export type VolumeLocation =
  /** The task can run anywhere, because none of its volumes exists yet. */
  | { readonly kind: 'anywhere' }
  /** The task must run on this node. `name` is one of its volumes on that node. */
  | { readonly kind: 'node'; readonly nodeId: NodeId; readonly name: string }
  | { readonly kind: 'blocked'; readonly reason: string };

/** The nodes chosen for new volumes whose records are not stored yet, by volume name. */
export type Reservations = ReadonlyMap<string, NodeId>;

const noReservations: Reservations = new Map();

/** Returns the nodes that may have the volume's current data. If there are several, the user must choose. */
export function candidatesFor(view: View, name: string): NodeId[] {
  const volume = volumeNamed(view, name);
  if (volume) return [volume.NodeID];
  const used = new Set(lastUses(view, name).map(({ nodeId }) => nodeId));
  return used.size > 0 ? [...used] : nodesWithData(view, name).map(({ ID }) => ID);
}

/** Decides where a task may run. `names` are the volumes that the task claims. */
export function locate(
  view: View,
  task: Task,
  names: readonly string[],
  reservations = noReservations,
): VolumeLocation {
  let found: Extract<VolumeLocation, { kind: 'node' }> | undefined;
  for (const name of names) {
    const reason = obstacleOf(view, name) ?? openQuestion(view, task, name, reservations);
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

/** While the user has not chosen between several copies, each slot keeps using the copy that it last used. */
function nodesFor(view: View, task: Task, name: string): NodeId[] {
  const own = !volumeNamed(view, name) && lastUseInSlot(view, view.find('task', 'slot', slotKey(task)), name);
  return own ? [own.nodeId] : candidatesFor(view, name);
}

/** Returns why no task may currently start with a recorded volume. */
function obstacleOf(view: View, name: string): string | undefined {
  const volume = volumeNamed(view, name);
  if (!volume) return undefined;
  if (reasons.stopsUsers(volume)) return reasons.operation(volume);
  // New tasks wait until the reservation is released. Otherwise they would renew it, and a service that fails on this node could never move to another
  // node.
  if (volume.IsReserved && !volume.Operation && reservationState(view, volume) === 'unused')
    return reasons.release(view, volume);
  const node = view.get('node', volume.NodeID);
  if (!node) return reasons.ownerRemoved(view, volume);
  const damage = damageOf(view, volume);
  if (damage) return reasons.damaged(view, volume, damage);
  if (node.Status.State === 'down') return undefined;
  const writer = liveTasksOf(view, volume).find((task) => isOfRemovedService(view, task));
  return writer && reasons.removedWriter(view, volume, writer);
}

/** A replica doesn't join the first replica until that one's node has said that their path is not on a network file system. */
function openQuestion(view: View, task: Task, name: string, reservations: Reservations): string | undefined {
  const record = volumeNamed(view, name);
  const node = view.get('node', record?.IsReserved ? record.NodeID : reservations.get(name));
  const spec = view.get('revision', task.RevisionID)?.Spec;
  if (!node || !spec || isSingle(spec) || !isAgentUpgraded(node)) return undefined;
  const paths = volumeMountsOf(spec, task.ServiceID).filter(({ pin }) => pin === name);
  if (!paths[0]?.path || paths.some(({ nameIn }) => copyOn(node, nameIn(1))?.Path)) return undefined;
  const isFirst = record && liveTasksOf(view, record).some((other) => slotKey(other) === slotKey(task));
  return isFirst ? undefined : reasons.examination(node, paths[0].path);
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
