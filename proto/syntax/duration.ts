/** Durations as Go writes them, such as `500ms`, `90s` or `1h30m`. Pure. */
import { ShoalError } from '../runtime/errors.ts';

const nanosecondsPer: Readonly<Record<string, number>> = {
  ns: 1,
  us: 1e3,
  µs: 1e3,
  ms: 1e6,
  s: 1e9,
  m: 60e9,
  h: 3600e9,
};

/** The maximum length of a duration's text. Without a limit, parsing a million digits would take hours. */
const longestText = 100;

/** The upper bound in nanoseconds, because the API stores durations as signed 64-bit numbers. */
const durationEnd = 2 ** 63;

/** Parses a duration such as `1m30s` or `1.5h` to nanoseconds. Throws 'invalid-argument'. */
export function parseDuration(text: string): number {
  const duration = text === '0' ? 0 : nanosecondsOf(text);
  if (duration === undefined) {
    throw new ShoalError(
      'invalid-argument',
      `invalid duration ${JSON.stringify(text)}: write a number with a unit, such as 10s or 1m30s`,
    );
  }
  if (duration < durationEnd) return duration;
  throw new ShoalError('invalid-argument', `${JSON.stringify(text)} is too large: write a smaller number`);
}

function nanosecondsOf(text: string): number | undefined {
  if (text.length > longestText) return undefined;
  const parts = [...text.matchAll(/(\d+(?:\.\d*)?|\.\d+)(ns|us|µs|ms|s|m|h)/g)];
  if (parts.length === 0 || parts.map(([part]) => part).join('') !== text) return undefined;
  return Math.round(
    parts.reduce((sum, [, amount, unit]) => sum + Number(amount) * nanosecondsPer[unit!]!, 0),
  );
}

/**
 * Parses a service option's duration, such as `500ms` or `1h30m`, to milliseconds. Returns undefined when it is malformed. Older
 * agents read these options too, so only the forms that they support are accepted.
 */
export function parseDurationMs(text: string): number | undefined {
  const duration = nanosecondsOf(text);
  if (duration === undefined || !/^(?:\d+(?:\.\d+)?(?:ms|s|m|h))+$/.test(text)) return undefined;
  return Math.round(duration / 1e6);
}

/** Formats a duration in whole units, such as `1m30s`. */
export function formatDurationMs(durationMs: number): string {
  if (durationMs < 1_000) return `${Math.round(durationMs)}ms`;
  const seconds = Math.round(durationMs / 1_000);
  const [hours, minutes, rest] = [Math.floor(seconds / 3_600), Math.floor(seconds / 60) % 60, seconds % 60];
  return `${hours ? `${hours}h` : ''}${minutes ? `${minutes}m` : ''}${rest || seconds === 0 ? `${rest}s` : ''}`;
}

/** Formats a timestamp relative to now as Docker does, such as `3 minutes ago`. */
export function ago(timestamp: string, nowMs: number): string {
  return `${duration(nowMs - Date.parse(timestamp))} ago`;
}

/** Formats a duration approximately as Docker does, such as `About a minute`. */
export function duration(durationMs: number): string {
  const seconds = Math.floor(durationMs / 1000);
  if (seconds < 1) return 'Less than a second';
  if (seconds === 1) return '1 second';
  if (seconds < 60) return `${seconds} seconds`;
  const minutes = Math.floor(seconds / 60);
  if (minutes === 1) return 'About a minute';
  if (minutes < 60) return `${minutes} minutes`;
  const hours = Math.round(minutes / 60);
  if (hours === 1) return 'About an hour';
  if (hours < 48) return `${hours} hours`;
  if (hours < 24 * 14) return `${Math.floor(hours / 24)} days`;
  if (hours < 24 * 60) return `${Math.floor(hours / 24 / 7)} weeks`;
  if (hours < 24 * 365 * 2) return `${Math.floor(hours / 24 / 30)} months`;
  return `${Math.floor(hours / 24 / 365)} years`;
}

/** Formats a time span in hours, such as `36h`. Spans of two days or more are given in days, such as `5 days`. */
export function spanOf(differenceMs: number): string {
  const spanMs = Math.abs(differenceMs);
  const days = spanMs / 86_400_000;
  return days < 2 ? formatDurationMs(spanMs) : `${Math.round(days)} days`;
}

export function expiryOf(leftMs: number): string {
  return leftMs > 0 ? `expires in ${spanOf(leftMs)}` : `expired ${spanOf(leftMs)} ago`;
}
