/** Compiles a service of a compose file to the spec that `docker stack deploy` would create. */

import { stackImageLabel } from '../../proto/images/resolution.ts';
import { asId } from '../../proto/objects/ids.ts';
import type {
  ContainerSpec,
  FileTarget,
  HealthConfig,
  Mount,
  NetworkAttachmentConfig,
  ServiceSpec,
  TaskSpec,
} from '../../proto/objects/objects.ts';
import { dependencyConditions, formatDependencies } from '../../proto/options/dependency-syntax.ts';
import { jobOptionFault } from '../../proto/options/option-conflicts.ts';
import { optionLabel } from '../../proto/options/service-options.ts';
import { splitWords } from '../../proto/syntax/command-line.ts';
import { parseDuration } from '../../proto/syntax/duration.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { nounWithNames } from '../../proto/syntax/wording.ts';
import { modeOf, placementOf, resourcesOf, restartOf, updateConfigOf } from './deploy.ts';
import { readEnvFile } from './env-files.ts';
import { gpusOf } from './gpu-reservation.ts';
import { variableIn } from './interpolate.ts';
import { type ComposeMount, parseShortMount, parseTmpfs } from './mount.ts';
import { endpointOf } from './ports.ts';
import { privilegeLabels } from './privileges.ts';
import { type ComposeService, ignoredServiceKeys } from './schema.ts';
import { present, type Scope, some } from './scope.ts';
import type { Path } from './yaml/yaml-tree.ts';

type IgnoredKey = (typeof ignoredServiceKeys)[number];

const engineNetworks = new Set(['host', 'none', 'bridge', 'default']);

/** The spec of service `key`. It refers to networks, secrets and configs by name. */
export function buildServiceSpec(scope: Scope, key: string, service: ComposeService): ServiceSpec {
  const path: Path = ['services', key];
  const deployPath = [...path, 'deploy'];
  const { deploy } = service;
  for (const ignored of ignoredServiceKeys) {
    if (service[ignored] === undefined || worksAnyway(ignored, key, service)) continue;
    scope.warn([...path, ignored], ignoredMessage(ignored, key, service));
  }
  if (!service.image) {
    const other = 'build' in service ? `, or use \`${shoal} compose up --build\`` : '';
    scope.error(path, `no image: a stack does not build images, so set ${key}.image${other}`);
  }
  const gpus = gpusOf(scope, path, service);
  const task = present<TaskSpec>({
    ContainerSpec: containerOf(scope, path, service),
    Resources: resourcesOf(scope, deployPath, deploy, gpus),
    RestartPolicy: restartOf(scope, path, service),
    Placement: placementOf(scope, deployPath, deploy),
    Networks: networksOf(scope, key, service),
    LogDriver:
      service.logging && present({ Name: service.logging.driver ?? '', Options: service.logging.options }),
  });
  const endpoint = endpointOf(scope, path, service);
  const spec = present<ServiceSpec>({
    Name: `${scope.stackName}_${key}`,
    Labels: scope.labels({
      ...deploy?.labels,
      ...dependencyLabel(scope, path, service),
      ...privilegeLabels(scope, path, service, gpus),
      ...endpoint.labels,
      [stackImageLabel]: service.image ?? '',
    }),
    TaskTemplate: task,
    Mode: modeOf(scope, deployPath, deploy),
    UpdateConfig: updateConfigOf(scope, [...deployPath, 'update_config'], deploy?.update_config),
    RollbackConfig: updateConfigOf(scope, [...deployPath, 'rollback_config'], deploy?.rollback_config),
    EndpointSpec: endpoint.spec,
  });
  // The managers would refuse this only after the images are built and sent.
  const fault = jobOptionFault(spec);
  if (fault) scope.error(path, fault);
  scope.remember('service', spec.Name, path);
  scope.checkName('service', path, spec.Name);
  return spec;
}

