/** Defines the backup gauges: their names, their descriptions, and how to compute them from a backup's state. Pure. */
import type { BackupStatus } from '../../../proto/api/backups.ts';

export interface BackupGauge {
  readonly name: string;
  readonly help: string;
  /** Returns undefined if the gauge doesn't apply to this backup. */
  read(status: BackupStatus): number | undefined;
}

export const backupGauges: readonly BackupGauge[] = [
  {
    name: 'shoal_backup_last_success_timestamp_seconds',
    help: 'When the last successful backup started',
    read: ({ LastSuccess }) => LastSuccess && Date.parse(LastSuccess.At) / 1000,
  },
  {
    name: 'shoal_backup_failed',
    help: 'Whether the last attempt to make a backup failed',
    read: ({ LastError }) => Number(LastError !== undefined),
  },
  {
    name: 'shoal_backup_overdue',
    help: 'Whether a scheduled backup has not been made long after its time',
    read: ({ IsOverdue }) => Number(IsOverdue),
  },
  {
    name: 'shoal_backup_damaged',
    help: 'Whether the last check or a restore found damage in the repository',
    read: ({ Check }) => Check && Number(Check.Damage !== undefined),
  },
  {
    name: 'shoal_backup_pause_seconds',
    help: 'How long the last successful backup paused the tasks',
    read: ({ LastSuccess }) =>
      LastSuccess?.PausedMs === undefined ? undefined : LastSuccess.PausedMs / 1000,
  },
];
