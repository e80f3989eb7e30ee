/**
 * Schema of a service spec: every field of the Docker Engine API 1.41 to 1.55. Rules that concern several fields are
 * in spec-validation.ts.
 */
import * as z from 'zod';
import type {
  ContainerSpec,
  HealthConfig,
  ServiceMode,
  ServiceSpec,
} from '../../../proto/objects/objects.ts';
import {
  count,
  driver,
  duration,
  fileMode,
  flag,
  ignored,
  integer,
  isZero,
  labels,
  map,
  objects,
  oneOf,
  oneOfAnyCase,
  optionalCount,
  optionalObject,
  optionalText,
  type ReadOptions,
  readerOf,
  smallInteger,
  supportedIf,
  text,
  texts,
  unsupported,
  wideInteger,
} from './fields.ts';

/** Docker's services don't support image mounts either. */
const mountType = oneOfAnyCase(['bind', 'volume', 'tmpfs', 'npipe', 'cluster']);

const mountFields = z.strictObject({
  Type: mountType,
  Source: optionalText,
  Target: text.min(1, 'a mount needs a target'),
  ReadOnly: flag,
  Consistency: optionalText,
  BindOptions: optionalObject({
    Propagation: oneOfAnyCase(['private', 'rprivate', 'shared', 'rshared', 'slave', 'rslave']),
    NonRecursive: flag,
    CreateMountpoint: flag,
    ReadOnlyNonRecursive: flag,
    ReadOnlyForceRecursive: flag,
  }),
  VolumeOptions: optionalObject({ NoCopy: flag, Labels: map, Subpath: optionalText, DriverConfig: driver }),
  ImageOptions: unsupported('services do not support image mounts: put the files into a volume or the image'),
  TmpfsOptions: optionalObject({
    SizeBytes: wideInteger(0),
    Mode: fileMode,
    Options: z.array(z.array(text).min(1).max(2)).optional(),
  }),
  ClusterOptions: unsupported('cluster volumes (CSI) are not supported by Shoal'),
});

/** Docker takes a mount without a type as a bind mount, which works only with an absolute source. */
const mount = mountFields.transform(({ Type, ...fields }) => ({
  Type: Type ?? (fields.Source?.startsWith('/') ? 'bind' : 'volume'),
  ...fields,
}));

const privileges = optionalObject({
  CredentialSpec: unsupported('credential specs are for Windows containers, which Shoal does not run'),
  SELinuxContext: optionalObject({
    Disable: flag,
    User: optionalText,
    Role: optionalText,
    Type: optionalText,
    Level: optionalText,
  }),
  Seccomp: optionalObject({ Mode: oneOf(['default', 'unconfined', 'custom']), Profile: optionalText }),
  AppArmor: optionalObject({ Mode: oneOf(['default', 'disabled']) }),
  NoNewPrivileges: flag,
});

const healthcheck = optionalObject({
  Test: texts,
  Interval: duration,
  Timeout: duration,
  StartPeriod: duration,
  StartInterval: duration,
  Retries: smallInteger,
});

/** The file for a secret or config in the container. */
const fileTarget = optionalObject({
  Name: text,
  UID: text.optional().default('0'),
  GID: text.optional().default('0'),
  Mode: fileMode.default(0o444),
});

const secretReference = z.strictObject({
  File: fileTarget,
  SecretID: optionalText.default(''),
  SecretName: optionalText.default(''),
});

const configReference = z.strictObject({
  File: fileTarget,
  Runtime: supportedIf(
    (value) => value === undefined,
    'configs for the container runtime (credential specs) are not supported by Shoal',
  ).optional(),
  ConfigID: optionalText.default(''),
  ConfigName: optionalText.default(''),
});

const containerSpec = z.strictObject({
  // Docker's API definition spells this field HealthCheck, while its clients send Healthcheck. Docker accepts both.
  HealthCheck: healthcheck,
  Image: optionalText.default(''),
  Labels: map,
  Command: texts,
  Args: texts,
  Hostname: optionalText,
  Env: texts,
  Dir: optionalText,
  User: optionalText,
  Groups: texts,
  Privileges: privileges,
  TTY: flag,
  OpenStdin: flag,
  ReadOnly: flag,
  Mounts: z.array(mount).optional(),
  StopSignal: optionalText,
  StopGracePeriod: duration,
  Healthcheck: healthcheck,
  Hosts: texts,
  DNSConfig: optionalObject({ Nameservers: texts, Search: texts, Options: texts }),
  Secrets: z.array(secretReference).optional(),
  Configs: z.array(configReference).optional(),
  Isolation: supportedIf(
    (value) => isZero(value) || value === 'default',
    'isolation other than "default" is for Windows containers, which Shoal does not run',
  )
    .transform(() => 'default')
    .optional()
    .default('default'),
  Init: flag,
  Sysctls: map,
  CapabilityAdd: texts,
  CapabilityDrop: texts,
  Ulimits: objects({ Name: text, Hard: wideInteger().default(0), Soft: wideInteger().default(0) }),
  OomScoreAdj: integer,
});

const genericResource = z.strictObject({
  NamedResourceSpec: optionalObject({ Kind: text, Value: text }),
  // Docker's client omits `Value` when it is 0.
  DiscreteResourceSpec: optionalObject({ Kind: text, Value: count.default(0) }),
});

