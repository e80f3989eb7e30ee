/**
 * Converts between the store's objects and the worker protocol's messages. Pure.
 *
 * Messages have the form in which a receiver decodes them (64-bit integers and enumerations as strings, bytes as
 * Buffer), so that a simulated agent can use them without a transport.
 */
import type { Config__Output as WireConfig } from '../../proto/generated/docker/swarmkit/v1/Config.ts';
import type { EncryptionKey__Output as WireKey } from '../../proto/generated/docker/swarmkit/v1/EncryptionKey.ts';
import type { Endpoint__Output as WireEndpoint } from '../../proto/generated/docker/swarmkit/v1/Endpoint.ts';
import type { GenericResource__Output as WireGenericResource } from '../../proto/generated/docker/swarmkit/v1/GenericResource.ts';
import type { Meta__Output as WireMeta } from '../../proto/generated/docker/swarmkit/v1/Meta.ts';
import type { Network__Output as WireNetwork } from '../../proto/generated/docker/swarmkit/v1/Network.ts';
import type { NetworkAttachment__Output as WireAttachment } from '../../proto/generated/docker/swarmkit/v1/NetworkAttachment.ts';
import type { Node__Output as WireNode } from '../../proto/generated/docker/swarmkit/v1/Node.ts';
import type { NodeDescription__Output as WireNodeDescription } from '../../proto/generated/docker/swarmkit/v1/NodeDescription.ts';
import type { PortConfig__Output as WirePort } from '../../proto/generated/docker/swarmkit/v1/PortConfig.ts';
import type { Secret__Output as WireSecret } from '../../proto/generated/docker/swarmkit/v1/Secret.ts';
import type { Task__Output as WireTask } from '../../proto/generated/docker/swarmkit/v1/Task.ts';
import type { TaskSpec__Output as WireTaskSpec } from '../../proto/generated/docker/swarmkit/v1/TaskSpec.ts';
import type { TaskStatus__Output as WireTaskStatus } from '../../proto/generated/docker/swarmkit/v1/TaskStatus.ts';
import type { WeightedPeer__Output as WirePeer } from '../../proto/generated/docker/swarmkit/v1/WeightedPeer.ts';
import type { Timestamp__Output as WireTimestamp } from '../../proto/generated/google/protobuf/Timestamp.ts';
import { engineIdLabel } from '../../proto/objects/node-labels.ts';
import type {
  Cluster,
  ClusterNode,
  Config,
  GenericResource,
  Labels,
  Network,
  NetworkAttachment,
  NodeDescription,
  NodeRole,
  PortConfig,
  Secret,
  Service,
  ServiceRevision,
  Task,
  TaskSpec,
  TaskStatus,
} from '../../proto/objects/objects.ts';
import { taskStateOfWire, wireTaskState } from '../../proto/objects/task-state.ts';
import { privilegesOf } from '../../proto/options/privilege-grants.ts';
import { privilegesLabel } from '../../proto/options/privileges.ts';
import { withCurrentCredentials } from '../model/services/pull-credentials.ts';
import { wireContainerSpec, wireDriver, wireDuration, wireInteger } from './container-spec.ts';

/** SwarmKit's weight for managers. Workers choose a manager by it. */
const managerWeight = '10';
/** The weight of followers when workers should try the leader first. */
const otherWeight = '1';

// ---------------------------------------------------------------- time

const firstSecond = Date.UTC(1000, 0, 1) / 1000;
const lastSecond = Date.UTC(9999, 11, 31, 23, 59, 59) / 1000;

/** Converts an RFC 3339 time, with nanoseconds; undefined when it is empty or invalid. */
export function wireTimestamp(time: string | undefined): WireTimestamp | undefined {
  if (!time) return undefined;
  const milliseconds = Date.parse(time);
  if (Number.isNaN(milliseconds)) return undefined;
  const fraction = /\.(\d{1,9})/.exec(time)?.[1] ?? '';
  return { seconds: String(Math.floor(milliseconds / 1000)), nanos: Number(fraction.padEnd(9, '0')) };
}

/**
 * Converts a protobuf time to RFC 3339 in UTC, with milliseconds, or nine digits when it is more precise. Undefined
 * for years outside of 1000 to 9999 and invalid nanoseconds.
 */
export function dockerTime(time: WireTimestamp): string | undefined {
  const nanos = time.nanos ?? 0;
  const seconds = Number(time.seconds ?? 0);
  if (!(seconds >= firstSecond && seconds <= lastSecond && nanos >= 0 && nanos < 1e9)) return undefined;
  const second = new Date(seconds * 1000).toISOString().slice(0, 19);
  const digits = String(nanos).padStart(9, '0');
  return `${second}.${digits.endsWith('000000') ? digits.slice(0, 3) : digits}Z`;
}

