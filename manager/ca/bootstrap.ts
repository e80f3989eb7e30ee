/** Creates a new cluster: the cluster object, the first manager and that manager's certificate. */
import type { HostNetwork } from '../../proto/objects/host-networks.ts';
import { type ClusterId, type NetworkId, type NodeId, newId } from '../../proto/objects/ids.ts';
import type {
  Cluster,
  ClusterNode,
  Network,
  NetworkKey,
  NodeAvailability,
  NodeRole,
  SwarmSpec,
  TLSInfo,
} from '../../proto/objects/objects.ts';
import { newUnlockKey } from '../../proto/pki/credentials.ts';
import { tlsInfoOfIssuer } from '../../proto/pki/x509.ts';
import type { Clock, Random } from '../../proto/runtime/runtime.ts';
import { type Change, newMeta } from '../model/change.ts';
import { latestFeatureVersion } from '../model/feature-version.ts';
import { createRoot, defaultNodeCertExpiry, issueLocally, type LocalIssue } from './root.ts';
import { newJoinTokens } from './tokens.ts';

const keysPerSubsystem = 3;
const networkKeyBytes = 16;
const secondNs = 1_000_000_000;

/** Returns the default spec for a new cluster: Docker's defaults, but with a heartbeat of 1 s. */
function defaultSwarmSpec(): SwarmSpec {
  return {
    Name: 'default',
    Labels: {},
    Orchestration: { TaskHistoryRetentionLimit: 5 },
    Raft: {
      SnapshotInterval: 10_000,
      KeepOldSnapshots: 0,
      LogEntriesForSlowFollowers: 500,
      ElectionTick: 10,
      HeartbeatTick: 1,
    },
    Dispatcher: { HeartbeatPeriod: secondNs },
    CAConfig: { NodeCertExpiry: defaultNodeCertExpiry },
    TaskDefaults: {},
    EncryptionConfig: { AutoLockManagers: false },
  };
}

/**
 * Creates the keys for the overlay networks of Docker Engine workers. Those workers create no overlay network unless they get
 * exactly three keys per subsystem. Lamport times ascend, and the key with the highest time is in use.
 */
function newNetworkKeys(random: Random): NetworkKey[] {
  const subsystems = ['networking:gossip', 'networking:ipsec'] as const;
  return subsystems.flatMap((Subsystem) =>
    Array.from({ length: keysPerSubsystem }, (_, position) => ({
      Subsystem,
      LamportTime: position + 1,
      Key: Buffer.from(random.bytes(networkKeyBytes)).toString('base64'),
    })),
  );
}

/** Creates the object of a node whose agent has not registered yet. */
export function newNode(node: {
  readonly nodeId: NodeId;
  readonly role: NodeRole;
  readonly availability: NodeAvailability;
  readonly tlsInfo: TLSInfo;
  readonly requestPem: string;
  readonly certificatePem: string;
  /** A lower bound for the certificate's time of issue; see issuedAfter. */
  readonly dating?: { readonly IssuedAfter?: number };
}): ClusterNode {
  return {
    ...newMeta(node.nodeId),
    Spec: { Labels: {}, Role: node.role, Availability: node.availability },
    Description: {
      Hostname: '',
      Platform: { Architecture: '', OS: '' },
      Resources: { NanoCPUs: 0, MemoryBytes: 0 },
      Engine: { EngineVersion: '', Labels: {}, Plugins: [] },
      TLSInfo: node.tlsInfo,
    },
    Status: { State: 'unknown', Addr: '' },
    Private: {
      Role: node.role,
      Certificate: { State: 'issued', Csr: node.requestPem, Pem: node.certificatePem, ...node.dating },
    },
  };
}

/** Creates the ingress network, which makes published ports reachable on every node. Its subnet is allocated later. */
function ingressNetwork(id: NetworkId): Network {
  return {
    ...newMeta(id),
    Spec: {
      Name: 'ingress',
      Labels: {},
      DriverConfiguration: { Name: 'overlay' },
      Ingress: true,
      Scope: 'swarm',
    },
    IPAMOptions: { Driver: { Name: 'default' }, Configs: [] },
  };
}

