/** The state of all backups, for doctor and the metrics. Pure. */
import type { BackupStatus } from '../../../proto/api/backups.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import type { BackupState, Service } from '../../../proto/objects/objects.ts';
import { backupSettingsOf } from '../../../proto/options/backup-options.ts';
import { volumeMountsOf } from '../../../proto/options/volume-mounts.ts';
import type { View } from '../view.ts';
import { backupServiceOf, scheduleOfLabels } from './backup-policy.ts';
import { isOverdue } from './backup-schedule.ts';
import { claimsOfSlot, volumeNamed } from './claims.ts';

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

/** Why a service's schedule saves nothing, or not all of its volumes, as the end of a sentence. */
export function scheduleObstacle(view: View, service: Service): string | undefined {
  const { ID, Spec } = service;
  if (!scheduleOfLabels(Spec.Labels)) return undefined;
  if (!backupSettingsOf(view.cluster()?.Spec.Labels)) return 'the cluster has no backup target';
  const isGlobal = Spec.Mode.Global ?? Spec.Mode.GlobalJob;
  const claimed = isGlobal ? [] : claimsOfSlot(view, { ServiceID: ID, Slot: 1 }, Spec);
  const mounts = volumeMountsOf(Spec, ID);
  if (mounts.length === 0) return 'it mounts no named volume';
  for (const mount of mounts.filter(({ isWritable }) => isWritable || mounts.length === 1)) {
    const name = mount.nameIn(1);
    if (!claimed.includes(name)) return `volume ${name} is not recorded on one node, so it is not backed up`;
    const volume = volumeNamed(view, name);
    if (volume && !backupServiceOf(view, volume))
      return `volume ${name} belongs to another stack, so it is not backed up`;
  }
  return undefined;
}
