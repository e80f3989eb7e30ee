/**
 * The flags of `service create` and `service update` as data: each has a function that changes a service's spec. Pure.
 */
import type {
  ContainerSpec,
  HealthConfig,
  Placement,
  ResourceLimits,
  ResourceReservations,
  RestartPolicy,
  ServiceSpec,
  TaskSpec,
  UpdateConfig,
} from '../../proto/objects/objects.ts';
import { optionDescriptions } from '../../proto/options/service-options.ts';
import { UsageError } from '../usage-error.ts';
import {
  parseBytes,
  parseChoice,
  parseCount,
  parseCpus,
  parseDuration,
  parseInteger,
  parseRatio,
  parseWords,
} from './value-parsers.ts';

/** A flag with one value, the same for create and update. */
interface ScalarFlag {
  /** The flag in commander's notation, e.g. `--hostname <name>`. */
  readonly flags: string;
  readonly description: string;
  readonly apply: (spec: ServiceSpec, value: string, what: string) => ServiceSpec;
}

/** A switch without a value. */
interface SwitchFlag extends Omit<ScalarFlag, 'apply'> {
  readonly apply: (spec: ServiceSpec, on: boolean) => ServiceSpec;
}

type Parse<Value> = (text: string, what: string) => Value;

/** A flag whose value becomes one field of a spec. */
interface FieldFlag<Value> extends Omit<ScalarFlag, 'apply'> {
  readonly parse: Parse<Value>;
}

function flagKind<Value>(parse: Parse<Value>) {
  return (flags: string, description: string): FieldFlag<Value> => ({ flags, description, parse });
}

const text = flagKind((value) => value);
const words = flagKind(parseWords);
const duration = flagKind(parseDuration);
const count = flagKind(parseCount);
/** Docker allows a plus sign in some counts. */
const parseSignedCount = (value: string, what: string) => parseCount(value.replace(/^\+/, ''), what);
const signedCount = flagKind(parseSignedCount);
const countOrUnlimited = flagKind((value, what) => (value === '-1' ? -1 : parseSignedCount(value, what)));
const integer = flagKind(parseInteger);
const ratio = flagKind(parseRatio);
const cpus = flagKind(parseCpus);
const bytes = flagKind(parseBytes);
const bytesOrUnlimited = flagKind((value, what) => (value === '-1' ? -1 : parseBytes(value, what)));

/** An empty value selects `fallback`. */
function choice<Value extends string>(choices: readonly Value[], fallback: Value) {
  return flagKind((value, what) => parseChoice(value || fallback, what, choices));
}

/** Defines the flags for the fields of one part of a spec. `withPart` changes that part. */
function fieldFlags<Part>(
  withPart: (spec: ServiceSpec, change: Partial<Part>) => ServiceSpec,
  fields: { readonly [Field in keyof Part]?: FieldFlag<Part[Field]> },
): ScalarFlag[] {
  const all: ScalarFlag[] = [];
  for (const field in fields) {
    const { flags, description, parse } = fields[field]!;
    const apply: ScalarFlag['apply'] = (spec, value, what) => {
      const change: Partial<Part> = {};
      change[field] = parse(value, what);
      return withPart(spec, change);
    };
    all.push({ flags, description, apply });
  }
  return all;
}

export function withContainer(spec: ServiceSpec, change: Partial<ContainerSpec>): ServiceSpec {
  return withTask(spec, { ContainerSpec: { ...spec.TaskTemplate.ContainerSpec, ...change } });
}

export function withTask(spec: ServiceSpec, change: Partial<TaskSpec>): ServiceSpec {
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, ...change } };
}

export function withForcedUpdate(spec: ServiceSpec): ServiceSpec {
  return withTask(spec, { ForceUpdate: (spec.TaskTemplate.ForceUpdate ?? 0) + 1 });
}

