/**
 * Service options: settings that Docker's API has no field for. They are labels `shoal.*` of the service (in a
 * compose file `deploy.labels`), which every client preserves when it updates a service. This file has the only
 * table of them; a spec with an unknown label or an invalid value is refused.
 *
 * Changing such a label restarts no task, as a service's labels are not a property of its containers
 * (dirty-task.ts).
 */

import { type Labels, stackLabel } from '../objects/objects.ts';
import { parseRoute, type Route, routeName, routeTexts } from '../routes/route.ts';
import { ShoalError } from '../runtime/errors.ts';
import { parseDurationMs } from '../syntax/duration.ts';
import { parseSelector } from '../syntax/metric-selector.ts';
import { defaultRetention, parseRetention, type Retention, retentionForm } from './backup-options.ts';
import { isTimezone, scheduleFault } from './cron-schedule.ts';
import { type DockerSocketTarget, dockerSocketTargets } from './docker-socket.ts';
import { isolationForm, parseIsolation } from './isolation.ts';
import { type Device, type IpcMode, ipcModes, parseDevice, parseSecurityOption } from './privileges.ts';
import { parseRotation, type Rotation } from './rotation.ts';

/** The prefix of Shoal's own labels. */
export const optionPrefix = 'shoal.';

export const dependencyConditions = [
  'service_started',
  'service_healthy',
  'service_completed_successfully',
] as const;
export type DependencyCondition = (typeof dependencyConditions)[number];

/** A service that must meet a condition before tasks of another one may start. */
export interface Dependency {
  /** The name as written: one within the service's own stack, or a full service name. */
  readonly service: string;
  readonly condition: DependencyCondition;
}

/** When tasks of a node that is down are replaced; `afterMs` 0: at once, infinite: never. */
export interface PartitionPolicy {
  readonly afterMs: number;
}

/** How a service's tasks leave a drained node. */
const drainOrders = ['start-first', 'stop-first', 'at-once'] as const;
export type DrainOrder = (typeof drainOrders)[number];

const ingressModes = ['all', 'local', 'proxy-protocol'] as const;

