/**
 * The schema of normalized compose files (see merge.ts), as `docker stack deploy` accepts them. Unknown keys are
 * errors, except those that begin with `x-`.
 */
import * as z from 'zod';

type Shape = Record<string, z.ZodType>;

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

function withoutExtensions(value: unknown): unknown {
  if (!isObject(value)) return value;
  return Object.fromEntries(Object.entries(value).filter(([name]) => !name.startsWith('x-')));
}

/** A map with exactly these keys. */
function shape<S extends Shape>(fields: S) {
  return z.preprocess(withoutExtensions, z.strictObject(fields));
}

/** Like `shape`, but treats an empty value as an empty map. */
function shapeOrNothing<S extends Shape>(fields: S) {
  return z.preprocess((value) => withoutExtensions(value ?? {}), z.strictObject(fields));
}

/** Parses a map with the `long` schema and everything else with `short`. Unlike a union, this reports errors in nested fields. */
function shortOrLong<A extends z.ZodType, B extends z.ZodType>(short: A, long: B) {
  return z.unknown().transform((value, context): z.output<A> | z.output<B> => {
    const result = (isObject(value) ? long : short).safeParse(value);
    if (result.success) return result.data as z.output<A> | z.output<B>;
    for (const issue of result.error.issues)
      context.issues.push({ ...issue, input: value } as (typeof context.issues)[number]);
    return z.NEVER;
  });
}

const text = z.string();
/** A string or a number: `cpus: 0.5`, `published: 8080`. */
const textOrNumber = z
  .union([z.string(), z.number()], { error: 'must be a string or a number' })
  .transform(String);
/** The strings that Docker accepts as booleans. Substituted variables and a plain `yes` both arrive as strings. */
const booleanWords: Readonly<Record<string, boolean>> = {
  ...{ 1: true, true: true, y: true, yes: true, on: true },
  ...{ 0: false, false: false, n: false, no: false, off: false },
};
const boolean = z.unknown().transform((value, context) => {
  const read = typeof value === 'string' ? booleanWords[value.toLowerCase()] : value;
  if (typeof read === 'boolean') return read;
  context.issues.push({ code: 'custom', message: 'must be true or false', input: value });
  return z.NEVER;
});
const notTooLarge = z
  .unknown()
  .refine((value) => typeof value === 'object' || !(Number(value) > Number.MAX_SAFE_INTEGER), {
    error: 'is too large: use a smaller number',
  });
/** A number may come as text: in quotes, from a variable, or with an exponent (see plain-scalar.ts). */
function numeric(error: string, isValid: (value: number) => boolean = Number.isInteger) {
  return notTooLarge
    .pipe(z.union([z.number(), z.string().regex(/^-?\d+(\.\d+)?(e[-+]\d+)?$/, { error })], { error }))
    .transform(Number)
    .refine(isValid, { error, abort: true });
}
const notNegative = z.refine<number>((value) => value >= 0, { error: 'must not be negative' });
const number = numeric('must be a number', Number.isFinite).check(notNegative);
const signedInteger = numeric('must be a whole number');
const integer = signedInteger.check(notNegative);
const notOctal = { error: 'must be permissions in octal, such as 0440' };
/** A file's permissions. Quoted values are octal too, because `docker compose config` writes `mode: "0440"`. */
const fileMode = notTooLarge
  .pipe(z.union([z.int(notOctal), z.string().regex(/^(0o)?[0-7]+$/, notOctal)], notOctal))
  .transform((value) => (typeof value === 'string' ? Number.parseInt(value.replace('0o', ''), 8) : value))
  .check(notNegative);
const limit = numeric(
  'must be a whole number, or -1 for unlimited',
  (value) => Number.isInteger(value) && value >= -1,
);
/** Accepts one of `values` in any case, as Docker's API does. An empty string, such as from an unset variable, counts as absent. */
function oneOf<const V extends readonly string[]>(...values: V) {
  return z.preprocess(
    (value) => (typeof value === 'string' ? value.toLowerCase() || undefined : value),
    z.enum(values).optional(),
  );
}
/** A number of bytes or a size with a unit. */
const size = textOrNumber;
const textList = z.array(text);
const notWords = { error: 'must be a string or a list of strings' };
const command = z.union(
  [z.string(), z.null(), z.array(z.union([z.string(), z.number()]).transform(String))],
  notWords,
);
const assignments = z.record(
  z.string(),
  z.union([z.string(), z.number(), z.null()], {
    error: 'must be a string, a number or empty; true and false need quotes',
  }),
);
const options = z.record(
  z.string(),
  z
    .union([z.string(), z.number(), z.boolean(), z.null()], { error: 'must be a string or a number' })
    .transform((value) => String(value ?? '')),
);
const labels = assignments.transform(
  (map): Record<string, string> =>
    Object.fromEntries(Object.entries(map).map(([name, value]) => [name, String(value ?? '')])),
);
const anything = z.unknown();