function dependencyLabel(scope: Scope, path: Path, service: ComposeService): Record<string, string> {
  const at = [...path, 'depends_on'];
  const given = service.depends_on ?? [];
  type Conditions = Exclude<NonNullable<ComposeService['depends_on']>, string[]>;
  const entries = Object.entries(
    Array.isArray(given) ? (Object.fromEntries(given.map((name) => [name, {}])) as Conditions) : given,
  );
  if (entries.length === 0) return {};
  const label = optionLabel('dependsOn');
  scope.checkLabel(at, service, label);
  const dependencies = entries.flatMap(([name, { condition = 'service_started', required, restart }]) => {
    const known = dependencyConditions.find((one) => one === condition);
    if (known === undefined) {
      scope.error([...at, name, 'condition'], `must be one of ${dependencyConditions.join(', ')}`);
    }
    if (restart) {
      scope.warn(
        [...at, name, 'restart'],
        `ignored: a service is not restarted when ${name} restarts; it has to reconnect itself`,
      );
    }
    if (known === 'service_completed_successfully' && isRepeated(scope.file.services?.[name])) {
      scope.warn(
        [...at, name],
        `${name} starts again each time it has completed: set its deploy.mode to replicated-job, or use \`${shoal} compose up\`, which runs it once`,
      );
    }
    const isDefined = scope.file.services?.[name] !== undefined;
    if (!isDefined && required !== false) {
      scope.warn(at, `ignored: this stack has no service ${JSON.stringify(name)}, so nothing waits for it`);
    }
    return isDefined && known ? [{ service: name, condition: known }] : [];
  });
  return dependencies.length === 0 ? {} : { [label]: formatDependencies(dependencies) };
}

/** Whether a service's tasks are restarted after they have succeeded. */
function isRepeated(service: ComposeService | undefined): boolean {
  if (!service || service.deploy?.mode?.endsWith('-job')) return false;
  const policy = service.deploy?.restart_policy;
  return policy ? (policy.condition ?? 'any') === 'any' : !service.restart?.startsWith('on-failure');
}

/** Whether the key has its effect after all. Services always reach each other on every port and by their own names. */
function worksAnyway(key: IgnoredKey, name: string, service: ComposeService): boolean {
  if (key === 'network_mode') return service.network_mode === 'none';
  return key === 'expose' || (key === 'container_name' && service.container_name === name);
}

function networkModeMessage(mode: unknown): string {
  const consequence = "ignored: the service is on the stack's networks and reaches other hosts through them";
  return ['host', 'bridge'].includes(String(mode))
    ? `${consequence}; use \`${shoal} compose up\`, or join an external network with name: ${mode}`
    : `${consequence}, so its traffic bypasses a VPN in the other container; tasks can't share a network stack, not even with \`${shoal} compose up\`, so run both programs in one container`;
}

function ignoredMessage(key: IgnoredKey, name: string, service: ComposeService): string {
  switch (key) {
    case 'container_name':
      return `ignored: other services reach this service as ${name}, not by its container name; add an alias under networks, or use \`${shoal} compose up\``;
    case 'links':
      return `ignored: links create no aliases and no start order; set aliases under networks and depends_on, or use \`${shoal} compose up\``;
    case 'network_mode':
      return networkModeMessage(service.network_mode);
    case 'build':
      return `ignored: a stack does not build; push the image first, or use \`${shoal} compose up --build\``;
    default:
      return 'ignored: not supported for services';
  }
}

function containerOf(scope: Scope, path: Path, service: ComposeService): ContainerSpec {
  const at = (...more: (string | number)[]) => [...path, ...more];
  const files = (kind: 'secrets' | 'configs') => filesOf(scope, path, service, kind);
  const added = capabilitiesOf(service.cap_add);
  return present<ContainerSpec>({
    Image: service.image ?? '',
    Labels: scope.labels(service.labels),
    Command: wordsOf(scope, at('entrypoint'), service.entrypoint),
    Args: wordsOf(scope, at('command'), service.command),
    Hostname: service.hostname,
    Env: some(environmentOf(scope, path, service)),
    Dir: service.working_dir,
    User: service.user,
    TTY: service.tty,
    OpenStdin: service.stdin_open,
    ReadOnly: service.read_only,
    Mounts: some(mountsOf(scope, path, service)),
    StopSignal: service.stop_signal,
    StopGracePeriod: scope.given(at('stop_grace_period'), service.stop_grace_period, parseDuration),
    Healthcheck: healthOf(scope, at('healthcheck'), service.healthcheck),
    Hosts: some(hostsOf(scope, path, service)),
    DNSConfig:
      service.dns || service.dns_search
        ? present({ Nameservers: some(service.dns), Search: some(service.dns_search) })
        : undefined,
    Secrets: some(files('secrets').map(({ File, name }) => ({ File, SecretID: asId(''), SecretName: name }))),
    Configs: some(files('configs').map(({ File, name }) => ({ File, ConfigID: asId(''), ConfigName: name }))),
    Isolation: service.isolation,
    Init: service.init,
    Sysctls: service.sysctls,
    CapabilityAdd: some(added),
    // An added capability is never dropped.
    CapabilityDrop: some(capabilitiesOf(service.cap_drop).filter((name) => !added.includes(name))),
    Ulimits: some(ulimitsOf(service)),
    OomScoreAdj: service.oom_score_adj,
  });
}

