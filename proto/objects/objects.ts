/**
 * The objects of the cluster, in the format of the Docker Engine API (1.41 to 1.52), so that `inspect` prints
 * what is stored. As there, times are RFC 3339 strings, durations nanoseconds, memory bytes, CPU 10⁻⁹ cores.
 * `Private` is for managers only and never returned by the API. Stored objects are immutable: a change
 * creates a new one.
 */

import type { User } from './access.ts';
import type { HostNetwork } from './host-networks.ts';
import type {
  ClusterId,
  ConfigId,
  NetworkId,
  NodeId,
  RevisionId,
  SecretId,
  ServiceId,
  StackId,
  TaskId,
} from './ids.ts';
import type {
  Driver,
  EndpointSpec,
  GenericResource,
  Labels,
  Platform,
  PortConfig,
  ServiceSpec,
} from './service-spec.ts';
import type { DesiredState, TaskState } from './task-state.ts';

export type * from './service-spec.ts';

export interface Version {
  /** Raft index of the last change. */
  Index: number;
}

/** The common fields of stored objects. */
export interface Meta<I> {
  ID: I;
  Version: Version;
  CreatedAt: string;
  UpdatedAt: string;
}

// ---------------------------------------------------------------- cluster

export interface SwarmSpec {
  Name: string;
  Labels: Labels;
  Orchestration: { TaskHistoryRetentionLimit?: number };
  Raft: {
    SnapshotInterval?: number;
    KeepOldSnapshots?: number;
    LogEntriesForSlowFollowers?: number;
    ElectionTick: number;
    HeartbeatTick: number;
  };
  /** HeartbeatPeriod in nanoseconds. */
  Dispatcher: { HeartbeatPeriod?: number };
  /** NodeCertExpiry in nanoseconds. */
  CAConfig: {
    NodeCertExpiry?: number;
    ForceRotate?: number;
    ExternalCAs?: unknown[];
    SigningCACert?: string;
  };
  TaskDefaults: { LogDriver?: Driver };
  EncryptionConfig: { AutoLockManagers: boolean };
}

export interface TLSInfo {
  /** PEM of the root certificate(s). */
  TrustRoot: string;
  /** Base64 DER. */
  CertIssuerSubject: string;
  CertIssuerPublicKey: string;
}

export interface NetworkKey {
  Subsystem: 'networking:gossip' | 'networking:ipsec';
  LamportTime: number;
  /** Base64 of 16 bytes. */
  Key: string;
}

export interface Cluster extends Meta<ClusterId> {
  Spec: SwarmSpec;
  TLSInfo: TLSInfo;
  RootRotationInProgress: boolean;
  DefaultAddrPool: string[];
  SubnetSize: number;
  DataPathPort: number;
  JoinTokens: { Worker: string; Manager: string };
  /** Not in Private, which the leader replaces without a version: that could bring a removed user back. */
  Users?: readonly User[];
  Private: {
    /** PEM (PKCS#8) of the cluster CA's key. */
    CaKeyPem: string;
    /** The key that unlocks managers' disks while autolock is on. */
    UnlockKey?: string;
    NetworkKeys: NetworkKey[];
    /** The user chose DefaultAddrPool, so it is used from its start even if it equals the default. */
    IsAddrPoolGiven?: true;
    /** When the keys were last rotated; ms since the epoch. Absent before the first time. */
    NetworkKeysSince?: number;
    /** After a restore from a backup: the time (ms since the epoch) until which missing nodes are awaited. */
    AwaitNodesUntilMs?: number;
    /** How long that was at the time of the restore, in ms. */
    AwaitNodesMs?: number;
    /** The present root's certificate signed by the previous one, for nodes that only have that. */
    CaCrossSignedPem?: string;
    /** While the root is rotated: the next root, its key, and its certificate signed by the present one. */
    RootRotation?: { CaCertPem: string; CaKeyPem: string; CrossSignedPem: string };
  };
}

// ---------------------------------------------------------------- node

export type NodeRole = 'worker' | 'manager';
export type NodeAvailability = 'active' | 'pause' | 'drain';
export type NodeState = 'unknown' | 'down' | 'ready' | 'disconnected';

export interface NodeSpec {
  Name?: string;
  Labels: Labels;
  /** The desired role; Private.Role is the one in the certificate. */
  Role: NodeRole;
  Availability: NodeAvailability;
}

