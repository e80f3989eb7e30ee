/**
 * Converts a task to the engine request that creates its container. Pure. In: the task, the node, the task's engine networks, and its secret and config
 * files. Out: the request. The request sets the same fields as Docker's swarm mode, so `docker inspect` shows the same output for the container.
 */

import type { HealthConfig__Output } from '../../proto/generated/docker/swarmkit/v1/HealthConfig.ts';
import type { Mount__Output } from '../../proto/generated/docker/swarmkit/v1/Mount.ts';
import type { Privileges__Output } from '../../proto/generated/docker/swarmkit/v1/Privileges.ts';
import { engineImageName } from '../../proto/images/cluster-images.ts';
import { ipv4OnlyTest, privateTargets, withAddresses } from '../../proto/networks/port-addresses.ts';
import {
  nodeIdLabel,
  serviceIdLabel,
  taskIdLabel,
  taskNameLabel,
} from '../../proto/objects/container-labels.ts';
import type { PortConfig } from '../../proto/objects/objects.ts';
import { optionLabel } from '../../proto/options/service-options.ts';
import { parseTmpfsOptions } from '../../proto/options/tmpfs-options.ts';
import { nanosecondsOf } from '../../proto/rpc/wire-values.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { hostOf } from '../../proto/syntax/ip-address.ts';
import { expand, type TemplateValues } from '../../proto/syntax/template.ts';
import { taskVolumesLabel } from '../../proto/volumes/task-volumes.ts';
import type { WireTask } from '../message-conversion.ts';
import {
  endpointSettingsOf,
  interfaceOptions,
  privilegesOfTask,
  settingsOfTask,
  withHostSettings,
} from './applied-settings.ts';
import type { ContainerRequest } from './engine.ts';

/** Docker's default time between the stop signal and SIGKILL. */
const defaultStopGraceMs = 10_000;

/** Engines reject a memory limit or reservation below this. */
const minMemoryBytes = 6 * 2 ** 20;

export interface NodeForTasks {
  readonly id: string;
  readonly hostname: string;
  readonly architecture: string;
  readonly os: string;
  /** Whether a proxy serves published ports. If so, ingress-mode TCP ports are bound to host ports that the engine chooses. */
  readonly hasProxy?: boolean;
}

/** An engine network that the task's container joins. */
export interface AttachedNetwork {
  readonly name: string;
  /** Addresses in CIDR form, as the managers allocated them. */
  readonly addresses: readonly string[];
  readonly aliases: readonly string[];
  readonly driverOptions: Readonly<Record<string, string>>;
  /** DNS servers for the network's names. Empty when the engine's embedded DNS server resolves them. */
  readonly nameservers: readonly string[];
  /** Whether the network must have the default route. Engines before 28 ignore this. */
  readonly isGateway?: true;
}

/** A resolv.conf that the agent mounts into a container. The engine gets `engineOptions` instead of the DNS options in that file. */
export interface OwnResolvConf {
  readonly target: string;
  readonly text: string;
  readonly engineOptions: readonly string[];
}

/** A container's network setup: either cluster networks, or one of the engine's own network modes. */
export type Attachment =
  | {
      readonly kind: 'networks';
      readonly networks: readonly AttachedNetwork[];
      readonly resolvConf?: OwnResolvConf;
      /** DNS servers to use in place of the service's own. */
      readonly upstreams?: readonly string[];
    }
  | { readonly kind: 'mode'; readonly mode: string };

/** A host file that is mounted into the container, read-only by default. */
export interface FileMount {
  readonly source: string;
  readonly target: string;
  readonly isWritable?: boolean;
}

type ContainerWire = NonNullable<NonNullable<WireTask['spec']>['container']>;

/** Returns the task's container spec. Throws `not-supported` when the task has none. */
export function containerOf(task: WireTask): ContainerWire {
  const container = task.spec?.container;
  if (container !== undefined) return container;
  throw new ShoalError('not-supported', `task ${task.id ?? ''}: this node runs containers only`);
}

