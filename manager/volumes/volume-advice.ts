/** Decides which remedies can currently fix a volume's problem, and in which order they are offered. Pure. */

import type { Remedy } from '../../proto/api/problems.ts';
import type { VolumeState } from '../../proto/api/volumes.ts';
import { shortId } from '../../proto/backup/snapshot-tags.ts';
import type { NodeId } from '../../proto/objects/ids.ts';
import { nodeName, runsShoald } from '../../proto/objects/node.ts';
import type { ClusterNode, Service, Volume, VolumeCopy } from '../../proto/objects/objects.ts';
import type { VolumeMarker } from '../../proto/objects/volume.ts';
import { backupSettingsOf } from '../../proto/options/backup-options.ts';
import { serviceOption } from '../../proto/options/service-options.ts';
import { readOnly } from '../../proto/problems/remedies.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { namedNodes, startRemedy } from '../model/named-nodes.ts';
import type { View } from '../model/view.ts';
import { oldCopiesOf } from '../model/volume-descriptions.ts';
import { backupServiceOf, isDumped, volumesSavedWith } from '../model/volumes/backup-policy.ts';
import { storedFaults } from '../model/volumes/backup-target.ts';
import { volumeNamed } from '../model/volumes/claims.ts';
import { copyOn, isSingleFile, mayHoldData, nodesWithData } from '../model/volumes/copies.ts';
import { reasonToStay, refusalOfNewDirectories } from '../model/volumes/directories.ts';
import { candidatesFor } from '../model/volumes/location.ts';
import {
  hasData,
  refusalOfHost,
  refusalOfOverwrite,
  refusalOfSource,
  volumesMovedWith,
} from '../model/volumes/operations.ts';
import { failingSteps } from '../model/volumes/pair-descriptions.ts';
import { lastUseOfCopy, seriesOf } from '../model/volumes/records.ts';
import { isRejoinedOwner } from '../model/volumes/rejoined-owner.ts';
import { keepsData } from '../model/volumes/rules.ts';
import { presentUsersOf, volumesPlacedWith } from '../model/volumes/users.ts';
import { NodeTable } from '../scheduler/node-table.ts';
import { moveTargets, placementRefusals } from './operations/move-targets.ts';
import { failoverAdvice } from './replication/failover-advice.ts';
import { refusalOfFailover } from './replication/placement.ts';

interface Scene {
  readonly view: View;
  readonly volume: Volume;
  readonly name: string;
  /** Returns the name or id by which commands refer to a node. */
  readonly reference: (id: NodeId) => string;
  readonly table: NodeTable;
}

/** A remedy that reverts to a copy. `isContinued` means that the volume has only been moved, never replaced, since that copy was in use. */
interface CopyRemedy {
  readonly remedy: Remedy;
  readonly isContinued: boolean;
}

/** Returns a function that lists the remedies for a volume's problem. */
export function volumeAdviser(view: View): (name: string, state: VolumeState) => Remedy[] {
  const references = new Map(namedNodes(view.list('node')).map((one) => [one.node.ID, one.reference]));
  const reference = (id: NodeId) => references.get(id) ?? id;
  const table = NodeTable.build(view);
  return (name, state) => {
    const volume = volumeNamed(view, name);
    if (!volume) return choices(view, name, reference);
    const scene = { view, volume, name, reference, table };
    // A usable volume has a problem only when its node is drained.
    if (state === 'ready' || state === 'reserved') return afterDrain(scene);
    const rejoined = nodesWithData(view, name).find((node) => isRejoinedOwner(view, volume, node));
    if (rejoined) {
      const Text = `the host ${nodeName(rejoined)} has joined again as a new node; to continue with the data that it has kept`;
      return [assignment(scene, Text, rejoined)];
    }
    const isNeeded = presentUsersOf(view, name).length > 0 || mayBeOfImage(view, name);
    const ways = isNeeded ? withoutCopy(scene) : [removal(scene, state)];
    return withCopy(scene, state, ways);
  };
}

