/** Explains to users why a task waits for a volume, and which commands end the wait. Pure. */
import type { NodeId } from '../../../proto/objects/ids.ts';
import { nodeName, nodeReference } from '../../../proto/objects/node.ts';
import type { ClusterNode, Task, Volume } from '../../../proto/objects/objects.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import { isSlotPin, volumeMountsOf } from '../../../proto/options/volume-mounts.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { nodeNameById, nodeReferenceById, type View } from '../view.ts';
import { volumeNamed } from './claims.ts';
import { isExternal, ownerName } from './copies.ts';
import { boundUsersOf } from './users.ts';

interface Place {
  readonly name: string;
  readonly nodeId: NodeId;
}

/** Says where a volume is, for example "volume data is on node h1". */
function whereabouts(view: View, name: string, node: string): string {
  if (!isSlotPin(name)) {
    const path = volumeNamed(view, name)?.Path;
    return `volume ${name}${path ? ` (${path})` : ''} is on node ${node}`;
  }
  const slot = name.slice(name.indexOf(':') + 1);
  const paths = pathsOfPin(view, name);
  return paths.length > 0
    ? `slot ${slot} has its data in ${paths.join(', ')} on node ${node}`
    : `slot ${slot} is pinned (shoal.volume.sticky) to node ${node}`;
}

/** Returns the host paths for which a slot pin stands in; none if only the label `sticky` asks for the pin. */
export function pathsOfPin(view: View, name: string): string[] {
  const mounts = boundUsersOf(view, name)
    .filter(({ service }) => !serviceOption(service.Spec.Labels, 'volume.sticky'))
    .flatMap(({ service }) => volumeMountsOf(service.Spec, service.ID))
    .filter(({ pin, nameIn }) => pin && !isExternal(view, nameIn(1)));
  return [...new Set(mounts.flatMap(({ path }) => path ?? []))];
}

export function examination(node: ClusterNode, path: string): string {
  return `waiting for the first replica to start on node ${nodeName(node)}, because the replicas share a node unless ${path} is on a network file system`;
}

/** Returns the command that lists the remedies. The remedies themselves are left out, because this text is stored and would become outdated. */
function waysFor(name: string): string {
  return `"${shoal} volume inspect --pretty ${name}" shows how to continue`;
}

export function ownerDown(view: View, name: string, node: ClusterNode): string {
  const ways = volumeNamed(view, name)
    ? waysFor(name)
    : `start without the data with "${shoal} volume assign ${name} NODE --empty"`;
  const state = node.Status.IsHostUp
    ? 'is down, but its host answers, so its containers may still work. Restart shoald there'
    : 'is down. The task continues when the node is back';
  return `${whereabouts(view, name, nodeName(node))}, which ${state}. If the node is lost, ${ways}`;
}

/** Explains that the volume's node is up but can't run the task. `refusal` gives the reason. */
export function ownerUnsuitable(view: View, name: string, node: ClusterNode, refusal: string): string {
  const place = whereabouts(view, name, nodeName(node));
  const move = wayToLeave(view, name);
  const { Availability } = node.Spec;
  if (Availability === 'active')
    return `${place}, which cannot take the task (${refusal}). Correct that, or ${move}`;
  return `${place}, which is ${Availability === 'drain' ? 'drained' : 'paused'}. Run "${shoal} node update --availability active ${nodeReference(node)}", or ${move}`;
}

function wayToLeave(view: View, name: string): string {
  if (!volumeNamed(view, name))
    return 'let the task start without its data with the label shoal.volume.sticky=false';
  if (!isSlotPin(name)) return `move the volume with "${shoal} volume move ${name} NODE"`;
  return pathsOfPin(view, name).length > 0
    ? `copy the data to another node and run "${shoal} volume assign ${name} NODE"`
    : `move the slot with "${shoal} volume move ${name} NODE"`;
}

export function ownerRemoved(view: View, { Spec: { Name }, Hostname }: Volume): string {
  const rejoin = isSlotPin(Name) ? '' : 'Join that machine to the cluster. If it is lost or stolen, ';
  return `${whereabouts(view, Name, Hostname)}, which is not in the cluster. ${rejoin}${waysFor(Name)}`;
}

export function damaged(view: View, volume: Volume, damage: 'missing' | 'replaced'): string {
  const [name, node] = [volume.Spec.Name, ownerName(view, volume)];
  return damage === 'missing'
    ? `volume ${name} is missing on node ${node}, which had its data. ${waysFor(name)}`
    : `volume ${name} on node ${node} is not the one that had the data: it was replaced. ${waysFor(name)}`;
}

export function choice(view: View, name: string, nodes: readonly NodeId[]): string {
  const names = nodes.map((id) => nodeNameById(view, id)).sort();
  const commands = names.slice(0, 3).map((node) => `"${shoal} volume assign ${name} ${node}"`);
  return `volume ${name} exists on nodes ${names.join(', ')}, and it is not known which has the right data. Compare their sizes and last changes with "${shoal} volume inspect --pretty ${name}", then choose with ${commands.join(' or ')}`;
}

export function apart(view: View, one: Place, other: Place): string {
  // No move can read a volume on a node that is down.
  for (const { name, nodeId } of [one, other]) {
    const owner = view.get('node', nodeId);
    if (owner?.Status.State === 'down') return ownerDown(view, name, owner);
  }
  const node = nodeNameById(view, one.nodeId);
  return `${whereabouts(view, one.name, node)}, but ${whereabouts(view, other.name, nodeNameById(view, other.nodeId))}. Bring them together with "${shoal} volume move ${other.name} ${nodeReferenceById(view, one.nodeId)}"`;
}

export function operation({ Spec, Operation }: Volume): string {
  return `volume ${Spec.Name} is ${Operation?.Description ?? 'moving to its other node'}`;
}

/** Whether the volume's tasks are stopped, and their replacements wait. */
export function stopsUsers({ Operation, Pair }: Volume): boolean {
  return Boolean(Operation?.StopsUsers ?? Pair?.IsHandover);
}

export function release(view: View, volume: Volume): string {
  return `waiting for the managers to release volume ${volume.Spec.Name}, which no task has used on node ${ownerName(view, volume)}`;
}

export function removedWriter(view: View, volume: Volume, task: Task): string {
  const service = view.get('revision', task.RevisionID)?.Spec.Name ?? task.ServiceID;
  return `waiting for task ${task.ID} of the removed service ${service} to stop on node ${ownerName(view, volume)}, because it uses volume ${volume.Spec.Name}`;
}

/** Returns why a task that uses the volume must not run on this node, or undefined if it may. */
export function refusalOn(view: View, volume: Volume, nodeId: NodeId | undefined): string | undefined {
  if (stopsUsers(volume)) return operation(volume);
  return volume.NodeID === nodeId
    ? undefined
    : `${whereabouts(view, volume.Spec.Name, ownerName(view, volume))} now`;
}
