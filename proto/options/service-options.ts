/**
 * Service options are settings that Docker's API has no field for. They are stored as `shoal.*` service labels (`deploy.labels` in a compose file),
 * which every client preserves when it updates a service. Their types, labels, flags and help are all derived from the table in this file. A spec with
 * an unknown label or an invalid value is refused.
 *
 * Changing such a label restarts no task, as a service's labels are not a property of its containers (dirty-task.ts).
 */

import { type Labels, stackLabel } from '../objects/objects.ts';
import { routeOptionForms } from '../routes/route.ts';
import { ShoalError } from '../runtime/errors.ts';
import { defaultRetentionText } from './backup-options.ts';
import { type Dependency, parseDependencies } from './dependency-syntax.ts';
import { dockerSocketTargets } from './docker-socket.ts';
import * as values from './option-values.ts';
import { ipcModes } from './privileges.ts';

/** The prefix of Shoal's own labels. */
export const optionPrefix = 'shoal.';

interface Option<T> {
  /** The placeholder for the value in the help, such as `<duration>`. */
  readonly argument: string;
  readonly parse: values.Parser<T>;
  readonly help: string;
  /** The flag, if it is not named after the label; null if there is no flag. */
  readonly flag: string | null | undefined;
  /** The default as a user would write it. */
  readonly defaultText?: string;
  /** The option's value for a service without the label. */
  readonly absent: T;
}

type HelpAndFlag = [help: string, flag?: string | null];

function optional<T>(
  argument: string,
  parse: values.Parser<T>,
  ...[help, flag]: HelpAndFlag
): Option<T | undefined> {
  return { argument, parse, help, flag, absent: undefined };
}

function list<T>(
  argument: string,
  parse: values.Parser<T[]>,
  ...[help, flag]: HelpAndFlag
): Option<readonly T[]> {
  return { argument, parse, help, flag, absent: [] };
}

function withDefault<T>(
  argument: string,
  parse: values.Parser<T>,
  defaultText: string,
  ...[help, flag]: HelpAndFlag
): Option<T> {
  return { argument, parse, help, flag, defaultText, absent: parse(defaultText) };
}

/**
 * Labels and flags are derived from the keys: `backup.maxPause` has the label `shoal.backup.max-pause` and the flag
 * `--backup-max-pause`.
 */
