/** The flags of `swarm update` for the backup target and the cluster's own backups. Each sets a label of the cluster. */
import type { Command } from 'commander';
import {
  backupSettingLabels,
  defaultCheckSchedule,
  defaultRetentionText,
} from '../../proto/options/backup-options.ts';
import { definedOnly } from './value-parsers.ts';

export interface BackupFlags {
  backupTarget?: string;
  backupSecret?: string;
  backupSchedule?: string;
  backupTimezone?: string;
  backupKeep?: string;
  backupCheck?: string;
  force?: true;
}

export const backupKeysNote = `
Keep the target's address and the file from which you created the secret outside of the cluster, for example in a
password manager. Without RESTIC_PASSWORD, SHOAL_BACKUP_KEY and the S3 keys in it, no backup can be restored after the
cluster is lost.`;

export function addBackupFlags(command: Command): void {
  command
    .option(
      '--backup-target <target>',
      'where backups go: s3:https://HOST/BUCKET, or a directory that all nodes share (empty: none)',
    )
    .option(
      '--backup-secret <secret>',
      'secret with RESTIC_PASSWORD, SHOAL_BACKUP_KEY and the S3 keys, as lines NAME=value',
    )
    .option(
      '--backup-schedule <schedule>',
      "cron schedule for backups of the cluster's own state (empty: none)",
    )
    .option(
      '--backup-check <schedule>',
      `cron schedule for checks of the repositories; a check that is due runs with the next backup (default ${defaultCheckSchedule})`,
    )
    .option('--backup-timezone <name>', 'time zone of --backup-schedule and --backup-check (default UTC)')
    .option(
      '--backup-keep <rules>',
      `which backups of the cluster's own state are kept (default ${defaultRetentionText})`,
    )
    .option(
      '--force',
      "accept a directory that the nodes don't share, or a password that doesn't open the existing snapshots",
    );
}

export function backupLabelsOf(flags: BackupFlags): Record<string, string> {
  const { target, secret, schedule, timezone, keep, check } = backupSettingLabels;
  return definedOnly({
    [target]: flags.backupTarget,
    // Removing the backup target also removes the settings that depend on it.
    [secret]: flags.backupSecret ?? (flags.backupTarget === '' ? '' : undefined),
    [schedule]: flags.backupSchedule ?? (flags.backupTarget === '' ? '' : undefined),
    [timezone]: flags.backupTimezone,
    [keep]: flags.backupKeep,
    [check]: flags.backupCheck,
  });
}
