/**
 * What the HTTP API gets from the daemon, which implements ApiHost in cli/shoald-program.ts. A node may serve the API
 * before it belongs to a cluster, as a worker, as a locked manager and as a manager.
 */

import type { Duplex } from 'node:stream';
import type { ListedImage } from '../../proto/api/images.ts';
import type { Delivery } from '../../proto/api/notifications.ts';
import type { Problem } from '../../proto/api/problems.ts';
import type { ServicePreview } from '../../proto/api/services.ts';
import type { CleanupPolicy } from '../../proto/generated/shoal/v1/CleanupPolicy.ts';
import type { EndpointsAnswer } from '../../proto/generated/shoal/v1/EndpointsAnswer.ts';
import type { EndpointsQuestion } from '../../proto/generated/shoal/v1/EndpointsQuestion.ts';
import type { ProgrammedResponse } from '../../proto/generated/shoal/v1/ProgrammedResponse.ts';
import type { UsageHistoryResponse } from '../../proto/generated/shoal/v1/UsageHistoryResponse.ts';
import type { AuditRecord } from '../../proto/objects/access.ts';
import type { CleanupPlan, HostChecks } from '../../proto/objects/host-checks.ts';
import type { NetworkId, NodeId } from '../../proto/objects/ids.ts';
import type {
  ClusterNode,
  Image,
  ImageBlob,
  Service,
  SwarmSpec,
  Task,
  Volume,
} from '../../proto/objects/objects.ts';
import type { Clock, Log, Random } from '../../proto/runtime/runtime.ts';
import type { VolumeRequestKind, VolumeRequestOf, VolumeResponseOf } from '../../proto/volumes/requests.ts';
import type { TaskExec } from '../exec/task-exec.ts';
import type { LogEntry } from '../logs/log-cursor.ts';
import type { LogQuery } from '../logs/reader.ts';
import type { Change } from '../model/change.ts';
import type { Webhook } from '../model/kinds/webhooks.ts';
import type { View } from '../model/view.ts';
import type { Store } from '../store/store.ts';

/** Body of POST /swarm/init. */
export interface SwarmInitRequest {
  ListenAddr?: string;
  AdvertiseAddr?: string;
  DataPathAddr?: string;
  DataPathPort?: number;
  DefaultAddrPool?: string[];
  SubnetSize?: number;
  ForceNewCluster?: boolean;
  Spec?: Partial<SwarmSpec>;
  AutoLockManagers?: boolean;
  Availability?: 'active' | 'pause' | 'drain';
}

/** Body of POST /swarm/join. */
export interface SwarmJoinRequest {
  ListenAddr?: string;
  AdvertiseAddr?: string;
  DataPathAddr?: string;
  RemoteAddrs: string[];
  JoinToken: string;
  Availability?: 'active' | 'pause' | 'drain';
}

/** What a client is told after its node has left the cluster. */
export interface Departure {
  /** What could not be cleaned up on the host. */
  readonly warnings: readonly string[];
  /** For a manager: where its state is kept, and how to undo the leave. */
  readonly note?: string;
}

/** What POST /swarm/restore asks for. */
export interface RestoreRequest {
  readonly file: Uint8Array;
  readonly key: string;
  readonly ListenAddr?: string;
  readonly AdvertiseAddr?: string;
  readonly Availability: 'active' | 'pause' | 'drain';
  /** How long workers have to reconnect before their tasks are run elsewhere. */
  readonly awaitNodesMs: number;
}

/** Facts of the local engine for GET /info and /version; undefined while it does not answer. */
export interface EngineFacts {
  readonly info: Record<string, unknown>;
  readonly version: Record<string, unknown>;
}

/** What rebalancing a service would do. */
export interface RebalancePlan {
  readonly moves: readonly {
    readonly task: Task;
    readonly from: NodeId;
    readonly to: NodeId;
    readonly reason: string;
  }[];
  readonly changes: readonly Change[];
}

/**
 * The state of the nodes' data planes, which the leader has. Works on any manager; rejects while there is no leader.
 */
export interface DataPlanes {
  /** Which nodes have programmed which parts of a network. */
  programmed(networkId: NetworkId): Promise<ProgrammedResponse>;
  /**
   * Sends a diagnostic query to a node. Rejects with 'unavailable' when its data plane is not connected to the
   * leader.
   */
  ask(nodeId: NodeId, question: EndpointsQuestion): Promise<EndpointsAnswer>;
}

/** What the API reads of the store. */
export type ApiStore = View & Pick<Store, 'recentEvents' | 'auditRecords' | 'onCommit' | 'watch'>;