const table = {
  ingress: withDefault(
    '<mode>',
    values.oneOf('all', 'local', 'proxy-protocol'),
    'all',
    'where a node sends connections to published ports: to all tasks (all), to its own tasks (local), or to all tasks with the client’s address in a header (proxy-protocol)',
    null,
  ),
  publishAddresses: optional(
    '<list>',
    String,
    'published ports that answer only on certain addresses, such as 127.0.0.1:5432:5432/tcp; --publish sets this label, and 0.0.0.0 makes a port public again',
    null,
  ),
  publishIpv4Only: optional(
    '<list>',
    String,
    'published ports that don’t answer on IPv6, such as 0.0.0.0:8080:80/tcp; that address in a compose file sets this label',
    null,
  ),
  route: list(
    '<host[/path]=port>',
    values.parseRoutes,
    `routes, which send HTTP and HTTPS requests for a host name or *.DOMAIN to a port of the tasks, or redirect them if a URL replaces the port; options follow after spaces: ${routeOptionForms}`,
  ),
  'route.wait': withDefault(
    '<duration>',
    values.parseRouteWait,
    '30s',
    'how long a request to a route waits while no task accepts connections',
  ),
  'route.certificate': list(
    '<secret>',
    values.parseSecretNames,
    'secrets with your own certificates and their keys for the routes, in PEM format',
  ),
  'route.headers': list(
    '<name: value>',
    values.parseRouteHeaders,
    'all headers for the responses of the routes, one on each line or in each flag; they replace the earlier list, and a name without a value removes that header',
    '--route-header',
  ),
  'route.errorPage': optional(
    '<config>',
    values.parseConfigName,
    'config with the HTML page that the routes show while the service is stopped or doesn’t answer',
  ),
  'route.authFor': optional(
    '<scope>',
    values.oneOf('stack', 'cluster'),
    'whose routes may ask this service with the option auth: those of its stack (stack), or all (cluster)',
  ),
  dependsOn: list(
    '<list>',
    parseDependencies,
    'services that must meet a condition before tasks start: SERVICE[:CONDITION], separated by commas',
    null,
  ),
  oneOff: optional(
    '<kind>',
    values.oneOf('single', 'shared'),
    'marks the job of a one-off container, which is removed without a client; `run` sets it to shared for a service with several replicas',
    null,
  ),
  hooks: optional(
    '<json>',
    values.parseHooks,
    'commands that run in each container after its start and before its stop; `compose up` sets this label',
    null,
  ),
  'network.of': optional(
    '<service>',
    values.parseServiceName,
    'service of the same stack in whose network namespace the container runs; `compose up` sets this label',
    null,
  ),
  'network.shared': withDefault(
    '<true|false>',
    values.parseBoolean,
    'false',
    'let other services of the stack run in the container’s network namespace; `compose up` sets this label',
    null,
  ),
  rotate: withDefault(
    '<how>',
    values.parseRotate,
    'restart',
    'action when a config or secret is updated: restart, signal:SIGHUP or none',
  ),
  'files.writable': list(
    '<paths>',
    values.parseMountTargets,
    'targets of configs of which each container gets a writable copy, separated by commas; `compose up` sets this label',
    null,
  ),
  'files.userOwned': list(
    '<paths>',
    values.parseMountTargets,
    'targets of configs and secrets that belong to the container’s user unless that is root, separated by commas; `compose up` sets this label',
    null,
  ),
  partition: withDefault(
    '<policy>',
    values.parsePartition,
    'replace',
    'when tasks of a lost node are replaced: replace (at once), wait:10m or never; if you set replace, even a task that must not run twice is replaced at once',
  ),
  'partition.stopOnIsolation': optional(
    '<how>',
    values.parseStopOnIsolation,
    'stop tasks on an isolated node before their replacements start: true, after:30s or false (default: only tasks that must not run twice)',
    '--stop-on-isolation',
  ),
  drain: optional(
    '<order>',
    values.oneOf('start-first', 'stop-first', 'at-once'),
    'how tasks leave a drained node: start-first, stop-first or at-once (default: the update order)',
  ),
  rebalance: withDefault(
    '<how>',
    values.parseRebalance,
    'off',
    'move tasks to less loaded nodes automatically: on, off, or a number of tasks at a time',
  ),
  'rollout.share': optional(
    '<percent>',
    values.parseShare,
    'percentage of new connections sent to updated tasks during an update, such as 10%',
  ),
  cron: optional(
    '<schedule>',
    values.parseSchedule,
    'job schedule: five cron fields, or six with seconds first',
  ),
  'cron.timezone': withDefault('<name>', values.parseTimezone, 'UTC', 'time zone of the schedule'),
  'cron.overlap': withDefault(
    '<policy>',
    values.oneOf('allow', 'forbid', 'replace'),
    'forbid',
    'action if the previous run is still active: forbid (skip the run), replace or allow',
  ),
  'cron.history': withDefault(
    '<count>',
    values.numberFrom(0, 100),
    '10',
    'number of runs to keep in the history',
  ),
  'job.timeout': optional('<duration>', values.parseJobTimeout, 'time after which a job’s run fails'),
  privileged: withDefault(
    '<true|false>',
    values.parseBoolean,
    'false',
    'give extended privileges to the containers, if the cluster allows it',
  ),
  devices: list(
    '<list>',
    values.parseDevices,
    'host devices to add, separated by commas: /dev/NAME[:/dev/NAME[:rwm]] or a CDI name',
    '--device',
  ),
  securityOpt: list(
    '<list>',
    values.parseSecurityOptions,
    'security options, separated by commas, such as seccomp=unconfined',
  ),
  ipc: optional('<mode>', values.oneOf(...ipcModes), 'IPC namespace: none, private, shareable or host'),
  pid: optional('<mode>', values.oneOf('host'), 'process namespace: host'),
  shmSize: optional('<size>', values.parseSize, 'size of /dev/shm, such as 64m'),
  gpu: optional(
    '<resource>',
    values.parseResourceKind,
    'generic resource that represents GPUs; containers get the GPUs that their task reserves',
  ),
  gpus: optional('<request>', values.parseGpuRequest, 'GPUs to share: all or device=ID[,ID]'),
  runtime: optional('<name>', values.oneOf('nvidia'), 'container runtime: nvidia'),
  container: optional('<json>', values.parseSettings, 'further engine settings; `compose up` sets it', null),
  'autoscale.min': withDefault('<count>', values.numberFrom(0, 10_000), '1', 'minimum number of tasks'),
  'autoscale.max': optional(
    '<count>',
    values.numberFrom(1, 10_000),
    'enable autoscaling, with this maximum number of tasks',
  ),
  'autoscale.metric': withDefault(
    '<metric>',
    values.parseMetric,
    'cpu',
    'metric to scale by: cpu, memory or prometheus:NAME',
  ),
  'autoscale.target': optional(
    '<amount>',
    values.parseTarget,
    'target value per task: 70% of its reservation (cpu, memory), 200m (memory), 25 (prometheus)',
  ),
  'autoscale.upWindow': withDefault(
    '<duration>',
    values.parseWindow,
    '0s',
    'how long the metric must stay high before scaling up',
  ),
  'autoscale.downWindow': withDefault(
    '<duration>',
    values.parseWindow,
    '5m',
    'how long the metric must stay low before scaling down',
  ),
  'autoscale.cooldown': withDefault(
    '<duration>',
    values.parseWindow,
    '30s',
    'minimum time between scaling steps',
  ),
  'autoscale.source': optional(
    '<service>',
    values.parseServiceName,
    'service whose tasks serve the metric, such as a queue; their values are added up',
  ),
  'autoscale.port': optional('<port>', values.numberFrom(1, 65_535), 'port on which tasks serve metrics'),
  'autoscale.path': withDefault('<path>', values.parsePath, '/metrics', 'path on which tasks serve metrics'),
  'volume.sticky': optional(
    '<true|false>',
    values.parseBoolean,
    'true keeps every replica on its node, false lets tasks leave their volumes behind (default: tasks stay with their volumes)',
  ),
  'volume.overlap': withDefault(
    '<true|false>',
    values.parseBoolean,
    'false',
    'let the old and the new container of a replica write to a volume at the same time, as start-first needs',
  ),
  'volume.copies': optional(
    '<1|2>',
    values.numberFrom(1, 2),
    '2 keeps the service’s volumes on two nodes, so that it survives the loss of either (default: no change)',
  ),
  'volume.headroom': optional(
    '<size>',
    values.parseSize,
    'free space below which a volume with two copies grows, at most 1024g (default: 1g)',
  ),
  'volume.replaceAfter': optional(
    '<duration>',
    values.parseWindow,
    'how long a volume’s second node may be away before another node gets a new copy (default: 10m)',
  ),
  backup: optional('<schedule>', values.parseSchedule, 'cron schedule for backups of the service’s volumes'),
  'backup.timezone': withDefault('<name>', values.parseTimezone, 'UTC', 'time zone of the backup schedule'),
  'backup.keep': withDefault(
    '<rules>',
    values.parseKeep,
    defaultRetentionText,
    'which snapshots are kept: all, a number, or rules',
  ),
  'backup.mode': withDefault(
    '<mode>',
    values.oneOf('pause', 'live'),
    'pause',
    'pause the tasks for a consistent backup (pause), or keep them running, for plain files (live)',
  ),
  'backup.maxPause': withDefault(
    '<duration>',
    values.parseMaxPause,
    '30s',
    'how long a backup may pause the tasks',
  ),
  'backup.exclude': list(
    '<paths>',
    values.parseMountTargets,
    'mount targets to exclude from backups, separated by commas',
  ),
  'backup.dump': optional(
    '<command>',
    values.shellCommand('writes the dump to its standard output'),
    'shell command that runs in the task; its output is backed up instead of the database’s files',
  ),
  'backup.dumpOf': list(
    '<paths>',
    values.parseMountTargets,
    'mount targets that the dump stands for, separated by commas (default: the service’s only writable mount)',
  ),
  'backup.load': optional(
    '<command>',
    values.shellCommand('reads the dump from its standard input'),
    'shell command with which "volume restore" loads a dump from standard input',
  ),
  dockerSocket: withDefault(
    '<cluster|engine>',
    values.oneOf(...dockerSocketTargets),
    'cluster',
    'API served on a mounted Docker socket: cluster (includes the engine API) or engine',
  ),
};

