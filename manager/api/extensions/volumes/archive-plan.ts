/** Decides whether an import or an export may start, and returns the change that starts it. Pure. Refusals are thrown. */
import type { NodeId, VolumeId } from '../../../../proto/objects/ids.ts';
import { nodeName } from '../../../../proto/objects/node.ts';
import type { ClusterNode, Volume } from '../../../../proto/objects/objects.ts';
import { isSlotPin } from '../../../../proto/options/volume-mounts.ts';
import { ShoalError } from '../../../../proto/runtime/errors.ts';
import { shoal } from '../../../../proto/syntax/recommended-commands.ts';
import type { ExportOperation, ImportOperation } from '../../../../proto/volumes/operations.ts';
import { stackOfVolume } from '../../../model/access/ownership.ts';
import type { Change } from '../../../model/change.ts';
import type { View } from '../../../model/view.ts';
import { volumeNamed } from '../../../model/volumes/claims.ts';
import { nodesWithData } from '../../../model/volumes/copies.ts';
import { keptAs, refusalOfHost, refusalOfOverwrite } from '../../../model/volumes/operations.ts';
import { mountedPath, newVolume } from '../../../model/volumes/records.ts';
import { liveTasksOf, usersOf } from '../../../model/volumes/users.ts';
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

export interface ImportOptions {
  /** The target node. It defaults to the volume's owner. For a new volume, the default is the node with data of that name, or `relay`. */
  readonly node: ClusterNode | undefined;
  readonly isForced: boolean;
  readonly dataBytes?: number | undefined;
  readonly ifUnwritten?: ImportOperation['IfUnwritten'] | undefined;
  /** The id to use if the volume has no record yet. */
  readonly newId: VolumeId;
}

function requireData(name: string): void {
  if (isSlotPin(name)) refuse(`${name} only pins a slot to its node, and has no data`);
}

export function importChange(
  view: View,
  start: ArchiveStart,
  { node, isForced, dataBytes, ifUnwritten, newId }: ImportOptions,
): Change {
  const { name, id, relay, now } = start;
  requireData(name);
  const recorded = volumeNamed(view, name);
  const holders = nodesWithData(view, name);
  if (recorded) requireNoOperation(recorded);
  else checkUnrecorded(view, name, holders, node);
  if (!isForced && (holders.length > 0 || (recorded && !recorded.IsReserved)))
    refuse(
      `volume ${name} exists. Add --force to replace its data: its tasks are stopped during the import, and the former data is kept ${recorded?.Path ? keptAs(recorded) : 'for a week'}`,
    );
  const target =
    node ??
    view.get('node', recorded?.NodeID ?? holders[0]?.ID ?? relay) ??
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
    ...(!recorded && { StopsUsers: true }),
  };
  return { op: recorded ? 'update' : 'create', kind: 'volume', object: { ...volume, Operation } };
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
