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
  parseChoiceOrDefault,
  parseCount,
  parseCpus,
  parseDuration,
  parseInteger,
  parseRatio,
  parseWords,
} from './value-parsers.ts';

/** A flag with one value, the same for create and update. */
export interface ScalarFlag {
  /** The flag in commander's notation, e.g. `--hostname <name>`. */
  readonly flags: string;
  readonly description: string;
  readonly apply: (spec: ServiceSpec, value: string, what: string) => ServiceSpec;
}

/** A switch without a value. */
interface SwitchFlag {
  readonly flags: string;
  readonly description: string;
  readonly apply: (spec: ServiceSpec, on: boolean) => ServiceSpec;
}

export function withContainer(spec: ServiceSpec, change: Partial<ContainerSpec>): ServiceSpec {
  const ContainerSpec = { ...spec.TaskTemplate.ContainerSpec, ...change };
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, ContainerSpec } };
}

export function withTask(spec: ServiceSpec, change: Partial<TaskSpec>): ServiceSpec {
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, ...change } };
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

/** Parses a count that may have a sign, as docker allows for some flags. */
function parseSigned(text: string, what: string): number {
  return parseCount(text.replace(/^\+/, ''), what);
}

type ConfigKey = 'UpdateConfig' | 'RollbackConfig';

function withRollout(spec: ServiceSpec, key: ConfigKey, change: Partial<UpdateConfig>): ServiceSpec {
  if (spec.Mode.ReplicatedJob || spec.Mode.GlobalJob) {
    throw new UsageError('update and rollback configuration is not supported for jobs');
  }
  return { ...spec, [key]: { Parallelism: 1, ...spec[key], ...change } };
}

function rolloutFlags(
  prefix: string,
  key: ConfigKey,
  actions: readonly ('pause' | 'continue' | 'rollback')[],
): ScalarFlag[] {
  return [
    {
      flags: `--${prefix}-parallelism <count>`,
      description: `maximum number of tasks in each ${prefix} step (0 for all at once; default 1)`,
      apply: (spec, value, what) => withRollout(spec, key, { Parallelism: parseCount(value, what) }),
    },
    {
      flags: `--${prefix}-delay <duration>`,
      description: `delay between ${prefix} steps (default 0s)`,
      apply: (spec, value, what) => withRollout(spec, key, { Delay: parseDuration(value, what) }),
    },
    {
      flags: `--${prefix}-monitor <duration>`,
      description: 'how long to monitor each new task for failure (default 5s)',
      apply: (spec, value, what) => withRollout(spec, key, { Monitor: parseDuration(value, what) }),
    },
    {
      flags: `--${prefix}-failure-action <action>`,
      description: `action on ${prefix} failure: ${actions.join(', ')} (default pause)`,
      apply: (spec, value, what) =>
        withRollout(spec, key, { FailureAction: parseChoiceOrDefault(value, what, actions) ?? 'pause' }),
    },
    {
      flags: `--${prefix}-max-failure-ratio <ratio>`,
      description: `${prefix} failure rate to tolerate (default 0)`,
      apply: (spec, value, what) => withRollout(spec, key, { MaxFailureRatio: parseRatio(value, what) }),
    },
    {
      flags: `--${prefix}-order <order>`,
      description: `${prefix} order: stop-first or start-first (default stop-first)`,
      apply: (spec, value, what) =>
        withRollout(spec, key, {
          Order: parseChoiceOrDefault(value, what, ['stop-first', 'start-first'] as const) ?? 'stop-first',
        }),
    },
  ];
}