/** Sets a label of the spec. An empty value removes the label. */
export function withLabel(spec: ServiceSpec, label: string, value: string): ServiceSpec {
  const { [label]: _before, ...Labels } = spec.Labels ?? {};
  return { ...spec, Labels: value === '' ? Labels : { ...Labels, [label]: value } };
}

function withLimits(spec: ServiceSpec, change: Partial<ResourceLimits>): ServiceSpec {
  return withResources(spec, { Limits: { ...spec.TaskTemplate.Resources?.Limits, ...change } });
}

function withResources(spec: ServiceSpec, change: NonNullable<TaskSpec['Resources']>): ServiceSpec {
  return withTask(spec, { Resources: { ...spec.TaskTemplate.Resources, ...change } });
}

export function withReservations(spec: ServiceSpec, change: Partial<ResourceReservations>): ServiceSpec {
  return withResources(spec, { Reservations: { ...spec.TaskTemplate.Resources?.Reservations, ...change } });
}

function withRestart(spec: ServiceSpec, change: Partial<RestartPolicy>): ServiceSpec {
  return withTask(spec, { RestartPolicy: { ...spec.TaskTemplate.RestartPolicy, ...change } });
}

export function withPlacement(spec: ServiceSpec, change: Partial<Placement>): ServiceSpec {
  return withTask(spec, { Placement: { ...spec.TaskTemplate.Placement, ...change } });
}

/** Any health flag turns a disabled health check on again. */
function withHealth(spec: ServiceSpec, change: Partial<HealthConfig>): ServiceSpec {
  return withContainer(spec, { Healthcheck: { ...withoutNone(spec), ...change } });
}

/** An empty command selects the image's own health command. */
function withHealthCommand(spec: ServiceSpec, command: string): ServiceSpec {
  if (command !== '') return withHealth(spec, { Test: ['CMD-SHELL', command] });
  const { Test: _, ...rest } = spec.TaskTemplate.ContainerSpec.Healthcheck ?? {};
  return withContainer(spec, { Healthcheck: rest });
}

/** Returns the health check without the test `NONE`, which disables it. */
function withoutNone(spec: ServiceSpec): HealthConfig {
  const { Test, ...rest } = spec.TaskTemplate.ContainerSpec.Healthcheck ?? {};
  return Test && Test[0] !== 'NONE' ? { Test, ...rest } : rest;
}

function rolloutFlags(
  prefix: string,
  key: 'UpdateConfig' | 'RollbackConfig',
  actions: readonly ('pause' | 'continue' | 'rollback')[],
): ScalarFlag[] {
  const withRollout = (spec: ServiceSpec, change: Partial<UpdateConfig>): ServiceSpec => {
    if (spec.Mode.ReplicatedJob || spec.Mode.GlobalJob) {
      throw new UsageError('update and rollback configuration is not supported for jobs');
    }
    return { ...spec, [key]: { Parallelism: 1, ...spec[key], ...change } };
  };
  const action = choice(actions, 'pause');
  const order = choice(['stop-first', 'start-first'], 'stop-first');
  return fieldFlags<UpdateConfig>(withRollout, {
    Parallelism: count(
      `--${prefix}-parallelism <count>`,
      `maximum number of tasks in each ${prefix} step (0 for all at once; default 1)`,
    ),
    Delay: duration(`--${prefix}-delay <duration>`, `delay between ${prefix} steps (default 0s)`),
    Monitor: duration(
      `--${prefix}-monitor <duration>`,
      'how long to monitor each new task for failure (default 5s)',
    ),
    FailureAction: action(
      `--${prefix}-failure-action <action>`,
      `action on ${prefix} failure: ${actions.join(', ')} (default pause)`,
    ),
    MaxFailureRatio: ratio(
      `--${prefix}-max-failure-ratio <ratio>`,
      `${prefix} failure rate to tolerate (default 0)`,
    ),
    Order: order(
      `--${prefix}-order <order>`,
      `${prefix} order: stop-first or start-first (default stop-first)`,
    ),
  });
}