function wireMeta(object: { Version: { Index: number }; CreatedAt: string; UpdatedAt: string }): WireMeta {
  return {
    version: { index: String(object.Version.Index) },
    created_at: wireTimestamp(object.CreatedAt),
    updated_at: wireTimestamp(object.UpdatedAt),
  };
}

// ---------------------------------------------------------------- nodes

/** Whether the node's agent is Shoal's: it reports its engine's id in a label, and a stock engine does not. */
export function isShoalAgent(description: WireNodeDescription | undefined): boolean {
  return description?.engine?.labels?.[engineIdLabel] !== undefined;
}

/** Whether a stored node's agent is a stock Docker Engine. */
export function isStockEngine(node: ClusterNode): boolean {
  return node.Description.Engine.Labels[engineIdLabel] === undefined;
}

function wireRole(role: NodeRole): 'MANAGER' | 'WORKER' {
  return role === 'manager' ? 'MANAGER' : 'WORKER';
}

/**
 * The node as it is sent to its agent. A stock engine with the role manager would start SwarmKit's manager, which
 * can't join our Raft group, so its role is always worker.
 */
export function wireNode(node: ClusterNode, network: NetworkOf): WireNode {
  const stock = isStockEngine(node);
  const role = (wanted: NodeRole) => (stock ? 'WORKER' : wireRole(wanted));
  const certificate = node.Private.Certificate;
  return {
    id: node.ID,
    meta: wireMeta(node),
    spec: {
      annotations: { name: node.Spec.Name, labels: { ...node.Spec.Labels } },
      desired_role: role(node.Spec.Role),
      membership: 'ACCEPTED',
      availability: node.Spec.Availability.toUpperCase() as 'ACTIVE' | 'PAUSE' | 'DRAIN',
    },
    description: wireNodeDescription(node.Description),
    status: {
      state: node.Status.State.toUpperCase() as 'UNKNOWN' | 'DOWN' | 'READY' | 'DISCONNECTED',
      message: node.Status.Message,
      addr: node.Status.Addr,
    },
    role: role(node.Private.Role),
    certificate: {
      role: role(node.Private.Role),
      cn: node.ID,
      status: {
        state: (certificate?.State ?? 'issued').toUpperCase() as 'PENDING' | 'ISSUED' | 'ROTATE',
      },
    },
    attachments: (node.Attachments ?? []).flatMap((attachment) => wireAttachment(attachment, network)),
  };
}

/** The managers that a worker can connect to: members of the Raft group, with the address of their cluster port. */
export function wireManagers(nodes: readonly ClusterNode[]): WirePeer[] {
  return nodes
    .filter((node) => node.ManagerStatus?.Addr)
    .map((node) => ({ peer: { node_id: node.ID, addr: node.ManagerStatus!.Addr }, weight: managerWeight }));
}

/** A member of the Raft group; `address` is host:port. */
export interface ManagerPeer {
  readonly nodeId: string;
  readonly address: string;
}

/** The list of managers from a follower: the presumed leader first, then the others in case it has failed. */
export function wireLeader(leader: ManagerPeer, managers: readonly ManagerPeer[]): WirePeer[] {
  const others = managers.filter(({ nodeId }) => nodeId !== leader.nodeId);
  return [leader, ...others].map((one) => ({
    peer: { node_id: one.nodeId, addr: one.address },
    weight: one === leader ? managerWeight : otherWeight,
  }));
}

/** The keys of stock workers' overlay networks. */
export function wireNetworkKeys(cluster: Cluster): WireKey[] {
  return cluster.Private.NetworkKeys.map((key) => ({
    subsystem: key.Subsystem,
    algorithm: 'AES_128_GCM',
    key: Buffer.from(key.Key, 'base64'),
    lamport_time: String(key.LamportTime),
  }));
}

