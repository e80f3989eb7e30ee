/** A node as it is stored: its spec, what it reports, and what the managers keep about it. */
import type { HostNetwork } from './host-networks.ts';
import type { NetworkId, NodeId, ServiceId } from './ids.ts';
import type { Meta } from './meta.ts';
import type { GenericResource, Labels, Platform } from './service-spec.ts';
import type { NetworkAttachment } from './task.ts';
import type { VolumeCopy } from './volume.ts';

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

/** How a node serves routes, as it reported last. */
export interface RouteServerStatus {
  readonly IsServing: boolean;
  /** Host: the only host name that is affected. Service: the name of the one whose tasks are the cause. Since: when the node first reported it; RFC 3339. */
  readonly Problems: readonly {
    Message: string;
    Remedy?: string;
    Host?: string;
    Service?: string;
    Since: string;
  }[];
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
    /** The node is down because it has run `swarm leave`. */
    HasLeft?: true;
    /** The node is down because its host announced that it shuts down, which ends its tasks. */
    HasShutDown?: true;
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
  /** Absent until it has tried to serve routes, and again when it is no longer to serve any. */
  RouteServer?: RouteServerStatus;
  /** The addresses, routes and resolvers of its host; absent for stock engines and older agents. */
  HostNetworks?: readonly HostNetwork[];
  /** The named volumes of its engine as last reported, by name; absent for stock engines and older agents. */
  Volumes?: readonly VolumeCopy[];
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

export interface TLSInfo {
  /** PEM of the root certificate(s). */
  TrustRoot: string;
  /** Base64 DER. */
  CertIssuerSubject: string;
  CertIssuerPublicKey: string;
}

/** A node has no hostname until its agent has registered. */
export function nodeName({ Description, ID }: Pick<ClusterNode, 'Description' | 'ID'>): string {
  return Description.Hostname || ID;
}