/** Returns undefined for a global service or job. */
export function withReplicas(spec: ServiceSpec, Replicas: number): ServiceSpec | undefined {
  const { Replicated, ReplicatedJob } = spec.Mode;
  if (ReplicatedJob)
    return { ...spec, Mode: { ReplicatedJob: { ...ReplicatedJob, TotalCompletions: Replicas } } };
  return Replicated && { ...spec, Mode: { Replicated: { Replicas } } };
}

function replicas(spec: ServiceSpec, value: string, what: string): ServiceSpec {
  const scaled = withReplicas(spec, parseCount(value, what));
  if (scaled) return scaled;
  throw new UsageError(`${what} can only be used with replicated or replicated-job mode`);
}

function maxConcurrent(spec: ServiceSpec, value: string, what: string): ServiceSpec {
  const { ReplicatedJob } = spec.Mode;
  if (!ReplicatedJob) throw new UsageError(`${what} can only be used with replicated-job mode`);
  const MaxConcurrent = parseCount(value, what);
  return { ...spec, Mode: { ReplicatedJob: { ...ReplicatedJob, MaxConcurrent } } };
}

function replicasPerNode(spec: ServiceSpec, value: string, what: string): ServiceSpec {
  const MaxReplicas = parseCount(value, what);
  if (MaxReplicas > 0 && (spec.Mode.Global || spec.Mode.GlobalJob)) {
    throw new UsageError(`${what} can only be used with replicated or replicated-job mode`);
  }
  return withPlacement(spec, { MaxReplicas });
}

const containerFlags = fieldFlags<ContainerSpec>(withContainer, {
  Hostname: text('--hostname <name>', 'container hostname'),
  User: text('-u, --user <user>', 'username or UID (format: NAME|UID[:GROUP|GID])'),
  Dir: text('-w, --workdir <path>', 'working directory inside the container'),
  Command: words('--entrypoint <command>', 'overwrite the default ENTRYPOINT of the image'),
  StopGracePeriod: duration(
    '--stop-grace-period <duration>',
    'time to wait before force killing a container (default 10s)',
  ),
  StopSignal: text('--stop-signal <signal>', 'signal to stop the container'),
  OomScoreAdj: integer('--oom-score-adj <score>', 'tune the host’s OOM preferences (-1000 to 1000)'),
  Isolation: text('--isolation <isolation>', 'only "default" is supported; other values are for Windows'),
});

const healthFlags: ScalarFlag[] = [
  {
    flags: '--health-cmd <command>',
    description: 'command to run to check health',
    apply: withHealthCommand,
  },
  ...fieldFlags<HealthConfig>(withHealth, {
    Interval: duration('--health-interval <duration>', 'time between health checks'),
    Timeout: duration('--health-timeout <duration>', 'maximum time to allow one health check to run'),
    StartPeriod: duration(
      '--health-start-period <duration>',
      'start period in which failed health checks do not count',
    ),
    StartInterval: duration(
      '--health-start-interval <duration>',
      'time between health checks during the start period',
    ),
    Retries: signedCount('--health-retries <count>', 'consecutive failures needed to report unhealthy'),
  }),
];

const resourceFlags: ScalarFlag[] = [
  ...fieldFlags<ResourceLimits>(withLimits, {
    NanoCPUs: cpus('--limit-cpu <cpus>', 'maximum number of CPUs'),
    MemoryBytes: bytes('--limit-memory <bytes>', 'maximum amount of memory'),
    Pids: countOrUnlimited('--limit-pids <count>', 'maximum number of processes (0: unlimited)'),
  }),
  ...fieldFlags<ResourceReservations>(withReservations, {
    NanoCPUs: cpus('--reserve-cpu <cpus>', 'number of CPUs to reserve'),
    MemoryBytes: bytes('--reserve-memory <bytes>', 'amount of memory to reserve'),
  }),
  ...fieldFlags<NonNullable<TaskSpec['Resources']>>(withResources, {
    SwapBytes: bytesOrUnlimited('--memory-swap <bytes>', 'swap on top of the memory limit (-1: unlimited)'),
    MemorySwappiness: integer(
      '--memory-swappiness <percent>',
      'tune memory swappiness (0 to 100; -1 for the default)',
    ),
  }),
  {
    flags: '--replicas-max-per-node <count>',
    description: 'maximum number of tasks per node (0: unlimited)',
    apply: replicasPerNode,
  },
];