/** The options of one service, with defaults for missing labels. */
export type ServiceOptions = { readonly [K in keyof typeof table]: (typeof table)[K]['absent'] };
export type DrainOrder = NonNullable<ServiceOptions['drain']>;

const options: { readonly [K in keyof ServiceOptions]: Option<ServiceOptions[K]> } = table;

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

/** An option as the help and the reference show it. */
export interface OptionDescription {
  readonly label: string;
  /** The flag of `service create`; null if only `--label` can set the option. */
  readonly flag: string | null;
  readonly argument: string;
  readonly help: string;
  readonly defaultText: string | undefined;
}

export function describeOption(option: keyof ServiceOptions): OptionDescription {
  const label = labelOf[option];
  const namedAfterLabel = `--${label.slice(optionPrefix.length).replaceAll('.', '-')}`;
  const { flag = namedAfterLabel, argument, help, defaultText } = options[option];
  return { label, flag, argument, help, defaultText };
}

export const optionDescriptions: readonly OptionDescription[] = names.map(describeOption);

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

/** Reads one option of a stored service. An invalid value, which may predate the option, counts as missing. */
export function serviceOption<K extends keyof ServiceOptions>(labels: Labels, option: K): ServiceOptions[K] {
  const value = labels[optionLabel(option)];
  if (value === undefined) return options[option].absent;
  try {
    return options[option].parse(value);
  } catch {
    return options[option].absent;
  }
}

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