/** A cluster that this node manages. */
export interface ManagedCluster {
  readonly store: ApiStore;
  readonly nodeId: NodeId;
  /** Commits changes through the leader; see Propose. */
  propose(changes: readonly Change[], audit?: readonly AuditRecord[]): Promise<number>;
  /** What changes would do to services if they were proposed now. Throws the error that a proposal would end with. */
  preview(changes: readonly Change[]): readonly ServicePreview[];
  /** After it resolves the store holds everything acknowledged before the call. */
  readBarrier(): Promise<void>;
  /** The moves that would spread a service's tasks evenly over the nodes, and the changes that start them. */
  rebalance(service: Service): RebalancePlan;
  /** What is wrong in the cluster; see manager/problems/. */
  problems(): readonly Problem[];
  /** Whether this manager leads. */
  isLeader(): boolean;
  /** host:port of every manager, for GET /info. */
  managerAddresses(): { NodeID: NodeId; Addr: string }[];
  /**
   * Removes a manager from the Raft group before its node is removed or demoted. Throws when the quorum would be
   * lost.
   */
  removeManager(nodeId: NodeId, force: boolean): Promise<void>;
  /**
   * A backup of everything acknowledged before the call, as a file sealed with `key`, or with the cluster's unlock
   * key when `key` is undefined. Throws 'invalid-argument' when there is neither.
   */
  backup(key: string | undefined): Promise<AsyncIterable<Uint8Array>>;
  /** Exec sessions in running tasks that clients started at this manager. */
  readonly commands: TaskExec;
  readonly dataPlanes: DataPlanes;
  /** The nodes' hosts, through the leader; see Maintenance. */
  readonly maintenance: {
    checkHosts(): Promise<HostChecks>;
    pruneImages(nodeId: NodeId): Promise<number>;
    planCleanup(nodeId: NodeId, policy: CleanupPolicy): Promise<CleanupPlan>;
  };
  /**
   * Short requests about a node's volumes, through the leader; see VolumeHosts. The default time limit is a minute. A
   * follower's store has the resulting inventory after a read barrier.
   */
  readonly volumeHosts: {
    request<Kind extends VolumeRequestKind>(
      nodeId: NodeId,
      kind: Kind,
      request: VolumeRequestOf<Kind>,
      options?: { readonly timeoutMs?: number },
    ): Promise<VolumeResponseOf<Kind>>;
  };
  readonly volumeTransfers: {
    /** All other nodes than the owner of `volumes`, the best first, each with the reason against a move there. */
    targets(
      volumes: readonly Volume[],
      isForced: boolean,
    ): { node: ClusterNode; refusal: string | undefined }[];
    /** Calls `connected` with a node's connection for an import or export. The result stops the waiting. */
    expect(operationId: string, connected: (socket: Duplex) => void): () => void;
  };
  /** The blobs of images on this manager's disk, and their copies at the others; see manager/images/. */
  readonly images: {
    /** The size of a blob that this manager has. It then stays for a push that is under way. */
    lease(digest: string): Promise<number | undefined>;
    wasSentBy(digest: string, user: string): boolean;
    upload(blob: ImageBlob, pieces: AsyncIterable<Uint8Array>, user: string): Promise<void>;
    read(digest: string): Promise<AsyncIterable<Uint8Array>>;
    /** Resolves when a majority of the managers has the blobs. */
    replicate(blobs: readonly ImageBlob[], signal: AbortSignal): Promise<void>;
    countCopies(): Promise<(image: Image) => NonNullable<ListedImage['Copies']>>;
  };
  /** Sends a test message from this manager. */
  testWebhook(webhook: Webhook): Promise<Delivery>;
  /** Processor and memory that these services or nodes used together in the last hour, from the leader. */
  usage(ids: string[]): Promise<UsageHistoryResponse>;
  /**
   * Log lines of services or tasks from all nodes that run them. Ends when the logs end or `signal` aborts; see
   * readLogs.
   */
  logs(query: LogQuery, signal: AbortSignal): AsyncIterable<LogEntry>;
}

/** This node's relation to a cluster. Every endpoint's response depends on it. */
export type Membership =
  | { readonly kind: 'none' }
  | { readonly kind: 'pending' }
  | { readonly kind: 'locked'; readonly nodeId: NodeId }
  | {
      readonly kind: 'worker';
      readonly nodeId: NodeId;
      readonly managers: { NodeID: string; Addr: string }[];
      readonly node?: ClusterNode;
      readonly ingressNetworkId?: string | undefined;
    }
  | { readonly kind: 'manager'; readonly cluster: ManagedCluster }
  | { readonly kind: 'error'; readonly nodeId?: NodeId; readonly message: string };

/** A network of the cluster on the local engine, with the addresses reserved for one container. */
export interface ContainerNetwork {
  /** The network's name in the engine. */
  readonly name: string;
  /** CIDR form. */
  readonly addresses: readonly string[];
  /** DNS servers that resolve the network's names. */
  readonly nameservers: readonly string[];
  /** Call when the container exists: it keeps the addresses until it is removed. It may start when this resolves. */
  made(): Promise<void>;
  /** Call when the container was not created: the addresses become free. */
  release(): void;
}

/** The daemon's side of swarm init, join, leave and unlock. */
export interface ApiHost {
  readonly clock: Clock;
  readonly random: Random;
  readonly log: Log;
  membership(): Membership;
  /** Resolves with the new node's id. */
  init(request: SwarmInitRequest): Promise<string>;
  join(request: SwarmJoinRequest): Promise<void>;
  /** A manager leaves only with `force`. */
  leave(force: boolean): Promise<Departure>;
  /** Undoes a manager's leave. `name` says which kept state to use; the most recent one when it is empty. */
  undoLeave(name: string): Promise<void>;
  /**
   * Makes this node, which is in no cluster, the only manager of the cluster in a backup. Resolves with its new id.
   */
  restore(request: RestoreRequest): Promise<string>;
  unlock(unlockKey: string): Promise<void>;
  engine(): Promise<EngineFacts | undefined>;
  /** Opens a connection to the local engine's API. Rejects with a ShoalError when that fails. */
  connectEngine(): Promise<Duplex>;
  /**
   * Reserves addresses on a network of the cluster (id or name) for a container of the local engine that is no task;
   * other containers resolve it by `names`. Rejects with 'not-found' when there is no such network, else with the
   * reason why the container can't be attached.
   */
  attachContainer(network: string, names: readonly string[]): Promise<ContainerNetwork>;
  /** Releases the addresses of removed containers now. Resolves with the ids of the other attachments, if they are known. */
  checkAttachments?(): Promise<readonly string[] | undefined>;
  /** The address that this node advertises to the cluster. */
  readonly advertiseAddress: () => string;
  /** Set while the node can't work in its cluster and that address is not on its host; says what to do. */
  readonly addressWarning?: () => string | undefined;
  readonly version: string;
}