/** A service that was removed and deployed again mounts its image's volumes only once a node has prepared one of its tasks. */
function mayBeOfImage(view: View, name: string): boolean {
  const isUnprepared = ({ ID }: Service) =>
    !view.find('task', 'service', ID).some(({ Private }) => Private.HasImageVolumes);
  const isOwner = (service: Service) => name.startsWith(`${service.Spec.Name}.`) && keepsData(service);
  return /\.\d+$/.test(name) && view.list('service').filter(isOwner).some(isUnprepared);
}

/** Returns the remedies for a volume name that has no record but has data on several nodes. */
function choices(view: View, name: string, reference: Scene['reference']): Remedy[] {
  const nodes = candidatesFor(view, name).filter((id) => view.get('node', id)?.Status.State !== 'down');
  return [
    comparison(name),
    ...nodes
      .map(reference)
      .sort()
      .map((node) => ({
        Text: `to use the copy on ${node}, without the data of the other copies`,
        Command: `${shoal} volume assign ${name} ${node}`,
      })),
  ];
}

function assignment({ name, reference }: Scene, Text: string, { ID }: ClusterNode, flags = ''): Remedy {
  return { Text, Command: `${shoal} volume assign ${name} ${reference(ID)}${flags}` };
}

function comparison(name: string): Remedy {
  return readOnly(
    'to compare the sizes and last changes of its copies',
    `${shoal} volume inspect --pretty ${name}`,
  );
}

function afterDrain({ view, volume, name, reference, table }: Scene): Remedy[] {
  const activate = {
    Text: 'to make the node active again',
    Command: `${shoal} node update --availability active ${reference(volume.NodeID)}`,
  };
  const volumes = volumesMovedWith(view, volume);
  if (volumes.some((one) => one.Operation || (hasData(one) && refusalOfSource(view, one)))) return [activate];
  // No move is offered, because moving a pinned slot would leave the files of its bind mounts behind.
  if (!volumes.every(hasData) && reasonToStay(view, volumes)) return [activate];
  if (volumes.some(({ Spec }) => isSingleFile(view, Spec.Name))) return [activate];
  const targets = moveTargets(view, volumes, false, table).filter(({ refusal }) => !refusal);
  const nodes = targets.map(({ node }) => node);
  const [target] = byPreference(view, volume, nodes);
  if (!target) return [activate];
  const Command = `${shoal} volume move ${name} ${reference(target.ID)}${directoryFlags(name, volumes)}`;
  return [activate, { Text: `to run its services on ${nodeName(target)}`, Command }];
}

/** A command must name each host directory that it changes. */
function directoryFlags(name: string, volumes: readonly Volume[]): string {
  return volumes.map(({ Path, Spec }) => (Path && Spec.Name !== name ? ` --with ${Spec.Name}` : '')).join('');
}

/** Returns `ways`. If a remedy can keep the recorded copy, that remedy is put first. */
function withCopy(scene: Scene, state: VolumeState, ways: Remedy[]): Remedy[] {
  const { view, volume, name } = scene;
  const owner = view.get('node', volume.NodeID);
  if (!owner || owner.Status.HasLeft)
    return hasData(volume)
      ? [{ Text: 'join that machine to the cluster, unless it was stolen' }, ...ways]
      : ways;
  const steps = failingSteps(view, volume).map(({ cause, remedy }) => ({
    ...remedy,
    Text: `${cause}. ${remedy.Text}`,
  }));
  if (state === 'node-down') {
    const isRefused = volume.Pair?.State === 'current' && refusalOfFailover(view, volume) !== undefined;
    return [startRemedy(owner), ...steps, ...(isRefused ? failoverAdvice(view, volume) : []), ...ways];
  }
  if (state === 'missing' && volume.Path) {
    const Text = `if it was renamed or its disk is not mounted, bring ${volume.Path} back on ${nodeName(owner)}, and no data is lost`;
    return [{ Text }, ...ways];
  }
  if (state === 'blocked') {
    const second = view.get('node', volume.Pair?.Secondary);
    const Text = `if the other copy is lost, continue with the copy on ${nodeName(owner)}, which may lack the last writes`;
    const own = isWhole(copyOn(owner, name)) ? [assignment(scene, Text, owner)] : [];
    return [...(second?.Status.State === 'down' ? [startRemedy(second)] : []), ...steps, ...own, ...ways];
  }
  if (state !== 'replaced') return ways;
  const Text = 'if that copy has the right data, use it instead of the lost volume';
  return [assignment(scene, Text, owner), ...ways];
}

