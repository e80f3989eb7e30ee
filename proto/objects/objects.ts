/**
 * The objects of the cluster, in the format of the Docker Engine API (1.41 to 1.55), so that `inspect` prints what is stored. As
 * in that API, times are RFC 3339 strings, durations are nanoseconds, memory is in bytes, and CPU is in 10⁻⁹ cores. `Private` is
 * for managers only and never returned by the API. Stored objects are immutable: a change creates a new object.
 */

import type { ClusterId, ConfigId, NetworkId, NodeId, SecretId, StackId } from './ids.ts';
import type { ImageCheck } from './image.ts';
import type { Meta } from './meta.ts';
import type { TLSInfo } from './node.ts';
import type { Problem } from './problem.ts';
import type { Driver, Labels, Platform } from './service-spec.ts';
import type { DeployBackup, StackDeployment, StackInputs } from './stack.ts';
import type { BackupState, RequestedCheck, TargetFault } from './volume.ts';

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
  /** The key: 16 bytes in base64. */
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
  /** The feature version, which says which kinds of objects and log entries all managers support. Defaults to 1. */
  FeatureVersion?: number;
  /** Status of the cluster's own backups in the backup target. */
  Backup?: BackupState;
  /** What was wrong with the directory `Path` when it was last tested as the backup target. */
  BackupTarget?: { Path: string; Faults: TargetFault[] };
  /** What the checks of the hosts have found. The leader maintains this field. */
  CheckedProblems?: readonly Problem[];
  ImageCheck?: ImageCheck;
  /** When a user last requested a cluster backup, and the time of the last request that the leader served. Both are in ms since the epoch. */
  BackupRequested?: number;
  BackupServed?: number;
  /** The repository check that was requested together with the backup at the time `Requested`. */
  BackupCheck?: { Requested: number; Kind: RequestedCheck };
  /** When the cluster was last restored from a backup or forced to be a new cluster, in ms since the epoch. */
  RecoveredAt?: number;
  Private: {
    /** PEM (PKCS#8) of the cluster CA's key. */
    CaKeyPem: string;
    /** The key that unlocks managers' disks while autolock is on. */
    UnlockKey?: string;
    NetworkKeys: NetworkKey[];
    /** Set when the user chose DefaultAddrPool. Allocation then begins at the pool's start, even if the pool equals the default. */
    IsAddrPoolGiven?: true;
    /** The IDs of a former Swarm's nodes that have not joined yet. Each can be used once, because a removed node keeps its certificate. */
    ReservedNodeIDs?: readonly NodeId[];
    /** When the network keys were last rotated, in ms since the epoch. Absent before the first rotation. */
    NetworkKeysSince?: number;
    /** The time (ms since the epoch) until which a cluster restored from a backup waits for missing nodes. */
    AwaitNodesUntilMs?: number;
    /** How long the cluster waits for missing nodes after a restore, in ms. */
    AwaitNodesMs?: number;
    /** The nodes that lost the role manager without being in the Raft group, which records only its own former members. */
    DismissedManagers?: readonly NodeId[];
    /** The current root certificate cross-signed by the previous root, for nodes that trust only the previous root. */
    CaCrossSignedPem?: string;
    /** The next root, its key, and its certificate cross-signed by the current root. Present during a root rotation. */
    RootRotation?: { CaCertPem: string; CaKeyPem: string; CrossSignedPem: string };
  };
}

// ---------------------------------------------------------------- stack, network, secret, config

/** The label on an engine's network that holds the id of the corresponding cluster network. */
export const networkIdLabel = 'shoal.network.id';

/** Label with the name of the stack that a service, network, secret or config belongs to. */
export const stackLabel = 'com.docker.stack.namespace';

export interface Stack extends Meta<StackId> {
  Spec: { Name: string; Labels: Labels };
  /** The compose files as deployed, after interpolation, in the order given. */
  Source: string;
  /** Earlier deployments, newest first: at most 10, and the last good one. */
  History: StackDeployment[];
  /** The current deployment. Absent before the first deploy, and after a removal. */
  Deployment?: Omit<StackDeployment, 'Source'>;
  Backups?: DeployBackup[];
  Inputs?: StackInputs;
  /** The image for each tag of a Compose project, oldest tag first, and the last image of each service by its name. */
  Images?: { Tags: ProjectImage[]; Deployed: Record<string, string> };
}

/** `Image` has a tag and a digest. */
export interface PinnedImage {
  Image: string;
  Platforms: readonly Platform[];
}

/** `ChosenBy` is the user who gave the tag this image. It is absent for admins. */
export type ProjectImage = PinnedImage & { ChosenBy?: string };

export interface IPAMConfig {
  Subnet?: string;
  IPRange?: string;
  Gateway?: string;
}

/** The overlay network option that turns on encryption between hosts. Its value is ignored. */
export const encryptedOption = 'encrypted';

export function isEncrypted({ Spec }: Pick<Network, 'Spec'>): boolean {
  return Spec.DriverConfiguration.Options?.[encryptedOption] !== undefined;
}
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
  /** Set for an ingress network that has a successor. It serves the tasks that it has, and gets no new ones. */
  IsRetired?: true;
}

export interface SecretSpec {
  Name: string;
  Labels: Labels;
  /** The secret's content in base64. It is removed from all API responses. */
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
  /** The config's content in base64. */
  Data: string;
  Templating?: Driver;
}

export interface Config extends Meta<ConfigId> {
  Spec: ConfigSpec;
}
