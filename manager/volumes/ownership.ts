/**
 * Keeps the records of volumes accurate. In: records, tasks, and the volumes that nodes report. Out: records for volumes that
 * tasks already use, ended reservations, and evictions of tasks that must not use a volume on their node. Each key is a volume's
 * name. Pure.
 */

import type { NewId, VolumeId } from '../../proto/objects/ids.ts';
import { nodeName } from '../../proto/objects/node.ts';
import type { ClusterNode, Service, Task, Volume } from '../../proto/objects/objects.ts';
import { compareTaskStates, isLive } from '../../proto/objects/task-state.ts';
import { serviceOption } from '../../proto/options/service-options.ts';
import { isSlotPin } from '../../proto/options/volume-mounts.ts';
import { isDirectoryName } from '../../proto/syntax/host-directory.ts';
import { changingFilesOf } from '../../proto/volumes/sent-files.ts';
import { stackOfVolume } from '../model/access/ownership.ts';
import type { Change } from '../model/change.ts';
import type { Reconciler } from '../model/reconciler-interface.ts';
import type { StoreEvent } from '../model/store-event.ts';
import { isRecent } from '../model/stored-time.ts';
import type { View } from '../model/view.ts';
import {
  claimsOfTask,
  mayClaim,
  possibleClaims,
  volumeNamed,
  volumesOfTask,
} from '../model/volumes/claims.ts';
import { copyOn, evidenceOn, isExternal, isRemovedCopy, nodesWithData } from '../model/volumes/copies.ts';
import { unrecordedPaths } from '../model/volumes/directories.ts';
import { lastUses, reservationState, tasksBoundTo, type VolumeUse } from '../model/volumes/last-use.ts';
import { deployedMountsOf } from '../model/volumes/option-conflicts.ts';
import { mountedPath, newVolume } from '../model/volumes/records.ts';
import { generationOn, mayHaveLostEntries } from '../model/volumes/recovery.ts';
import { isSingle } from '../model/volumes/rules.ts';
import { boundUsersOf, liveTasksOf, usersOf, volumeEviction } from '../model/volumes/users.ts';
import { refusalOn, stopsUsers } from '../model/volumes/wait-reasons.ts';

const noKeys: readonly string[] = [];
const failureShownMs = 10_000;

export const volumeOwnership: Reconciler = {
  name: 'volumes',
  keysFor,
  allKeys,
  reconcile(view, name, now, newId) {
    const settled = settleRemovals(view, name);
    if (settled.length > 0) return { changes: settled };
    const volume = volumeNamed(view, name);
    if (!volume) return { changes: adopt(view, name, newId) };
    if (showsFailure(view, volume, now)) return { changes: [], wakeAt: now + failureShownMs };
    const change = volume.Operation ? undefined : correct(view, volume, now);
    // A removal has no version check. The added update makes the entry fail if a user has assigned the volume meanwhile.
    if (change?.op === 'remove')
      return { changes: [{ op: 'update', kind: 'volume', object: volume }, change] };
    return { changes: change ? [change] : evictions(view, volume) };
  },
};

function keysFor(event: StoreEvent, view: View): readonly string[] {
  switch (event.kind) {
    case 'volume':
      return [
        event.object.Spec.Name,
        ...(event.object.Path ? keysForUsers(view, event.object.Spec.Name) : noKeys),
      ];
    case 'task': {
      const [claims, paths] = [claimsOfTask(view, event.object), unrecordedPaths(view, event.object)];
      return paths.length === 0 ? claims : [...claims, ...paths.map(({ nameIn }) => nameIn(1))];
    }
    case 'removedVolume':
      return [event.object.Spec.Name];
    case 'service': {
      const versions = [event.object, event.previous ?? event.object];
      if (event.op === 'update' && event.object.Spec === event.previous?.Spec) return noKeys;
      return keysForServices(view, versions);
    }
    case 'node':
      return keysForNode(event, view);
    default:
      return noKeys;
  }
}

function allKeys(view: View): string[] {
  const recorded = [...view.list('volume'), ...view.list('removedVolume')].map(({ Spec }) => Spec.Name);
  return [...recorded, ...keysForServices(view, view.list('service'))];
}

function keysForServices(view: View, services: readonly Service[]): string[] {
  const names = services
    .filter(({ Spec }) => mayClaim(Spec))
    .flatMap((service) => {
      const slots = new Set([1, ...view.find('task', 'service', service.ID).map(({ Slot = 1 }) => Slot)]);
      return [...slots].flatMap((slot) => possibleClaims(service, slot));
    });
  return [...new Set(names)];
}

/** Returns the reconcile keys for the volume's services. The keys include slot pins, because a directory's record replaces those pins. */
function keysForUsers(view: View, name: string): string[] {
  const services = usersOf(view, name).map(({ service }) => service);
  return keysForServices(view, services);
}