/** Returns a sorted list without duplicates. ALL replaces all other capabilities. */
function capabilitiesOf(names: readonly string[] = []): string[] {
  const upper = names.map((name) => name.trim().toUpperCase());
  if (upper.includes('ALL')) return ['ALL'];
  return [...new Set(upper.map((name) => (name.startsWith('CAP_') ? name : `CAP_${name}`)))].sort();
}

function wordsOf(scope: Scope, path: Path, command: ComposeService['command']): string[] | undefined {
  if (command === undefined || command === null) return undefined;
  return some(typeof command === 'string' ? scope.attempt(path, () => splitWords(command)) : command);
}

// ---------------------------------------------------------------- environment, hosts

/** Returns sorted `NAME=value` entries. `environment` overrides env files, and later env files override earlier files. */
function environmentOf(scope: Scope, path: Path, service: ComposeService): string[] {
  const values = new Map<string, string | null>();
  service.env_file?.forEach((entry, index) => {
    const { path: name, required } = typeof entry === 'string' ? { path: entry, required: true } : entry;
    const at = [...path, 'env_file', index];
    if (required === false && !scope.has(name)) return;
    const content = scope.read(at, name);
    if (!content) return;
    const read = () => readEnvFile(name, content, (message) => scope.warn(at, message));
    for (const [key, value] of scope.attempt(at, read) ?? []) {
      const known = value ?? variableIn(scope.client.environment, key);
      if (known !== undefined) values.set(key, known);
    }
  });
  for (const [key, value] of Object.entries(service.environment ?? {})) {
    values.set(key, value === null ? null : String(value));
  }
  return [...values]
    .sort(([a], [b]) => (a < b ? -1 : a > b ? 1 : 0))
    .map(([key, value]) => {
      const known = value ?? variableIn(scope.client.environment, key);
      return known === undefined ? key : `${key}=${known}`;
    });
}

/** Converts compose's `name:IP` to Docker's `IP name`. */
function hostsOf(scope: Scope, path: Path, service: ComposeService): string[] {
  const hosts = service.extra_hosts ?? [];
  const entry = (name: string, address: string) => `${address.replace(/^\[(.+)\]$/, '$1')} ${name}`;
  if (!Array.isArray(hosts)) {
    const byName = Object.entries(hosts).sort(([a], [b]) => (`${a}:` < `${b}:` ? -1 : 1));
    return byName.map(([name, address]) => entry(name, address));
  }
  return hosts.map((host, index) => {
    const [, name, address] = /^([^:=]+)[:=](.+)$/.exec(host) ?? [];
    if (name === undefined)
      scope.error([...path, 'extra_hosts', index], `write name:address, not ${JSON.stringify(host)}`);
    return entry(name ?? '', address ?? '');
  });
}

function ulimitsOf(service: ComposeService): ContainerSpec['Ulimits'] & object {
  return Object.entries(service.ulimits ?? {})
    .map(([Name, limit]) =>
      typeof limit === 'object'
        ? { Name, Hard: limit.hard, Soft: limit.soft }
        : { Name, Hard: limit, Soft: limit },
    )
    .sort((a, b) => (a.Name < b.Name ? -1 : 1));
}

// ---------------------------------------------------------------- health