/** The options of one service, with defaults for missing labels. */
export interface ServiceOptions {
  /**
   * The targets of a node's published ingress ports: tasks on all nodes, or only its own; 'proxy-protocol': tasks
   * on all nodes, with the client's address in a header.
   */
  readonly ingress: (typeof ingressModes)[number];
  /** The published ports that answer only on certain addresses; port-addresses.ts reads and checks them. */
  readonly publishAddresses: string | undefined;
  /** The host names and paths under which it answers HTTP requests. */
  readonly route: readonly Route[];
  /** The names of secrets that together have its own certificates and their keys, in the form of dependencies. */
  readonly 'route.certificate': readonly string[];
  /** What its tasks wait for before they start. */
  readonly dependsOn: readonly Dependency[];
  /** How tasks get a new version of a config or secret. */
  readonly rotate: Rotation;
  /** When tasks on a node that is down are replaced. */
  readonly partition: PartitionPolicy;
  /**
   * How long an agent without a connection to the managers waits before it stops a task, in ms; undefined: it does
   * not stop it.
   */
  readonly 'partition.stopOnIsolation': number | undefined;
  /** How tasks leave a drained node; undefined: as in updates. */
  readonly drain: DrainOrder | undefined;
  /** How many tasks at a time are moved automatically to less loaded nodes; 0: none. */
  readonly rebalance: number;
  /**
   * The percentage of new connections to tasks of the new revision during an update; undefined: as many as to any
   * task.
   */
  readonly 'rollout.share': number | undefined;
  /** A job's schedule, in the form of nextRunAt; undefined: it runs at once and when forced. */
  readonly cron: string | undefined;
  /** The time zone of the schedule. */
  readonly 'cron.timezone': string;
  /** How a run that is not finished affects the next one; see orchestrator/cron.ts. */
  readonly 'cron.overlap': 'allow' | 'forbid' | 'replace';
  /** How many finished runs are kept in the history. */
  readonly 'cron.history': number;
  /** The containers' host privileges, combined in privilege-grants.ts. */
  readonly privileged: boolean;
  readonly devices: readonly Device[];
  readonly securityOpt: readonly string[];
  readonly ipc: IpcMode | undefined;
  readonly pid: 'host' | undefined;
  /** Bytes of /dev/shm. */
  readonly shmSize: number | undefined;
  readonly gpu: string | undefined;
  /** Autoscaling, combined in autoscaling.ts. Without `max` the service is not autoscaled. */
  readonly 'autoscale.min': number;
  readonly 'autoscale.max': number | undefined;
  readonly 'autoscale.metric':
    | { readonly kind: 'cpu' | 'memory' }
    | { readonly kind: 'prometheus'; readonly name: string };
  /** The target for one task: a percentage of its reservation, a size in bytes, or an amount of the metric. */
  readonly 'autoscale.target':
    | { readonly kind: 'percent' | 'size' | 'amount'; readonly value: number }
    | undefined;
  readonly 'autoscale.upWindow': number;
  readonly 'autoscale.downWindow': number;
  readonly 'autoscale.cooldown': number;
  readonly 'autoscale.source': string | undefined;
  readonly 'autoscale.port': number | undefined;
  readonly 'autoscale.path': string;
  /** True: every slot stays on its node. False: none does. Undefined: tasks stay with their volumes. */
  readonly 'volume.sticky': boolean | undefined;
  /** Whether the old and the new container of a slot may write one volume at the same time. */
  readonly 'volume.overlap': boolean;
  /** The schedule for backups of its volumes, in the form of nextRunAt. */
  readonly backup: string | undefined;
  readonly 'backup.timezone': string;
  readonly 'backup.keep': Retention;
  /** `pause`: its tasks are paused for the end of the copy. `live`: they are not. */
  readonly 'backup.mode': 'pause' | 'live';
  /** In ms. */
  readonly 'backup.maxPause': number;
  /** A shell command for its task, whose output is saved in place of the files. */
  readonly 'backup.dump': string | undefined;
  /** The targets of the mounts that its backups leave out. */
  readonly 'backup.exclude': readonly string[];
  /** A shell command that loads such a dump from its standard input into an empty server. */
  readonly 'backup.load': string | undefined;
  /** What answers on the Docker socket that its containers mount. */
  readonly dockerSocket: DockerSocketTarget;
}

interface Option<T> {
  /** The value without the label. */
  readonly absent: T;
  /** Parses the label's value; throws BadOption with a description of valid values. */
  parse(value: string): T;
}

/** Describes the valid values, as the end of a sentence. */
class BadOption extends Error {}
/** Describes what is wrong without repeating the whole value. */
class BadEntry extends Error {}

