/**
 * Decides when a backup or a check is due. In: a schedule, the stored state and the time. Out: the next state. Pure.
 *
 * A run stays due until it succeeds or is abandoned, so a new leader continues it. One run makes up for all missed runs. A
 * repository check is done as part of a backup if a backup runs soon enough.
 */
import type { CheckResult, Upkeep } from '../../../proto/backup/upkeep.ts';
import type { BackupState, RequestedCheck } from '../../../proto/objects/volume.ts';
import type { BackupSchedule } from '../../../proto/options/backup-options.ts';
import { nextRunAt } from '../../../proto/options/cron-schedule.ts';
import { splitOutput } from '../../../proto/syntax/program-output.ts';
import { beganAt, type Present } from '../stored-time.ts';

/** Delays after the first, second and third failure. Together they exceed the 30 minutes after which restic's locks go stale. */
const retryDelaysMs = [60_000, 10 * 60_000, 30 * 60_000];
/** The largest clock difference between two leaders that can't cause a scheduled backup to run twice. */
const maximumClockDifferenceMs = 60_000;
/** A backup is overdue after this time, which is longer than all retry delays together. */
const overdueAfterMs = 3_600_000;
const runningOverdueAfterMs = 12 * 3_600_000;

export type ScheduleStep =
  | { readonly kind: 'store'; readonly state: BackupState }
  | { readonly kind: 'wait'; readonly untilMs?: number }
  | { readonly kind: 'run' };

export function scheduleStep(
  schedule: BackupSchedule | undefined,
  state: BackupState = {},
  present: Present,
): ScheduleStep {
  const { now } = present;
  const { Schedule: stored, ...rest } = state;
  if (!schedule) return stored ? { kind: 'store', state: rest } : { kind: 'wait' };
  const wanted = { Text: schedule.text, Timezone: schedule.timezone, DueAt: '' };
  const rescheduled = (afterMs: number): ScheduleStep => {
    const next = advanced({ ...state, Schedule: wanted }, afterMs);
    return stored || next.Schedule ? { kind: 'store', state: next } : { kind: 'wait' };
  };
  if (stored?.Text !== wanted.Text || stored.Timezone !== wanted.Timezone) return rescheduled(now);
  const dueMs = Date.parse(stored.DueAt);
  if (dueMs > now) {
    // The stored time may have been computed while a clock was ahead.
    const latestMs = nextAfter(stored, now + maximumClockDifferenceMs) ?? dueMs;
    return latestMs < dueMs ? rescheduled(now + maximumClockDifferenceMs) : { kind: 'wait', untilMs: dueMs };
  }
  const { At = '', Attempts = 0 } = state.LastError ?? {};
  if (Attempts === 0) return { kind: 'run' };
  const failedMs = beganAt(Date.parse(At), present);
  const untilMs = Math.min(
    failedMs + (retryDelaysMs[Attempts - 1] ?? 0),
    nextAfter(stored, failedMs) ?? Number.POSITIVE_INFINITY,
  );
  return untilMs > now ? { kind: 'wait', untilMs } : { kind: 'run' };
}

/** A backup that began at or after the due time counts as the scheduled run, even if a user started it. */
export function afterSuccess(
  { LastError: _error, FormerTarget: _target, ...state }: BackupState = {},
  LastSuccess: NonNullable<BackupState['LastSuccess']>,
  now: number,
): BackupState {
  const dueMs = Date.parse(state.Schedule?.DueAt ?? '');
  const succeeded = { ...state, LastSuccess };
  return dueMs <= Date.parse(LastSuccess.At) ? advanced(succeeded, Math.max(now, dueMs)) : succeeded;
}

/** The target `to` may lack the snapshots of the target `from`, so they count again only when the cluster returns there. */
export function afterTargetChange(
  state: BackupState,
  from: string | undefined,
  to: string | undefined,
): BackupState {
  if (from === to) return state;
  const { LastSuccess, Check, FormerTarget, ...others } = state;
  if (LastSuccess && from !== undefined)
    return { ...others, FormerTarget: { Name: from, LastSuccess, ...(Check && { Check }) } };
  if (!FormerTarget || FormerTarget.Name !== to) return state;
  const { Name: _, ...former } = FormerTarget;
  return { ...others, ...former };
}

