/** Decides whether an import, a copy or an export may start, and returns the change that starts it. Pure. Refusals are thrown. */
import type { NodeId, VolumeId } from '../../../../proto/objects/ids.ts';
import { nodeName } from '../../../../proto/objects/node.ts';
import type { ClusterNode, Volume } from '../../../../proto/objects/objects.ts';
import { serviceOption } from '../../../../proto/options/service-options.ts';
import { isSlotPin } from '../../../../proto/options/volume-mounts.ts';
import { isAgentUpgraded } from '../../../../proto/rpc/upgraded.ts';
import { ShoalError } from '../../../../proto/runtime/errors.ts';
import { isWithin } from '../../../../proto/syntax/host-directory.ts';
import { shoal } from '../../../../proto/syntax/recommended-commands.ts';
import type {
  CopyOperation,
  ExportOperation,
  ImportOperation,
} from '../../../../proto/volumes/operations.ts';
import { stackOfVolume } from '../../../model/access/ownership.ts';
import type { Change } from '../../../model/change.ts';
import { areManagersUpgraded } from '../../../model/feature-version.ts';
import type { View } from '../../../model/view.ts';
import { backupServiceOf } from '../../../model/volumes/backup-policy.ts';
import { volumeNamed } from '../../../model/volumes/claims.ts';
import { nodesWithData } from '../../../model/volumes/copies.ts';
import { keptAs, refusalOfHost, refusalOfOverwrite } from '../../../model/volumes/operations.ts';
import { mountedPath, newVolume } from '../../../model/volumes/records.ts';
import { liveTasksOf, namesPlacedWith, usersOf } from '../../../model/volumes/users.ts';
import { checkNewName } from './assignment.ts';
import { requireSources } from './moves.ts';
import { lookupVolume, refuse, requireNoOperation } from './volume-lookup.ts';

export interface ArchiveStart {
  readonly name: string;
  /** The operation's id. */
  readonly id: string;
  /** The manager that has the client's connection. */
  readonly relay: NodeId;
  readonly now: number;
}

interface FillOptions {
  /** The target node. It defaults to the volume's owner, or to the node with data of that name. */
  readonly node: ClusterNode | undefined;
  readonly isForced: boolean;
  /** The id to use if the volume has no record yet. */
  readonly newId: VolumeId;
}

export interface ImportOptions extends FillOptions {
  readonly dataBytes?: number | undefined;
  readonly ifUnwritten?: ImportOperation['IfUnwritten'] | undefined;
}

export interface CopyOptions extends FillOptions {
  readonly maxPauseMs: number | undefined;
}

function requireData(name: string): void {
  if (isSlotPin(name)) refuse(`${name} only pins a slot to its node, and has no data`);
}

/** Returns the record that gets new data, and the node for that data. `defaultNode` is for a volume that no node has. */
function volumeToFill(
  view: View,
  { name, defaultNode }: { readonly name: string; readonly defaultNode: NodeId },
  { node, isForced, newId }: FillOptions,
) {
  requireData(name);
  const recorded = volumeNamed(view, name);
  const holders = nodesWithData(view, name);
  if (recorded) requireNoOperation(recorded);
  else checkUnrecorded(view, name, holders, node);
  if (!isForced && (holders.length > 0 || (recorded && !recorded.IsReserved)))
    refuse(
      `volume ${name} exists. Add --force to replace its data: its tasks are restarted, and the former data is kept ${recorded?.Path ? keptAs(recorded) : 'for a week'}`,
    );
  const target =
    node ??
    view.get('node', recorded?.NodeID ?? holders[0]?.ID ?? defaultNode) ??
    refuse(`the node of volume ${name} is not in the cluster: choose one with --node`);
  const volume: Volume = recorded ?? {
    ...newVolume(newId, name, stackOfVolume(view, name), target),
    ...mountedPath(view, name, target),
    IsReserved: true,
  };
  if (target.Status.State === 'down')
    refuse(`node ${nodeName(target)} is down. Start the node, or choose another one with --node`);
  const refusal = refusalOfHost(target) ?? refusalOfOverwrite(volume, target, isForced);
  if (refusal) refuse(refusal);
  return { volume, target, isNew: !recorded };
}

export function importChange(
  view: View,
  { name, id, relay, now }: ArchiveStart,
  options: ImportOptions,
): Change {
  const { isForced, dataBytes, ifUnwritten } = options;
  const { volume, target, isNew } = volumeToFill(view, { name, defaultNode: relay }, options);
  const Operation: ImportOperation = {
    ID: id,
    Kind: 'import',
    StartedAt: new Date(now).toISOString(),
    Description: `being imported on node ${nodeName(target)}`,
    Source: volume.NodeID,
    Target: target.ID,
    Relay: relay,
    Step: 'prepare',
    ...(isForced && { Force: true }),
    ...(dataBytes && { DataBytes: dataBytes }),
    ...(ifUnwritten && { IfUnwritten: ifUnwritten }),
    // A service that is deployed meanwhile must not start on an empty volume.
    ...(isNew && { StopsUsers: true }),
  };
  return { op: isNew ? 'create' : 'update', kind: 'volume', object: { ...volume, Operation } };
}