/** Whether the task has its own mount, config or secret at `path`. */
export function hasOwnFileAt(task: WireTask, path: string): boolean {
  const { mounts = [], configs = [], secrets = [] } = task.spec?.container ?? {};
  const targets = [
    ...mounts.map(({ target }) => target),
    ...[...configs, ...secrets].map(({ file }) => file?.name),
  ];
  return targets.some((target) => `/${target}`.replace(/\/+/g, '/') === path);
}

/** Returns the task's name: `web.1.<task id>`, or `web.<node id>.<task id>` for a global service, which has no slots. */
export function taskName(task: WireTask): string {
  if (task.annotations?.name) return task.annotations.name;
  const slot = Number(task.slot ?? 0) > 0 ? task.slot : task.node_id;
  return `${task.service_annotations?.name || (task.service_id ?? '')}.${slot ?? ''}.${task.id ?? ''}`;
}

/** Returns the time in milliseconds between the stop signal and SIGKILL. */
export function stopGraceMs(task: WireTask): number {
  const nanoseconds = nanosecondsOf(task.spec?.container?.stop_grace_period);
  return nanoseconds === undefined ? defaultStopGraceMs : nanoseconds / 1e6;
}

/** The values that templates of this task can use. */
export function templateValues(task: WireTask, node: NodeForTasks): TemplateValues {
  return {
    Service: {
      ID: task.service_id ?? '',
      Name: task.service_annotations?.name ?? '',
      Labels: task.service_annotations?.labels ?? {},
    },
    Node: {
      ID: node.id,
      Hostname: node.hostname,
      Platform: { Architecture: node.architecture, OS: node.os },
    },
    Task: {
      ID: task.id ?? '',
      Name: taskName(task),
      Slot: Number(task.slot ?? 0) > 0 ? String(task.slot) : node.id,
    },
  };
}

/** Returns the labels of a task's container: the labels from its spec, and the labels that Docker's tools search for. */
export function containerLabels(task: WireTask, node: NodeForTasks): Record<string, string> {
  const { [taskVolumesLabel]: _, ...annotations } = task.annotations?.labels ?? {};
  return {
    ...containerOf(task).labels,
    ...annotations,
    'com.docker.swarm.task': '',
    [taskIdLabel]: task.id ?? '',
    [taskNameLabel]: taskName(task),
    [nodeIdLabel]: node.id,
    [serviceIdLabel]: task.service_id ?? '',
    'com.docker.swarm.service.name': task.service_annotations?.name ?? '',
  };
}

/** The named volumes that a task mounts. Throws `invalid-argument` for an invalid template. */
export function namedVolumes(task: WireTask, node: NodeForTasks) {
  return (containerOf(task).mounts ?? [])
    .filter(({ type, source }) => type === 'VOLUME' && source)
    .map(({ source = '', readonly, volume_options }) => ({
      name: expand(source, templateValues(task, node)),
      isWritable: readonly !== true,
      labels: volume_options?.labels ?? {},
      driver: volume_options?.driver_config?.name,
      options: volume_options?.driver_config?.options ?? {},
    }));
}

/**
 * The engine's request for `task`. Throws `invalid-argument` for an invalid template and `not-supported` for
 * options that Linux engines don't support.
 */
