/**
 * The run times of scheduled jobs: cron's five fields, or six with seconds first, in a time zone. Pure, as the time
 * is an argument.
 *
 * Daylight saving time as in cron: runs within the skipped hour follow right after it; runs within the repeated
 * hour happen once.
 */
import { Cron } from 'croner';

/** An arbitrary time for checking whether a schedule has any run. */
const someTime = new Date(Date.UTC(2024, 0, 1));

/** The first run after `afterMs` (ms since the epoch); undefined when there is none. */
export function nextRunAt(schedule: string, timezone: string, afterMs: number): number | undefined {
  return cronOf(schedule, timezone).nextRun(new Date(afterMs))?.getTime();
}

/** What is wrong with a schedule, as the end of a sentence; undefined when it is valid. */
export function scheduleFault(schedule: string): string | undefined {
  try {
    const next = cronOf(schedule, 'UTC').nextRun(someTime);
    return next ? undefined : 'must be a schedule with a future run';
  } catch {
    return 'must be the five fields of cron (0 3 * * *), six with seconds first, or @hourly, @daily, @weekly, @monthly, @yearly';
  }
}

/** Whether `name` is in the time zone database. */
export function isTimezone(name: string): boolean {
  try {
    new Intl.DateTimeFormat('en', { timeZone: name });
    return true;
  } catch {
    return false;
  }
}

function cronOf(schedule: string, timezone: string): Cron {
  return new Cron(schedule, { timezone, mode: '5-or-6-parts' });
}