export function copyChange(
  view: View,
  from: Volume,
  { name, id, now }: Omit<ArchiveStart, 'relay'>,
  options: CopyOptions,
): { readonly change: Change; readonly target: ClusterNode } {
  const { ID, Spec, NodeID, Generation } = from;
  if (Spec.Name === name)
    throw new ShoalError('invalid-argument', `volume ${name} can't be copied to itself`);
  requireData(Spec.Name);
  // Backups and exports only read the volume.
  if (from.Operation?.Kind !== 'backup' && from.Operation?.Kind !== 'export') requireNoOperation(from);
  requireSources(view, [from]);
  const [neighbor] = namesPlacedWith(view, name).flatMap((other) => volumeNamed(view, other) ?? []);
  const { volume, target, isNew } = volumeToFill(
    view,
    { name, defaultNode: (neighbor ?? from).NodeID },
    options,
  );
  if (isNew && !options.node && target.Spec.Availability !== 'active')
    refuse(`node ${nodeName(target)} takes no tasks: choose the node for volume ${name} with --node`);
  if (target.ID === NodeID) requireApart(from, volume);
  requireUpgraded(view, [view.get('node', NodeID)!, target]);
  const labels = backupServiceOf(view, from)?.Spec.Labels ?? {};
  const Operation: CopyOperation = {
    ID: id,
    Kind: 'copy',
    StartedAt: new Date(now).toISOString(),
    Description: `being copied from volume ${Spec.Name}`,
    Source: volume.NodeID,
    Target: target.ID,
    Step: 'prepare',
    Progress: { Text: 'checking the nodes' },
    From: { ID, Name: Spec.Name, NodeID, Generation },
    MaxPauseMs: options.maxPauseMs ?? serviceOption(labels, 'backup.maxPause'),
    ...(options.isForced && { Force: true }),
    ...(volume.IsReserved && { StopsUsers: true }),
  };
  return {
    change: { op: isNew ? 'create' : 'update', kind: 'volume', object: { ...volume, Operation } },
    target,
  };
}

/** Two volumes can name one host directory, or a directory and a part of it. */
function requireApart({ Spec, Path: from }: Volume, { Path: to }: Volume): void {
  if (from && to && (isWithin(from, to) || isWithin(to, from)))
    refuse(
      `replacing ${to} would change ${from}, which has the data of volume ${Spec.Name}: copy to another volume`,
    );
}

function requireUpgraded(view: View, nodes: readonly ClusterNode[]): void {
  const older = nodes.find((node) => !isAgentUpgraded(node));
  if (!older && areManagersUpgraded(view)) return;
  refuse(
    `${older ? `node ${nodeName(older)}` : 'a manager'} runs an older release, which can't copy volumes: upgrade it. Until then, pipe "${shoal} volume export" into "${shoal} volume import"`,
  );
}

/** Checks an import into an unrecorded volume. Creating the record would stop tasks on other nodes, even if the import then fails. */
export function checkUnrecorded(
  view: View,
  name: string,
  holders: readonly ClusterNode[],
  node: ClusterNode | undefined,
) {
  checkNewName(view, name);
  const nodes = holders.map(nodeName).sort().join(', ');
  if (holders.length > 0 && usersOf(view, name).length > 0)
    refuse(
      `volume ${name} has no owner, and its services use the copies on ${nodes}. Use another name, or choose an owner with "${shoal} volume assign ${name} NODE" first`,
    );
  if (holders.length > 1 && !node)
    refuse(`nodes ${nodes} each have a volume ${name}: choose one with --node`);
}

export function exportChange(
  view: View,
  { name, id, relay, now }: ArchiveStart,
  { stopsUsers, isLive }: { readonly stopsUsers: boolean; readonly isLive: boolean },
): Change {
  if (stopsUsers && isLive) throw new ShoalError('invalid-argument', 'choose either --stop or --live');
  const volume = lookupVolume(view, name);
  requireData(name);
  requireNoOperation(volume);
  requireSources(view, [volume]);
  const tasks = liveTasksOf(view, volume);
  const readers = usersOf(view, name).filter(({ isWritable }) => !isWritable);
  const hasWriter = tasks.some(({ ServiceID }) => !readers.some(({ service }) => service.ID === ServiceID));
  if (hasWriter && !stopsUsers && !isLive)
    refuse(
      `a task writes to volume ${name}, so a copy could be inconsistent. Add --stop to stop its tasks during the export, or --live if the volume has only plain files`,
    );
  const Operation: ExportOperation = {
    ID: id,
    Kind: 'export',
    StartedAt: new Date(now).toISOString(),
    Description: 'being exported',
    Source: volume.NodeID,
    Relay: relay,
    ...(isLive && { IsLive: true }),
    // If the volume has no tasks, StopsUsers only keeps new tasks from starting.
    ...((stopsUsers || (!isLive && tasks.length === 0)) && { StopsUsers: true }),
  };
  return { op: 'update', kind: 'volume', object: { ...volume, Operation } };
}
