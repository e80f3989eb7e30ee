/**
 * Computes the run times of scheduled jobs from cron's five fields, or six with seconds first, in a time zone. Pure: the time is
 * an argument.
 *
 * Daylight saving time works as in cron. Runs within the skipped hour follow right after it, and runs within the repeated hour
 * happen once.
 */
import { Cron } from 'croner';

/** An arbitrary time for checking whether a schedule has any run. */
const someTime = new Date(Date.UTC(2024, 0, 1));

/** The first run after `afterMs` (ms since the epoch); undefined when there is none. */
export function nextRunAt(schedule: string, timezone: string, afterMs: number): number | undefined {
  return cronOf(schedule, timezone).nextRun(new Date(afterMs))?.getTime();
}

/** Returns what is wrong with a schedule, as a phrase that ends an error message, or undefined if the schedule is valid. */
export function scheduleFault(schedule: string): string | undefined {
  try {
    const next = cronOf(schedule, 'UTC').nextRun(someTime);
    return next ? undefined : 'must be a schedule with a future run';
  } catch {
    return 'must be five cron fields (0 3 * * *), six fields with seconds first, or one of @hourly, @daily, @weekly, @monthly, @yearly';
  }
}

/** Whether `name` is in the time zone database. */
export function isTimezone(name: string): boolean {
  // Shortcut for the default zone, which is parsed at every startup and should not load the time zone database.
  if (name === 'UTC') return true;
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