export interface BootstrapOptions {
  readonly random: Random;
  readonly clock: Clock;
  /** The first manager's node id; generated when absent. */
  readonly nodeId?: NodeId | undefined;
  readonly clusterId?: ClusterId | undefined;
  readonly ingressId?: NetworkId | undefined;
  readonly reservedNodeIds?: readonly NodeId[] | undefined;
  /** Overrides for individual values of the default spec. */
  readonly spec?: Partial<SwarmSpec> | undefined;
  readonly availability?: NodeAvailability | undefined;
  readonly defaultAddrPool?: readonly string[] | undefined;
  readonly subnetSize?: number | undefined;
  readonly dataPathPort?: number | undefined;
  readonly unlockKey?: string | undefined;
  /** The manager's host:port. If it is given, the first log entry already marks the node as the leader. */
  readonly advertiseAddress?: string | undefined;
  /** The networks of the manager's host, which the ingress network avoids. */
  readonly hostNetworks?: readonly HostNetwork[] | undefined;
}

export interface Bootstrapped {
  readonly cluster: Cluster;
  readonly node: ClusterNode;
  readonly identity: LocalIssue['identity'];
  /** The first log entry. */
  readonly changes: readonly Change[];
}

/** Creates a cluster and its first manager. Nothing is stored: propose `changes` as the first entry. */
export async function bootstrapCluster(options: BootstrapOptions): Promise<Bootstrapped> {
  const { random } = options;
  const context = { now: options.clock.now(), random };
  const nodeId = options.nodeId ?? newId<NodeId>(random);
  const root = await createRoot(context);
  const Spec = mergeSpec(defaultSwarmSpec(), options.spec ?? {});
  const cluster: Cluster = {
    ...newMeta(options.clusterId ?? newId<ClusterId>(random)),
    Spec,
    TLSInfo: tlsInfoOfIssuer(root.certificatePem, root.certificatePem),
    RootRotationInProgress: false,
    DefaultAddrPool: options.defaultAddrPool?.length ? [...options.defaultAddrPool] : ['10.0.0.0/8'],
    SubnetSize: options.subnetSize || 24,
    DataPathPort: options.dataPathPort || 4789,
    JoinTokens: newJoinTokens(root.certificatePem, random),
    FeatureVersion: latestFeatureVersion,
    Private: {
      CaKeyPem: root.keyPem,
      NetworkKeys: newNetworkKeys(random),
      ...(options.defaultAddrPool?.length ? { IsAddrPoolGiven: true } : {}),
      ...(options.reservedNodeIds?.length ? { ReservedNodeIDs: options.reservedNodeIds } : {}),
      ...(Spec.EncryptionConfig.AutoLockManagers
        ? { UnlockKey: options.unlockKey || newUnlockKey(random) }
        : {}),
    },
  };
  const { requestPem, identity } = await issueLocally(cluster, { nodeId, role: 'manager' }, context);
  const made = newNode({
    nodeId,
    role: 'manager',
    availability: options.availability ?? 'active',
    tlsInfo: cluster.TLSInfo,
    requestPem,
    certificatePem: identity.certificatePem,
  });
  const { advertiseAddress: Addr, hostNetworks: HostNetworks } = options;
  const node: ClusterNode = {
    ...made,
    ...(Addr ? { ManagerStatus: { Leader: true, Reachability: 'reachable', Addr } } : {}),
    ...(HostNetworks?.length ? { HostNetworks } : {}),
  };
  const changes: Change[] = [
    { op: 'create', kind: 'cluster', object: cluster },
    { op: 'create', kind: 'node', object: node },
    { op: 'create', kind: 'network', object: ingressNetwork(options.ingressId ?? newId<NetworkId>(random)) },
  ];
  return { cluster, node, identity, changes };
}

/** Docker's CLI sends every section of a spec, with zeros for unset values. A zero therefore selects the default. */
function mergeSpec(defaults: SwarmSpec, given: Partial<SwarmSpec>): SwarmSpec {
  return {
    Name: given.Name || defaults.Name,
    Labels: given.Labels ?? defaults.Labels,
    Orchestration: { ...defaults.Orchestration, ...given.Orchestration },
    Raft: { ...defaults.Raft, ...withoutZeros(given.Raft) },
    Dispatcher: { ...defaults.Dispatcher, ...withoutZeros(given.Dispatcher) },
    CAConfig: { ...defaults.CAConfig, ...withoutZeros(given.CAConfig) },
    TaskDefaults: { ...defaults.TaskDefaults, ...given.TaskDefaults },
    EncryptionConfig: { ...defaults.EncryptionConfig, ...given.EncryptionConfig },
  };
}

function withoutZeros<T extends object>(section: T | undefined): Partial<T> {
  return Object.fromEntries(Object.entries(section ?? {}).filter(([, value]) => value)) as Partial<T>;
}
