/**
 * Determines a node's data plane. Containers on a network of the cluster can reach each other if their nodes have
 * the same one, so the scheduler keeps a network's tasks on one data plane.
 */
import {
  dataPlaneLabel,
  dataPlaneMissingLabel,
  encryptionLabel,
  engineIdLabel,
} from '../objects/node-labels.ts';
import type { ClusterNode } from '../objects/objects.ts';

/**
 * The kinds of data planes:
 *
 * - `local`: containers of one engine reach each other over its own bridges.
 * - `proxy`: as `local`, and a TCP proxy answers ports published in ingress mode.
 * - `vxlan`: Shoal's overlay networks between hosts.
 * - `docker`: Docker's own overlay networks between engines. They are not compatible with Shoal's.
 */
export interface DataPlane {
  readonly kind: 'local' | 'proxy' | 'vxlan' | 'docker';
  /** Equal for nodes with the same data plane. */
  readonly key: string;
}

const vxlan: DataPlane = { kind: 'vxlan', key: 'vxlan' };
const docker: DataPlane = { kind: 'docker', key: 'docker' };

export function dataPlaneOf(node: ClusterNode): DataPlane {
  const { Labels, Plugins } = node.Description.Engine;
  const engine = Labels[engineIdLabel];
  if (engine !== undefined && Labels[dataPlaneLabel] === 'vxlan') return vxlan;
  const hasOverlay = Plugins.some(({ Type, Name }) => Type === 'Network' && Name === 'overlay');
  if (engine === undefined && hasOverlay) return docker;
  const isProxy = engine !== undefined && Labels[dataPlaneLabel] === 'proxy';
  return { kind: isProxy ? 'proxy' : 'local', key: `engine ${engineOf(node)}` };
}

/** The key of all agents that answer published ports; no data plane has it. */
const publishingKey = 'publishing';

/**
 * Equal for data planes whose tasks may share a network. Nodes with a proxy may share the ingress network with
 * `vxlan` nodes.
 */
export function networkKey(plane: DataPlane, isIngress: boolean): string {
  return isIngress && (plane.kind === 'proxy' || plane.kind === 'vxlan') ? publishingKey : plane.key;
}

/** Whether the node's agent gets endpoints from the managers: it has networks between hosts, or a proxy. */
export function hasDataPlane(node: ClusterNode): boolean {
  const { kind } = dataPlaneOf(node);
  return kind === 'vxlan' || kind === 'proxy';
}

/** Whether the node answers published ports by a proxy. */
export function isProxy(node: ClusterNode): boolean {
  return dataPlaneOf(node).kind === 'proxy';
}

/** Why managers can't query the node's data plane. */
export function whyNotQueryable(node: ClusterNode): string {
  const missing = node.Description.Engine.Labels[dataPlaneMissingLabel];
  if (node.Status.State === 'down') return 'it is down';
  if (missing !== undefined && !isProxy(node)) return `it has no networks between hosts: ${missing}`;
  switch (dataPlaneOf(node).kind) {
    case 'docker':
      return 'it is a Docker Engine';
    case 'local':
      return 'it has no networks between hosts';
    default:
      return 'its agent is not connected to the leader';
  }
}

/** The engine of a node: the one it names, or its own. */
export function engineOf(node: ClusterNode): string {
  return node.Description.Engine.Labels[engineIdLabel] || `node:${node.ID}`;
}

/** Whether tasks can be reached over the ingress network for ports published in ingress mode. */
export function hasRoutingMesh(plane: DataPlane): boolean {
  return plane.kind === 'vxlan' || plane.kind === 'docker';
}

/** Whether the node can encrypt a network's traffic between hosts, or has none. */
export function canEncrypt(node: ClusterNode, plane: DataPlane): boolean {
  return plane.kind !== 'vxlan' || node.Description.Engine.Labels[encryptionLabel] !== undefined;
}

/** The state of a node's data plane. */
export interface DataPlaneMetrics {
  readonly networks: number;
  readonly services: number;
  /** Tasks that this node's rules and DNS names lead to. */
  readonly endpoints: number;
  readonly problems: number;
  /** Of the last update that is programmed; 0: none. */
  readonly revision: number;
  /** The age of the oldest update that is not programmed yet. */
  readonly lagMs: number;
}
