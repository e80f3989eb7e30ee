/**
 * The objects of the cluster, in the format of the Docker Engine API (1.41 to 1.52), so that `inspect` prints
 * what is stored. As there, times are RFC 3339 strings, durations nanoseconds, memory bytes, CPU 10⁻⁹ cores.
 * `Private` is for managers only and never returned by the API. Stored objects are immutable: a change
 * creates a new one.
 */

import type { User } from './access.ts';
import type { ClusterId, ConfigId, NetworkId, RevisionId, SecretId, StackId } from './ids.ts';
import type { Meta } from './meta.ts';
import type { TLSInfo } from './node.ts';
import type { Driver, Labels } from './service-spec.ts';
import type { BackupState, RequestedCheck } from './volume.ts';

export type * from './image.ts';
export type * from './meta.ts';
export type * from './node.ts';
export type * from './service.ts';
export type * from './service-spec.ts';
export type * from './task.ts';
export type * from './volume.ts';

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
  /** Which kinds of objects and entries all managers support. Absent: 1. */
  FeatureVersion?: number;
  /** Of its own backups in the backup target. */
  Backup?: BackupState;
  /** The time (ms since the epoch) of a user's last request for such a backup, and of the last one that the leader served. */
  BackupRequested?: number;
  BackupServed?: number;
  /** The check that belongs to the request of that time. */
  BackupCheck?: { Requested: number; Kind: RequestedCheck };
  /** Only until feature version 2, which makes each user an object of its own. */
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