// ---------------------------------------------------------------- deploy

const updateShape = {
  parallelism: integer.optional(),
  delay: text.optional(),
  failure_action: oneOf('continue', 'pause', 'rollback'),
  monitor: text.optional(),
  max_failure_ratio: number.optional(),
  order: z.enum(['start-first', 'stop-first']).optional(),
};

const resourceKind = text.min(1, { error: 'is empty: name a resource that nodes have, such as gpu' });
const genericResource = shape({
  discrete_resource_spec: shape({ kind: resourceKind, value: integer }).optional(),
});

const deviceRequest = shape({
  capabilities: textList.optional(),
  count: z.union([integer, z.literal(['all', -1])], { error: 'must be a whole number or all' }).optional(),
  device_ids: textList.optional(),
  driver: text.optional(),
});

const cpusAndMemory = { cpus: textOrNumber.optional(), memory: size.optional() };

const deployShape = {
  mode: oneOf('replicated', 'global', 'replicated-job', 'global-job'),
  endpoint_mode: oneOf('vip', 'dnsrr'),
  replicas: integer.optional(),
  labels: labels.optional(),
  update_config: shape(updateShape).optional(),
  rollback_config: shape(updateShape).optional(),
  resources: shape({
    limits: shape({ ...cpusAndMemory, pids: integer.optional() }).optional(),
    reservations: shape({
      ...cpusAndMemory,
      generic_resources: z.array(genericResource).optional(),
      devices: z.array(deviceRequest).optional(),
    }).optional(),
  }).optional(),
  restart_policy: shape({
    condition: oneOf('none', 'on-failure', 'any'),
    delay: text.optional(),
    max_attempts: integer.optional(),
    window: text.optional(),
  }).optional(),
  placement: shape({
    constraints: textList.optional(),
    preferences: z.array(shape({ spread: text })).optional(),
    max_replicas_per_node: integer.optional(),
  }).optional(),
};

// ---------------------------------------------------------------- service

const portShape = shape({
  name: text.optional(),
  mode: oneOf('host', 'ingress'),
  target: integer,
  published: integer.optional(),
  host_ip: text.optional(),
  protocol: oneOf('tcp', 'udp', 'sctp'),
});

const mountShape = shape({
  type: z.preprocess(
    (value) => (value === '' ? 'volume' : value),
    z.enum(['bind', 'volume', 'tmpfs', 'npipe', 'cluster']),
  ),
  source: text.optional(),
  target: text,
  read_only: boolean.optional(),
  consistency: text.optional(),
  bind: shape({
    propagation: text.optional(),
    create_host_path: boolean.optional(),
    recursive: z.enum(['enabled', 'disabled', 'writable', 'readonly']).optional(),
    selinux: text.optional(),
  }).optional(),
  volume: shape({ nocopy: boolean.optional(), subpath: text.optional() }).optional(),
  tmpfs: shape({ size: integer.optional(), mode: fileMode.optional() }).optional(),
  cluster: anything.optional(),
});

const fileReference = shortOrLong(
  text,
  shape({
    source: text,
    target: text.optional(),
    uid: textOrNumber.optional(),
    gid: textOrNumber.optional(),
    mode: fileMode.optional(),
  }),
);

const serviceNetwork = shapeOrNothing({
  aliases: textList.optional(),
  driver_opts: options.optional(),
  ipv4_address: text.optional(),
  ipv6_address: text.optional(),
});

/** Keys of `docker run` that services don't support. As in Docker, they are ignored with a warning. */
export const ignoredServiceKeys = [
  'build',
  'cgroup_parent',
  'cgroupns_mode',
  'container_name',
  'domainname',
  'expose',
  'external_links',
  'links',
  'mac_address',
  'network_mode',
  'userns_mode',
] as const;