/** Converts a node's description. Missing fields become empty or zero. */
export function dockerDescription(description: WireNodeDescription | undefined): NodeDescription {
  const engine = description?.engine;
  const tls = description?.tls_info;
  const generic = (description?.resources?.generic ?? []).map(dockerGenericResource);
  return {
    Hostname: description?.hostname ?? '',
    Platform: {
      Architecture: description?.platform?.architecture ?? '',
      OS: description?.platform?.os ?? '',
    },
    Resources: {
      NanoCPUs: Number(description?.resources?.nano_cpus ?? 0),
      MemoryBytes: Number(description?.resources?.memory_bytes ?? 0),
      ...(generic.length > 0 && { GenericResources: generic }),
    },
    Engine: {
      EngineVersion: engine?.engine_version ?? '',
      Labels: { ...engine?.labels },
      Plugins: (engine?.plugins ?? []).map((plugin) => ({
        Type: plugin.type ?? '',
        Name: plugin.name ?? '',
      })),
    },
    TLSInfo: {
      TrustRoot: tls?.trust_root?.toString('utf8') ?? '',
      CertIssuerSubject: tls?.cert_issuer_subject?.toString('base64') ?? '',
      CertIssuerPublicKey: tls?.cert_issuer_public_key?.toString('base64') ?? '',
    },
  };
}

/** The inverse of dockerDescription. */
export function wireNodeDescription(description: NodeDescription): WireNodeDescription {
  return {
    hostname: description.Hostname,
    platform: { architecture: description.Platform.Architecture, os: description.Platform.OS },
    resources: {
      nano_cpus: String(description.Resources.NanoCPUs),
      memory_bytes: String(description.Resources.MemoryBytes),
      generic: (description.Resources.GenericResources ?? []).map(wireGenericResource),
    },
    engine: {
      engine_version: description.Engine.EngineVersion,
      labels: { ...description.Engine.Labels },
      plugins: description.Engine.Plugins.map((plugin) => ({ type: plugin.Type, name: plugin.Name })),
    },
    tls_info: {
      trust_root: Buffer.from(description.TLSInfo.TrustRoot),
      cert_issuer_subject: Buffer.from(description.TLSInfo.CertIssuerSubject, 'base64'),
      cert_issuer_public_key: Buffer.from(description.TLSInfo.CertIssuerPublicKey, 'base64'),
    },
  };
}

function dockerGenericResource(resource: WireGenericResource): GenericResource {
  const { named_resource_spec: named, discrete_resource_spec: discrete } = resource;
  if (named) return { NamedResourceSpec: { Kind: named.kind ?? '', Value: named.value ?? '' } };
  return { DiscreteResourceSpec: { Kind: discrete?.kind ?? '', Value: Number(discrete?.value ?? 0) } };
}

function wireGenericResource(resource: GenericResource): WireGenericResource {
  const { NamedResourceSpec: named, DiscreteResourceSpec: discrete } = resource;
  if (named) {
    return {
      named_resource_spec: { kind: named.Kind, value: named.Value },
      resource: 'named_resource_spec',
    };
  }
  return {
    discrete_resource_spec: { kind: discrete?.Kind, value: String(discrete?.Value ?? 0) },
    resource: 'discrete_resource_spec',
  };
}

// ---------------------------------------------------------------- tasks

/** The objects that a task's message consists of. The service is absent when it is being removed. */
export interface TaskParts {
  readonly task: Task;
  readonly revision: ServiceRevision;
  readonly service: Service | undefined;
  readonly cluster: Cluster | undefined;
  readonly network: NetworkOf;
}

/** The network of an attachment; undefined when it is gone. */
type NetworkOf = (id: Network['ID']) => Network | undefined;

/** The task as it is sent to its node, with its last stored status. */
export function wireTask(parts: TaskParts): WireTask {
  const { task, revision, service, cluster } = parts;
  const template = (service ? withCurrentCredentials(service, revision.Spec) : revision.Spec).TaskTemplate;
  const logDriver = wireDriver(template.LogDriver ?? cluster?.Spec.TaskDefaults.LogDriver);
  return {
    id: task.ID,
    meta: wireMeta(task),
    spec: wireTaskSpec(template),
    spec_version: { index: String(revision.Version.Index) },
    service_id: task.ServiceID,
    slot: wireInteger(task.Slot),
    node_id: task.NodeID,
    annotations: {
      name: `${revision.Spec.Name}.${task.Slot || task.NodeID || ''}.${task.ID}`,
      labels: { ...task.Labels, ...privilegesAsLabel(revision.Spec.Labels) },
    },
    service_annotations: { name: revision.Spec.Name, labels: { ...revision.Spec.Labels } },
    status: wireTaskStatus(task.Status),
    desired_state: wireTaskState(task.DesiredState),
    networks: [
      ...(template.Networks ?? []).flatMap(({ Target }) => wirePredefined(Target)),
      ...(task.NetworksAttachments ?? []).flatMap((one) => wireAttachment(one, parts.network)),
    ],
    endpoint: wireEndpoint(parts),
    log_driver: logDriver,
    job_iteration: task.JobIteration && { index: String(task.JobIteration.Index) },
    assigned_generic_resources: (task.AssignedGenericResources ?? []).map(wireGenericResource),
  };
}

