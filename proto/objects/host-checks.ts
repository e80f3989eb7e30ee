/** The response of GET /swarm/checks: what the leader has just measured on the nodes. Times are in ms since the epoch. */
import type { NodeId } from './ids.ts';

export interface HostChecks {
  /** By the leader's clock. */
  readonly NowMs: number;
  readonly RootExpiresMs: number;
  readonly HasCleanupPolicy: boolean;
  readonly Hosts: readonly HostCheck[];
  readonly BlockedPorts: readonly PortPath[];
  /** This and the next field are absent when the leader runs 0.2.0. */
  readonly DataPathPort?: number;
  readonly FailedProbes?: readonly FailedProbe[];
}

export interface HostCheck {
  readonly NodeID: NodeId;
  /** Why a node that should have been checked was not, or only in part. */
  readonly Error?: string | undefined;
  /** Compared with the leader's clock; WithinMs is the largest possible error. */
  readonly Clock?: { readonly AheadMs: number; readonly WithinMs: number };
  readonly Disks?: readonly CheckedDisk[];
  /** The directory of the engine's images, if `--cleanup-min-free` is set and the node can't measure its disk. */
  readonly UnmeasuredDisk?: string | undefined;
  readonly Certificate?: { readonly IssuedMs: number; readonly ExpiresMs: number } | undefined;
  readonly Firewall?: HostFirewall | undefined;
  /** Networks with tasks on this node whose connections to the outside don't get the host's address. */
  readonly NetworksWithoutNat?: readonly string[] | undefined;
  /** Those of 80 and 443 that clients can't reach, if the node serves routes. They are not in BlockedPorts. */
  readonly ClosedRoutePorts?: readonly number[] | undefined;
  /** Why a probe from a task of this node could not be sent. */
  readonly ProbeError?: string | undefined;
}

/** Shares are from 0 to 1. */
export interface CheckedDisk {
  readonly Path: string;
  /** Whether it has the engine's images; otherwise it has the engine's other data or the daemon's data directory. */
  readonly HasImages: boolean;
  readonly UsedShare: number;
  readonly UsedInodeShare: number;
}

/** A port of one node that another one must reach. */
export interface PortPath {
  readonly From: NodeId;
  readonly FromAddress: string;
  readonly To: NodeId;
  readonly Address: string;
  readonly Port: number;
  readonly Protocol: 'tcp' | 'udp';
  readonly Use: 'cluster' | 'gossip' | 'vxlan' | 'wireguard' | 'routes';
}

/** A DNS query or a connection from a task that failed twice in a row. */
export interface FailedProbe {
  readonly Kind: 'dns' | 'virtual-address' | 'task';
  readonly From: NodeId;
  /** The node of the task that was not reached; for the other kinds the same as From. */
  readonly To: NodeId;
  readonly Network: string;
  readonly IsEncrypted: boolean;
  /** Of the DNS server, the service or the task. */
  readonly Address: string;
}

/** The parts of a host's firewall that can stop the traffic of tasks. */
export interface HostFirewall {
  readonly HasUfw: boolean;
  /** Those of 80 and 443 that it closes, and that no rule opens for other networks. */
  readonly PortsWithoutRule?: readonly number[];
  /** Present while firewalld runs. Bridges: those of the cluster's networks that are in one of its zones; HasTunnels: the WireGuard tunnels are. */
  readonly Firewalld?: { readonly Bridges: readonly string[]; readonly HasTunnels: boolean } | undefined;
  readonly DroppingChains: readonly DroppingChain[];
  /** Rules of DOCKER-USER that may drop packets, as `iptables -S` prints them, and how many packets they have matched. */
  readonly UserRules: readonly { readonly Rule: string; readonly Packets: number }[];
  /** The source subnets that the engine's rules masquerade; absent when other rules may do that. */
  readonly MasqueradedSubnets?: readonly string[] | undefined;
}

/** A base chain of nftables, outside of the tables of iptables and firewalld, that drops what it doesn't accept. */
export interface DroppingChain {
  /** Family, table and name, as in commands of nft: `inet filter input`. */
  readonly Name: string;
  readonly Hook: 'input' | 'forward';
  /** Whether it has a rule that accepts packets from the bridges of networks, and from WireGuard tunnels. */
  readonly AcceptsBridges: boolean;
  readonly AcceptsTunnels: boolean;
}

/** The response of GET /nodes/ID/cleanup-plan: what a cleanup policy would do on a node. */
export interface CleanupPlan {
  readonly Items: readonly CleanupPlanItem[];
  /** The disk of the engine's images. FreePercent is absent when the node can't measure it. */
  readonly Disk?: { readonly Path: string; readonly FreePercent?: number | undefined } | undefined;
}

export type CleanupPlanItem = { readonly Kind: 'container' | 'image'; readonly Name: string } & CleanupFate;

/** Times assume that nothing uses the item meanwhile. */
export type CleanupFate =
  | { readonly Rule: 'after'; readonly InMs: number }
  /** It is only removed while the disk lacks free space. InMs is absent while the disk has enough. */
  | { readonly Rule: 'min-free'; readonly InMs?: number }
  /** Reason completes "kept because it …". */
  | { readonly Rule: 'keep'; readonly Reason: string };