function keysForNode({ op, object, previous }: Extract<StoreEvent, { kind: 'node' }>, view: View): string[] {
  const isSame = object.Volumes === previous?.Volumes && object.Status.HasLeft === previous?.Status.HasLeft;
  if (isSame && op === 'update') return [];
  const copies = [...(object.Volumes ?? []), ...(previous?.Volumes ?? [])];
  const owned = view.find('volume', 'node', object.ID).map(({ Spec }) => Spec.Name);
  // A node's first report may show that its machine has rejoined without its copy of a removed volume.
  const removed = object.Volumes && !previous?.Volumes ? view.list('removedVolume') : [];
  // A path on a network file system needs no pin.
  const shared = copies.filter(({ Name, IsExternal }) => IsExternal && isDirectoryName(Name));
  const pins = shared.flatMap(({ Name }) => keysForUsers(view, Name));
  return [...owned, ...copies.map(({ Name }) => Name), ...removed.map(({ Spec }) => Spec.Name), ...pins];
}

/**
 * Cleans up the records of removed volumes. If the removal failed, the record is dropped. A node is dropped from the record once its copy is gone or was
 * assigned again, because any later data on that node is new.
 */
function settleRemovals(view: View, name: string): Change[] {
  return view.find('removedVolume', 'name', name).flatMap((removed): Change[] => {
    const removal: Change = { op: 'remove', kind: 'removedVolume', id: removed.ID };
    const volume = view.get('volume', removed.VolumeID);
    if (volume) return volume.Operation?.Kind === 'remove' ? [] : [removal];
    const NodeIDs = removed.NodeIDs.filter((id) => {
      const node = view.get('node', id);
      return node !== undefined && isRemovedCopy(view, node, name);
    });
    const { Hostnames: named = [] } = removed;
    const isWithoutCopy = (node: ClusterNode) =>
      node.Volumes !== undefined && node.Status.State !== 'down' && !isRemovedCopy(view, node, name);
    const Hostnames = named.filter(
      (host) => !view.list('node').some((node) => nodeName(node) === host && isWithoutCopy(node)),
    );
    if (NodeIDs.length === removed.NodeIDs.length && Hostnames.length === named.length) return [];
    if (NodeIDs.length + Hostnames.length === 0 && !removed.VolumeID) return [removal];
    return [{ op: 'update', kind: 'removedVolume', object: { ...removed, NodeIDs, Hostnames } }];
  });
}

/** Creates a record for a volume that tasks already use, if all those tasks are on one node. */
function adopt(view: View, name: string, newId: NewId): Change[] {
  const uses = [
    ...(isDirectoryName(name) ? usesOfDirectory(view, name) : usesOfWrittenFile(view, name)),
    ...lastUses(view, name),
  ];
  const node = view.get('node', uses[0]?.nodeId);
  if (!node || uses.some(({ nodeId }) => nodeId !== node.ID)) return [];
  const volume = {
    ...newVolume(newId<VolumeId>(), name, stackOfVolume(view, name), node),
    ...mountedPath(view, name, node),
  };
  const isUsed = uses.some(({ isCertain }) => isCertain);
  return [{ op: 'create', kind: 'volume', object: isUsed ? volume : { ...volume, IsReserved: true } }];
}

/** Returns the node on which a task has written to its mounted file. If replicas have done so on several nodes, one of them wins, as on one host. */
function usesOfWrittenFile(view: View, name: string): VolumeUse[] {
  const holders = nodesWithData(view, name).filter((node) => copyOn(node, name)?.Sent);
  const mayHaveWritten = ({ RevisionID }: Task) => {
    const spec = view.get('revision', RevisionID)?.Spec;
    return spec && changingFilesOf(spec).some(({ volume, isWritable }) => isWritable && volume === name);
  };
  const writer = holders.find(({ ID }) => view.find('task', 'node', ID).some(mayHaveWritten));
  return writer ? [{ nodeId: writer.ID, isCertain: true }] : [];
}

/** Returns the nodes where tasks use a host path and the path is known to be a directory. */
function usesOfDirectory(view: View, name: string): VolumeUse[] {
  const users = usersOf(view, name);
  // Replicas may share a directory that is local only on its file server.
  if (isExternal(view, name) && !(users.length === 1 && isSingle(users[0]!.service.Spec))) return [];
  return users
    .flatMap(({ service }) => view.find('task', 'service', service.ID))
    .filter((task) => {
      const found = copyOn(view.get('node', task.NodeID), name)?.Path;
      return unrecordedPaths(view, task).some(({ path, nameIn }) => path === found && nameIn(1) === name);
    })
    .map(({ NodeID }) => ({ nodeId: NodeID!, isCertain: true }));
}