/** The privileges that the cluster allowed when the revision was accepted. */
function privilegesAsLabel(labels: Labels): Labels {
  const privileges = privilegesOf(labels);
  return privileges ? { [privilegesLabel]: JSON.stringify(privileges) } : {};
}

function wireInt64Value(value: number | undefined): { value: string } | undefined {
  return value === undefined ? undefined : { value: String(value) };
}

function wireTaskSpec(spec: TaskSpec): WireTaskSpec {
  const { Limits: limits, Reservations: reservations } = spec.Resources ?? {};
  const { RestartPolicy: restart, Placement: placement } = spec;
  return {
    container: wireContainerSpec(spec.ContainerSpec, limits?.Pids),
    runtime: 'container',
    resources: spec.Resources && {
      limits: limits && {
        nano_cpus: wireInteger(limits.NanoCPUs),
        memory_bytes: wireInteger(limits.MemoryBytes),
      },
      reservations: reservations && {
        nano_cpus: wireInteger(reservations.NanoCPUs),
        memory_bytes: wireInteger(reservations.MemoryBytes),
        generic: (reservations.GenericResources ?? []).map(wireGenericResource),
      },
      swap_bytes: wireInt64Value(spec.Resources.SwapBytes),
      memory_swappiness: wireInt64Value(spec.Resources.MemorySwappiness),
    },
    restart: restart && {
      condition: (restart.Condition ?? 'any').replace('-', '_').toUpperCase() as
        | 'NONE'
        | 'ON_FAILURE'
        | 'ANY',
      delay: wireDuration(restart.Delay),
      max_attempts: wireInteger(restart.MaxAttempts),
      window: wireDuration(restart.Window),
    },
    placement: placement && {
      constraints: [...(placement.Constraints ?? [])],
      max_replicas: wireInteger(placement.MaxReplicas),
      platforms: (placement.Platforms ?? []).map((platform) => ({
        architecture: platform.Architecture,
        os: platform.OS,
      })),
    },
    log_driver: wireDriver(spec.LogDriver),
    networks: (spec.Networks ?? []).map((network) => ({
      target: network.Target,
      aliases: [...(network.Aliases ?? [])],
      driver_attachment_opts: { ...network.DriverOpts },
    })),
    force_update: wireInteger(spec.ForceUpdate),
  };
}

/** The ports of the task's own revision. Ports that the allocator assigned are stored with the service. */
function wireEndpoint({ task, revision, service }: TaskParts): WireEndpoint {
  const spec = revision.Spec.EndpointSpec ?? {};
  const current = service?.Private.RevisionID === task.RevisionID ? service : undefined;
  return {
    spec: {
      mode: spec.Mode === 'dnsrr' ? 'DNSRR' : 'VIP',
      ports: (spec.Ports ?? []).map(wirePort),
    },
    ports: (current?.Endpoint.Ports ?? spec.Ports ?? []).map(wirePort),
    // A stock engine uses only the last address of each network, so only IPv4 addresses are sent.
    virtual_ips: (service?.Endpoint.VirtualIPs ?? [])
      .filter((address) => !address.Addr.includes(':'))
      .map((address) => ({ network_id: address.NetworkID, addr: address.Addr })),
  };
}

function wirePort(port: PortConfig): WirePort {
  return {
    name: port.Name,
    protocol: (port.Protocol ?? 'tcp').toUpperCase() as 'TCP' | 'UDP' | 'SCTP',
    target_port: port.TargetPort,
    published_port: port.PublishedPort,
    publish_mode: port.PublishMode === 'host' ? 'HOST' : 'INGRESS',
  };
}

function dockerPort(port: WirePort): PortConfig {
  return {
    ...(port.name && { Name: port.name }),
    Protocol: (port.protocol ?? 'TCP').toLowerCase() as NonNullable<PortConfig['Protocol']>,
    TargetPort: port.target_port ?? 0,
    ...(port.published_port && { PublishedPort: port.published_port }),
    PublishMode: port.publish_mode === 'HOST' ? 'host' : 'ingress',
  };
}

/** A stock engine reports a port twice, for IPv4 and IPv6. */
function dockerPorts(ports: readonly WirePort[]): PortConfig[] {
  const unique = new Map(ports.map(dockerPort).map((port) => [JSON.stringify(port), port]));
  return [...unique.values()];
}

