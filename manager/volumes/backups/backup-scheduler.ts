/**
 * Starts the scheduled backups of volumes. In: service labels, volume records and the current time. Out: the time of the next run in each record, and a
 * backup operation when a run is due. Pure.
 */
import type { Service, Volume } from '../../../proto/objects/objects.ts';
import { backupSettingLabels, backupSettingsOf } from '../../../proto/options/backup-options.ts';
import { volumeMountsOf } from '../../../proto/options/volume-mounts.ts';
import { writtenVolumesOf } from '../../../proto/volumes/sent-files.ts';
import type { Change } from '../../model/change.ts';
import { nothing, type Reconciler, reconciliation } from '../../model/reconciler-interface.ts';
import type { Present } from '../../model/stored-time.ts';
import { volumeKey } from '../../model/tables.ts';
import type { View } from '../../model/view.ts';
import {
  backupServiceOf,
  hasBackupLabels,
  scheduleOfLabels,
  startBackup,
  volumesSavedWith,
} from '../../model/volumes/backup-policy.ts';
import { type ScheduleStep, scheduleStep } from '../../model/volumes/backup-schedule.ts';
import { volumeNamed } from '../../model/volumes/claims.ts';
import { namesPlacedWith } from '../../model/volumes/users.ts';

export const backupScheduler: Reconciler = {
  name: 'backups',
  keysFor(event, view) {
    if (event.kind === 'volume') {
      const { Spec, Backup } = event.object;
      return Backup?.Schedule || event.previous?.Backup?.Schedule
        ? namesPlacedWith(view, Spec.Name)
        : [Spec.Name];
    }
    if (event.kind === 'service') {
      const { op, object, previous } = event;
      if (op === 'update' && object.Spec === previous?.Spec) return [];
      return [object, previous].flatMap((service) => (service ? volumesOfService(view, service) : []));
    }
    if (event.kind !== 'cluster') return [];
    const [before, after] = [event.previous?.Spec.Labels, event.object.Spec.Labels];
    const hasChanged = Object.values(backupSettingLabels).some((label) => before?.[label] !== after[label]);
    return hasChanged ? this.allKeys(view) : [];
  },
  allKeys: (view) => view.list('volume').map(({ Spec }) => Spec.Name),
  reconcile(view, name, now, newId, steadySince) {
    const volume = volumeNamed(view, name);
    if (!volume) return nothing;
    const step = stepOf(view, volume, { now, steadySince });
    if (step.kind === 'wait') return reconciliation([], step.untilMs);
    if (step.kind === 'store') {
      const object = { ...volume, Backup: step.state };
      return { changes: [{ op: 'update', kind: 'volume', object } satisfies Change] };
    }
    const saved = volumesSavedWith(view, volume);
    // This volume waits, because one entry can't change a record twice. The other volume's change will trigger another attempt.
    const mustWait = saved.some((other) => {
      const { kind } = stepOf(view, other, { now, steadySince });
      return other.Operation || kind === 'store' || (kind === 'run' && other.Spec.Name < name);
    });
    return mustWait ? nothing : { changes: startBackup(saved, newId(), now, { IsScheduled: true }) };
  },
};

function stepOf(view: View, volume: Volume, present: Present): ScheduleStep {
  const hasTarget = backupSettingsOf(view.cluster()?.Spec.Labels) !== undefined;
  const service = hasTarget && !volume.IsReserved ? backupServiceOf(view, volume) : undefined;
  return scheduleStep(service && scheduleOfLabels(service.Spec.Labels), volume.Backup, present);
}

/** Returns the recorded volumes that a service may mount, if the service has backup labels. */
function volumesOfService(view: View, { ID, Spec }: Service): string[] {
  if (!hasBackupLabels(Spec.Labels)) return [];
  const names = [...volumeMountsOf(Spec, ID).map(({ nameIn }) => nameIn(1)), ...writtenVolumesOf(Spec)];
  const keys = new Set(names.map(volumeKey));
  return view.list('volume').flatMap(({ Spec: { Name } }) => (keys.has(volumeKey(Name)) ? [Name] : []));
}