/** A mirror that was catching up or has a failed disk can't be used. */
function isWhole(copy: VolumeCopy | undefined): boolean {
  return copy?.Mirror?.Disk !== 'partial' && copy?.Mirror?.Disk !== 'failed';
}

function removal({ name, volume }: Scene, state: VolumeState): Remedy {
  if (!hasData(volume))
    return {
      Text: 'no service needs this pin, and it has no data; to remove it',
      Command: `${shoal} volume rm --force ${name}`,
    };
  return state === 'node-down' || state === 'node-removed'
    ? { Text: 'if its data is no longer needed, remove it', Command: `${shoal} volume rm --force ${name}` }
    : { Text: 'if it is no longer needed, delete what is left of it', Command: `${shoal} volume rm ${name}` };
}

/**
 * Sorts nodes by preference. Tasks need all their volumes on one node, so a node that has some of the volumes comes first. The
 * order ignores the nodes' tasks, because the advice would otherwise change whenever a task does.
 */
function byPreference(view: View, volume: Volume, nodes: readonly ClusterNode[]): ClusterNode[] {
  const owners = new Set(volumesPlacedWith(view, volume).map(({ NodeID }) => NodeID));
  const rank = ({ ID }: ClusterNode) => (owners.has(ID) ? -1 : view.find('volume', 'node', ID).length);
  return nodes.toSorted((a, b) => rank(a) - rank(b) || nodeName(a).localeCompare(nodeName(b)));
}

/** Returns the remedies that abandon the recorded copy: first a backup or another copy, and last an empty volume. */
function withoutCopy(scene: Scene): Remedy[] {
  const { view, volume, name, reference, table } = scene;
  const refusals = placementRefusals(view, volumesPlacedWith(view, volume), table);
  const able = refusals.flatMap(({ node, refusal }) => (refusal ? [] : [node]));
  const nodes = byPreference(view, volume, able).filter((node) => !volume.Path || runsShoald(node));
  const [best] = nodes;
  const noNode =
    'no node can run its services now: add a node or change their constraints, and then check again';
  if (!best) return [{ Text: noNode }];
  if (!hasData(volume))
    return [assignment(scene, `to run it on ${nodeName(best)}, without the files of its former node`, best)];
  // When a volume's node was removed during an operation, only `shoal volume assign` can end that operation.
  const receivers = volume.Operation
    ? []
    : nodes.filter((node) => !refusalOfHost(node) && !refusalOfOverwrite(volume, node, true));
  const holders = nodesWithData(view, name).filter((holder) => {
    const copy = copyOn(holder, name);
    const isAble = nodes.some(({ ID }) => ID === holder.ID);
    return holder.ID !== volume.NodeID && isAble && isWhole(copy) && !copy?.IsExternal;
  });
  const second = holders.find(({ ID }) => ID === volume.Pair?.Secondary);
  const copies = holders
    .filter((node) => node !== second)
    .map((node) => {
      const Command = `${shoal} volume assign ${name} ${reference(node.ID)}`;
      return copyRemedy(volume, copyOn(node, name)?.Marker, `the copy on ${nodeName(node)}`, Command);
    });
  const remedies = bestFirst(name, backup(scene, receivers), [...oldCopy(scene, receivers), ...copies]);
  if (second) {
    const isCurrent = volume.Pair?.State === 'current';
    const lack = isCurrent ? 'may lack the last writes' : 'lacks the writes since it was last current';
    const Text = `continue with the second copy on ${nodeName(second)}, which ${lack}`;
    remedies.unshift(assignment(scene, Text, second));
  }
  const empty = nodes.find((node) => runsShoald(node) && !mayHoldData(copyOn(node, name)));
  if (!empty) return remedies;
  const condition = volume.Path ? `, if ${nodeName(empty)} has no files in ${volume.Path}` : '';
  return [
    ...remedies,
    assignment(scene, `to discard all its data and start empty${condition}`, empty, ' --empty'),
  ];
}