export function containerRequest(
  task: WireTask,
  node: NodeForTasks,
  attachment: Attachment,
  files: readonly FileMount[],
): ContainerRequest {
  const spec = containerOf(task);
  const values = templateValues(task, node);
  const filled = (text: string): string => expand(text, values);
  const ports = task.endpoint?.ports ?? [];
  const { Domainname } = settingsOfTask(task);
  const config: Record<string, unknown> = {
    User: spec.user ?? '',
    Env: [...(spec.env ?? []).map(filled), ...genericResourceEnv(task)],
    WorkingDir: spec.dir ?? '',
    Tty: spec.tty === true,
    OpenStdin: spec.open_stdin === true,
    // The program of a one-off container must see the end of its client's input.
    ...(optionLabel('oneOff') in (task.service_annotations?.labels ?? {}) && { StdinOnce: true }),
    ExposedPorts: Object.fromEntries(ports.map((port) => [portKey(port), {}])),
    StopTimeout: Math.ceil(stopGraceMs(task) / 1000),
    ...(spec.command?.length ? { Entrypoint: spec.command } : {}),
    ...(spec.args?.length ? { Cmd: spec.args } : {}),
    ...(spec.hostname ? { Hostname: filled(spec.hostname) } : {}),
    ...(Domainname && { Domainname }),
    ...(spec.stop_signal ? { StopSignal: spec.stop_signal } : {}),
    ...(spec.healthcheck === undefined ? {} : { Healthcheck: healthcheck(spec.healthcheck) }),
    HostConfig: withHostSettings(task, hostConfig(task, node, attachment, filled, files)),
    NetworkingConfig: { EndpointsConfig: endpoints(task, attachment) },
  };
  return {
    name: taskName(task),
    labels: containerLabels(task, node),
    image: engineImageName(spec.image ?? ''),
    config,
  };
}

function hostConfig(
  task: WireTask,
  node: NodeForTasks,
  attachment: Attachment,
  filled: (text: string) => string,
  files: readonly FileMount[],
): Record<string, unknown> {
  const spec = containerOf(task);
  const logDriver = task.spec?.log_driver ?? task.log_driver;
  const mode = attachment.kind === 'mode' ? attachment.mode : attachment.networks[0]?.name;
  const resolvConf = attachment.kind === 'mode' ? undefined : attachment.resolvConf;
  return {
    ...resources(task),
    RestartPolicy: { Name: 'no' },
    AutoRemove: false,
    ...(mode === undefined ? {} : { NetworkMode: mode }),
    PortBindings: portBindings(task, node),
    Mounts: [
      ...(spec.mounts ?? []).map((mount) => mountOf(mount, filled)),
      ...files.map(({ source, target, isWritable }) => ({
        Type: 'bind',
        Source: source,
        Target: target,
        ReadOnly: !isWritable,
        // Avoid a recursive read-only mount (the default since Engine 25), which would inherit the noexec flag of /run on Debian.
        BindOptions: { ReadOnlyNonRecursive: !isWritable },
      })),
    ],
    ReadonlyRootfs: spec.read_only === true,
    GroupAdd: spec.groups ?? [],
    Dns: nameservers(attachment, spec.dns_config?.nameservers ?? []),
    DnsSearch: spec.dns_config?.search ?? [],
    DnsOptions: resolvConf?.engineOptions ?? spec.dns_config?.options ?? [],
    ExtraHosts: (spec.hosts ?? []).flatMap(extraHosts),
    CapAdd: spec.capability_add ?? [],
    CapDrop: spec.capability_drop ?? [],
    Sysctls: spec.sysctls ?? {},
    Ulimits: (spec.ulimits ?? []).map(({ name, soft, hard }) => ({
      Name: name ?? '',
      Soft: Number(soft ?? 0),
      Hard: Number(hard ?? 0),
    })),
    ...privilegedConfig(task, securityOptions(spec.privileges)),
    ...(spec.init === undefined ? {} : { Init: spec.init.value === true }),
    ...(spec.oom_score_adj === undefined ? {} : { OomScoreAdj: Number(spec.oom_score_adj) }),
    // Options without a driver apply to the engine's default driver.
    ...(logDriver?.name || Object.keys(logDriver?.options ?? {}).length > 0
      ? { LogConfig: { Type: logDriver?.name ?? '', Config: logDriver?.options ?? {} } }
      : {}),
  };
}