/** An attachment of a task or node with the complete network; an empty list when the network no longer exists. */
function wireAttachment(attachment: NetworkAttachment, networkOf: NetworkOf): WireAttachment[] {
  const network = networkOf(attachment.NetworkID);
  if (network === undefined) return [];
  return [
    {
      network: wireNetwork(network),
      addresses: [...attachment.Addresses],
      aliases: [...(attachment.Aliases ?? [])],
    },
  ];
}

/** The networks that every engine has, with their drivers. */
const predefinedDrivers: Readonly<Record<string, string>> = { host: 'host', none: 'null', bridge: 'bridge' };

/**
 * The attachment for a predefined network, with the label that makes a stock engine use its own; an empty list for
 * other networks.
 */
function wirePredefined(target: string): WireAttachment[] {
  const driver = Object.hasOwn(predefinedDrivers, target) ? predefinedDrivers[target]! : undefined;
  if (driver === undefined) return [];
  const labels = { 'com.docker.swarm.predefined': 'true' };
  return [
    {
      network: {
        id: target,
        spec: { annotations: { name: target, labels }, driver_config: { name: driver, options: {} } },
        driver_state: { name: driver, options: {} },
      },
      addresses: [],
      aliases: [],
    },
  ];
}

/** A network in a task's attachment. */
function wireNetwork(network: Network): WireNetwork {
  return {
    id: network.ID,
    meta: wireMeta(network),
    spec: {
      annotations: { name: network.Spec.Name, labels: { ...network.Spec.Labels } },
      driver_config: wireDriver(network.Spec.DriverConfiguration),
      ipv6_enabled: network.Spec.IPv6Enabled,
      internal: network.Spec.Internal,
      attachable: network.Spec.Attachable,
      ingress: network.Spec.Ingress,
    },
    driver_state: wireDriver(network.DriverState ?? network.Spec.DriverConfiguration),
    ipam: {
      driver: { name: network.IPAMOptions.Driver.Name || 'default', options: {} },
      configs: network.IPAMOptions.Configs.map((config) => ({
        family: config.Subnet?.includes(':') ? ('IPV6' as const) : ('IPV4' as const),
        subnet: config.Subnet,
        range: config.IPRange,
        gateway: config.Gateway,
      })),
    },
  };
}

/** A task's status for its worker. */
export function wireTaskStatus(status: TaskStatus): WireTaskStatus {
  const container = status.ContainerStatus;
  return {
    timestamp: wireTimestamp(status.Timestamp),
    state: wireTaskState(status.State),
    message: status.Message,
    err: status.Err,
    ...(container && {
      container: {
        container_id: container.ContainerID,
        pid: container.PID,
        exit_code: container.ExitCode,
      },
      runtime_status: 'container' as const,
    }),
    port_status: status.PortStatus && { ports: (status.PortStatus.Ports ?? []).map(wirePort) },
  };
}

/** Converts a worker's report. `now` (ms) is used when it has no time, as in a stock worker's first report. */
export function dockerTaskStatus(status: WireTaskStatus, now: number): TaskStatus {
  const { container, port_status: ports } = status;
  return {
    Timestamp: (status.timestamp && dockerTime(status.timestamp)) ?? new Date(now).toISOString(),
    State: taskStateOfWire(status.state),
    Message: status.message ?? '',
    ...(status.err && { Err: status.err }),
    ...(container && {
      ContainerStatus: {
        ContainerID: container.container_id ?? '',
        PID: container.pid ?? 0,
        ExitCode: container.exit_code ?? 0,
      },
    }),
    ...(ports?.ports && { PortStatus: { Ports: dockerPorts(ports.ports) } }),
  };
}

// ---------------------------------------------------------------- secrets and configs

/** A secret with its data. It must be sent only to nodes with a task that uses it. */
export function wireSecret(secret: Secret): WireSecret {
  return {
    id: secret.ID,
    meta: wireMeta(secret),
    spec: {
      annotations: { name: secret.Spec.Name, labels: { ...secret.Spec.Labels } },
      data: Buffer.from(secret.Spec.Data ?? '', 'base64'),
      templating: wireDriver(secret.Spec.Templating),
    },
  };
}

/** A config with its data. */
export function wireConfig(config: Config): WireConfig {
  return {
    id: config.ID,
    meta: wireMeta(config),
    spec: {
      annotations: { name: config.Spec.Name, labels: { ...config.Spec.Labels } },
      data: Buffer.from(config.Spec.Data, 'base64'),
      templating: wireDriver(config.Spec.Templating),
    },
  };
}