export function afterFailure(
  state: BackupState = {},
  error: string,
  isScheduled: boolean,
  now: number,
  LostHost = state.LastError?.LostHost,
): BackupState {
  const Attempts = (state.LastError?.Attempts ?? 0) + Number(isScheduled);
  const DueSince = state.LastError?.DueSince ?? (isScheduled ? state.Schedule?.DueAt : undefined);
  const At = new Date(now).toISOString();
  const Message = splitOutput(error).sentence;
  const LastError = { At, Message, Attempts, ...(DueSince && { DueSince }), ...(LostHost && { LostHost }) };
  const failed = { ...state, LastError };
  return Attempts > retryDelaysMs.length ? advanced(failed, now) : failed;
}

/** Plans a backup's repository maintenance. The first backup after each scheduled check time also checks the repository. */
export function planUpkeep(
  { LastSuccess, Check }: BackupState = {},
  schedule: BackupSchedule,
  requested: RequestedCheck | undefined,
  now: number,
): Omit<Upkeep, 'retention'> {
  const isDue = !Check || Check.Error !== undefined || isCheckDue(Check.At, schedule, now);
  const check = requested ?? (isDue ? nextCheck(Check) : undefined);
  return { lastGood: LastSuccess?.Snapshot, isDamaged: Check?.Damage !== undefined, check };
}

/** Returns the repository check to run now. A check that is due is skipped if a backup will include it before the next scheduled check. */
export function checkBetweenBackups(
  { LastSuccess, LastError, Schedule, Check }: BackupState,
  schedule: BackupSchedule,
  now: number,
): 'all' | number | undefined {
  if (!LastSuccess || !isCheckDue((Check ?? LastSuccess).At, schedule, now)) return undefined;
  const nextMs = nextRunAt(schedule.text, schedule.timezone, now) ?? now;
  return Schedule && !LastError && Date.parse(Schedule.DueAt) < nextMs ? undefined : nextCheck(Check);
}

function isCheckDue(last: string, { text, timezone }: BackupSchedule, now: number): boolean {
  const lastMs = Date.parse(last);
  // The last check's time may be in the future, if a clock was ahead then.
  return lastMs > now || (nextRunAt(text, timezone, lastMs) ?? now) <= now;
}

/** Only a check of all data can show that a repository is no longer damaged. */
function nextCheck(last: BackupState['Check']): 'all' | number {
  return last?.Damage ? 'all' : (last?.Count ?? 0);
}

/** `At` is the time at which the check, or the backup that included it, started. */
export function afterCheck(state: BackupState, result: CheckResult | undefined, At: string): BackupState {
  if (!result) return state;
  const { damage, error, removed } = result;
  const { Count = 0, Damage: before } = state.Check ?? {};
  const found = damage === undefined ? undefined : { Since: before?.Since ?? At, Message: damage };
  const Damage = error === undefined ? found : before;
  const Check = {
    At,
    Count: Count + Number(error === undefined),
    ...(Damage && { Damage }),
    ...(error !== undefined && { Error: error }),
    ...(removed && { Removed: removed }),
  };
  return { ...state, Check };
}

/** Whether backups are overdue. They are overdue long after the due time or, if the backup failed, at the next scheduled run at the latest. */
export function isOverdue({ Schedule, LastError }: BackupState, isRunning: boolean, now: number): boolean {
  if (!Schedule) return false;
  if (LastError?.DueSince) {
    const sinceMs = Date.parse(LastError.DueSince);
    return now > Math.min(sinceMs + overdueAfterMs, nextAfter(Schedule, sinceMs) ?? now);
  }
  return now - Date.parse(Schedule.DueAt) > (isRunning ? runningOverdueAfterMs : overdueAfterMs);
}

/** Returns the state with its due time advanced to the first run after `afterMs`. */
function advanced({ Schedule, LastError, ...rest }: BackupState, afterMs: number): BackupState {
  const dueMs = Schedule && nextAfter(Schedule, afterMs);
  return {
    ...rest,
    ...(LastError && { LastError: { ...LastError, Attempts: 0 } }),
    ...(Schedule &&
      dueMs !== undefined && { Schedule: { ...Schedule, DueAt: new Date(dueMs).toISOString() } }),
  };
}

function nextAfter({ Text, Timezone }: NonNullable<BackupState['Schedule']>, afterMs: number) {
  return nextRunAt(Text, Timezone, afterMs);
}