export interface NodeResources {
  NanoCPUs: number;
  MemoryBytes: number;
  GenericResources?: GenericResource[];
}

export interface NodeDescription {
  Hostname: string;
  Platform: Platform;
  Resources: NodeResources;
  Engine: {
    EngineVersion: string;
    Labels: Labels;
    Plugins: { Type: string; Name: string }[];
  };
  TLSInfo: TLSInfo;
}

/** A problem of a node's data plane. Without NetworkID and ServiceID it concerns the whole node. */
export interface NodeProblem {
  /** For users: what is wrong there and what to do. */
  Message: string;
  NetworkID?: NetworkId;
  ServiceID?: ServiceId;
  /** The service's port that the node can't publish, as `tcp/8080`. */
  Port?: string;
  /** The node gets no tasks on the network; without NetworkID, on any network between hosts. */
  BlocksTasks?: true;
  /** When the node first reported it; RFC 3339. */
  Since: string;
}

/** A container that is no task on a network of the cluster. */
export interface ContainerAttachment {
  /** Chosen by the agent. */
  ID: string;
  NetworkID: NetworkId;
  /** Its DNS names on the network. */
  Names: string[];
}

/** The addresses of a ContainerAttachment. */
export interface ContainerAddress {
  /** The attachment's id. */
  ID: string;
  NetworkID: NetworkId;
  /** CIDR form; empty when no address was free. */
  Addresses: string[];
  /** Why it has no addresses. */
  Err?: string;
}

export interface ClusterNode extends Meta<NodeId> {
  Spec: NodeSpec;
  /** Empty strings and zeros until the node's agent has registered. */
  Description: NodeDescription;
  Status: {
    State: NodeState;
    Message?: string;
    Addr: string;
    /** RFC 3339. The daemon announced its restart: its tasks stay until then, State is disconnected. */
    RestartingUntil?: string;
  };
  /**
   * How far a manager's clock is ahead of the leader's, in ms, if more than a second apart. Kept by the
   * leader.
   */
  ClockAheadMs?: number;
  /**
   * The node's own address on each network that its tasks use: the load balancer's endpoint of a stock
   * engine, the bridge's gateway (and DNS server) of ours. Assigned in the log entry that assigns the first
   * task.
   */
  Attachments?: NetworkAttachment[];
  /**
   * Addresses that it released recently, and gets again if needed. Its agent may not have received the
   * removal yet, and a container attached meanwhile would prevent the network from ever getting another
   * gateway.
   */
  FormerAttachments?: NetworkAttachment[];
  /** Attachments of containers that are no tasks, as the node's agent last requested them. */
  ContainerAttachments?: ContainerAttachment[];
  /** Their addresses; kept by the allocator. */
  ContainerAddresses?: ContainerAddress[];
  /** The problems that its data plane reported last; absent or empty: none. */
  Problems?: NodeProblem[];
  /** The addresses, routes and resolvers of its host; absent for stock engines and older agents. */
  HostNetworks?: readonly HostNetwork[];
  /** The last host that was refused because it had this node's identity too. RefusedAt: RFC 3339. */
  Duplicate?: { Addr: string; RefusedAt: string };
  /** Present while the node is a member of the managers' group; kept by the leader. */
  ManagerStatus?: {
    Leader?: boolean;
    Reachability: 'unknown' | 'unreachable' | 'reachable';
    Addr: string;
    /** Why it is unreachable although it is up: the leader and it have no common protocol version. */
    Problem?: string;
  };
  Private: {
    /** The role in the certificate that was issued last. */
    Role: NodeRole;
    /** When Status.State became down; ms since the epoch. Kept by the store. */
    DownSince?: number;
    /** When its agent reported that the engine does not answer; ms since the epoch. Kept by the store. */
    EngineDownSince?: number;
    /** The manager that leaves the group in the same step in which this node gets its vote. */
    Replaces?: NodeId;
    Certificate?: {
      State: 'pending' | 'issued' | 'rotate';
      /** PEM of the request and, once issued, of the certificate chain. */
      Csr: string;
      Pem: string;
      /**
       * SHA-256 (hex) of the certificate that the node had when it requested this one, and of those issued in
       * between, in that order. Each allows re-enrolment, because the node may not have received the later
       * ones.
       */
      FormerDigests?: readonly string[];
      /** Set when the issuer's clock was behind: a time that had certainly passed; ms since the epoch. */
      IssuedAfter?: number;
    };
  };
}

