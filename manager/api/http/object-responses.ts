/** Converts stored objects to the API's format. Manager-only fields are removed, and data of related objects is added as in Docker. */

import type { ServiceStatus } from '../../../proto/api/docker.ts';
import { boundByEngine, hasPortAddresses } from '../../../proto/networks/port-addresses.ts';
import type {
  Cluster,
  ClusterNode,
  Driver,
  Network,
  NetworkAttachment,
  NodeProblem,
  Secret,
  Service,
  ServiceSpec,
  Task,
  TaskSpec,
  UpdateConfig,
  Version,
} from '../../../proto/objects/objects.ts';
import { isActive } from '../../../proto/objects/task-state.ts';
import { withOutput } from '../../../proto/syntax/program-output.ts';
import { lostSince } from '../../model/services/failures.ts';
import { slotKey } from '../../model/tables.ts';
import { reasonForList } from '../../model/task-reason.ts';
import type { View } from '../../model/view.ts';

type ResponseObject = Record<string, unknown>;

/** Returns the response of GET /swarm. Without the join tokens, it is also the field Cluster of GET /info. */
export function clusterResponse(cluster: Cluster, options: { tokens: boolean }): ResponseObject {
  const {
    Private: _private,
    Backup: _backup,
    BackupTarget: _target,
    CheckedProblems: _problems,
    ImageCheck: _images,
    BackupRequested: _requested,
    BackupServed: _served,
    RecoveredAt: _recovered,
    JoinTokens,
    DefaultAddrPool,
    ...shown
  } = cluster;
  const pool = DefaultAddrPool.length === 0 ? null : DefaultAddrPool;
  return { ...shown, DefaultAddrPool: pool, ...(options.tokens ? { JoinTokens } : {}) };
}

/** A node as Docker shows it, with the problems that its data plane reported, if there are any. */
export function nodeResponse(view: View, node: ClusterNode, FreeMemoryBytes?: number): ResponseObject {
  const {
    Private: _private,
    Attachments: _own,
    FormerAttachments: _former,
    ContainerAttachments: _containers,
    ContainerAddresses: _addresses,
    Volumes: _volumes,
    FreeBytes: _free,
    Memory: _memory,
    MemberImages: _images,
    RouteServer: _routes,
    RefusedReport: _refused,
    Problems = [],
    Description,
    ManagerStatus,
    ...shown
  } = node;
  const { Labels, ...engine } = Description.Engine;
  const Engine = Object.keys(Labels).length === 0 ? engine : Description.Engine;
  const status = ManagerStatus ? { ManagerStatus } : {};
  const memory = FreeMemoryBytes === undefined ? {} : { FreeMemoryBytes };
  const response = { ...shown, Description: { ...Description, Engine }, ...status, ...memory };
  if (Problems.length === 0) return response;
  // Problems are put into the node's status message, which Docker's clients show in every state.
  const rest = Problems.length === 1 ? '' : ` (and ${Problems.length - 1} more)`;
  const Message = node.Status.Message || `${Problems[0]!.Message}${rest}`;
  const Status = { ...node.Status, Message };
  return { ...response, Status, Problems: Problems.map((one) => problemResponse(view, one)) };
}

function problemResponse(view: View, problem: NodeProblem): ResponseObject {
  const network = view.get('network', problem.NetworkID)?.Spec.Name;
  const service = view.get('service', problem.ServiceID)?.Spec.Name;
  return { ...problem, ...(network ? { Network: network } : {}), ...(service ? { Service: service } : {}) };
}

export function serviceResponse(service: Service, { insertDefaults = false } = {}): ResponseObject {
  const { Private, Spec, PreviousSpec: rollbackTarget, JobStatus, ...shown } = service;
  // Scripts compare both specs to learn what the last update changed. New credentials keep the older rollback target.
  const PreviousSpec = Private.History?.at(-1)?.IsCredentialsOnly ? Spec : rollbackTarget;
  return {
    ...shown,
    Spec: specResponse(insertDefaults ? withDefaults(Spec) : Spec),
    ...(PreviousSpec ? { PreviousSpec: specResponse(PreviousSpec) } : {}),
    ...(JobStatus
      ? { JobStatus: { ...JobStatus, JobIteration: iterationResponse(JobStatus.JobIteration) } }
      : {}),
  };
}

/** The JSON is cached, because stored objects never change and tools list all services every few seconds. */
const serviceTexts = new WeakMap<Service, string>();

/** Returns `serviceResponse` as JSON text, including `status` if it is given. */
export function serviceJson(service: Service, status: ServiceStatus | undefined): string {
  const text = serviceTexts.get(service) ?? JSON.stringify(serviceResponse(service));
  serviceTexts.set(service, text);
  return status ? `${text.slice(0, -1)},"ServiceStatus":${JSON.stringify(status)}}` : text;
}