function replicas(spec: ServiceSpec, value: string, what: string): ServiceSpec {
  const count = parseCount(value, what);
  const { Replicated, ReplicatedJob } = spec.Mode;
  if (ReplicatedJob)
    return { ...spec, Mode: { ReplicatedJob: { ...ReplicatedJob, TotalCompletions: count } } };
  if (Replicated) return { ...spec, Mode: { Replicated: { Replicas: count } } };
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

const containerFlags: ScalarFlag[] = [
  {
    flags: '--hostname <name>',
    description: 'container hostname',
    apply: (spec, value) => withContainer(spec, { Hostname: value }),
  },
  {
    flags: '-u, --user <user>',
    description: 'username or UID (format: NAME|UID[:GROUP|GID])',
    apply: (spec, value) => withContainer(spec, { User: value }),
  },
  {
    flags: '-w, --workdir <path>',
    description: 'working directory inside the container',
    apply: (spec, value) => withContainer(spec, { Dir: value }),
  },
  {
    flags: '--entrypoint <command>',
    description: 'overwrite the default ENTRYPOINT of the image',
    apply: (spec, value, what) => withContainer(spec, { Command: parseWords(value, what) }),
  },
  {
    flags: '--stop-grace-period <duration>',
    description: 'time to wait before force killing a container (default 10s)',
    apply: (spec, value, what) => withContainer(spec, { StopGracePeriod: parseDuration(value, what) }),
  },
  {
    flags: '--stop-signal <signal>',
    description: 'signal to stop the container',
    apply: (spec, value) => withContainer(spec, { StopSignal: value }),
  },
  {
    flags: '--oom-score-adj <score>',
    description: 'tune the host’s OOM preferences (-1000 to 1000)',
    apply: (spec, value, what) => withContainer(spec, { OomScoreAdj: parseInteger(value, what) }),
  },
  {
    flags: '--isolation <isolation>',
    description: 'container isolation technology',
    apply: (spec, value) => withContainer(spec, { Isolation: value }),
  },
];

const healthFlags: ScalarFlag[] = [
  {
    flags: '--health-cmd <command>',
    description: 'command to run to check health',
    apply: withHealthCommand,
  },
  {
    flags: '--health-interval <duration>',
    description: 'time between health checks',
    apply: (spec, value, what) => withHealth(spec, { Interval: parseDuration(value, what) }),
  },
  {
    flags: '--health-timeout <duration>',
    description: 'maximum time to allow one health check to run',
    apply: (spec, value, what) => withHealth(spec, { Timeout: parseDuration(value, what) }),
  },
  {
    flags: '--health-start-period <duration>',
    description: 'start period in which failed health checks do not count',
    apply: (spec, value, what) => withHealth(spec, { StartPeriod: parseDuration(value, what) }),
  },
  {
    flags: '--health-start-interval <duration>',
    description: 'time between health checks during the start period',
    apply: (spec, value, what) => withHealth(spec, { StartInterval: parseDuration(value, what) }),
  },
  {
    flags: '--health-retries <count>',
    description: 'consecutive failures needed to report unhealthy',
    apply: (spec, value, what) => withHealth(spec, { Retries: parseSigned(value, what) }),
  },
];

const resourceFlags: ScalarFlag[] = [
  {
    flags: '--limit-cpu <cpus>',
    description: 'maximum number of CPUs',
    apply: (spec, value, what) => withLimits(spec, { NanoCPUs: parseCpus(value, what) }),
  },
  {
    flags: '--limit-memory <bytes>',
    description: 'maximum amount of memory',
    apply: (spec, value, what) => withLimits(spec, { MemoryBytes: parseBytes(value, what) }),
  },
  {
    flags: '--limit-pids <count>',
    description: 'maximum number of processes (0: unlimited)',
    apply: (spec, value, what) => withLimits(spec, { Pids: parseSigned(value, what) }),
  },
  {
    flags: '--reserve-cpu <cpus>',
    description: 'number of CPUs to reserve',
    apply: (spec, value, what) => withReservations(spec, { NanoCPUs: parseCpus(value, what) }),
  },
  {
    flags: '--reserve-memory <bytes>',
    description: 'amount of memory to reserve',
    apply: (spec, value, what) => withReservations(spec, { MemoryBytes: parseBytes(value, what) }),
  },
  {
    flags: '--memory-swap <bytes>',
    description: 'swap on top of the memory limit (-1: unlimited)',
    apply: (spec, value, what) =>
      withResources(spec, { SwapBytes: value === '-1' ? -1 : parseBytes(value, what) }),
  },
  {
    flags: '--memory-swappiness <percent>',
    description: 'tune memory swappiness (0 to 100; -1 for the default)',
    apply: (spec, value, what) => withResources(spec, { MemorySwappiness: parseInteger(value, what) }),
  },
  {
    flags: '--replicas-max-per-node <count>',
    description: 'maximum number of tasks per node (0: unlimited)',
    apply: replicasPerNode,
  },
];

const restartFlags: ScalarFlag[] = [
  {
    flags: '--restart-condition <condition>',
    description: 'when to restart: none, on-failure or any (default any)',
    apply: (spec, value, what) =>
      withRestart(spec, {
        Condition: parseChoiceOrDefault(value, what, ['none', 'on-failure', 'any'] as const) ?? 'any',
      }),
  },
  {
    flags: '--restart-delay <duration>',
    description: 'delay between restart attempts (default 5s)',
    apply: (spec, value, what) => withRestart(spec, { Delay: parseDuration(value, what) }),
  },
  {
    flags: '--restart-max-attempts <count>',
    description: 'maximum number of restarts before giving up',
    apply: (spec, value, what) => withRestart(spec, { MaxAttempts: parseCount(value, what) }),
  },
  {
    flags: '--restart-window <duration>',
    description: 'window used to evaluate the restart policy',
    apply: (spec, value, what) => withRestart(spec, { Window: parseDuration(value, what) }),
  },
];

/** Each of these flags sets a label, which the managers check. Routes and their certificates are lists (route-flags.ts). */
const optionFlags: ScalarFlag[] = optionDescriptions
  .filter(({ flag }) => flag !== null && !['--route', '--route-certificate'].includes(flag))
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
        Mode: parseChoiceOrDefault(value.toLowerCase(), what, ['vip', 'dnsrr'] as const) ?? 'vip',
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

/** Docker flags that `create` and `update` recognize but refuse as unsupported. */
export const refusedFlags: readonly string[] = ['--credential-spec <spec>'];