function backup({ view, volume, name, reference }: Scene, receivers: readonly ClusterNode[]): Remedy[] {
  const settings = backupSettingsOf(view.cluster()?.Spec.Labels);
  const [node] = receivers;
  if (!settings || !node) return [];
  const last = volume.Backup?.LastSuccess;
  // A cluster that was restored from a cluster backup has no record of the volume backups made after that backup.
  const knownUntil = Date.parse(last?.At ?? volume.CreatedAt);
  const mayHaveLater = view
    .find('node', 'role', 'manager')
    .every(({ CreatedAt }) => Date.parse(CreatedAt) > knownUntil);
  const snapshots = (Text: string) => readOnly(Text, `${shoal} volume snapshots ${name}`);
  const former = volume.Backup?.FormerTarget;
  if (former) {
    const Text = `its last backup, of ${timeText(former.LastSuccess.At)}, went to the former target ${former.Name}. Set that target again, unless the present one has its snapshots; to restore the latest and discard all later changes`;
    return [{ Text, Command: `${shoal} volume restore ${name} --node ${reference(node.ID)} --force` }];
  }
  if (!last) return mayHaveLater ? [snapshots('to look for its backups')] : [];
  if (volume.Backup?.Check?.Damage)
    return [snapshots('its repository is damaged, so a restore may fail; to choose a backup')];
  const obstacle = dumpObstacle(view, volume);
  if (obstacle) {
    const Text = `its backup of ${timeText(last.At)} is a dump; to restore it, ${obstacle}, and then check again`;
    return [{ Text, DataFrom: last.At }];
  }
  const isShared = storedFaults(view).length === 0 || node.ID === volume.NodeID;
  const condition = isShared ? '' : `if ${nodeName(node)} shares ${settings.target}, `;
  const together = volumesSavedWith(view, volume).filter(({ Backup }) => Backup?.LastSuccess?.At === last.At);
  const isAlone = refusalOfNewDirectories(view, together, node.ID) !== undefined;
  const others = isAlone ? [] : together.slice(1).map(({ Spec }) => Spec.Name);
  const loss = `discard all later changes${others.length > 0 ? `, also of ${others.join(', ')}` : ''}`;
  const flags = `--node ${reference(node.ID)} --force${isAlone ? ' --alone' : directoryFlags(name, together)}`;
  if (mayHaveLater) {
    const Text = `${condition}restore its latest backup (${timeText(last.At)} or later) and ${loss}`;
    return [{ Text, Command: `${shoal} volume restore ${name} ${flags}` }];
  }
  const restore = {
    Text: `${condition}restore the backup of ${timeText(last.At)} and ${loss}`,
    Command: `${shoal} volume restore ${name} ${shortId(last.Snapshot)} ${flags}`,
    DataFrom: last.At,
  };
  if (!mayLackEarlierData(volume)) return [restore];
  // The last backup may be of an empty volume, so the user must review the other snapshots.
  const Text = `its last backup may lack data from before "${shoal} volume assign"; to choose a backup`;
  return [snapshots(Text), { ...restore, Text: `${restore.Text}, if it has the right data` }];
}