const condition = choice(['none', 'on-failure', 'any'], 'any');
const restartFlags = fieldFlags<RestartPolicy>(withRestart, {
  Condition: condition(
    '--restart-condition <condition>',
    'when to restart: none, on-failure or any (default any)',
  ),
  Delay: duration('--restart-delay <duration>', 'delay between restart attempts (default 5s)'),
  MaxAttempts: count('--restart-max-attempts <count>', 'maximum number of restarts before giving up'),
  Window: duration('--restart-window <duration>', 'window used to evaluate the restart policy'),
});

/** Each of these flags sets a label, which the managers check. Routes, their certificates and their headers are lists (route-flags.ts). */
const optionFlags: ScalarFlag[] = optionDescriptions
  .filter(({ flag }) => flag !== null && !['--route', '--route-certificate', '--route-header'].includes(flag))
  .map(({ label, flag, argument, help, defaultText }) => ({
    flags: `${flag} ${argument}`,
    description: defaultText === undefined ? help : `${help} (default ${defaultText})`,
    apply: (spec, value) => withLabel(spec, label, value),
  }));

/** The flags with one value that `create` and `update` share. */
export const scalarFlags: readonly ScalarFlag[] = [
  {
    flags: '--replicas <count>',
    description: 'number of tasks (for a job: number of completions)',
    apply: replicas,
  },
  {
    flags: '--max-concurrent <count>',
    description: 'number of job tasks to run concurrently (default: same as --replicas)',
    apply: maxConcurrent,
  },
  ...containerFlags,
  ...healthFlags,
  ...resourceFlags,
  ...restartFlags,
  ...rolloutFlags('update', 'UpdateConfig', ['pause', 'continue', 'rollback']),
  ...rolloutFlags('rollback', 'RollbackConfig', ['pause', 'continue']),
  {
    flags: '--log-driver <driver>',
    description: 'logging driver for the service',
    // Drop the old log options, because options of another driver would keep the containers from starting.
    apply: (spec, value) => (value === '' ? spec : withTask(spec, { LogDriver: { Name: value } })),
  },
  {
    flags: '--endpoint-mode <mode>',
    description: 'endpoint mode: vip or dnsrr (default vip)',
    apply: (spec, value, what) => ({
      ...spec,
      EndpointSpec: {
        ...spec.EndpointSpec,
        Mode: parseChoice(value.toLowerCase() || 'vip', what, ['vip', 'dnsrr'] as const),
      },
    }),
  },
  ...optionFlags,
];

/** The switches that `create` and `update` share. */
export const switchFlags: readonly SwitchFlag[] = [
  {
    flags: '-t, --tty',
    description: 'allocate a pseudo-TTY',
    apply: (spec, on) => withContainer(spec, { TTY: on }),
  },
  {
    flags: '--read-only',
    description: 'mount the container’s root filesystem as read-only',
    apply: (spec, on) => withContainer(spec, { ReadOnly: on }),
  },
  {
    flags: '--init',
    description: 'run an init in each container to forward signals and reap processes',
    apply: (spec, on) => withContainer(spec, { Init: on }),
  },
  {
    flags: '--no-healthcheck',
    description: "disable the image's health check",
    apply: (spec, on) => withContainer(spec, { Healthcheck: on ? { Test: ['NONE'] } : withoutNone(spec) }),
  },
];