function healthOf(scope: Scope, path: Path, health: ComposeService['healthcheck']): HealthConfig | undefined {
  if (!health) return undefined;
  if (health.disable) {
    if (health.test) scope.error(path, 'test and disable cannot be set at the same time');
    return { Test: ['NONE'] };
  }
  const duration = (field: 'interval' | 'timeout' | 'start_period' | 'start_interval') =>
    scope.given([...path, field], health[field], parseDuration);
  const Test = typeof health.test === 'string' ? ['CMD-SHELL', health.test] : some(health.test);
  if (Test && !['NONE', 'CMD', 'CMD-SHELL'].includes(Test[0]!)) {
    scope.warn([...path, 'test'], 'never runs: a list must begin with NONE, CMD or CMD-SHELL');
  }
  return present<HealthConfig>({
    Test,
    Interval: duration('interval'),
    Timeout: duration('timeout'),
    StartPeriod: duration('start_period'),
    StartInterval: duration('start_interval'),
    Retries: health.retries,
  });
}

// ---------------------------------------------------------------- networks, secrets, configs

function networksOf(scope: Scope, key: string, service: ComposeService): NetworkAttachmentConfig[] {
  const joined = Object.entries(service.networks ?? {});
  if (service.network_mode === 'none') {
    if (joined.length > 0 || service.ports?.length)
      scope.error(
        ['services', key, 'network_mode'],
        "with none, a service can't have networks or ports: remove those, or this key",
      );
    return [{ Target: 'none' }];
  }
  const entries = joined.length > 0 ? joined : ([['default', {}]] as [string, (typeof joined)[number][1]][]);
  const attachments = entries.map(([name, config]) => {
    const path = ['services', key, 'networks', name];
    const network = scope.file.networks?.[name];
    if (!network && name !== 'default') {
      scope.error(path, `undefined network ${JSON.stringify(name)}: define it under the top-level networks`);
    }
    for (const field of ['ipv4_address', 'ipv6_address'] as const) {
      if (config[field] !== undefined) {
        scope.warn(
          [...path, field],
          'ignored: tasks have no fixed address, because they may move; use the name of the service',
        );
      }
    }
    const target = scope.nameOf(name, network);
    const aliases = [...(config.aliases ?? []), ...(engineNetworks.has(target) ? [] : [key])];
    return present<NetworkAttachmentConfig>({
      Target: target,
      Aliases: some([...new Set(aliases)]),
      DriverOpts: config.driver_opts,
    });
  });
  return attachments.sort((a, b) => (a.Target < b.Target ? -1 : a.Target > b.Target ? 1 : 0));
}

interface FileUse {
  readonly name: string;
  readonly File: FileTarget;
}

const readableByAll = 0o444;

/** The secrets or configs that a service's containers get as files, sorted by name. */
function filesOf(scope: Scope, path: Path, service: ComposeService, kind: 'secrets' | 'configs'): FileUse[] {
  const uses = (service[kind] ?? []).map((entry, index): FileUse => {
    const use = typeof entry === 'string' ? { source: entry } : entry;
    const object = scope.file[kind]?.[use.source];
    if (!object) {
      scope.error(
        [...path, kind, index],
        `undefined ${kind.slice(0, -1)} ${JSON.stringify(use.source)}: define it under the top-level ${kind}`,
      );
    }
    return {
      name: scope.nameOf(use.source, object),
      File: {
        Name: use.target || use.source,
        UID: use.uid || '0',
        GID: use.gid || '0',
        Mode: use.mode ?? readableByAll,
      },
    };
  });
  return uses.sort((a, b) => (a.name < b.name ? -1 : a.name > b.name ? 1 : 0));
}

// ---------------------------------------------------------------- mounts

function mountsOf(scope: Scope, path: Path, service: ComposeService): Mount[] {
  const volumes = (service.volumes ?? []).map((entry, index) => {
    const at = [...path, 'volumes', index];
    const mount: ComposeMount | undefined =
      typeof entry === 'string' ? scope.attempt(at, () => parseShortMount(entry)) : entry;
    if (mount?.ignored) scope.warn(at, ignoredOptions(mount.ignored));
    return mount && mountOf(scope, at, mount);
  });
  const temporary = (service.tmpfs ?? []).map((entry, index) => {
    const at = [...path, 'tmpfs', index];
    const read = scope.attempt(at, () => parseTmpfs(entry));
    if (read && read.ignored.length > 0) scope.warn(at, ignoredOptions(read.ignored));
    return read?.mount;
  });
  return [...volumes, ...temporary].filter((mount) => mount !== undefined);
}

