/** The parsers for the values of service options. Durations are returned in ms, and sizes in bytes. */

import { parseResponseHeaders, type ResponseHeader } from '../routes/response-headers.ts';
import {
  parseEntries,
  quotedRoute,
  type Route,
  routeFinder,
  routeName,
  routeTexts,
} from '../routes/route.ts';
import { parseDurationMs } from '../syntax/duration.ts';
import { parseSelector } from '../syntax/metric-selector.ts';
import { parseRetention, retentionForm } from './backup-options.ts';
import { readContainerSettings } from './container-settings.ts';
import { isTimezone, scheduleFault } from './cron-schedule.ts';
import { type Hooks, readHooks } from './hooks.ts';
import { isolationForm, parseIsolation } from './isolation.ts';
import { cdiName, parseDevice, parseGpus, parseSecurityOption } from './privileges.ts';
import { parseRotation } from './rotation.ts';

/** Throws BadOption or BadEntry for an invalid value. */
export type Parser<T> = (value: string) => T;

/** An invalid option value. The message describes the valid values, and is printed after the label's name. */
export class BadOption extends Error {}
/** An invalid entry in an option's value. The message says what is wrong without quoting the whole value. */
export class BadEntry extends Error {}

export function oneOf<const T extends string>(...allowed: readonly T[]): Parser<T> {
  return (value) => {
    const found = allowed.find((one) => one === value);
    if (found === undefined) throw new BadOption(`must be one of ${allowed.join(', ')}`);
    return found;
  };
}

export function parseBoolean(value: string): boolean {
  return oneOf('true', 'false')(value) === 'true';
}