/** The parser and default of each option. The label of `dependsOn` is `shoal.depends-on`, and so on. */
const options: { readonly [K in keyof ServiceOptions]: Option<ServiceOptions[K]> } = {
  ingress: { absent: 'all', parse: (value) => oneOf(ingressModes, value) },
  publishAddresses: { absent: undefined, parse: (value) => value },
  route: { absent: [], parse: parseRoutes },
  'route.certificate': { absent: [], parse: parseSecretNames },
  dependsOn: { absent: [], parse: parseDependencies },
  rotate: { absent: { kind: 'restart' }, parse: parseRotate },
  partition: { absent: { afterMs: 0 }, parse: parsePartition },
  'partition.stopOnIsolation': { absent: undefined, parse: parseStopOnIsolation },
  drain: { absent: undefined, parse: (value) => oneOf(drainOrders, value) },
  rebalance: { absent: 0, parse: parseRebalance },
  'rollout.share': { absent: undefined, parse: parseShare },
  cron: { absent: undefined, parse: parseSchedule },
  'cron.timezone': { absent: 'UTC', parse: parseTimezone },
  'cron.overlap': { absent: 'forbid', parse: (value) => oneOf(['allow', 'forbid', 'replace'], value) },
  'cron.history': { absent: 10, parse: (value) => parseNumber(value, 0, 100) },
  privileged: { absent: false, parse: (value) => oneOf(['true', 'false'], value) === 'true' },
  devices: { absent: [], parse: (value) => parseList(value, parseDevice, deviceForm) },
  securityOpt: { absent: [], parse: (value) => parseList(value, parseSecurityOption, securityForm) },
  ipc: { absent: undefined, parse: (value) => oneOf(ipcModes, value) },
  pid: { absent: undefined, parse: (value) => oneOf(['host'] as const, value) },
  shmSize: { absent: undefined, parse: parseSize },
  gpu: { absent: undefined, parse: parseResourceKind },
  'autoscale.min': { absent: 1, parse: (value) => parseNumber(value, 0, 10_000) },
  'autoscale.max': { absent: undefined, parse: (value) => parseNumber(value, 1, 10_000) },
  'autoscale.metric': { absent: { kind: 'cpu' }, parse: parseMetric },
  'autoscale.target': { absent: undefined, parse: parseTarget },
  'autoscale.upWindow': { absent: 0, parse: parseWindow },
  'autoscale.downWindow': { absent: 300_000, parse: parseWindow },
  'autoscale.cooldown': { absent: 30_000, parse: parseWindow },
  'autoscale.source': { absent: undefined, parse: parseServiceName },
  'autoscale.port': { absent: undefined, parse: (value) => parseNumber(value, 1, 65_535) },
  'autoscale.path': { absent: '/metrics', parse: parsePath },
  'volume.sticky': { absent: undefined, parse: (value) => oneOf(['true', 'false'], value) === 'true' },
  'volume.overlap': { absent: false, parse: (value) => oneOf(['true', 'false'], value) === 'true' },
  backup: { absent: undefined, parse: parseSchedule },
  'backup.timezone': { absent: 'UTC', parse: parseTimezone },
  'backup.keep': { absent: defaultRetention, parse: parseKeep },
  'backup.mode': { absent: 'pause', parse: (value) => oneOf(['pause', 'live'], value) },
  'backup.maxPause': { absent: 30_000, parse: parseMaxPause },
  'backup.exclude': { absent: [], parse: (value) => value.split(',').map((one) => parsePath(one.trim())) },
  'backup.dump': { absent: undefined, parse: shellCommand('writes the dump to its standard output') },
  'backup.load': { absent: undefined, parse: shellCommand('reads the dump from its standard input') },
  dockerSocket: { absent: 'cluster', parse: (value) => oneOf(dockerSocketTargets, value) },
};

/** The label of an option. */
export function optionLabel(option: keyof ServiceOptions): string {
  return labelOf[option];
}

