/** Decides what a restore replaces and where, and returns the changes that start the restore. Pure. Refusals are thrown. */
import type { RestoreVolumeRequest } from '../../../../proto/api/backups.ts';
import { type Snapshot, shortId, snapshotsMatching } from '../../../../proto/backup/snapshot-tags.ts';
import type { NewId, NodeId, VolumeId } from '../../../../proto/objects/ids.ts';
import { nodeName } from '../../../../proto/objects/node.ts';
import { type ClusterNode, stackLabel, type Volume } from '../../../../proto/objects/objects.ts';
import { serviceOption } from '../../../../proto/options/service-options.ts';
import { ShoalError } from '../../../../proto/runtime/errors.ts';
import { ago } from '../../../../proto/syntax/duration.ts';
import { shoal } from '../../../../proto/syntax/recommended-commands.ts';
import { dumpFile, type RestoreOperation } from '../../../../proto/volumes/backup-requests.ts';
import { stackOfVolume } from '../../../model/access/ownership.ts';
import type { Change } from '../../../model/change.ts';
import type { View } from '../../../model/view.ts';
import { isDumped } from '../../../model/volumes/backup-policy.ts';
import { volumeNamed } from '../../../model/volumes/claims.ts';
import { damageOf, nodesWithData } from '../../../model/volumes/copies.ts';
import { keptAs, refusalOfHost, refusalOfOverwrite } from '../../../model/volumes/operations.ts';
import { mountedPath, newVolume } from '../../../model/volumes/records.ts';
import { boundUsersOf, namesPlacedWith, usersOf, type VolumeUser } from '../../../model/volumes/users.ts';
import { checkUnrecorded } from './archive-plan.ts';
import { refuse, requireNoOperation } from './volume-lookup.ts';

/** The maximum number of earlier snapshot series that a refusal lists. */
const namedSeries = 3;

/** A snapshot of the volume `from`, and the volume that gets its data. */
export interface Restored {
  readonly from: string;
  readonly to: string;
  readonly snapshot: Snapshot;
}

/** Returns the first node that owns one of the volumes and is up, or else the manager `self`. */
export function nodeForSnapshots(view: View, names: readonly string[], self: NodeId): ClusterNode {
  const owners = names.map(
    (name) => view.get('node', volumeNamed(view, name)?.NodeID) ?? nodesWithData(view, name)[0],
  );
  return owners.find((node) => node && !refusalOfHost(node)) ?? view.get('node', self)!;
}

/** Returns the node on which volume `to` is restored if the user gave no --node. A recorded volume stays on its node. */
export function defaultTarget(view: View, from: string, to: string, self: NodeId): ClusterNode {
  const volume = volumeNamed(view, to);
  if (!volume) return nodeForSnapshots(view, [to, from], self);
  const owner = view.get('node', volume.NodeID);
  const refusal = owner ? refusalOfHost(owner) : `node ${volume.Hostname} is not in the cluster`;
  return owner && !refusal
    ? owner
    : refuse(
        `volume ${to} can't be restored on its node, because ${refusal}: choose another one with --node, and add --force`,
      );
}

/** Throws if the volume's last backup went to a former target, and is not among the snapshots `all` of the present one. */
export function requireLastBackup(view: View, name: string, all: readonly Snapshot[]): void {
  const { Name, LastSuccess } = volumeNamed(view, name)?.Backup?.FormerTarget ?? {};
  if (!LastSuccess || all.some(({ time }) => Date.parse(time) >= Date.parse(LastSuccess.At))) return;
  const older = all.length > 0 ? `, or name an older snapshot from "${shoal} volume snapshots ${name}"` : '';
  refuse(
    `the last backup of volume ${name} went to the former target ${Name}. Set that target again with "${shoal} swarm update --backup-target"${older}`,
  );
}

export function chosenSnapshot(
  name: string,
  all: readonly Snapshot[],
  wanted: string,
  where: string,
): Snapshot {
  const [snapshot, another] = snapshotsMatching(all, wanted);
  if (another) throw new ShoalError('invalid-argument', `${wanted} matches the IDs of several snapshots`);
  if (snapshot) return snapshot;
  const fault =
    all.length === 0
      ? `has no snapshots ${where}`
      : `has no snapshot ${wanted}: see "${shoal} volume snapshots ${name}"`;
  throw new ShoalError('not-found', `volume ${name} ${fault}`);
}