function ignoredOptions(options: readonly string[]): string {
  const isLabel = options.every((option) => option.toLowerCase() === 'z');
  const instead = isLabel
    ? ': no SELinux label is applied; set the label on the host (chcon -Rt container_file_t)'
    : '';
  return `ignored: the ${nounWithNames('option', options)}${instead}`;
}

function mountOf(scope: Scope, path: Path, mount: ComposeMount): Mount {
  if (mount.bind?.selinux) scope.warn([...path, 'bind', 'selinux'], ignoredOptions([mount.bind.selinux]));
  const common = { Target: mount.target, ReadOnly: mount.read_only, Consistency: mount.consistency };
  const misplaced = (['bind', 'volume', 'tmpfs'] as const).find((part) => part !== mount.type && mount[part]);
  if (misplaced) scope.error([...path, misplaced], `cannot be used with a mount of type ${mount.type}`);
  switch (mount.type) {
    case 'bind':
      return present<Mount>({
        Type: 'bind',
        Source: bindSource(scope, path, mount),
        ...common,
        BindOptions:
          mount.bind &&
          present({
            Propagation: mount.bind.propagation,
            CreateMountpoint: mount.bind.create_host_path,
            NonRecursive: mount.bind.recursive === 'disabled' || undefined,
            ReadOnlyNonRecursive: mount.bind.recursive === 'writable' || undefined,
            ReadOnlyForceRecursive: mount.bind.recursive === 'readonly' || undefined,
          }),
      });
    case 'tmpfs':
      if (mount.source) scope.error(path, 'a mount of type tmpfs has no source');
      return present<Mount>({
        Type: 'tmpfs',
        ...common,
        TmpfsOptions: mount.tmpfs && present({ SizeBytes: mount.tmpfs.size, Mode: mount.tmpfs.mode }),
      });
    case 'volume': {
      const [Source, options] = volumeOf(scope, path, mount);
      const VolumeOptions = Object.keys(options).length > 0 ? options : undefined;
      return present<Mount>({ Type: 'volume', ...common, Source, VolumeOptions });
    }
    default:
      scope.refuse(path, `mounts of type ${mount.type} are not supported by Shoal`);
      return present<Mount>({ Type: mount.type, Source: mount.source, ...common });
  }
}

function bindSource(scope: Scope, path: Path, mount: ComposeMount): string {
  if (!mount.source) {
    scope.error(path, 'a mount of type bind needs a source');
    return '';
  }
  const source = scope.client.resolve(mount.source);
  if (!source.startsWith('/') && !scope.client.isEdit) {
    scope.error(
      path,
      `the source ${mount.source} must be an absolute path: the directory of the compose file is unknown here`,
    );
  }
  return source;
}

type VolumeOptions = NonNullable<Mount['VolumeOptions']>;

function volumeOf(scope: Scope, path: Path, mount: ComposeMount): [name: string | undefined, VolumeOptions] {
  const { source } = mount;
  const own = present<VolumeOptions>({ NoCopy: mount.volume?.nocopy, Subpath: mount.volume?.subpath });
  if (!source) return [undefined, own];
  const volume = scope.file.volumes?.[source];
  if (!volume) {
    scope.error(path, `undefined volume ${JSON.stringify(source)}: define it under the top-level volumes`);
    return [source, own];
  }
  const name = scope.nameOf(source, volume);
  if (volume.external?.is) {
    for (const field of ['driver', 'driver_opts', 'labels'] as const) {
      if (volume[field] !== undefined)
        scope.warn(['volumes', source, field], 'ignored: the volume is external, so it is used as it is');
    }
    return [name, own];
  }
  const { driver: Name = '', driver_opts: Options } = volume;
  const DriverConfig = Name || Options ? { Name, ...(Options && { Options }) } : undefined;
  return [name, present<VolumeOptions>({ ...own, Labels: scope.labels(volume.labels), DriverConfig })];
}