/** Returns what must be done before the volume's dumps can be loaded; undefined if nothing, or if the backups are not dumps. */
function dumpObstacle(view: View, volume: Volume): string | undefined {
  const saver = backupServiceOf(view, volume);
  if (!saver || !isDumped(view, saver, volume.Spec.Name)) return undefined;
  const service = saver.Spec;
  if (serviceOption(service.Labels, 'backup.dump') === undefined) return undefined;
  if (serviceOption(service.Labels, 'backup.load') !== undefined) return undefined;
  return `give service ${service.Name} the label shoal.backup.load (docs/backups.md#dumps)`;
}

function mayLackEarlierData(volume: Volume): boolean {
  return volume.AssignedGeneration !== undefined && volume.Restored?.Series !== seriesOf(volume);
}

/** Returns the remedy that reverts to the best old copy that is currently readable. */
function oldCopy({ view, volume, name, reference }: Scene, [receiver]: readonly ClusterNode[]): CopyRemedy[] {
  if (!receiver) return [];
  const readable = oldCopiesOf(view, name).filter(({ IsNodeDown }) => !IsNodeDown);
  const remedies = readable.map(({ Name, Node, NodeID }) => {
    const copy = copyOn(view.get('node', NodeID as NodeId), Name);
    const steps = [
      `${shoal} volume assign ${Name} ${reference(NodeID as NodeId)}`,
      `${shoal} volume copy --force --node ${reference(receiver.ID)} ${Name} ${name}`,
      `${shoal} volume rm ${Name}`,
    ];
    // An old copy with its own marker once had a record, so tasks may have changed it. Its former marker is then meaningless.
    const marker = copy?.Marker ? undefined : copy?.FormerMarker;
    return copyRemedy(volume, marker, `the old copy on ${Node}`, steps.join(' && '));
  });
  return remedies.sort(compareCopies).slice(0, 1);
}

function copyRemedy(
  volume: Volume,
  marker: VolumeMarker | undefined,
  copy: string,
  Command: string,
): CopyRemedy {
  const use = lastUseOfCopy(volume, marker);
  const replaced = use?.isReplaced
    ? ` (the volume has since got other data from a restore, an import or "${shoal} volume assign")`
    : '';
  const age = use ? `which was in use until ${timeText(use.until)}${replaced}` : 'whose age is unknown';
  const Text = `go back to ${copy}, ${age}, and discard all later changes`;
  return {
    remedy: { Text, Command, ...(use && { DataFrom: use.until }) },
    isContinued: use?.isReplaced === false,
  };
}

function compareCopies(a: CopyRemedy, b: CopyRemedy): number {
  const timeOf = ({ remedy }: CopyRemedy) => remedy.DataFrom ?? '';
  return Number(b.isContinued) - Number(a.isContinued) || timeOf(b).localeCompare(timeOf(a));
}

/** A copy that a user has replaced ranks after the backup even if the copy is newer, because it may be empty or damaged. */
function bestFirst(name: string, ofBackup: readonly Remedy[], copies: readonly CopyRemedy[]): Remedy[] {
  const savedAt = ofBackup.find(({ DataFrom }) => DataFrom)?.DataFrom;
  const isNewer = ({ remedy, isContinued }: CopyRemedy) =>
    isContinued && savedAt !== undefined && Date.parse(remedy.DataFrom!) > Date.parse(savedAt);
  const sorted = copies.toSorted(compareCopies);
  const others = sorted.filter((copy) => !isNewer(copy));
  return [
    ...sorted.filter(isNewer).map(({ remedy }) => remedy),
    ...ofBackup,
    ...(others.length > 0 ? [comparison(name)] : []),
    ...others.map(({ remedy }) => remedy),
  ];
}

function timeText(time: string): string {
  return time.replace(/\.\d+Z$/, 'Z');
}