function resources(task: WireTask): Record<string, unknown> {
  const { limits, reservations, swap_bytes, memory_swappiness } = task.spec?.resources ?? {};
  const memoryBytes = Number(limits?.memory_bytes ?? 0);
  const reservedBytes = Number(reservations?.memory_bytes ?? 0);
  const fits = reservedBytes >= minMemoryBytes && (memoryBytes === 0 || reservedBytes <= memoryBytes);
  const pids = Number(containerOf(task).pidsLimit ?? 0);
  const swapBytes = Number(swap_bytes?.value ?? 0);
  const swappiness = Number(memory_swappiness?.value ?? -1);
  return {
    ...(Number(limits?.nano_cpus ?? 0) > 0 ? { NanoCpus: Number(limits?.nano_cpus) } : {}),
    ...(memoryBytes > 0 ? { Memory: memoryBytes } : {}),
    ...(fits ? { MemoryReservation: reservedBytes } : {}),
    ...(swap_bytes !== undefined && memoryBytes > 0
      ? { MemorySwap: swapBytes < 0 ? -1 : memoryBytes + swapBytes }
      : {}),
    // -1 selects the engine's default swappiness, so the field is omitted.
    ...(swappiness < 0 ? {} : { MemorySwappiness: swappiness }),
    ...(pids > 0 ? { PidsLimit: pids } : {}),
  };
}

/** Returns the environment variables that tell a task its generic resources, as Docker sets them. */
function genericResourceEnv({ assigned_generic_resources: assigned = [] }: WireTask): string[] {
  const byKind = new Map<string, string[]>();
  for (const { named_resource_spec: named, discrete_resource_spec: discrete } of assigned) {
    const kind = named?.kind ?? discrete?.kind;
    const value = named?.value ?? discrete?.value;
    if (kind !== undefined && value !== undefined) byKind.getOrInsert(kind, []).push(String(value));
  }
  return [...byKind].map(([kind, values]) => `DOCKER_RESOURCE_${kind.toUpperCase()}=${values.join(',')}`);
}

type WirePort = NonNullable<NonNullable<WireTask['endpoint']>['ports']>[number];

function portKey(port: WirePort): string {
  return `${port.target_port ?? 0}/${(port.protocol ?? 'TCP').toLowerCase()}`;
}

/** Binds the host-mode ports. Ingress-mode ports are bound only when the node has a proxy instead of the routing mesh. */
function portBindings(task: WireTask, { hasProxy }: NodeForTasks) {
  const spec = {
    Labels: task.service_annotations?.labels,
    EndpointSpec: { Ports: task.endpoint?.spec?.ports?.map(portConfigOf) ?? [] },
  };
  const ports = withAddresses(spec, task.endpoint?.ports?.map(portConfigOf) ?? []);
  const onLoopback = privateTargets(ports);
  const bindings: Record<string, { HostIp: string; HostPort: string }[]> = {};
  const isIpv4Only = ipv4OnlyTest(spec);
  for (const port of ports) {
    const {
      Protocol,
      TargetPort,
      PublishedPort,
      PublishMode,
      HostIP = isIpv4Only(port) ? '0.0.0.0' : '',
    } = port;
    if (PublishMode !== 'host' && !(hasProxy && Protocol === 'tcp')) continue;
    const key = `${TargetPort}/${Protocol}`;
    bindings[key] ??= [];
    bindings[key].push(
      PublishMode === 'host'
        ? { HostIp: HostIP, HostPort: PublishedPort ? String(PublishedPort) : '' }
        : { HostIp: onLoopback.has(TargetPort) ? '127.0.0.1' : '', HostPort: '' },
    );
  }
  return bindings;
}

function portConfigOf(port: WirePort): PortConfig {
  return {
    Protocol: (port.protocol ?? 'TCP').toLowerCase() as NonNullable<PortConfig['Protocol']>,
    TargetPort: port.target_port ?? 0,
    PublishedPort: port.published_port ?? 0,
    PublishMode: port.publish_mode === 'HOST' ? 'host' : 'ingress',
  };
}

