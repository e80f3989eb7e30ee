/** Chooses requests from the log of routes by status and time. Pure. */

import { ShoalError } from '../runtime/errors.ts';
import type { RouteLogFilter, RouteRequest } from './routes.ts';

/** Parses a list such as `404,5xx`. */
export function parseStatuses(text: string): string[] {
  const statuses = text.toLowerCase().split(',');
  const wrong = statuses.find((status) => !/^([1-5](\d\d|xx)|error)$/.test(status));
  if (wrong === undefined) return [...new Set(statuses)];
  throw new ShoalError(
    'invalid-argument',
    `${JSON.stringify(wrong)} is not a status: write a code such as 404, a class such as 5xx, or error`,
  );
}

export function isFiltered({ statuses, sinceMs, untilMs }: RouteLogFilter): boolean {
  return (statuses ?? sinceMs ?? untilMs) !== undefined;
}

export function passesFilter(
  { statuses, sinceMs = 0, untilMs = Infinity }: RouteLogFilter,
  { Time, Status }: Pick<RouteRequest, 'Time' | 'Status'>,
  isError: boolean,
): boolean {
  const timeMs = Date.parse(Time);
  if (timeMs < sinceMs || timeMs > untilMs) return false;
  const names = [String(Status), `${Math.floor(Status / 100)}xx`, ...(isError ? ['error'] : [])];
  return statuses === undefined || names.some((name) => statuses.includes(name));
}
