/** A stored node: its spec, the data that the node reports, and the data that the managers keep about it. */
import type { HostNetwork } from './host-networks.ts';
import type { NetworkId, NodeId, ServiceId } from './ids.ts';
import type { Meta } from './meta.ts';
import { engineIdLabel } from './node-labels.ts';
import type { FailedTest, Repair } from './self-tests.ts';
import type { GenericResource, Labels, Platform } from './service-spec.ts';
import type { NetworkAttachment } from './task.ts';
import type { VolumeCopy } from './volume.ts';

export type NodeRole = 'worker' | 'manager';
export type NodeAvailability = 'active' | 'pause' | 'drain';
export type NodeState = 'unknown' | 'down' | 'ready' | 'disconnected';

/** A label in a node's spec. With the value `at-once`, draining the node stops all its tasks at once. */
export const nodeDrainLabel = 'shoal.drain';

export interface NodeSpec {
  Name?: string;
  Labels: Labels;
  /** The desired role. Private.Role is the role in the node's certificate. */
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
  /** A message for users that says what is wrong on the node and what to do. */
  Message: string;
  NetworkID?: NetworkId;
  ServiceID?: ServiceId;
  /** The service's port that the node can't publish, as `tcp/8080`. */
  Port?: string;
  /** If set, the node gets no tasks that use the network. Without NetworkID, this applies to all overlay networks. */
  BlocksTasks?: true;
  /** When the node first reported the problem, in RFC 3339. */
  Since: string;
}

/** The route server problems for which the managers suggest a remedy themselves, or fail a deploy. */
export type RouteCause =
  'not-installed' | 'start-failed' | 'port-denied' | 'port-taken' | 'certificate' | 'auth-port';

/** The state of a node's route server, according to the node's last report. */
export interface RouteServerStatus {
  readonly IsServing: boolean;
  /** The addresses of tasks that refuse connections on a route's port. */
  readonly ClosedAddresses?: readonly string[];
  /**
   * `Host` is set when only that host name is affected. `Service` names the service whose tasks are the cause. `Since` is when
   * the node first reported the problem, in RFC 3339.
   */
  readonly Problems: readonly {
    Message: string;
    Remedy?: string;
    /** A RouteCause, or an unknown value from a later release. */
    Cause?: string;
    /** If the problem is a conflict, the arguments for `shoal service update` that resolve it. */
    UpdateFlags?: string;
    Host?: string;
    Service?: string;
    Since: string;
  }[];
}

/** A standalone container's attachment to a cluster network. */
export interface ContainerAttachment {
  /** The attachment's id, chosen by the agent. */
  ID: string;
  NetworkID: NetworkId;
  /** The container's DNS names on the network. */
  Names: string[];
  /** The addresses that the user has chosen, without a prefix length. */
  Chosen?: string[];
}

export interface ContainerAddress {
  /** The attachment's id. */
  ID: string;
  NetworkID: NetworkId;
  /** The addresses in CIDR form. Empty when no address was free. */
  Addresses: string[];
  /** Why the attachment has no addresses. */
  Err?: string;
}

/** An image that a node needs because it has a copy of a replicated volume. */
export interface MemberImage {
  readonly Image: string;
  readonly IsPresent: boolean;
  /** Why the last pull has failed. A missing image without an error is being pulled. */
  readonly Error?: string;
}