// ---------------------------------------------------------------- service

export type UpdateState =
  | 'updating'
  | 'paused'
  | 'completed'
  | 'rollback_started'
  | 'rollback_paused'
  | 'rollback_completed';

export interface UpdateStatus {
  State: UpdateState;
  StartedAt?: string;
  CompletedAt?: string;
  Message: string;
}

export interface Service extends Meta<ServiceId> {
  Spec: ServiceSpec;
  PreviousSpec?: ServiceSpec;
  Endpoint: {
    Spec: EndpointSpec;
    Ports?: PortConfig[];
    VirtualIPs?: { NetworkID: NetworkId; Addr: string }[];
  };
  UpdateStatus?: UpdateStatus;
  JobStatus?: { JobIteration: Version; LastExecution?: string };
  Private: {
    /** The revision that tasks should have. */
    RevisionID: RevisionId;
    /** The previous revision, to which a rollback returns. */
    PreviousRevisionID?: RevisionId;
    /** Who changed it, when and how, the oldest first, at most 20. */
    History?: ServiceChangeRecord[];
    /** For a job with a schedule. */
    Cron?: CronState;
    /** For an autoscaled service. */
    Autoscale?: AutoscaleState;
  };
}

/** A change of a service, with its new revision. */
export interface ServiceChangeRecord {
  /** The revision's number. */
  Number: number;
  RevisionID: RevisionId;
  At: string;
  /** A client's certificate, a node's local socket, or the managers. */
  By: string;
  What: string;
}

/** The state of a service's autoscaling; times in ms since the epoch. */
export interface AutoscaleState {
  /** The recommended numbers of tasks, each with the time from which it applied; oldest first. */
  Advice: readonly { readonly At: number; readonly Replicas: number }[];
  /** When the number of tasks was last changed. */
  ChangedAt?: number;
  /** The last change, for users. */
  Change?: string;
  /** The number of tasks in the last spec that a user wrote. */
  Asked: number;
  /** The topic of Reason, to distinguish a new reason from the same one with other values. */
  Kind: string;
  /** For users: why the service has this number of tasks. */
  Reason: string;
}

/** The state of a job with a schedule; times in ms since the epoch. */
export interface CronState {
  /** The schedule and time zone for which NextAt was calculated. */
  Schedule: string;
  /** Absent when the schedule has no further time. */
  NextAt?: number;
  /** Oldest first. */
  Runs: CronRun[];
}

export interface CronRun {
  ScheduledAt: number;
  /** Absent for a skipped run; EndedAt is absent for a running one. */
  StartedAt?: number;
  EndedAt?: number;
  /** The run's JobIteration. */
  Iteration?: number;
  Outcome: 'running' | 'complete' | 'failed' | 'replaced' | 'skipped';
}

/** A version of a service's spec. Tasks refer to it instead of copying it. */
export interface ServiceRevision extends Meta<RevisionId> {
  ServiceID: ServiceId;
  /** 1 for the first, then increasing by one. */
  Number: number;
  Spec: ServiceSpec;
}

// ---------------------------------------------------------------- task

export interface TaskStatus {
  Timestamp: string;
  State: TaskState;
  Message: string;
  /** Why the task waits, was rejected or failed, in words. */
  Err?: string;
  ContainerStatus?: { ContainerID: string; PID: number; ExitCode: number };
  PortStatus?: { Ports?: PortConfig[] };
}

export interface NetworkAttachment {
  NetworkID: NetworkId;
  /** In CIDR form, e.g. 10.50.0.10/24. */
  Addresses: string[];
  Aliases?: string[];
}

/** An event in a task's history: a new state or a new desired state. */
export interface TaskMoment {
  /** ms since the epoch. */
  At: number;
  State: TaskState;
  Desired: DesiredState;
  /** The node that it was assigned to. */
  NodeID?: NodeId;
  /** Why, in words. */
  Text?: string;
}

