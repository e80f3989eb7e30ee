/**
 * Converts tasks and their statuses from and to the worker protocol's messages. Pure.
 *
 * Messages have the form in which a receiver decodes them (64-bit integers and enumerations as strings, bytes as
 * Buffer), so that a simulated agent can use them without a transport.
 */

import type { Endpoint__Output as WireEndpoint } from '../../../proto/generated/docker/swarmkit/v1/Endpoint.ts';
import type { PortConfig__Output as WirePort } from '../../../proto/generated/docker/swarmkit/v1/PortConfig.ts';
import type { Task__Output as WireTask } from '../../../proto/generated/docker/swarmkit/v1/Task.ts';
import type { TaskSpec__Output as WireTaskSpec } from '../../../proto/generated/docker/swarmkit/v1/TaskSpec.ts';
import type { TaskStatus__Output as WireTaskStatus } from '../../../proto/generated/docker/swarmkit/v1/TaskStatus.ts';
import type {
  Cluster,
  Labels,
  PortConfig,
  Service,
  ServiceRevision,
  Task,
  TaskSpec,
  TaskStatus,
} from '../../../proto/objects/objects.ts';
import { taskStateOfWire, wireTaskState } from '../../../proto/objects/task-state.ts';
import { privilegesOf } from '../../../proto/options/privilege-grants.ts';
import { privilegesLabel } from '../../../proto/options/privileges.ts';
import { dockerTime, wireGenericResource, wireTimestamp } from '../../../proto/rpc/wire-values.ts';
import { quotedOutput, splitOutput } from '../../../proto/syntax/program-output.ts';
import { writtenVolumesOf } from '../../../proto/volumes/sent-files.ts';
import { type TaskVolume, taskVolumesLabel } from '../../../proto/volumes/task-volumes.ts';
import { hostnameOf } from '../../model/services/host-name.ts';
import { withCurrentCredentials } from '../../model/services/pull-credentials.ts';
import { keepsData } from '../../model/volumes/rules.ts';
import { wireContainerSpec, wireDriver, wireDuration, wireInteger } from './container-spec.ts';
import { type NetworkOf, wireAttachment, wireMeta, wirePredefined } from './object-messages.ts';

/** The stored objects from which a task's message is built. The service is absent while it is being removed. */
export interface TaskParts {
  readonly task: Task;
  readonly revision: ServiceRevision;
  readonly service: Service | undefined;
  readonly cluster: Cluster | undefined;
  readonly network: NetworkOf;
  readonly volumes?: readonly TaskVolume[];
  readonly restartsInPlace?: boolean;
}

/** Converts a task to the message for its node, including the last stored status. */
export function wireTask(parts: TaskParts): WireTask {
  const { task, revision, service, cluster } = parts;
  const template = (service ? withCurrentCredentials(service, revision.Spec) : revision.Spec).TaskTemplate;
  const Hostname = hostnameOf(task, revision.Spec);
  const logDriver = wireDriver(template.LogDriver ?? cluster?.Spec.TaskDefaults.LogDriver);
  const written = writtenVolumesOf(revision.Spec);
  return {
    id: task.ID,
    meta: wireMeta(task),
    spec: wireTaskSpec(
      Hostname ? { ...template, ContainerSpec: { ...template.ContainerSpec, Hostname } } : template,
    ),
    spec_version: { index: String(revision.Version.Index) },
    service_id: task.ServiceID,
    slot: wireInteger(task.Slot),
    node_id: task.NodeID,
    annotations: {
      name: `${revision.Spec.Name}.${task.Slot || task.NodeID || ''}.${task.ID}`,
      labels: {
        ...task.Labels,
        ...privilegesAsLabel(revision.Spec.Labels),
        ...(parts.volumes?.length ? { [taskVolumesLabel]: JSON.stringify(parts.volumes) } : {}),
      },
    },
    service_annotations: { name: revision.Spec.Name, labels: { ...revision.Spec.Labels } },
    status: wireTaskStatus(task.Status),
    desired_state: wireTaskState(task.DesiredState),
    networks: [
      ...(template.Networks ?? []).flatMap(({ Target }) => wirePredefined(Target)),
      ...(task.NetworksAttachments ?? []).flatMap((one) => {
        const { DriverOpts } = template.Networks?.find(({ Target }) => Target === one.NetworkID) ?? {};
        return wireAttachment(one, parts.network, DriverOpts);
      }),
    ],
    endpoint: wireEndpoint(parts),
    log_driver: logDriver,
    job_iteration: task.JobIteration && { index: String(task.JobIteration.Index) },
    assigned_generic_resources: (task.AssignedGenericResources ?? []).map(wireGenericResource),
    ...(task.Private.Cause === 'update' && { is_update: true }),
    ...(parts.restartsInPlace && { restarts_in_place: true }),
    ...(written.length > 0 && { written_volumes: written }),
    ...(task.Private.Isolation && { isolation_limit_ms: task.Private.Isolation.LimitMs }),
    ...(service && keepsData(service) && !task.Private.HasImageVolumes && { awaits_image_volumes: true }),
  };
}