/**
 * Returns the container's DNS servers. The engine queries at most three servers, in order. The node's DNS server comes first, because no other server
 * knows the service names. It answers for all of the task's networks on each of its addresses.
 */
function nameservers(attachment: Attachment, own: readonly string[]): readonly string[] {
  return attachment.kind === 'mode'
    ? own
    : [
        ...attachment.networks.flatMap((one) => one.nameservers).slice(0, 1),
        ...(attachment.upstreams ?? own),
      ];
}

function endpoints(task: WireTask, attachment: Attachment): Record<string, unknown> {
  if (attachment.kind === 'mode') return {};
  const hasGateway = attachment.networks.some(({ isGateway }) => isGateway);
  return Object.fromEntries(
    attachment.networks.map(({ name, addresses, aliases, driverOptions, isGateway }) => {
      const bare = addresses.map(hostOf);
      const v4 = bare.find((address) => !address.includes(':'));
      const v6 = bare.find((address) => address.includes(':'));
      const settings = endpointSettingsOf(task, addresses[0]);
      const { MacAddress, LinkLocalIPs } = settings;
      const GwPriority = hasGateway ? isGateway && 1 : settings.GwPriority;
      const ipam = {
        ...(v4 === undefined ? {} : { IPv4Address: v4 }),
        ...(v6 === undefined ? {} : { IPv6Address: v6 }),
        ...(LinkLocalIPs && { LinkLocalIPs }),
      };
      return [
        name,
        {
          IPAMConfig: ipam,
          Aliases: [...aliases],
          DriverOpts: { ...driverOptions, ...interfaceOptions(settings) },
          ...(MacAddress && { MacAddress }),
          ...(GwPriority && { GwPriority }),
        },
      ];
    }),
  );
}

function mountOf(mount: Mount__Output, filled: (text: string) => string): Record<string, unknown> {
  const type = mount.type ?? 'BIND';
  if (type === 'CLUSTER' || type === 'NPIPE') {
    throw new ShoalError(
      'not-supported',
      `mount ${mount.target ?? ''}: mounts of type ${type.toLowerCase()} are not supported; use bind, volume or tmpfs`,
    );
  }
  const { bind_options: bind, volume_options: volume, tmpfs_options: tmpfs } = mount;
  const tmpfsOptions = parseTmpfsOptions(tmpfs?.options);
  const request: Record<string, unknown> = {
    Type: type.toLowerCase(),
    Source: filled(mount.source ?? ''),
    Target: filled(mount.target ?? ''),
    ReadOnly: mount.readonly === true,
  };
  if (type === 'BIND' && bind) {
    request.BindOptions = {
      Propagation: (bind.propagation ?? 'RPRIVATE').toLowerCase(),
      NonRecursive: bind.nonrecursive === true,
      CreateMountpoint: bind.createmountpoint === true,
      ...(bind.readonlynonrecursive ? { ReadOnlyNonRecursive: true } : {}),
      ...(bind.readonlyforcerecursive ? { ReadOnlyForceRecursive: true } : {}),
    };
  } else if (type === 'VOLUME' && volume) {
    const { name, options = {} } = volume.driver_config ?? {};
    const Options = Object.fromEntries(Object.entries(options).map(([key, value]) => [key, filled(value)]));
    const hasDriver = name || Object.keys(Options).length > 0;
    request.VolumeOptions = {
      NoCopy: volume.nocopy === true,
      Labels: volume.labels ?? {},
      ...(volume.subpath ? { Subpath: volume.subpath } : {}),
      ...(hasDriver ? { DriverConfig: { Name: name || 'local', Options } } : {}),
    };
  } else if (type === 'TMPFS' && tmpfs) {
    request.TmpfsOptions = {
      SizeBytes: Number(tmpfs.size_bytes ?? 0),
      Mode: tmpfs.mode ?? 0,
      ...(tmpfsOptions.length > 0 ? { Options: tmpfsOptions } : {}),
    };
  }
  return request;
}