export interface Task extends Meta<TaskId> {
  ServiceID: ServiceId;
  RevisionID: RevisionId;
  /** From 1, for replicated services; absent for global ones, whose slot is their node. */
  Slot?: number;
  /** Absent until assigned; global tasks have it from the start. */
  NodeID?: NodeId;
  Labels: Labels;
  Status: TaskStatus;
  DesiredState: DesiredState;
  NetworksAttachments?: NetworkAttachment[];
  AssignedGenericResources?: GenericResource[];
  /** For a job's task: the service's JobStatus.JobIteration it belongs to. */
  JobIteration?: Version;
  Private: {
    /** The earliest start (restart delay); ms since the epoch. */
    StartAt?: number;
    /** The node with the slot's volumes, if slots are bound to them; the task runs there or waits. */
    Home?: NodeId;
    /** The task of the same slot that this one replaces. */
    Replaces?: TaskId;
    /**
     * The task of the same slot that keeps running until this one is prepared (stop-first) and is stopped
     * only then. Until this one is started, it only uses the resources that the other task has on its node.
     */
    TakesOver?: TaskId;
    /** Why it replaces that task: it ended, its node was lost, it had another revision, or it is moved. */
    Cause?: 'failure' | 'node' | 'update' | 'move';
    /**
     * Why it must leave its node although it runs there; `isUnreachable`: nothing can confirm that it has.
     */
    Eviction?: { Reason: string; isUnreachable?: true };
    /** Why it is moved to another node; its replacement is started first, while it still runs. */
    Move?: { Reason: string };
    /** When this task's Status first reached running; ms since the epoch. Kept by the store. */
    RunningSince?: number;
    /** When this task's Status first was terminal; ms since the epoch. Kept by the store. */
    EndedAt?: number;
    /** When its DesiredState first went beyond running; ms since the epoch. Kept by the store. */
    RetiredAt?: number;
    /** Its history, the oldest event first, at most 24. Kept by the store. */
    History?: TaskMoment[];
  };
}

// ---------------------------------------------------------------- stack, network, secret, config

/** Label of an engine's network with the id of the cluster network that it implements. */
export const networkIdLabel = 'shoal.network.id';

/** Label with the name of the stack that a service, network, secret or config belongs to. */
export const stackLabel = 'com.docker.stack.namespace';

/** A deployment of a stack. Those of version 0.1.0 only have their time and source. */
export interface StackDeployment {
  DeployedAt: string;
  Source: string;
  /** From 1. */
  Number?: number;
  By?: string;
  What?: string;
  /** The revisions of its services after the deployment. */
  Revisions?: RevisionId[];
}

export interface Stack extends Meta<StackId> {
  Spec: { Name: string; Labels: Labels };
  /** The compose files as deployed, after interpolation, in the order given. */
  Source: string;
  /** Earlier deployments, newest first, at most 10. */
  History: StackDeployment[];
  /** The present deployment; absent until a version that stores it deploys the stack. */
  Deployment?: Omit<StackDeployment, 'Source'>;
}

export interface IPAMConfig {
  Subnet?: string;
  IPRange?: string;
  Gateway?: string;
}

/** Option of overlay networks that encrypts traffic between hosts; its value has no meaning. */
export const encryptedOption = 'encrypted';
/** Key in Network.DriverState.Options: the vxlan ids of the network's subnets, comma-separated. */
export const vxlanIdListOption = 'com.docker.network.driver.overlay.vxlanid_list';

export interface NetworkSpec {
  Name: string;
  Labels: Labels;
  DriverConfiguration: Driver;
  IPv6Enabled?: boolean;
  Internal?: boolean;
  Attachable?: boolean;
  Ingress?: boolean;
  Scope?: string;
  IPAMOptions?: { Driver?: Driver; Configs?: IPAMConfig[] };
}

export interface Network extends Meta<NetworkId> {
  Spec: NetworkSpec;
  /** The subnets in use: those of the spec, or allocated from the cluster's pool. Empty until allocated. */
  IPAMOptions: { Driver: Driver; Configs: IPAMConfig[] };
  /** Options for the driver: for an overlay, its vxlan id (vxlanIdListOption). */
  DriverState?: Driver;
}

export interface SecretSpec {
  Name: string;
  Labels: Labels;
  /** Base64; removed from all responses of the API. */
  Data?: string;
  Driver?: Driver;
  Templating?: Driver;
}

export interface Secret extends Meta<SecretId> {
  Spec: SecretSpec;
}

export interface ConfigSpec {
  Name: string;
  Labels: Labels;
  /** Base64. */
  Data: string;
  Templating?: Driver;
}

export interface Config extends Meta<ConfigId> {
  Spec: ConfigSpec;
}