export function parseRoutes(value: string): Route[] {
  const routes = new Map<string, Route>();
  for (const [at, route] of parseEntries(value).entries()) {
    if ('fault' in route) throw new BadEntry(`${quotedRoute(routeTexts(value)[at]!)} ${route.fault}`);
    if (routes.has(routeName(route))) throw new BadEntry(`${routeName(route)} is there twice`);
    routes.set(routeName(route), route);
  }
  if (routes.size === 0) throw new BadOption('must be HOST[/PATH]=PORT, or several separated by commas');
  const all = [...routes.values()];
  const find = routeFinder(all);
  const loop = all.find((route) => route.redirect && find(route.redirect.replace(/^\w+:\/\//, '')) === route);
  if (loop)
    throw new BadEntry(
      `${routeName(loop)} redirects to itself: choose another target, or give the service a route for it. HTTPS needs no redirect`,
    );
  return all;
}

export function parseRouteHeaders(value: string): ResponseHeader[] {
  const headers = parseResponseHeaders(value);
  if ('fault' in headers) throw new BadEntry(headers.fault);
  return headers;
}

export function parseConfigName(value: string): string {
  if (/^[\w.-]{1,64}$/.test(value)) return value;
  // Don't quote the value, because it may be a whole page.
  throw new BadEntry('must be the name of a config');
}

export function parseSecretNames(value: string): string[] {
  const names = value.split(',').map((name) => name.trim());
  if (names.every((name) => /^[\w.-]{1,64}$/.test(name))) return names;
  // Don't quote the value, because it may be a private key that was pasted by mistake.
  throw new BadEntry('must be names of secrets, separated by commas');
}

export function parseShare(value: string): number {
  const percent = /^(\d{1,2})%?$/.exec(value)?.[1];
  if (percent !== undefined && Number(percent) >= 1) return Number(percent);
  throw new BadOption('must be a share of new connections from 1% to 99%');
}

export function numberFrom(lowest: number, highest: number): Parser<number> {
  return (value) => {
    const number = /^\d{1,9}$/.test(value) ? Number(value) : Number.NaN;
    if (number >= lowest && number <= highest) return number;
    throw new BadOption(`must be a whole number from ${lowest} to ${highest}`);
  };
}

/** Makes a parser from a function that returns undefined for invalid values. `form` describes the valid values. */
function requiring<T>(read: (value: string) => T | undefined, form: string): Parser<T> {
  return (value) => {
    const parsed = read(value);
    if (parsed === undefined) throw new BadOption(form);
    return parsed;
  };
}

/** Makes a parser that returns valid values unchanged. */
function accepting(isValid: (value: string) => boolean, form: string): Parser<string> {
  return requiring((value) => (isValid(value) ? value : undefined), form);
}

function listOf<T>(parse: Parser<T>): Parser<T[]> {
  return (value) => value.split(',').map((part) => parse(part.trim()));
}

export const parseDevices = listOf(
  requiring(
    (text) => (cdiName.test(text) ? text : parseDevice(text)),
    'must be a comma-separated list of devices: /dev/NAME[:/dev/NAME_IN_CONTAINER[:rwm]] or VENDOR/CLASS=NAME',
  ),
);
export const parseGpuRequest = requiring(
  parseGpus,
  'must be all or device=ID[,ID], optionally with driver=nvidia and capabilities=NAME[,NAME] (to reserve a number of GPUs: --generic-resource gpu=1 --gpu gpu)',
);
export const parseSecurityOptions = listOf(
  requiring(
    parseSecurityOption,
    'must be no-new-privileges, seccomp=unconfined, systempaths=unconfined, apparmor=PROFILE or label=…, separated by commas (seccomp profile files are not supported)',
  ),
);
export const parseMountTargets = listOf(
  accepting((path) => path.startsWith('/'), 'must be absolute paths, separated by commas'),
);
export const parseSettings = requiring(readContainerSettings, 'must be JSON as `compose up` writes it');
export const parseKeep = requiring(parseRetention, `must be ${retentionForm}`);
export const parseRotate = requiring(
  parseRotation,
  'must be restart, none, or signal:NAME with a signal that programs can handle, such as signal:SIGHUP',
);

export function parseSize(value: string): number {
  const [, amount, unit] = /^([1-9]\d{0,11})(k|m|g)?b?$/i.exec(value) ?? [];
  if (amount === undefined) throw new BadOption('must be a size, such as 64m or 1g');
  const bytes = Number(amount) * 1024 ** ' kmg'.indexOf((unit ?? ' ').toLowerCase());
  if (bytes > Number.MAX_SAFE_INTEGER) throw new BadOption('must be a smaller size');
  return bytes;
}

export function parseResourceKind(value: string): string {
  if (/^[\w.-]{1,64}$/.test(value)) return value;
  throw new BadOption('must be the kind of a generic resource that the service reserves, such as gpu');
}

type Metric = { readonly kind: 'cpu' | 'memory' } | { readonly kind: 'prometheus'; readonly name: string };

export function parseMetric(value: string): Metric {
  if (value === 'cpu' || value === 'memory') return { kind: value };
  const name = value.startsWith('prometheus:') ? value.slice('prometheus:'.length).trim() : '';
  if (parseSelector(name)) return { kind: 'prometheus', name };
  throw new BadOption(
    'must be cpu, memory or prometheus:NAME, where NAME is a metric with optional labels, as in prometheus:jobs{queue="mail"}',
  );
}

/** Parses an autoscaling target: a percentage of a task's reservation, a size in bytes, or an amount of the metric. */
export function parseTarget(value: string): {
  readonly kind: 'percent' | 'size' | 'amount';
  readonly value: number;
} {
  const percent = /^(\d{1,6}(?:\.\d+)?)%$/.exec(value)?.[1];
  if (Number(percent) > 0) return { kind: 'percent', value: Number(percent) };
  if (/^[1-9]\d*[kmg]b?$/i.test(value)) return { kind: 'size', value: parseSize(value) };
  if (/^\d{1,12}(?:\.\d{1,9})?$/.test(value) && Number(value) > 0)
    return { kind: 'amount', value: Number(value) };
  throw new BadOption('must be a percentage (70%), a size (200m), or an amount of a metric (25), above 0');
}

function durationFrom(shortestMs: number, longestMs: number, limit: string): Parser<number> {
  return (value) => {
    const durationMs = value === '0' ? 0 : parseDurationMs(value);
    if (durationMs !== undefined && durationMs >= shortestMs && durationMs <= longestMs) return durationMs;
    throw new BadOption(`must be a duration of at most ${limit}`);
  };
}

export const parseWindow = durationFrom(0, 24 * 3_600_000, 'a day, such as 90s or 5m');
export const parseRouteWait = durationFrom(0, 600_000, '10m, such as 60s, or 0');
export const parseJobTimeout = durationFrom(1_000, 720 * 3_600_000, '720h and at least 1s, such as 30m');
export const parseMaxPause = durationFrom(1, 3_600_000, 'an hour, such as 10s or 2m');

export const serviceName = /^[a-zA-Z0-9](?:[a-zA-Z0-9_-]*[a-zA-Z0-9])?$/;

export const parseServiceName = accepting((name) => serviceName.test(name), 'must be the name of a service');

/** The error leaves out the value, which may hold passwords. */
export function parseHooks(value: string): Hooks {
  const hooks = readHooks(value);
  if (hooks === undefined) throw new BadEntry('must be JSON as `compose up` writes it');
  return hooks;
}

export function parsePath(value: string): string {
  if (/^\/[\w./~%?&=+-]{0,200}$/.test(value)) return value;
  throw new BadOption('must be a path, such as /metrics');
}

export function parseSchedule(value: string): string {
  const fault = scheduleFault(value);
  if (fault !== undefined) throw new BadOption(fault);
  return value;
}

export const parseTimezone = accepting(isTimezone, 'must be a time zone name such as Europe/Berlin');

export function shellCommand(purpose: string): Parser<string> {
  return accepting((value) => value.trim() !== '', `must be a shell command that ${purpose}`);
}

/** Waits are limited to 100 years, because much later dates can't be represented. */
const longestWaitMs = 100 * 365 * 24 * 3_600_000;

/** Parses the option that says when a lost node's tasks are replaced. An `afterMs` of 0 means immediately, and Infinity means never. */
export function parsePartition(value: string): { readonly afterMs: number } {
  if (value === 'replace') return { afterMs: 0 };
  if (value === 'never') return { afterMs: Number.POSITIVE_INFINITY };
  const afterMs = value.startsWith('wait:') ? parseDurationMs(value.slice('wait:'.length)) : undefined;
  if (afterMs === undefined) {
    throw new BadOption('must be replace, never or wait:<duration>, such as wait:10m');
  }
  return { afterMs: afterMs > longestWaitMs ? Number.POSITIVE_INFINITY : afterMs };
}

/** Returns the time in ms after which an isolated agent stops a task, or undefined if it never does. */
export function parseStopOnIsolation(value: string): number | undefined {
  const limit = requiring(parseIsolation, isolationForm)(value);
  return limit === 'never-stops' ? undefined : limit;
}

/** How many tasks are moved at a time; 0 turns rebalancing off. */
export function parseRebalance(value: string): number {
  if (value === 'off') return 0;
  if (value === 'on') return 1;
  if (/^[1-9]\d{0,3}$/.test(value)) return Number(value);
  throw new BadOption('must be on, off or how many tasks to move at a time, such as 2');
}