function readOption(option: keyof ServiceOptions, value: string): unknown {
  try {
    return options[option].parse(value);
  } catch (error) {
    const subject = `ServiceSpec.Labels: ${optionLabel(option)}`;
    if (error instanceof values.BadEntry)
      throw new ShoalError('invalid-argument', `${subject}: ${error.message}`);
    if (!(error instanceof values.BadOption)) throw error;
    throw new ShoalError('invalid-argument', `${subject} ${error.message}, not ${JSON.stringify(value)}`);
  }
}

function unknownOption(label: string): ShoalError {
  const meant = [label.slice(0, -1), `${label}s`].find((one) => byLabel.has(one));
  return new ShoalError(
    'invalid-argument',
    `ServiceSpec.Labels: "${label}" is not a known label; ${meant ? `did you mean ${meant}? The` : 'the'} prefix "${optionPrefix}" is reserved for these labels: ${[...byLabel.keys()].join(', ')}`,
  );
}

/** Returns the service names that a dependency may refer to: first the name within the service's own stack, then the name as written. */
export function namesOfDependency(labels: Labels, dependency: Pick<Dependency, 'service'>): string[] {
  const stack = labels[stackLabel];
  return stack ? [`${stack}_${dependency.service}`, dependency.service] : [dependency.service];
}

/** All service names that a service with `labels` may depend on. */
export function dependencyNames(labels: Labels): string[] {
  const sidecar = serviceOption(labels, 'network.of');
  const all = [...serviceOption(labels, 'dependsOn'), ...(sidecar ? [{ service: sidecar }] : [])];
  return [...new Set(all.flatMap((one) => namesOfDependency(labels, one)))];
}

/** Returns the labels for what only a current agent does with a container. They belong to the container, so a change replaces it. */
export function agentOptionsOf(labels: Labels): Labels {
  const present = [labelOf.hooks, labelOf['network.of'], labelOf['network.shared']].filter(
    (label) => label in labels,
  );
  return Object.fromEntries(present.map((label) => [label, labels[label]!]));
}

export function isOneOff({ Labels }: { readonly Labels: Labels }): boolean {
  return labelOf.oneOff in Labels;
}
