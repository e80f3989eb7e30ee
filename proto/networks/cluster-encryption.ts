/** Decides which nodes can take part in a cluster that encrypts all traffic, and which networks are encrypted. Pure. */
import { nodeName } from '../objects/node.ts';
import {
  dataPlaneCauseLabel,
  dataPlaneMissingLabel,
  encryptionCauseLabel,
  encryptionMissingLabel,
  type NetworkCause,
} from '../objects/node-labels.ts';
import { type Cluster, isEncrypted, type Network } from '../objects/objects.ts';
import { encryptsTraffic } from '../options/cluster-settings.ts';
import { ShoalError } from '../runtime/errors.ts';
import { plainShoal } from '../syntax/recommended-commands.ts';
import { canEncrypt, type DescribedNode, dataPlaneOf, hasDataPlane } from './data-plane.ts';

/** Whether the network's own option or the cluster's setting encrypts it. */
export function isEncryptedIn(cluster: Cluster | undefined, network: Pick<Network, 'Spec'>): boolean {
  return encryptsTraffic(cluster) || isEncrypted(network);
}

/** Why a node with a data plane can't encrypt. */
export interface EncryptionLack {
  readonly reason: string;
  /** A `NetworkCause`. */
  readonly cause: string | undefined;
}

const packages = new Map<string | undefined, string>([
  ['wireguard-tools', 'wireguard-tools'],
  ['wireguard', 'wireguard-go'],
] satisfies [NetworkCause, string][]);

/** Returns the lack with its remedy. The daemon looks for WireGuard only when it starts. */
export function lackText({ reason, cause }: EncryptionLack): string {
  const name = packages.get(cause);
  if (!name) return `it has no overlay networks (${reason}); correct that, and restart shoald`;
  const alternative = cause === 'wireguard' ? ', or boot a kernel with WireGuard' : '';
  return `${reason}; run "apt-get install ${name} && systemctl restart shoald" there${alternative}`;
}

/** Returns why the node can't follow the cluster's setting, with the remedy. A node without networks between hosts has nothing to encrypt. */
export function whyCannotEncrypt(node: DescribedNode): string | undefined {
  const plane = dataPlaneOf(node);
  const { Labels } = node.Description.Engine;
  if (plane.kind === 'local') return undefined;
  if (plane.kind === 'docker') return 'it is a stock Docker Engine; install Shoal on it';
  if (plane.kind === 'proxy')
    return lackText({ reason: Labels[dataPlaneMissingLabel] ?? '', cause: Labels[dataPlaneCauseLabel] });
  if (canEncrypt(node, plane)) return undefined;
  return lackText({ reason: Labels[encryptionMissingLabel] ?? '', cause: Labels[encryptionCauseLabel] });
}

/** Whether no other node exchanges the traffic of tasks with this one, which therefore needs no WireGuard. Nodes that are down count, because they may return. */
export function isAlone(node: DescribedNode, nodes: readonly DescribedNode[]): boolean {
  return hasDataPlane(node) && !nodes.some((other) => other.ID !== node.ID && hasDataPlane(other));
}

/**
 * Throws 'failed-precondition' if a node with a data plane can't join the `members` of an encrypted cluster. `lack` is that of the joining node.
 * A member that can't encrypt counts only while it is alone, because its tasks have networks until then.
 */
export function requireEncryptedJoin(
  lack: EncryptionLack | undefined,
  members: readonly DescribedNode[],
): void {
  const peers = members.filter(hasDataPlane);
  if (peers.length === 0) return;
  const obstacles = [
    ...(lack ? [`\n  this node: ${lackText(lack)}`] : []),
    ...(peers.length === 1 ? obstacleLines(peers) : []),
  ];
  if (obstacles.length === 0) return;
  throw new ShoalError(
    'failed-precondition',
    `the cluster encrypts the traffic between its nodes, but these can't:${obstacles.join('')}\nThen join again. To send that traffic unencrypted instead, first run "${plainShoal} swarm update --encrypt=false" on a manager`,
  );
}

function obstacleLines(nodes: readonly DescribedNode[]): string[] {
  return nodes.flatMap((node) => {
    const reason = whyCannotEncrypt(node);
    return reason === undefined ? [] : [`\n  ${nodeName(node)}: ${reason}`];
  });
}

/** Throws 'failed-precondition' with each node that can't encrypt. Nodes that are down count, because they may return. */
export function requireEncryptingNodes(nodes: readonly DescribedNode[]): void {
  const obstacles = obstacleLines(nodes);
  if (obstacles.length === 0) return;
  throw new ShoalError(
    'failed-precondition',
    `traffic can't be encrypted until these nodes are fixed or removed:${obstacles.sort().join('')}`,
  );
}
