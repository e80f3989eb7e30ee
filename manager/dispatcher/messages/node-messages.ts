import type { EncryptionKey__Output as WireKey } from '../../../proto/generated/docker/swarmkit/v1/EncryptionKey.ts';
import type { Node__Output as WireNode } from '../../../proto/generated/docker/swarmkit/v1/Node.ts';
import type { NodeDescription__Output as WireNodeDescription } from '../../../proto/generated/docker/swarmkit/v1/NodeDescription.ts';
import type { SessionMessage__Output as WireSession } from '../../../proto/generated/docker/swarmkit/v1/SessionMessage.ts';
import type { WeightedPeer__Output as WirePeer } from '../../../proto/generated/docker/swarmkit/v1/WeightedPeer.ts';
import { runsShoald } from '../../../proto/objects/node.ts';
import { daemonVersionLabel, engineIdLabel } from '../../../proto/objects/node-labels.ts';
import type { Cluster, ClusterNode, NodeDescription, NodeRole } from '../../../proto/objects/objects.ts';
import { refusalOfRelease } from '../../../proto/rpc/upgraded.ts';
import { dockerGenericResource, wireGenericResource, wireTlsInfo } from '../../../proto/rpc/wire-values.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { View } from '../../model/view.ts';
import { type NetworkOf, wireAttachment, wireMeta } from './object-messages.ts';

/** The weight that SwarmKit gives to managers. Workers use the weights to choose a manager. */
const managerWeight = '10';

/** The weight of followers when workers should try the leader first. */
const otherWeight = '1';

/** Whether the node runs Shoal's agent. Only that agent reports the engine's id in a label. */
export function isShoalAgent(description: WireNodeDescription | undefined): boolean {
  return description?.engine?.labels?.[engineIdLabel] !== undefined;
}

export function requireSupportedAgent(description: WireNodeDescription | undefined): void {
  const refusal =
    isShoalAgent(description) && refusalOfRelease(description?.engine?.labels?.[daemonVersionLabel]);
  if (refusal) throw new ShoalError('failed-precondition', `this node ${refusal}`);
}

export function sessionMessage(view: View, node: ClusterNode, sessionId: string): WireSession {
  const cluster = view.cluster();
  return {
    session_id: sessionId,
    node: {
      ...wireNode(node, (id) => view.get('network', id)),
      ...(cluster ? { VXLANUDPPort: cluster.DataPathPort } : {}),
    },
    managers: wireManagers(view.find('node', 'role', 'manager')),
    network_bootstrap_keys: cluster === undefined ? [] : wireNetworkKeys(cluster),
    RootCA: Buffer.from(cluster?.TLSInfo.TrustRoot ?? ''),
  };
}

/**
 * Converts a node to the message for its agent. A stock engine always gets the role worker. As a manager it would start SwarmKit's manager, which can't
 * join Shoal's Raft group.
 */
export function wireNode(node: ClusterNode, network: NetworkOf): WireNode {
  const stock = !runsShoald(node);
  const role = (wanted: NodeRole) => (wanted === 'manager' && !stock ? 'MANAGER' : 'WORKER');
  const certificate = node.Private.Certificate;
  return {
    id: node.ID,
    meta: wireMeta(node),
    spec: {
      annotations: { name: node.Spec.Name, labels: { ...node.Spec.Labels } },
      desired_role: role(node.Spec.Role),
      membership: 'ACCEPTED',
      availability: node.Spec.Availability.toUpperCase() as 'ACTIVE' | 'PAUSE' | 'DRAIN',
    },
    description: wireNodeDescription(node.Description),
    status: {
      state: node.Status.State.toUpperCase() as 'UNKNOWN' | 'DOWN' | 'READY' | 'DISCONNECTED',
      message: node.Status.Message,
      addr: node.Status.Addr,
    },
    role: role(node.Private.Role),
    certificate: {
      role: role(node.Private.Role),
      cn: node.ID,
      status: {
        state: (certificate?.State ?? 'issued').toUpperCase() as 'PENDING' | 'ISSUED' | 'ROTATE',
      },
    },
    attachments: (node.Attachments ?? []).flatMap((attachment) => wireAttachment(attachment, network)),
  };
}