function healthcheck(check: HealthConfig__Output): Record<string, unknown> {
  return {
    Test: check.test ?? [],
    Interval: nanosecondsOf(check.interval) ?? 0,
    Timeout: nanosecondsOf(check.timeout) ?? 0,
    Retries: check.retries ?? 0,
    StartPeriod: nanosecondsOf(check.start_period) ?? 0,
    ...(check.start_interval === undefined ? {} : { StartInterval: nanosecondsOf(check.start_interval) }),
  };
}

/** Converts an /etc/hosts line such as "10.0.0.1 a b" to the engine's format: "a:10.0.0.1", "b:10.0.0.1". */
function extraHosts(line: string): string[] {
  const [address, ...names] = line.trim().split(/\s+/);
  return names.map((name) => `${name}:${address ?? ''}`);
}

function securityOptions(privileges: Privileges__Output = {}): string[] {
  const options: string[] = [];
  const { selinux_context: selinux, seccomp, apparmor } = privileges;
  if (selinux?.disable === true) options.push('label=disable');
  for (const part of ['user', 'role', 'type', 'level'] as const) {
    if (selinux?.[part]) options.push(`label=${part}:${selinux[part]}`);
  }
  if (seccomp?.mode === 'UNCONFINED') options.push('seccomp=unconfined');
  if (seccomp?.mode === 'CUSTOM') {
    options.push(`seccomp=${new TextDecoder().decode(seccomp.profile ?? new Uint8Array())}`);
  }
  if (apparmor?.mode === 'DISABLED') options.push('apparmor=unconfined');
  if (privileges.no_new_privileges === true) options.push('no-new-privileges=true');
  return options;
}

/** Engines don't know this security option. Their clients translate it. */
const unmaskedPaths = 'systempaths=unconfined';

/** Converts a task's host privileges to HostConfig. `securityOpt` has the task's other security options. */
export function privilegedConfig(task: WireTask, securityOpt: readonly string[]): Record<string, unknown> {
  const privileges = privilegesOfTask(task);
  const { privileged, devices, ipc, pid, shmBytes, gpu, gpus, cdiDevices, runtime } = privileges;
  const requests = [
    gpu === undefined ? gpus : { ...gpuRequest(task, gpu), ...gpus },
    cdiDevices && { Driver: 'cdi', DeviceIDs: cdiDevices },
  ].filter((request) => request !== undefined);
  const options = [...securityOpt, ...(privileges.securityOpt ?? [])];
  return {
    SecurityOpt: options.filter((option) => option !== unmaskedPaths),
    ...(options.includes(unmaskedPaths) && { MaskedPaths: [], ReadonlyPaths: [] }),
    ...(privileged && { Privileged: true }),
    ...(devices && {
      Devices: devices.map(({ host, container, permissions }) => ({
        PathOnHost: host,
        PathInContainer: container,
        CgroupPermissions: permissions,
      })),
    }),
    ...(ipc && { IpcMode: ipc }),
    ...(pid && { PidMode: pid }),
    ...(shmBytes !== undefined && { ShmSize: shmBytes }),
    ...(requests.length > 0 && { DeviceRequests: requests }),
    ...(runtime && { Runtime: runtime }),
  };
}

/** Returns the device request for the task's assigned GPUs. Named GPUs are requested by name, and others by count. */
function gpuRequest(task: WireTask, kind: string): Record<string, unknown> {
  const assigned = task.assigned_generic_resources ?? [];
  const ids = assigned.flatMap(({ named_resource_spec: named }) =>
    named?.kind === kind && named.value ? [named.value] : [],
  );
  const count = assigned.reduce(
    (sum, { discrete_resource_spec: one }) => sum + (one?.kind === kind ? Number(one.value ?? 0) : 0),
    0,
  );
  return { Capabilities: [['gpu']], ...(ids.length > 0 ? { DeviceIDs: ids } : { Count: count }) };
}