/**
 * Throws if the automatically chosen `snapshot` may lack data that earlier snapshots have. This happens when the volume was reset to empty or to an
 * older copy. `all` lists the snapshots of the volume `name`.
 */
export function requireObviousChoice(
  view: View,
  { from: name, snapshot }: Restored,
  all: readonly Snapshot[],
  { Node, As, Force, Alone, With }: Required<RestoreVolumeRequest>,
  now: number,
): void {
  const { Series, At = '' } = volumeNamed(view, name)?.Restored ?? {};
  // A snapshot that Shoal did not create has no series.
  if (snapshot.series === '' || (snapshot.series === Series && snapshot.time > At)) return;
  const others = all.filter(({ series }) => series !== '' && series !== snapshot.series);
  const lastOfSeries = others.filter((one) => one === others.findLast(({ series }) => series === one.series));
  if (lastOfSeries.length === 0) return;
  const flags = [
    Node && ` --node ${Node}`,
    As && ` --as ${As}`,
    Force && ' --force',
    Alone && ' --alone',
    ...With.map((other) => ` --with ${other}`),
  ];
  const choice = ({ id, time, node }: Snapshot) =>
    `${shortId(id)}, made ${ago(time, now).toLowerCase()} on node ${node}: "${shoal} volume restore ${name} ${shortId(id)}${flags.filter(Boolean).join('')}"`;
  const earlier = lastOfSeries.slice(-namedSeries).reverse();
  refuse(
    `the latest snapshot of volume ${name} may lack data that earlier snapshots have: in between, the volume started over after "${shoal} volume assign", after its removal, or in another cluster. Name the snapshot that you want. The last snapshot before that new start is ${earlier.map(choice).join('. The last snapshot before an earlier new start is ')}. The latest is ${choice(snapshot)}. "${shoal} volume snapshots ${name}" lists all of them`,
  );
}

/** Returns the service that would load a dump into the volume. A service of another stack never gets to read the dump. */
function loadingUserOf(view: View, name: string): VolumeUser | undefined {
  const stack = stackOfVolume(view, name);
  const writers = boundUsersOf(view, name).filter(
    ({ service, isWritable }) => isWritable && (!stack || service.Spec.Labels[stackLabel] === stack),
  );
  return (
    writers.find(({ service }) => serviceOption(service.Spec.Labels, 'backup.load') !== undefined) ??
    writers[0]
  );
}

/** Returns the volumes beside `name` into which a dump may be loaded: those that the service's label or the user has named. */
export function namesOfDump(view: View, name: string, named: readonly string[]): string[] {
  return namesPlacedWith(view, name).filter((other) => {
    const { service } = loadingUserOf(view, other) ?? {};
    if (!service || !usersOf(view, name).some((user) => user.service.ID === service.ID)) return false;
    return named.includes(other) || isDumped(view, service, other);
  });
}

/**
 * Returns the service that loads the dump among `restored`; undefined when only files are restored. A dump becomes a file only in a volume without
 * data and services, because that file must never take the place of a database.
 */
function loaderOf(
  view: View,
  restored: readonly Restored[],
  replaced: readonly string[],
): RestoreOperation['Load'] {
  const dumps = restored.filter(({ snapshot }) => snapshot.mode === 'dump');
  if (!dumps[0]) return undefined;
  const { from, to, snapshot } = dumps[0];
  if (from !== to && usersOf(view, to).length === 0 && !replaced.includes(to)) return undefined;
  const { service, slot: Slot = 1 } = loadingUserOf(view, to) ?? {};
  const dump = `snapshot ${shortId(snapshot.id)} is the output of a dump command`;
  const asFile = `With "--as NAME", a new volume gets the dump as the file "${dumpFile}"`;
  if (!service)
    refuse(
      `${dump}, and no service that could load it mounts volume ${to}. Name the database's volume with --as, or deploy the database with the label shoal.backup.load and with 0 replicas, restore again, and then scale it up. ${asFile}`,
    );
  const { Name, Labels } = service.Spec;
  if (serviceOption(Labels, 'backup.load') === undefined)
    refuse(
      `${dump}, and service ${Name} has no label shoal.backup.load with the command that loads it from its standard input. Add the label in the compose file or with a flag, and restore again. For PostgreSQL: "${shoal} service update --detach --backup-load 'psql -v ON_ERROR_STOP=1 -U postgres' ${Name}". ${asFile}`,
    );
  const dumpOf = serviceOption(Labels, 'backup.dumpOf');
  if (dumpOf.length > 0 && !isDumped(view, service, to))
    refuse(
      `${dump}, which stands for ${dumpOf.join(', ')} of service ${Name}, and not for volume ${to}. ${asFile}`,
    );
  return { ServiceID: service.ID, Slot, Volumes: dumps.map((volume) => volume.to) };
}