export interface ClusterNode extends Meta<NodeId> {
  Spec: NodeSpec;
  /** The fields are empty strings and zeros until the node's agent has registered. */
  Description: NodeDescription;
  Status: {
    State: NodeState;
    Message?: string;
    Addr: string;
    /** Set when the daemon has announced a restart. Until this time (RFC 3339) the node keeps its tasks, and its State is disconnected. */
    RestartingUntil?: string;
    /** Set when the node is down because it has run `swarm leave`. */
    HasLeft?: true;
    /** Set when the node is down because its host announced a shutdown, which stops the node's tasks. */
    HasShutDown?: true;
    /** Set while tasks wait for a down node whose host has not stopped answering. */
    IsHostUp?: true;
  };
  /** How many ms a manager's clock is ahead of the leader's, if they differ by more than a second. The leader maintains this field. */
  ClockAheadMs?: number;
  /**
   * The node's own address on each network that its tasks use. On a stock engine this is the load balancer's endpoint. On Shoal's
   * agents it is the bridge's gateway and DNS server. It is assigned in the same log entry as the first task.
   */
  Attachments?: NetworkAttachment[];
  /**
   * Addresses that the node released recently. It gets them back if it needs an address again, because the agent may not have learned of the release
   * yet. A container that was attached meanwhile would keep the network from ever changing its gateway.
   */
  FormerAttachments?: NetworkAttachment[];
  /** The attachments of standalone containers, as the node's agent last requested them. */
  ContainerAttachments?: ContainerAttachment[];
  /** The addresses of the standalone containers. The allocator maintains this field. */
  ContainerAddresses?: ContainerAddress[];
  /** The problems that the node's data plane last reported. Absent or empty when there are none. */
  Problems?: NodeProblem[];
  /** The self-tests that failed at the node's last report. Absent or empty when there are none. */
  FailedTests?: readonly FailedTest[];
  /** What the node has repaired in the last minutes. */
  Repairs?: readonly Repair[];
  /** Absent until the node has tried to serve routes, and removed when the node should no longer serve any. */
  RouteServer?: RouteServerStatus;
  /** The addresses, routes and resolvers of the node's host. Absent for stock engines. */
  HostNetworks?: readonly HostNetwork[];
  /** The engine's named volumes as last reported, sorted by name. Absent for stock engines. */
  Volumes?: readonly VolumeCopy[];
  /** About how much space is free on the disk of the engine's volumes. `null` or absent unless the node can have mirrors. */
  FreeBytes?: number | null;
  /** About how much memory the tasks that have a size may use together. Absent for stock engines. */
  Memory?: { readonly ForTasksBytes: number };
  /** The leader maintains this field while the node is a member of a pair. */
  MemberImages?: readonly MemberImage[];
  /** The last host that was refused because it duplicated this node's identity. RefusedAt is in RFC 3339. */
  Duplicate?: { Addr: string; RefusedAt: string };
  /** The last value that the node has reported in a wrong form, or `null` after a later session. At is in RFC 3339. */
  RefusedReport?: { Field: string; At: string } | null;
  /** Present while the node is a member of the Raft group. The leader maintains this field. */
  ManagerStatus?: {
    Leader?: boolean;
    Reachability: 'unknown' | 'unreachable' | 'reachable';
    Addr: string;
    /** Why the manager is unreachable although it is up: it has no protocol version in common with the leader. */
    Problem?: string;
  };
  Private: {
    /** The role in the certificate that was issued last. */
    Role: NodeRole;
    /** When Status.State became down, in ms since the epoch. The store maintains this field. */
    DownSince?: number;
    /** When the agent reported that its engine does not answer, in ms since the epoch. The store maintains this field. */
    EngineDownSince?: number;
    /** The manager that this node replaces. That manager leaves the Raft group in the same change that makes this node a voter. */
    Replaces?: NodeId;
    Certificate?: {
      State: 'pending' | 'issued' | 'rotate';
      /** The certificate request and, once it is issued, the certificate chain, both in PEM. */
      Csr: string;
      Pem: string;
      /**
       * SHA-256 digests (hex): first of the certificate that the node had when it made this request, then of all certificates issued since. The node may
       * re-enrol with any of them, because it may not have received the later certificates.
       */
      FormerDigests?: readonly string[];
      /** The last of the digests that were in `FormerDigests` when the node used its latest certificate. The node gets no certificate for them. */
      ReplacedDigests?: readonly string[];
      /** A lower bound for when the certificate was issued, in ms since the epoch. Set when the issuer's clock was behind. */
      IssuedAfter?: number;
      /** Set when a renewal was refused because the node was off for too long: a value of `--return-within` that lets it return. */
      NeededReturnWithin?: string;
    };
  };
}

export interface TLSInfo {
  /** PEM of the root certificate(s). */
  TrustRoot: string;
  /** The issuer's subject, as DER in base64. */
  CertIssuerSubject: string;
  CertIssuerPublicKey: string;
}

/** A node has no hostname until its agent has registered. */
export function nodeName(node: { ID: string; Description: { Hostname: string } }): string {
  return node.Description.Hostname || node.ID;
}

/** Returns the name for a command that users paste into a shell, or the id if that name is not safe there. A node chooses its own name. */
export function nodeReference(node: Parameters<typeof nodeName>[0]): string {
  return /^\w[\w.-]*$/.test(nodeName(node)) ? nodeName(node) : node.ID;
}

/** False for a node that got its certificate, but has never had a session. A failed join leaves such a node. */
export function hasRegistered({ Description, Status }: Pick<ClusterNode, 'Description' | 'Status'>): boolean {
  return Status.State === 'ready' || Description.Hostname !== '';
}

/** Non-voting members of the Raft group have the reachability `unknown`. */
export function hasVote({ ManagerStatus }: Pick<ClusterNode, 'ManagerStatus'>): boolean {
  return ManagerStatus !== undefined && ManagerStatus.Reachability !== 'unknown';
}

/** Whether the node runs shoald rather than Docker's own agent. */
export function runsShoald(node: { Description: { Engine?: { Labels?: Labels } } }): boolean {
  return node.Description.Engine?.Labels?.[engineIdLabel] !== undefined;
}