/** Docker omits the index of a job's first iteration, which is 0. */
function iterationResponse(iteration: Version): Partial<Version> {
  return iteration.Index === 0 ? {} : iteration;
}

function specResponse(spec: ServiceSpec): ServiceSpec {
  // The docker CLI always sends an EndpointSpec, and Traefik ignores the virtual addresses of a service without one.
  const EndpointSpec = { Mode: 'vip', ...spec.EndpointSpec } as const;
  return { ...spec, EndpointSpec, TaskTemplate: templateResponse(spec.TaskTemplate) };
}

function templateResponse(template: TaskSpec): TaskSpec {
  const { PullOptions: _credentials, ...ContainerSpec } = template.ContainerSpec;
  return { ...template, ContainerSpec };
}

/** A service's spec with Docker's defaults written out: GET /services/{id}?insertDefaults=true. */
function withDefaults(Spec: ServiceSpec): ServiceSpec {
  const task = Spec.TaskTemplate;
  const updates = (config: UpdateConfig | undefined): UpdateConfig => ({
    Parallelism: 1,
    FailureAction: 'pause',
    MaxFailureRatio: 0,
    Order: 'stop-first',
    ...config,
    Monitor: config?.Monitor || 5e9,
  });
  const TaskTemplate: TaskSpec = {
    ...task,
    ContainerSpec: { StopGracePeriod: 10e9, DNSConfig: {}, ...task.ContainerSpec },
    Resources: { Limits: {}, Reservations: {}, ...task.Resources },
    RestartPolicy: { Condition: 'any', Delay: 5e9, MaxAttempts: 0, ...task.RestartPolicy },
    Placement: task.Placement ?? {},
  };
  return {
    ...Spec,
    TaskTemplate,
    UpdateConfig: updates(Spec.UpdateConfig),
    RollbackConfig: updates(Spec.RollbackConfig),
  };
}

/**
 * Counts a service's running, desired and completed tasks. For a job, only the current iteration counts, and the desired tasks
 * are those that may run at once (replicated) or have yet to complete (global). Running tasks don't count if their node is down
 * or its engine doesn't respond. SwarmKit counts them, which makes a degraded service look complete. Callers that process many
 * services pass the result of lostNodes as `lost`.
 */
export function buildServiceStatus(
  view: View,
  service: Service,
  lost?: ReadonlySet<string | undefined>,
): ServiceStatus {
  const iteration = service.JobStatus?.JobIteration.Index;
  const { Global, Replicated, ReplicatedJob, GlobalJob } = service.Spec.Mode;
  const isLost = ({ NodeID }: Task) => lost?.has(NodeID) ?? isNodeLost(view, NodeID);
  let RunningTasks = 0;
  let wanted = 0;
  // A slot may have completed twice when a lost node came back.
  const completed = iteration === undefined ? undefined : new Set<string>();
  for (const task of view.find('task', 'service', service.ID)) {
    if (iteration !== undefined && task.JobIteration?.Index !== iteration) continue;
    const { State } = task.Status;
    if (State === 'running' && !isLost(task)) RunningTasks += 1;
    if (State === 'complete') completed?.add(slotKey(task));
    const mayBeWanted = Global || (GlobalJob && State !== 'complete');
    if (mayBeWanted && isActive(task)) wanted += 1;
  }
  const replicas = ReplicatedJob ? ReplicatedJob.MaxConcurrent : Replicated?.Replicas;
  const DesiredTasks = service.IsStopped ? 0 : Global || GlobalJob ? wanted : (replicas ?? 1);
  return { RunningTasks, DesiredTasks, CompletedTasks: completed?.size ?? 0 };
}

/** The ids of the nodes that are down, or whose engine does not answer. */
export function lostNodes(view: View): ReadonlySet<string> {
  return new Set(view.list('node').flatMap(({ ID }) => (isNodeLost(view, ID) ? ID : [])));
}

function isNodeLost(view: View, id: Task['NodeID']): boolean {
  return view.get('node', id)?.Status.State === 'down' || lostSince(view, id) !== undefined;
}