/** Keys that Docker rejects, with the alternative to suggest. */
export const refusedServiceKeys: Readonly<Record<string, string>> = {
  annotations: 'set labels',
  blkio_config: 'set deploy.resources.limits',
  cpu_count: 'set deploy.resources.limits.cpus',
  cpu_percent: 'set deploy.resources.limits.cpus',
  cpu_period: 'set deploy.resources.limits.cpus',
  cpu_quota: 'set deploy.resources.limits.cpus',
  cpu_shares: 'set deploy.resources.reservations.cpus',
  cpus: 'set deploy.resources.limits.cpus',
  cpuset: 'set deploy.resources.limits.cpus',
  credential_spec: 'Shoal runs Linux containers only; remove it',
  develop: 'it is for docker compose; remove it',
  device_cgroup_rules: 'set devices',
  dns_opt: 'set the options in a custom resolv.conf and mount it',
  extends: 'stacks do not support it; repeat the keys, or share them with a YAML anchor',
  group_add: 'set user to user:group, or create the group in the image',
  label_file: 'write the labels under labels',
  mem_limit: 'set deploy.resources.limits.memory',
  mem_reservation: 'set deploy.resources.reservations.memory',
  memswap_limit: 'set deploy.resources.limits.memory',
  oom_kill_disable: 'set deploy.resources.reservations.memory',
  pids_limit: 'set deploy.resources.limits.pids',
  platform: 'set deploy.placement.constraints, such as node.platform.arch == x86_64',
  post_start: 'run the command in the entrypoint',
  pre_stop: 'run the command when the entrypoint gets the stop signal',
  pre_start: 'run each step as a service of mode replicated-job, and wait for it in depends_on',
  profiles: 'stacks do not support it; keep the service in a separate file',
  pull_policy: 'nodes pull an image when they do not have it; to pull a newer one, name its tag or digest',
  scale: 'set deploy.replicas',
  storage_opt: 'set the storage options of the engines',
  uts: 'set hostname',
  volume_driver: 'name the driver under the top-level volumes',
  volumes_from: 'define a volume under the top-level volumes and mount it in both services',
};

/** The refused keys that `shoal compose up` does support. */
export const projectKeys: ReadonlySet<string> = new Set([
  ...['cpu_period', 'cpu_quota', 'cpus', 'dns_opt', 'extends', 'group_add', 'include', 'label_file'],
  ...['mem_limit', 'mem_reservation', 'memswap_limit', 'pids_limit', 'platform', 'profiles', 'scale'],
  ...['annotations', 'blkio_config', 'cpu_shares', 'cpuset', 'device_cgroup_rules', 'oom_kill_disable'],
]);

/** Top-level keys that docker compose supports and stacks don't. */
export const refusedTopKeys: Readonly<Record<string, string>> = {
  include: 'name each file with -c',
  models: 'run the model as a service',
};

const dependency = shapeOrNothing({
  condition: text.optional(),
  required: boolean.optional(),
  restart: boolean.optional(),
});

