/** Parses the values of the backup labels, and the cluster's backup settings. Pure. */
import type { Labels } from '../objects/objects.ts';
import { ShoalError } from '../runtime/errors.ts';
import { isTimezone, scheduleFault } from './cron-schedule.ts';

/** Labels of the cluster's spec. `schedule` and `keep` are about the cluster's own backup. An empty value counts as absent. */
export const backupSettingLabels = {
  target: 'shoal.backup.target',
  secret: 'shoal.backup.secret',
  schedule: 'shoal.backup',
  timezone: 'shoal.backup.timezone',
  keep: 'shoal.backup.keep',
  check: 'shoal.backup.check',
} as const;

const retentionRules = ['last', 'hourly', 'daily', 'weekly', 'monthly', 'yearly'] as const;

/** How many snapshots each of restic's rules keeps. Without any rule, all are kept. */
export type Retention = { readonly [Rule in (typeof retentionRules)[number]]?: number };

export const defaultCheckSchedule = '@daily';
export const defaultRetentionText = 'last=10,daily=7,weekly=4,monthly=6';
export const defaultRetention: Retention = parseRetention(defaultRetentionText)!;
export const retentionForm = `all, a number of snapshots, or rules such as last=3,daily=7 (${retentionRules.join(', ')})`;

export function parseRetention(text: string): Retention | undefined {
  if (text === 'all') return {};
  const retention: Record<string, number> = {};
  for (const part of (/^\d+$/.test(text) ? `last=${text}` : text).split(',')) {
    const [, rule = '', count] = /^(\w+)=([1-9]\d{0,4})$/.exec(part.trim()) ?? [];
    if (!retentionRules.some((known) => known === rule) || rule in retention) return undefined;
    retention[rule] = Number(count);
  }
  return retention;
}

export interface BackupSchedule {
  readonly text: string;
  readonly timezone: string;
}

export interface BackupSettings {
  readonly target: string;
  /** The name of the secret with the credentials. */
  readonly secret: string;
  /** The schedule of the cluster's own backup. */
  readonly schedule: BackupSchedule | undefined;
  readonly retention: Retention;
}

/** Returns the cluster's backup settings, or undefined if the cluster has no valid backup target. */
export function backupSettingsOf(labels: Labels | undefined): BackupSettings | undefined {
  const { target, secret, schedule, timezone, keep } = valuesOf(labels ?? {});
  // Validate the labels again, because stored labels may predate their checks.
  if (!target || !secret || firstFault(labels ?? {}) !== undefined) return undefined;
  return {
    target: withoutEndSlash(target),
    secret,
    schedule: schedule ? { text: schedule, timezone: timezone || 'UTC' } : undefined,
    retention: parseRetention(keep) ?? defaultRetention,
  };
}

/** Returns the schedule on which all repositories are checked. */
export function checkScheduleOf(labels: Labels = {}): BackupSchedule {
  const { check, timezone } = valuesOf(labels);
  // Fall back to the default, because an invalid stored value must not stop the backups.
  return { text: check && !scheduleFault(check) ? check : defaultCheckSchedule, timezone: timezone || 'UTC' };
}

/** Throws 'invalid-argument' for invalid or incomplete settings. */
export function checkBackupSettings(labels: Labels): void {
  const { check } = valuesOf(labels);
  const checkFault = check && scheduleFault(check);
  const fault = checkFault
    ? `${backupSettingLabels.check} ${checkFault}, not ${JSON.stringify(check)}`
    : firstFault(labels);
  if (fault !== undefined) throw new ShoalError('invalid-argument', `Spec.Labels: ${fault}`);
}

function valuesOf(labels: Labels): Record<keyof typeof backupSettingLabels, string> {
  const { target, secret, schedule, timezone, keep, check } = backupSettingLabels;
  return {
    target: labels[target] ?? '',
    secret: labels[secret] ?? '',
    schedule: labels[schedule] ?? '',
    timezone: labels[timezone] ?? '',
    keep: labels[keep] ?? '',
    check: labels[check] ?? '',
  };
}

function firstFault(labels: Labels): string | undefined {
  const { target, secret, schedule, timezone, keep } = valuesOf(labels);
  const names = backupSettingLabels;
  // The message doesn't quote the value, because it may contain a password.
  if (target && !isBackupTarget(target)) return `${names.target} must be ${targetForm}`;
  if (!target !== !secret)
    return `${names.target} and ${names.secret} must be set or removed together (--backup-target, --backup-secret)`;
  if (schedule && !target) return `${names.schedule} needs a target (--backup-target, --backup-secret)`;
  const fault = schedule && scheduleFault(schedule);
  if (fault) return `${names.schedule} ${fault}, not ${JSON.stringify(schedule)}`;
  if (timezone && !isTimezone(timezone))
    return `${names.timezone} must be a time zone name such as Europe/Berlin, not ${JSON.stringify(timezone)}`;
  if (keep && !parseRetention(keep))
    return `${names.keep} must be ${retentionForm}, not ${JSON.stringify(keep)}`;
  return undefined;
}

export const targetForm =
  's3:https://HOST[:PORT]/BUCKET[/PREFIX] without credentials and with the bucket in the path, or the absolute path of a directory';

export function isBackupTarget(target: string): boolean {
  const s3 = /^s3:(https?:\/\/)?([\w.-]+|\[[\da-f:.]+\])(:\d{1,5})?(\/[\w.=+-]+)+\/?$/i;
  const path = /^(\/[^/\p{Cc}]+)+\/?$/u;
  return (s3.test(target) || path.test(target)) && !/\/\.\.?(\/|$)/.test(target);
}

export function isS3Target(target: string): boolean {
  return target.startsWith('s3:');
}

export function withoutEndSlash(target: string): string {
  return target.replace(/\/$/, '');
}
