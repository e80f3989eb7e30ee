/** The state of all backups, for doctor, the metrics and the checks of repositories. Pure. */
import type { BackupStatus } from '../../../proto/api/backups.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import type { BackupState } from '../../../proto/objects/objects.ts';
import { backupSettingsOf } from '../../../proto/options/backup-options.ts';
import type { Change } from '../change.ts';
import type { View } from '../view.ts';
import { isOverdue } from './backup-schedule.ts';
import { volumeNamed } from './claims.ts';
import { refusalOfHost } from './operations.ts';

/** Returns the backup status of the cluster and of each volume, if it has a schedule or an attempted backup. */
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
 * Returns the backup state of a volume, or of the cluster if `name` is empty. Returns undefined while a backup may be changing
 * the repository, or while the volume's node can't check the repository.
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
  if (!node || volume.Operation || refusalOfHost(node)) return undefined;
  return volume.Backup;
}

/** Stores the backup state of a volume, or of the cluster if `name` is empty. */
export function withBackupState(view: View, name: string, Backup: BackupState): Change[] {
  if (name === '') return [{ op: 'merge', kind: 'cluster', id: view.cluster()!.ID, fields: { Backup } }];
  const volume = volumeNamed(view, name);
  return volume ? [{ op: 'update', kind: 'volume', object: { ...volume, Backup } }] : [];
}

/**
 * Returns the hosts whose repository locks are stale: nodes that are down, and the host of an interrupted backup. A node stops restic when it loses the
 * leader, and a repository has only one backup at a time. Locks of other hosts may belong to a person or to another cluster.
 */
export function lostHosts(view: View, state: BackupState | undefined): string[] {
  const nodes = view.list('node');
  const living = new Set(nodes.filter(({ Status }) => Status.State !== 'down').map(nodeName));
  const interrupted = state?.LastError?.LostHost;
  return [...nodes.map(nodeName).filter((name) => !living.has(name)), ...(interrupted ? [interrupted] : [])];
}
