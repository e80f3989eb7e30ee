/** The state of all backups, for doctor and the metrics. Pure. */
import type { BackupStatus } from '../../../proto/api/backups.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import type { BackupState } from '../../../proto/objects/objects.ts';
import { backupSettingsOf } from '../../../proto/options/backup-options.ts';
import type { View } from '../view.ts';
import { isOverdue } from './backup-schedule.ts';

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
 * The hosts whose locks in a repository no longer count. A node ends its restic when it loses the leader, and a
 * repository has one backup at a time. A lock of any other host may belong to a person or to another cluster.
 */
export function lostHosts(view: View, state: BackupState | undefined): string[] {
  const nodes = view.list('node');
  const living = new Set(nodes.filter(({ Status }) => Status.State !== 'down').map(nodeName));
  const interrupted = state?.LastError?.LostHost;
  return [...nodes.map(nodeName).filter((name) => !living.has(name)), ...(interrupted ? [interrupted] : [])];
}
