/** Decides which nodes can take part in a cluster that encrypts all traffic, and which networks are encrypted. Pure. */
import { nodeName } from '../objects/node.ts';
import { dataPlaneMissingLabel, encryptionMissingLabel } from '../objects/node-labels.ts';
import { type Cluster, isEncrypted, type Network } from '../objects/objects.ts';
import { encryptsTraffic } from '../options/cluster-settings.ts';
import { ShoalError } from '../runtime/errors.ts';
import { shoal } from '../syntax/recommended-commands.ts';
import { canEncrypt, type DescribedNode, dataPlaneOf } from './data-plane.ts';

/** Whether the network's own option or the cluster's setting encrypts it. */
export function isEncryptedIn(cluster: Cluster | undefined, network: Pick<Network, 'Spec'>): boolean {
  return encryptsTraffic(cluster) || isEncrypted(network);
}

/** Returns why the node can't follow the cluster's setting, with the remedy. A node without networks between hosts has nothing to encrypt. */
export function whyCannotEncrypt(node: DescribedNode): string | undefined {
  const plane = dataPlaneOf(node);
  const { Labels } = node.Description.Engine;
  if (plane.kind === 'local') return undefined;
  if (plane.kind === 'docker') return 'it is a stock Docker Engine; install Shoal on it';
  if (plane.kind === 'proxy')
    return `it has no overlay networks (${Labels[dataPlaneMissingLabel]}); see ${shoal} doctor`;
  return canEncrypt(node, plane)
    ? undefined
    : `${Labels[encryptionMissingLabel]}; install what is missing, and restart shoald`;
}

/** Throws 'failed-precondition' with each node that can't encrypt. Nodes that are down count, because they may return. */
export function requireEncryptingNodes(nodes: readonly DescribedNode[]): void {
  const obstacles = nodes.flatMap((node) => {
    const reason = whyCannotEncrypt(node);
    return reason === undefined ? [] : [`\n  ${nodeName(node)}: ${reason}`];
  });
  if (obstacles.length === 0) return;
  throw new ShoalError(
    'failed-precondition',
    `traffic can't be encrypted until these nodes are fixed or removed:${obstacles.sort().join('')}`,
  );
}