/** Returns a task in Docker's format, with the reason why it waits (if any), the spec of its revision, and its networks. */
export function taskResponse(view: View, task: Task, now: number): ResponseObject {
  const {
    Private: _private,
    RevisionID,
    NetworksAttachments,
    AssignedGenericResources,
    Status: {
      Output,
      BlockedAt: _blocked,
      ImageDigests: _digests,
      ImageVolumes: _volumes,
      PullWarning: _warning,
      HasHealthCheck: _check,
      IsCleanExit: _isCleanExit,
      Listening: _listening,
      PortsChangedAt: _portsChangedAt,
      IsolationLimitMs: _limit,
      IsInterrupted: _isInterrupted,
      Round: _round,
      Setbacks: _setbacks,
      LastExit: _lastExit,
      FirstExit: _firstExit,
      IsOutOfMemory: _isOutOfMemory,
      ProcessKilledAt: _killedAt,
      ...Status
    },
    Slot,
    JobIteration,
    MemoryBytes: _memory,
    ...shown
  } = task;
  const spec = view.get('revision', RevisionID)?.Spec;
  const template = spec?.TaskTemplate;
  const ports = Status.PortStatus?.Ports;
  const PortStatus =
    spec && ports && hasPortAddresses(spec)
      ? { Ports: boundByEngine(spec, ports) }
      : (Status.PortStatus ?? {});
  const reason = withOutput(reasonForList(view, task, now), Output);
  return {
    ...shown,
    // Docker omits the number of a job's first slot, which is 0.
    ...(Slot ? { Slot } : {}),
    ...(JobIteration ? { JobIteration: iterationResponse(JobIteration) } : {}),
    Status: { ...Status, ...(reason === '' ? {} : { Err: reason }), PortStatus },
    Spec: template ? taskSpecResponse(template) : {},
    ...(AssignedGenericResources ? { GenericResources: AssignedGenericResources } : {}),
    ...(NetworksAttachments
      ? { NetworksAttachments: NetworksAttachments.map((one) => attachmentResponse(view, one)) }
      : {}),
  };
}

function taskSpecResponse(template: TaskSpec): ResponseObject {
  const { Runtime: _always, ...spec } = templateResponse(template);
  return spec;
}

function attachmentResponse(view: View, attachment: NetworkAttachment): ResponseObject {
  const network = view.get('network', attachment.NetworkID);
  return {
    Network: network ? { ...network, DriverState: driverStateOf(network) } : { ID: attachment.NetworkID },
    Addresses: attachment.Addresses,
  };
}

/** Combines the driver options from the spec with the allocated options. */
function driverStateOf(network: Network): Driver {
  const { Name, Options } = network.Spec.DriverConfiguration;
  const state = network.DriverState;
  const all = { ...Options, ...state?.Options };
  return { Name: state?.Name || Name, ...(Object.keys(all).length > 0 ? { Options: all } : {}) };
}

export function secretResponse(secret: Secret): ResponseObject {
  const { Data: _data, ...Spec } = secret.Spec;
  return { ...secret, Spec };
}

/** A network of the cluster in the format of the engine's networks. */
export function networkResponse(network: Network): ResponseObject {
  const { Spec, IPAMOptions } = network;
  return {
    ...localNetwork(Spec.Name, Spec.DriverConfiguration.Name),
    Id: network.ID,
    Created: network.CreatedAt,
    Scope: 'swarm',
    IPAM: {
      Driver: IPAMOptions.Driver.Name || 'default',
      Options: IPAMOptions.Driver.Options ?? null,
      Config: IPAMOptions.Configs.map((config) => ({
        ...(config.Subnet ? { Subnet: config.Subnet } : {}),
        ...(config.IPRange ? { IPRange: config.IPRange } : {}),
        ...(config.Gateway ? { Gateway: config.Gateway } : {}),
      })),
    },
    EnableIPv6: Spec.IPv6Enabled ?? false,
    Internal: Spec.Internal ?? false,
    Attachable: Spec.Attachable ?? false,
    Ingress: Spec.Ingress ?? false,
    Options: driverStateOf(network).Options ?? {},
    Labels: Spec.Labels,
  };
}

/** The networks that every engine has. Services refer to them by name; the name is also the id. */
export const predefinedNetworks: readonly { readonly name: string; readonly driver: string }[] = [
  { name: 'bridge', driver: 'bridge' },
  { name: 'host', driver: 'host' },
  { name: 'none', driver: 'null' },
];

/** A predefined network in the format of the engine's networks. */
export function localNetwork(name: string, driver: string): ResponseObject {
  return {
    Name: name,
    Id: name,
    Created: new Date(0).toISOString(),
    Scope: 'local',
    Driver: driver,
    EnableIPv4: true,
    EnableIPv6: false,
    IPAM: { Driver: 'default', Options: null, Config: [] },
    Internal: false,
    Attachable: false,
    Ingress: false,
    ConfigFrom: { Network: '' },
    ConfigOnly: false,
    Containers: {},
    Options: {},
    Labels: {},
  };
}
