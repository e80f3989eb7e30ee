/**
 * Determines a node's data plane. Containers on a cluster network can reach each other only if their nodes have the same data
 * plane, so the scheduler keeps a network's tasks on one data plane.
 */
import {
  dataPlaneCauseLabel,
  dataPlaneLabel,
  dataPlaneMissingLabel,
  encryptionLabel,
  engineIdLabel,
} from '../objects/node-labels.ts';
import type { ClusterNode } from '../objects/objects.ts';
import { isAgentUpgraded } from '../rpc/upgraded.ts';

/**
 * The kinds of data planes:
 *
 * - `local`: containers of one engine reach each other over its own bridges.
 * - `proxy`: like `local`, plus a TCP proxy that serves ports published in ingress mode.
 * - `vxlan`: Shoal's overlay networks.
 * - `docker`: Docker's own overlay networks. They are not compatible with Shoal's.
 */
export interface DataPlane {
  readonly kind: 'local' | 'proxy' | 'vxlan' | 'docker';
  /** The key is equal for nodes with the same data plane. */
  readonly key: string;
}

export type DescribedNode = Pick<ClusterNode, 'ID' | 'Description'>;

const vxlan: DataPlane = { kind: 'vxlan', key: 'vxlan' };
const docker: DataPlane = { kind: 'docker', key: 'docker' };

export function dataPlaneOf(node: DescribedNode): DataPlane {
  const { Labels, Plugins } = node.Description.Engine;
  const engine = Labels[engineIdLabel];
  if (engine !== undefined && Labels[dataPlaneLabel] === 'vxlan') return vxlan;
  const hasOverlay = Plugins.some(({ Type, Name }) => Type === 'Network' && Name === 'overlay');
  if (engine === undefined && hasOverlay) return docker;
  const isProxy = engine !== undefined && Labels[dataPlaneLabel] === 'proxy';
  return { kind: isProxy ? 'proxy' : 'local', key: `engine ${engineOf(node)}` };
}

/** The network key shared by all agents that serve published ports. It differs from the key of every data plane. */
const publishingKey = 'publishing';

/**
 * Returns a key that is equal for data planes whose tasks may share a network. Nodes with a proxy may share the ingress network
 * with `vxlan` nodes.
 */
export function networkKey(plane: DataPlane, isIngress: boolean): string {
  return isIngress && (plane.kind === 'proxy' || plane.kind === 'vxlan') ? publishingKey : plane.key;
}

/** Whether the node's agent receives endpoints from the managers, which it does if it has overlay networks or a proxy. */
export function hasDataPlane(node: DescribedNode): boolean {
  const { kind } = dataPlaneOf(node);
  return kind === 'vxlan' || kind === 'proxy';
}

/** Whether the node serves published ports through a TCP proxy. */
export function isProxy(node: ClusterNode): boolean {
  return dataPlaneOf(node).kind === 'proxy';
}

/** Whether other nodes can leave the client's address on connections to the node's tasks. */
export function returnsReplies(node: DescribedNode): boolean {
  const cause = node.Description.Engine.Labels[dataPlaneCauseLabel];
  return isAgentUpgraded(node) && cause !== 'br_netfilter' && cause !== 'ct-zones';
}

/** Why managers can't query the node's data plane. */
export function whyNotQueryable(node: ClusterNode): string {
  const missing = node.Description.Engine.Labels[dataPlaneMissingLabel];
  if (node.Status.State === 'down') return 'it is down';
  if (missing !== undefined && !isProxy(node)) return `it has no overlay networks: ${missing}`;
  switch (dataPlaneOf(node).kind) {
    case 'docker':
      return 'it is a Docker Engine';
    case 'local':
      return 'it has no overlay networks';
    default:
      return 'its agent is not connected to the leader';
  }
}

/** Identifies a node's engine by the id that the node reports, or else by the node itself. */
export function engineOf(node: DescribedNode): string {
  return node.Description.Engine.Labels[engineIdLabel] || `node:${node.ID}`;
}

/** Whether tasks can be reached over the ingress network for ports published in ingress mode. */
export function hasRoutingMesh(plane: DataPlane): boolean {
  return plane.kind === 'vxlan' || plane.kind === 'docker';
}

/** Whether the node can encrypt its overlay network traffic. Also true for a node that has no such traffic. */
export function canEncrypt(node: DescribedNode, plane: DataPlane): boolean {
  return plane.kind !== 'vxlan' || node.Description.Engine.Labels[encryptionLabel] !== undefined;
}

/** The state of a node's data plane. */
export interface DataPlaneMetrics {
  readonly networks: number;
  readonly services: number;
  /** The number of tasks that this node's forwarding rules and DNS names point to. */
  readonly endpoints: number;
  readonly problems: number;
  /** The revision of the last programmed update, or 0 before the first update. */
  readonly revision: number;
  /** The age of the oldest update that is not programmed yet. */
  readonly lagMs: number;
}