/**
 * Returns the volumes that were saved with the snapshot and that tasks still mount together with `name`. If an engine volume's files are restored on the
 * volume's own node, host directories are included only when `named` lists them.
 */
export function namesRestoredWith(
  view: View,
  name: string,
  { together, mode }: Snapshot,
  { target, named }: { readonly target: ClusterNode; readonly named: readonly string[] },
): string[] {
  const { NodeID: owner, Path } = volumeNamed(view, name) ?? {};
  const leavesDirectories = !Path && mode !== 'dump' && target.ID === owner;
  return namesPlacedWith(view, name).filter((other) => {
    const volume = volumeNamed(view, other);
    if (leavesDirectories && volume?.Path && !named.includes(other)) return false;
    return together.includes(other) && (volume?.NodeID ?? owner) === owner;
  });
}

export function snapshotOfRun(name: string, all: readonly Snapshot[], { id, run }: Snapshot): Snapshot {
  return (
    all.findLast((snapshot) => snapshot.run === run) ??
    refuse(
      `volume ${name} was saved together with snapshot ${shortId(id)}, but its own snapshot from that time is missing: choose another snapshot, or add --alone`,
    )
  );
}

export function restoreChanges(
  view: View,
  restored: readonly Restored[],
  { target, isForced, now, newId }: { target: ClusterNode; isForced: boolean; now: number; newId: NewId },
): { readonly operation: RestoreOperation; readonly changes: Change[] } {
  const volumes = restored.map(({ from, to, snapshot }) => {
    const recorded = volumeNamed(view, to);
    if (recorded) requireNoOperation(recorded);
    else checkUnrecorded(view, to, nodesWithData(view, to), target);
    const stack = stackOfVolume(view, to) ?? (from === to ? snapshot.stack : undefined);
    const volume: Volume = recorded ?? {
      ...newVolume(newId<VolumeId>(), to, stack, target),
      ...mountedPath(view, to, target),
      IsReserved: true,
    };
    return { volume, isNew: !recorded };
  });
  const replaced = volumes
    .filter(({ volume }) => hasData(view, volume))
    .map(({ volume }) => volume.Spec.Name);
  const Load = loaderOf(view, restored, replaced);
  if (replaced.length > 0 && !isForced) {
    const subject =
      replaced.length === 1
        ? `volume ${replaced[0]} has`
        : `volumes ${replaced.join(', ')} were saved together, and have`;
    const directory = volumes.find(({ volume }) => volume.Path)?.volume;
    refuse(
      `${subject} data. Add --force to replace it: the tasks are stopped during the restore, and the former data is kept ${directory ? keptAs(directory) : 'for a week'}. Or restore to a new volume with --as NAME`,
    );
  }
  const refusal = volumes.map(({ volume }) => refusalOfOverwrite(volume, target, isForced)).find(Boolean);
  if (refusal) refuse(refusal);
  const Operation: RestoreOperation = {
    ID: newId(),
    Kind: 'restore',
    StartedAt: new Date(now).toISOString(),
    Description: `being restored on node ${nodeName(target)}`,
    Source: volumes[0]!.volume.NodeID,
    Target: target.ID,
    Step: 'prepare',
    Snapshots: restored.map(({ from, to, snapshot }) => ({
      From: from,
      To: to,
      ID: snapshot.id,
      Bytes: snapshot.bytes,
    })),
    ...(isForced && { Force: true }),
    ...(Load && { Load }),
    // Keep tasks stopped, because a task that started meanwhile would write to an empty volume that the restore replaces.
    ...(volumes.some(({ volume }) => volume.IsReserved) && { StopsUsers: true }),
  };
  const changes = volumes.map(
    ({ volume, isNew }): Change => ({
      op: isNew ? 'create' : 'update',
      kind: 'volume',
      object: { ...volume, Operation },
    }),
  );
  return { operation: Operation, changes };
}

/** A node that is down may still have data newer than the snapshot. A node that was removed or has lost the volume has no data. */
function hasData(view: View, volume: Volume): boolean {
  if (volume.IsReserved) return nodesWithData(view, volume.Spec.Name).length > 0;
  return view.get('node', volume.NodeID) !== undefined && damageOf(view, volume) !== 'missing';
}