const serviceShape = {
  ...(Object.fromEntries(ignoredServiceKeys.map((name) => [name, anything.optional()])) as Record<
    (typeof ignoredServiceKeys)[number],
    z.ZodOptional<z.ZodUnknown>
  >),
  cap_add: textList.optional(),
  cap_drop: textList.optional(),
  command: command.optional(),
  configs: z.array(fileReference).optional(),
  devices: textList.optional(),
  gpus: z.preprocess((value) => (value === 'all' ? [{}] : value), z.array(deviceRequest)).optional(),
  runtime: text
    .refine((name) => name === 'nvidia', 'only nvidia is supported: set the default runtime of the engines')
    .optional(),
  ipc: text.optional(),
  pid: text.optional(),
  privileged: boolean.optional(),
  security_opt: textList.optional(),
  shm_size: z.union([text, z.number()], { error: 'must be a size, such as 64m' }).optional(),
  depends_on: z
    .union([textList, z.record(z.string(), dependency)], {
      error: 'must be a list of services, or a map of services to conditions',
    })
    .optional(),
  deploy: shapeOrNothing(deployShape).optional(),
  dns: textList.optional(),
  dns_search: textList.optional(),
  entrypoint: command.optional(),
  env_file: z
    .array(shortOrLong(text, shape({ path: text, required: boolean.optional(), format: text.optional() })))
    .optional(),
  environment: assignments.optional(),
  extra_hosts: z
    .union([textList, z.record(z.string(), z.string())], { error: 'must be a list or a map of strings' })
    .optional(),
  healthcheck: shape({
    disable: boolean.optional(),
    interval: text.optional(),
    retries: integer.optional(),
    start_interval: text.optional(),
    start_period: text.optional(),
    test: z.union([text, textList], notWords).optional(),
    timeout: text.optional(),
  }).optional(),
  hostname: text.optional(),
  image: text.optional(),
  init: boolean.optional(),
  isolation: text.optional(),
  labels: labels.optional(),
  logging: shape({ driver: text.optional(), options: options.optional() }).optional(),
  networks: z.record(z.string(), serviceNetwork).optional(),
  oom_score_adj: signedInteger.optional(),
  ports: z.array(shortOrLong(textOrNumber, portShape)).optional(),
  read_only: boolean.optional(),
  restart: text.optional(),
  secrets: z.array(fileReference).optional(),
  stdin_open: boolean.optional(),
  stop_grace_period: text.optional(),
  stop_signal: text.optional(),
  sysctls: options.optional(),
  tmpfs: textList.optional(),
  tty: boolean.optional(),
  ulimits: z.record(z.string(), shortOrLong(limit, shape({ soft: limit, hard: limit }))).optional(),
  user: textOrNumber.optional(),
  volumes: z.array(shortOrLong(text, mountShape)).optional(),
  working_dir: text.optional(),
};

// ---------------------------------------------------------------- top level

/** `external: true`, or the older form `external: {name: …}`. */
const external = shortOrLong(boolean, shape({ name: text.optional() })).transform((value) =>
  typeof value === 'object' ? { is: true, name: value.name } : { is: value, name: undefined },
);

const networkShape = shapeOrNothing({
  attachable: boolean.optional(),
  driver: text.optional(),
  driver_opts: options.optional(),
  enable_ipv6: boolean.optional(),
  external: external.optional(),
  internal: boolean.optional(),
  ipam: shape({
    driver: text.optional(),
    config: z
      .array(shape({ subnet: text.optional(), gateway: text.optional(), ip_range: text.optional() }))
      .optional(),
    options: options.optional(),
  }).optional(),
  labels: labels.optional(),
  name: text.optional(),
});

const volumeShape = shapeOrNothing({
  driver: text.optional(),
  driver_opts: options.optional(),
  external: external.optional(),
  labels: labels.optional(),
  name: text.optional(),
});

const dataShape = {
  content: text.optional(),
  environment: text.optional(),
  external: external.optional(),
  file: text.optional(),
  labels: labels.optional(),
  name: text.optional(),
  template_driver: text.optional(),
};

const topShape = {
  configs: z.record(z.string(), shapeOrNothing(dataShape)).optional(),
  name: text.optional(),
  networks: z.record(z.string(), networkShape).optional(),
  secrets: z
    .record(
      z.string(),
      shapeOrNothing({ ...dataShape, driver: text.optional(), driver_opts: options.optional() }),
    )
    .optional(),
  services: z.record(z.string(), shape(serviceShape)).optional(),
  version: textOrNumber.optional(),
  volumes: z.record(z.string(), volumeShape).optional(),
};

export const composeFile = shape(topShape);

export type ComposeFile = z.output<typeof composeFile>;
export type ComposeService = NonNullable<ComposeFile['services']>[string];
export type ComposeDeploy = NonNullable<ComposeService['deploy']>;
export type ComposeNetwork = NonNullable<ComposeFile['networks']>[string];
export type ComposeSecret = NonNullable<ComposeFile['secrets']>[string];

/** The valid keys of each section, used to suggest corrections for unknown keys. */
export const knownKeys = {
  '': Object.keys(topShape),
  services: Object.keys(serviceShape),
  deploy: Object.keys(deployShape),
  'deploy.update_config': Object.keys(updateShape),
  'deploy.restart_policy': ['condition', 'delay', 'max_attempts', 'window'],
  'deploy.placement': ['constraints', 'preferences', 'max_replicas_per_node'],
  'deploy.resources': ['limits', 'reservations'],
} as const satisfies Record<string, readonly string[]>;