/** If an import or a restore fails, the record that was created for it stays until the client has read the error. */
function showsFailure(view: View, { Spec, IsReserved, Operation, Outcome }: Volume, now: number): boolean {
  if (!IsReserved || Operation || Outcome?.Error === undefined) return false;
  return isRecent(Date.parse(Outcome.EndedAt), failureShownMs, now) && usersOf(view, Spec.Name).length === 0;
}

/** Returns the next correction of a record; undefined when the record is accurate. */
function correct(view: View, volume: Volume, now: number): Change | undefined {
  const removal: Change = { op: 'remove', kind: 'volume', id: volume.ID };
  const update = (object: Volume): Change => ({ op: 'update', kind: 'volume', object });
  if (isDeclined(view, volume.Spec.Name) || isOnNetwork(view, volume)) return removal;
  if (volume.IsReserved) {
    const { IsReserved: _, ...confirmed } = volume;
    return { used: update(confirmed), unused: removal, open: undefined }[reservationState(view, volume)];
  }
  const holder = trueOwner(view, volume, now);
  if (holder) {
    const Generation = Math.max(volume.Generation, generationOn(holder, volume));
    const { Pair: _, ...unpaired } = volume;
    return update({ ...unpaired, NodeID: holder.ID, Hostname: nodeName(holder), Generation });
  }
  const IgnoredOptions = deployedMountsOf(view, volume.Spec.Name).find(({ isLocal }) => !isLocal)?.options;
  if (IgnoredOptions && IgnoredOptions !== volume.IgnoredOptions)
    return update({ ...volume, IgnoredOptions });
  const owner = view.get('node', volume.NodeID);
  const { Seen } = volume;
  const evidence = evidenceOn(owner, volume);
  if (!evidence || evidence === Seen || Seen === 'marker') return undefined;
  return update({ ...volume, Seen: evidence });
}

/** Whether the volume's services have turned `sticky` off, or no longer need a pin. Their tasks may move, which would make a record outdated. */
function isDeclined(view: View, name: string): boolean {
  const users = usersOf(view, name);
  if (users.length === 0) return false;
  if (isSlotPin(name)) return boundUsersOf(view, name).length === 0;
  return users.every(({ service }) => serviceOption(service.Spec.Labels, 'volume.sticky') === false);
}

/** Whether a network file system has been mounted at the path of a recorded directory. */
function isOnNetwork(view: View, { Path, NodeID, Spec }: Volume): boolean {
  return Path !== undefined && copyOn(view.get('node', NodeID), Spec.Name)?.IsExternal === true;
}

/**
 * Returns the node that really has the data when the record names another node. That happens when the record comes from a cluster
 * backup that predates a move, or when the owner's machine has rejoined as a new node.
 */
function trueOwner(view: View, volume: Volume, now: number): ClusterNode | undefined {
  const owner = view.get('node', volume.NodeID);
  const hasOwner = owner !== undefined && !owner.Status.HasLeft;
  if (hasOwner && !mayHaveLostEntries(view, now)) return undefined;
  const nodes = nodesWithData(view, volume.Spec.Name).filter(({ Status }) => !Status.HasLeft);
  const newest = Math.max(volume.Generation, ...nodes.map((node) => generationOn(node, volume)));
  if (hasOwner && newest === volume.Generation) return undefined;
  const marked = nodes.filter((node) => generationOn(node, volume) === newest);
  // A mirror of a pair has the marker even if it is outdated, so only the pair says where the data is.
  if (marked.some((node) => copyOn(node, volume.Spec.Name)?.Mirror?.Pair)) return undefined;
  // A volume that never got a marker can be identified only by its host's name.
  const named = volume.Seen === 'marker' ? [] : nodes.filter((node) => nodeName(node) === volume.Hostname);
  const [holder, ...others] =
    marked.length > 0 ? marked : named.filter((node) => generationOn(node, volume) === 0);
  return others.length === 0 ? holder : undefined;
}

/** Evicted tasks are replaced by their services' reconcilers, and the replacements wait until the volume is available. */
function evictions(view: View, volume: Volume): Change[] {
  const { Name } = volume.Spec;
  const elsewhere = tasksBoundTo(view, Name).filter(
    (task) => task.NodeID !== volume.NodeID && mayRun(task) && claimsOfTask(view, task).includes(Name),
  );
  const held = stopsUsers(volume) ? liveTasksOf(view, volume).filter(mayRun) : [];
  // If several volumes refuse a task, only the first volume evicts it, because a log entry must not update a task twice.
  const isFirstToRefuse = (task: Task) =>
    volumesOfTask(view, task).find((one) => refusalOn(view, one, task.NodeID))?.ID === volume.ID;
  return [...elsewhere, ...held]
    .filter((task) => !task.Private.Eviction && isFirstToRefuse(task))
    .map((task) => volumeEviction(task, refusalOn(view, volume, task.NodeID)!));
}

function mayRun(task: Task): boolean {
  return isLive(task) && compareTaskStates(task.Status.State, 'assigned') >= 0;
}