/** The managers that a worker can connect to: members of the Raft group, with the address of their cluster port. */
export function wireManagers(nodes: readonly ClusterNode[]): WirePeer[] {
  return nodes
    .filter((node) => node.ManagerStatus?.Addr)
    .map((node) => ({ peer: { node_id: node.ID, addr: node.ManagerStatus!.Addr }, weight: managerWeight }));
}

/** A member of the Raft group; `address` is host:port. */
export interface ManagerPeer {
  readonly nodeId: string;
  readonly address: string;
}

/**
 * Returns the list of managers that a follower sends to agents. The presumed leader comes first. The other managers follow, in case the leader has
 * failed.
 */
export function wireLeader(leader: ManagerPeer, managers: readonly ManagerPeer[]): WirePeer[] {
  const others = managers.filter(({ nodeId }) => nodeId !== leader.nodeId);
  return [leader, ...others].map((one) => ({
    peer: { node_id: one.nodeId, addr: one.address },
    weight: one === leader ? managerWeight : otherWeight,
  }));
}

/** Returns the encryption keys for the overlay networks of stock Docker workers. */
export function wireNetworkKeys(cluster: Cluster): WireKey[] {
  return cluster.Private.NetworkKeys.map((key) => ({
    subsystem: key.Subsystem,
    algorithm: 'AES_128_GCM',
    key: Buffer.from(key.Key, 'base64'),
    lamport_time: String(key.LamportTime),
  }));
}

/** Converts a node's description. Missing fields become empty or zero. */
export function dockerDescription(description: WireNodeDescription | undefined): NodeDescription {
  const engine = description?.engine;
  const tls = description?.tls_info;
  const generic = (description?.resources?.generic ?? []).map(dockerGenericResource);
  return {
    Hostname: description?.hostname ?? '',
    Platform: {
      Architecture: description?.platform?.architecture ?? '',
      OS: description?.platform?.os ?? '',
    },
    Resources: {
      NanoCPUs: Number(description?.resources?.nano_cpus ?? 0),
      MemoryBytes: Number(description?.resources?.memory_bytes ?? 0),
      ...(generic.length > 0 && { GenericResources: generic }),
    },
    Engine: {
      EngineVersion: engine?.engine_version ?? '',
      Labels: { ...engine?.labels },
      Plugins: (engine?.plugins ?? []).map((plugin) => ({
        Type: plugin.type ?? '',
        Name: plugin.name ?? '',
      })),
    },
    TLSInfo: {
      TrustRoot: tls?.trust_root?.toString('utf8') ?? '',
      CertIssuerSubject: tls?.cert_issuer_subject?.toString('base64') ?? '',
      CertIssuerPublicKey: tls?.cert_issuer_public_key?.toString('base64') ?? '',
    },
  };
}

/** The inverse of dockerDescription. */
export function wireNodeDescription(description: NodeDescription): WireNodeDescription {
  return {
    hostname: description.Hostname,
    platform: { architecture: description.Platform.Architecture, os: description.Platform.OS },
    resources: {
      nano_cpus: String(description.Resources.NanoCPUs),
      memory_bytes: String(description.Resources.MemoryBytes),
      generic: (description.Resources.GenericResources ?? []).map(wireGenericResource),
    },
    engine: {
      engine_version: description.Engine.EngineVersion,
      labels: { ...description.Engine.Labels },
      plugins: description.Engine.Plugins.map((plugin) => ({ type: plugin.Type, name: plugin.Name })),
    },
    tls_info: wireTlsInfo(description.TLSInfo),
  };
}