/** Encodes the revision's privileges as a label. The cluster allowed these privileges when it accepted the revision. */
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

/** Builds the endpoint with the ports of the task's own revision. Ports that the allocator assigned come from the service. */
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

export function wireTaskStatus(status: TaskStatus): WireTaskStatus {
  const container = status.ContainerStatus;
  return {
    timestamp: wireTimestamp(status.Timestamp),
    state: wireTaskState(status.State),
    message: status.Message,
    // An agent that has lost its files reports this status again.
    err: status.Err && status.Err + quotedOutput(status.Output ?? ''),
    ...(container && {
      container: {
        container_id: container.ContainerID,
        pid: container.PID,
        exit_code: container.ExitCode,
      },
      runtime_status: 'container' as const,
    }),
    port_status: status.PortStatus && { ports: (status.PortStatus.Ports ?? []).map(wirePort) },
    ...(status.ImageDigests && { image_digests: [...status.ImageDigests] }),
    ...(status.PullWarning && { pull_warning: status.PullWarning }),
    ...(status.IsStartFailure && { is_start_failure: true }),
    ...(status.IsUnhealthy && { is_unhealthy: true }),
    ...(status.HasHealthCheck && { has_health_check: true }),
    ...(status.IsCleanExit && { is_clean_exit: true }),
    ...(status.IsInterrupted && { is_interrupted: true }),
    ...(status.Round && { round: status.Round }),
    ...(status.Setbacks && { setbacks: status.Setbacks }),
    ...(status.RestartCount && { restart_count: status.RestartCount }),
    ...(status.Listening && {
      listening: { ports: [...status.Listening.Ports], loopback_ports: [...status.Listening.LoopbackPorts] },
    }),
  };
}

/** Converts a worker's report. `now` (ms) replaces a missing timestamp; a stock Docker worker's first report has no timestamp. */
export function dockerTaskStatus(status: WireTaskStatus, now: number): TaskStatus {
  const { container, listening, port_status: ports } = status;
  const [message, error] = [splitOutput(status.message ?? ''), splitOutput(status.err ?? '')];
  const Output = error.output || message.output;
  const ProcessKilledAt = status.process_killed_at && dockerTime(status.process_killed_at);
  return {
    Timestamp: (status.timestamp && dockerTime(status.timestamp)) ?? new Date(now).toISOString(),
    State: taskStateOfWire(status.state),
    Message: message.sentence,
    ...(error.sentence && { Err: error.sentence }),
    ...(Output && { Output }),
    ...(container && {
      ContainerStatus: {
        ContainerID: container.container_id ?? '',
        PID: container.pid ?? 0,
        ExitCode: container.exit_code ?? 0,
      },
    }),
    ...(ports?.ports && { PortStatus: { Ports: dockerPorts(ports.ports) } }),
    ...(status.image_digests?.length ? { ImageDigests: status.image_digests } : {}),
    ...(status.image_volumes?.length ? { ImageVolumes: status.image_volumes } : {}),
    ...(status.pull_warning && { PullWarning: status.pull_warning }),
    ...(status.is_start_failure && { IsStartFailure: true }),
    ...(status.is_unhealthy && { IsUnhealthy: true }),
    ...(status.has_failed_hook && { HasFailedHook: true }),
    ...(status.has_health_check && { HasHealthCheck: true }),
    ...(status.is_clean_exit && { IsCleanExit: true }),
    ...(listening && {
      Listening: { Ports: listening.ports ?? [], LoopbackPorts: listening.loopback_ports ?? [] },
    }),
    ...(status.isolation_limit_ms && { IsolationLimitMs: status.isolation_limit_ms }),
    ...(status.is_interrupted && { IsInterrupted: true }),
    ...(status.round && { Round: status.round }),
    ...(status.setbacks && { Setbacks: status.setbacks }),
    ...(status.restart_count && { RestartCount: status.restart_count }),
    ...(status.last_exit && { LastExit: dockerExit(status.last_exit) }),
    ...(status.first_exit && { FirstExit: dockerExit(status.first_exit) }),
    ...(status.is_out_of_memory && { IsOutOfMemory: true }),
    ...(ProcessKilledAt && { ProcessKilledAt }),
  };
}

/** Leaves out what a health check has printed, because problems and deployments quote an exit. */
function dockerExit(exit: NonNullable<WireTaskStatus['last_exit']>): NonNullable<TaskStatus['LastExit']> {
  const { sentence } = splitOutput(exit.err ?? '');
  const EndedAt = exit.ended_at && dockerTime(exit.ended_at);
  return {
    State: exit.state === 'COMPLETE' ? 'complete' : 'failed',
    ...(sentence && { Err: sentence }),
    ...(exit.is_clean_exit && { IsCleanExit: true }),
    ...(exit.is_out_of_memory && { IsOutOfMemory: true }),
    RanMs: exit.ran_ms ?? 0,
    ...(EndedAt && { EndedAt, ExitCode: exit.exit_code ?? 0 }),
  };
}