const resources = optionalObject({
  Limits: optionalObject({ NanoCPUs: optionalCount, MemoryBytes: wideInteger(0), Pids: wideInteger() }),
  Reservations: optionalObject({
    NanoCPUs: optionalCount,
    MemoryBytes: wideInteger(0),
    GenericResources: z.array(genericResource).optional(),
  }),
  SwapBytes: z.int().min(-1).optional(),
  MemorySwappiness: z.int().min(-1).max(100).optional(),
});

const placement = optionalObject({
  Constraints: texts,
  Preferences: objects({ Spread: optionalObject({ SpreadDescriptor: optionalText }) }).transform((all) =>
    all?.filter(({ Spread }) => Spread?.SpreadDescriptor),
  ),
  MaxReplicas: optionalCount,
  Platforms: objects({ Architecture: optionalText.default(''), OS: optionalText.default('') }),
});

const networkAttachments = objects({ Target: text.min(1), Aliases: texts, DriverOpts: map });

const taskTemplate = z.strictObject({
  ContainerSpec: containerSpec.prefault({} as never),
  PluginSpec: unsupported('plugins as services are not supported by Shoal'),
  NetworkAttachmentSpec: unsupported('can be set only by the engine itself, not by a client'),
  Resources: resources,
  RestartPolicy: optionalObject({
    Condition: oneOf(['none', 'on-failure', 'any'], 'any'),
    Delay: duration,
    MaxAttempts: optionalCount,
    Window: duration,
  }),
  Placement: placement,
  Networks: networkAttachments,
  LogDriver: driver,
  ForceUpdate: count.optional().default(0),
  Runtime: supportedIf(
    (value) => isZero(value) || value === 'container',
    'Shoal runs containers only: leave Runtime out, or set it to "container"',
  )
    .transform(() => 'container')
    .optional()
    .default('container'),
});

/** The schema sets no upper limit, because the check of the cluster's limit gives a clearer error. */
const tasks = z
  .number()
  .refine((value) => Number.isInteger(value) && value >= 0, { error: 'must be a whole number' })
  .optional();

const mode = optionalObject({
  Replicated: optionalObject({ Replicas: tasks }),
  Global: optionalObject({}),
  ReplicatedJob: optionalObject({ MaxConcurrent: tasks, TotalCompletions: tasks }),
  GlobalJob: optionalObject({}),
}).default({});

const updateConfig = optionalObject({
  Parallelism: count.optional().default(0),
  Delay: duration,
  // A rollback that fails pauses, also if its action is `rollback`.
  FailureAction: oneOf(['pause', 'continue', 'rollback'], 'pause'),
  Monitor: duration,
  MaxFailureRatio: z.number().optional().default(0),
  Order: oneOf(['stop-first', 'start-first'], 'stop-first'),
});

const port = z.strictObject({
  Name: optionalText,
  Protocol: oneOfAnyCase(['tcp', 'udp', 'sctp'], 'tcp'),
  TargetPort: count.max(65_535).optional().default(0),
  PublishedPort: count.max(65_535).optional(),
  PublishMode: oneOfAnyCase(['ingress', 'host'], 'ingress'),
});

export const serviceSpec = z.strictObject({
  Name: optionalText.default(''),
  Labels: labels,
  TaskTemplate: taskTemplate.prefault({} as never),
  Mode: mode,
  UpdateConfig: updateConfig,
  RollbackConfig: updateConfig,
  Networks: networkAttachments,
  EndpointSpec: optionalObject({
    Mode: oneOf(['vip', 'dnsrr'], 'vip'),
    Ports: z.array(port).optional(),
    // A draft of Docker's API used this name for Ports. Clients that still send it get a warning.
    ExposedPorts: ignored,
  }),
});

const readFields = readerOf<ServiceSpec>(serviceSpec, 'ServiceSpec');

/** Reads a service spec. Throws a ShoalError that names the wrong, unknown or unsupported field. */
export function readServiceSpec(body: unknown, options?: ReadOptions): ServiceSpec {
  const spec = withOneHealthcheck(readFields(body, options));
  return { ...spec, Mode: modeOf(spec.Mode) };
}

/** Fills in the mode's default numbers, as Docker does when it stores a spec. The default is one task. */
function modeOf(mode: ServiceMode): ServiceMode {
  if (Object.keys(mode).length === 0 || mode.Replicated) {
    return { ...mode, Replicated: { Replicas: 1, ...mode.Replicated } };
  }
  if (!mode.ReplicatedJob) return mode;
  const { MaxConcurrent = 1, TotalCompletions = MaxConcurrent } = mode.ReplicatedJob;
  return { ...mode, ReplicatedJob: { MaxConcurrent, TotalCompletions } };
}

function withOneHealthcheck(spec: ServiceSpec): ServiceSpec {
  const { TaskTemplate } = spec;
  const { HealthCheck, ...ContainerSpec } = TaskTemplate.ContainerSpec as ContainerSpec & {
    HealthCheck?: HealthConfig;
  };
  if (!HealthCheck) return spec;
  return {
    ...spec,
    TaskTemplate: { ...TaskTemplate, ContainerSpec: { Healthcheck: HealthCheck, ...ContainerSpec } },
  };
}
