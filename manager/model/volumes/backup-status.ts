/** The state of all backups, for doctor, the metrics and the checks of repositories. Pure. */
import type { BackupStatus } from '../../../proto/api/backups.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import type { BackupState } from '../../../proto/objects/objects.ts';
import { backupSettingsOf } from '../../../proto/options/backup-options.ts';
import type { Change } from '../change.ts';
import type { View } from '../view.ts';
import { refusalOfCheck } from './backup-policy.ts';
import { isOverdue } from './backup-schedule.ts';
import { volumeNamed } from './claims.ts';
import { refusalOfHost } from './operations.ts';

/** The cluster and the volumes that have a schedule, or had a backup attempted. */
export function backupStatuses(view: View, now: number): BackupStatus[] {
  const cluster = view.cluster();
  const status = (Volume: string, State: BackupState | undefined, isRunning: boolean): BackupStatus[] =>
    State && Object.keys(State).length > 0
      ? [{ Volume, ...State, IsOverdue: isOverdue(State, isRunning, now) }]
      : [];
  return [
    ...(backupSettingsOf(cluster?.Spec.Labels) ? status('', cluster?.Backup, false) : []),
    ...view
      .list('volume')
      .flatMap(({ Spec, Backup, Operation }) => status(Spec.Name, Backup, Operation?.Kind === 'backup')),
  ];
}

/**
 * The state of the backups of a volume, or of the cluster for the empty name. Undefined while a backup may be changing the
 * repository, and while the volume's node can't check it.
 */
export function checkableState(view: View, name: string, now: number): BackupState | undefined {
  const cluster = view.cluster();
  if (!cluster || !backupSettingsOf(cluster.Spec.Labels)) return undefined;
  if (name === '') {
    const { Backup, BackupRequested = 0, BackupServed = 0 } = cluster;
    const mayRun = BackupRequested > BackupServed || Date.parse(Backup?.Schedule?.DueAt ?? '') <= now;
    return mayRun ? undefined : Backup;
  }
  const volume = volumeNamed(view, name);
  const node = volume && view.get('node', volume.NodeID);
  if (!node || volume.Operation || refusalOfHost(node) || refusalOfCheck(view, volume)) return undefined;
  return volume.Backup;
}

/** Stores the state of the backups of a volume, or of the cluster for the empty name. */
export function withBackupState(view: View, name: string, Backup: BackupState): Change[] {
  if (name === '') return [{ op: 'merge', kind: 'cluster', id: view.cluster()!.ID, fields: { Backup } }];
  const volume = volumeNamed(view, name);
  return volume ? [{ op: 'update', kind: 'volume', object: { ...volume, Backup } }] : [];
}

/**
 * The hosts whose locks in a repository no longer count. A node ends its restic when it loses the leader, and a
 * repository has one backup at a time. A lock of any other host may belong to a person or to another cluster.
 */
export function lostHosts(view: View, state: BackupState | undefined): string[] {
  const nodes = view.list('node');
  const living = new Set(nodes.filter(({ Status }) => Status.State !== 'down').map(nodeName));
  const interrupted = state?.LastError?.LostHost;
  return [...nodes.map(nodeName).filter((name) => !living.has(name)), ...(interrupted ? [interrupted] : [])];
}