const names = Object.keys(options) as (keyof ServiceOptions)[];
const labelOf = Object.fromEntries(
  names.map((option) => [
    option,
    optionPrefix + option.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`),
  ]),
) as Readonly<Record<keyof ServiceOptions, string>>;
const byLabel = new Map(names.map((option) => [labelOf[option], option]));

/**
 * Reads all options. Throws ShoalError 'invalid-argument' for the first unknown label with Shoal's prefix, and for
 * invalid values.
 */
export function readServiceOptions(labels: Labels): ServiceOptions {
  const read: Record<string, unknown> = {};
  for (const name of names) read[name] = options[name].absent;
  for (const [label, value] of Object.entries(labels)) {
    if (!label.startsWith(optionPrefix)) continue;
    const option = byLabel.get(label);
    if (option === undefined) throw unknownOption(label);
    read[option] = readOption(option, value);
  }
  return read as unknown as ServiceOptions;
}

/**
 * Reads one option of a stored service. A value stored by an older version that is no longer valid counts as
 * missing.
 */
export function serviceOption<K extends keyof ServiceOptions>(labels: Labels, option: K): ServiceOptions[K] {
  const value = labels[optionLabel(option)];
  if (value === undefined) return options[option].absent;
  try {
    return options[option].parse(value);
  } catch {
    return options[option].absent;
  }
}

/** The schedule of a job. */
export interface CronOptions {
  readonly schedule: string;
  readonly timezone: string;
  readonly overlap: ServiceOptions['cron.overlap'];
  readonly history: number;
}

/** The schedule of a stored job; undefined without one. */
export function cronOptions(labels: Labels): CronOptions | undefined {
  const schedule = serviceOption(labels, 'cron');
  if (schedule === undefined) return undefined;
  return {
    schedule,
    timezone: serviceOption(labels, 'cron.timezone'),
    overlap: serviceOption(labels, 'cron.overlap'),
    history: serviceOption(labels, 'cron.history'),
  };
}

/** Throws 'invalid-argument' when labels are not valid for the service's mode. */
export function checkOptionsForMode(labels: Labels, isJob: boolean): void {
  const about = Object.keys(labels).find((label) => label.startsWith(`${optionPrefix}cron`));
  if (about === undefined) return;
  const wrong = isJob
    ? labels[optionLabel('cron')] === undefined && 'has no effect without a schedule (shoal.cron)'
    : 'is for jobs: only a service of mode replicated-job or global-job can have a schedule';
  if (wrong) throw new ShoalError('invalid-argument', `ServiceSpec.Labels: ${about} ${wrong}`);
}

/** Throws 'invalid-argument' when labels for backups contradict each other. */
export function checkBackupOptions(labels: Labels): void {
  const has = (option: keyof ServiceOptions) => optionLabel(option) in labels;
  const refuse = (option: keyof ServiceOptions, why: string): never => {
    throw new ShoalError(
      'invalid-argument',
      `ServiceSpec.Labels: ${optionLabel(option)} has no effect ${why}`,
    );
  };
  const pauses = !has('backup.dump') && serviceOption(labels, 'backup.mode') === 'pause';
  if (has('backup.mode') && has('backup.dump'))
    refuse('backup.mode', 'with a dump command (shoal.backup.dump)');
  if (has('backup.maxPause') && !pauses) refuse('backup.maxPause', 'on backups that don’t pause the tasks');
  if (has('backup.timezone') && !has('backup'))
    refuse('backup.timezone', 'without a schedule (shoal.backup)');
}

function readOption(option: keyof ServiceOptions, value: string): unknown {
  try {
    return options[option].parse(value);
  } catch (error) {
    if (error instanceof BadEntry)
      throw new ShoalError(
        'invalid-argument',
        `ServiceSpec.Labels: ${optionLabel(option)}: ${error.message}`,
      );
    if (!(error instanceof BadOption)) throw error;
    throw new ShoalError(
      'invalid-argument',
      `ServiceSpec.Labels: ${optionLabel(option)} ${error.message}, not ${JSON.stringify(value)}`,
    );
  }
}

function unknownOption(label: string): ShoalError {
  const meant = [label.slice(0, -1), `${label}s`].find((one) => byLabel.has(one));
  return new ShoalError(
    'invalid-argument',
    `ServiceSpec.Labels: "${label}" is not a known label; ${meant ? `did you mean ${meant}? The` : 'the'} prefix "${optionPrefix}" is reserved for these labels: ${[...byLabel.keys()].join(', ')}`,
  );
}

// ---------------------------------------------------------------- values

function oneOf<T extends string>(allowed: readonly T[], value: string): T {
  const found = allowed.find((one) => one === value);
  if (found === undefined) throw new BadOption(`must be one of ${allowed.join(', ')}`);
  return found;
}

function parseRoutes(value: string): Route[] {
  const routes = new Map<string, Route>();
  for (const text of routeTexts(value)) {
    const route = parseRoute(text);
    if ('fault' in route) throw new BadEntry(`${JSON.stringify(text)} ${route.fault}`);
    if (routes.has(routeName(route))) throw new BadEntry(`${routeName(route)} is there twice`);
    routes.set(routeName(route), route);
  }
  if (routes.size === 0) throw new BadOption('must be HOST[/PATH]=PORT, or several separated by commas');
  return [...routes.values()];
}

function parseSecretNames(value: string): string[] {
  const names = value.split(',').map((name) => name.trim());
  if (names.every((name) => /^[\w.-]{1,64}$/.test(name))) return names;
  // The value may be a key that was pasted here.
  throw new BadEntry('must be names of secrets, separated by commas');
}

function parseShare(value: string): number {
  const percent = /^(\d{1,2})%?$/.exec(value)?.[1];
  if (percent !== undefined && Number(percent) >= 1) return Number(percent);
  throw new BadOption('must be a share of new connections from 1% to 99%');
}

function parseNumber(value: string, lowest: number, highest: number): number {
  const number = /^\d{1,9}$/.test(value) ? Number(value) : Number.NaN;
  if (number >= lowest && number <= highest) return number;
  throw new BadOption(`must be a whole number from ${lowest} to ${highest}`);
}

const deviceForm = 'must be a comma-separated list of devices: /dev/NAME[:/dev/NAME_IN_CONTAINER[:rwm]]';
const securityForm =
  'must be no-new-privileges, seccomp=unconfined, systempaths=unconfined, apparmor=PROFILE or label=…, separated by commas (seccomp profile files are not supported)';

function parseList<T>(value: string, read: (part: string) => T | undefined, form: string): T[] {
  return value.split(',').map((part) => {
    const one = read(part.trim());
    if (one === undefined) throw new BadOption(form);
    return one;
  });
}

function parseSize(value: string): number {
  const [, amount, unit] = /^([1-9]\d{0,11})(k|m|g)?b?$/i.exec(value) ?? [];
  if (amount === undefined) throw new BadOption('must be a size, such as 64m or 1g');
  const bytes = Number(amount) * 1024 ** ' kmg'.indexOf((unit ?? ' ').toLowerCase());
  if (bytes > Number.MAX_SAFE_INTEGER) throw new BadOption('must be a size that a host can have');
  return bytes;
}

function parseResourceKind(value: string): string {
  if (/^[\w.-]{1,64}$/.test(value)) return value;
  throw new BadOption('must be the kind of a generic resource that the service reserves, such as gpu');
}

function parseMetric(value: string): ServiceOptions['autoscale.metric'] {
  if (value === 'cpu' || value === 'memory') return { kind: value };
  const name = value.startsWith('prometheus:') ? value.slice('prometheus:'.length).trim() : '';
  if (parseSelector(name)) return { kind: 'prometheus', name };
  throw new BadOption(
    'must be cpu, memory or prometheus:NAME, the name of a metric, optionally with labels: prometheus:jobs{queue="mail"}',
  );
}

function parseTarget(value: string): ServiceOptions['autoscale.target'] {
  const percent = /^(\d{1,6}(?:\.\d+)?)%$/.exec(value)?.[1];
  if (Number(percent) > 0) return { kind: 'percent', value: Number(percent) };
  if (/^[1-9]\d*[kmg]b?$/i.test(value)) return { kind: 'size', value: parseSize(value) };
  if (/^\d{1,12}(?:\.\d{1,9})?$/.test(value) && Number(value) > 0)
    return { kind: 'amount', value: Number(value) };
  throw new BadOption('must be a percentage (70%), a size (200m), or an amount of a metric (25), above 0');
}

function parseWindow(value: string): number {
  const durationMs = value === '0' ? 0 : parseDurationMs(value);
  if (durationMs !== undefined && durationMs <= 24 * 3_600_000) return durationMs;
  throw new BadOption('must be a duration, such as 90s or 5m, of a day at most');
}

function parseServiceName(value: string): string {
  if (serviceName.test(value)) return value;
  throw new BadOption('must be the name of a service');
}

function parsePath(value: string): string {
  if (/^\/[\w./~%?&=+-]{0,200}$/.test(value)) return value;
  throw new BadOption('must be a path, such as /metrics');
}

function parseSchedule(value: string): string {
  const fault = scheduleFault(value);
  if (fault !== undefined) throw new BadOption(fault);
  return value;
}

function parseTimezone(value: string): string {
  if (isTimezone(value)) return value;
  throw new BadOption('must be a name of the time zone database (Europe/Berlin)');
}

function parseKeep(value: string): Retention {
  const retention = parseRetention(value);
  if (retention === undefined) throw new BadOption(`must be ${retentionForm}`);
  return retention;
}

function parseMaxPause(value: string): number {
  const durationMs = parseDurationMs(value) ?? 0;
  if (durationMs >= 1 && durationMs <= 3_600_000) return Math.round(durationMs);
  throw new BadOption('must be a duration, such as 10s or 2m, of an hour at most');
}

function shellCommand(purpose: string): (value: string) => string {
  return (value) => {
    if (value.trim() !== '') return value;
    throw new BadOption(`must be a shell command that ${purpose}`);
  };
}

function parseRotate(value: string): Rotation {
  const rotation = parseRotation(value);
  if (rotation === undefined) {
    throw new BadOption('must be restart, none, or signal: and a signal that can be handled (signal:SIGHUP)');
  }
  return rotation;
}

const dependencyForm =
  'must be a comma-separated list of SERVICE[:CONDITION], where the default condition is service_started (db:service_healthy,migrate:service_completed_successfully)';
const serviceName = /^[a-zA-Z0-9](?:[a-zA-Z0-9_-]*[a-zA-Z0-9])?$/;

function parseDependencies(value: string): Dependency[] {
  const dependencies = value.split(',').map((part): Dependency => {
    const [service = '', condition = 'service_started', ...more] = part.trim().split(':');
    const known = dependencyConditions.find((one) => one === condition);
    if (!serviceName.test(service) || known === undefined || more.length > 0) {
      throw new BadOption(dependencyForm);
    }
    return { service, condition: known };
  });
  const seen = new Set<string>();
  for (const { service } of dependencies) {
    if (seen.has(service)) throw new BadOption(`must name each service once (${service} is there twice)`);
    seen.add(service);
  }
  return dependencies;
}

/** 100 years; much later dates can't be represented. */
const longestWaitMs = 100 * 365 * 24 * 3_600_000;

function parsePartition(value: string): PartitionPolicy {
  if (value === 'replace') return { afterMs: 0 };
  if (value === 'never') return { afterMs: Number.POSITIVE_INFINITY };
  const afterMs = value.startsWith('wait:') ? parseDurationMs(value.slice('wait:'.length)) : undefined;
  if (afterMs === undefined) {
    throw new BadOption('must be replace, never or wait:<duration>, such as wait:10m');
  }
  return { afterMs: afterMs > longestWaitMs ? Number.POSITIVE_INFINITY : afterMs };
}

function parseStopOnIsolation(value: string): number | undefined {
  const limit = parseIsolation(value);
  if (limit === undefined) throw new BadOption(isolationForm);
  return limit === 'never-stops' ? undefined : limit;
}

function parseRebalance(value: string): number {
  if (value === 'off') return 0;
  if (value === 'on') return 1;
  if (/^[1-9]\d{0,3}$/.test(value)) return Number(value);
  throw new BadOption('must be on, off or how many tasks to move at a time, such as 2');
}

/** Formats `dependencies` as the label's value. */
export function formatDependencies(dependencies: readonly Dependency[]): string {
  return dependencies
    .map(({ service, condition }) => (condition === 'service_started' ? service : `${service}:${condition}`))
    .join(',');
}

/** The service names that a dependency may refer to: first one in the service's own stack, then any. */
export function namesOfDependency(labels: Labels, dependency: Pick<Dependency, 'service'>): string[] {
  const stack = labels[stackLabel];
  return stack ? [`${stack}_${dependency.service}`, dependency.service] : [dependency.service];
}

/** All service names that a service with `labels` may depend on. */
export function dependencyNames(labels: Labels): string[] {
  return serviceOption(labels, 'dependsOn').flatMap((one) => namesOfDependency(labels, one));
}

/** All names of secrets that a service with `labels` may take certificates from. */
export function certificateSecretNames(labels: Labels): string[] {
  return serviceOption(labels, 'route.certificate').flatMap((service) =>
    namesOfDependency(labels, { service }),
  );
}
