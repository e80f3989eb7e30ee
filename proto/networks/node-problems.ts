/** Interprets the problems that nodes report: which node can't run a task, and which port no node can publish. Pure. */

import type { NetworkId, ServiceId } from '../objects/ids.ts';
import { nodeName } from '../objects/node.ts';
import type { ClusterNode, NodeProblem } from '../objects/objects.ts';
import type { AddressedPort } from '../syntax/port-syntax.ts';
import { dataPlaneOf, hasRoutingMesh, isProxy } from './data-plane.ts';
import { answersOn } from './node-addresses.ts';
import { portKey } from './published-ports.ts';

/** Returns the problem that keeps tasks using `networks` off the node, or undefined when there is none. */
export function blockingProblem(
  { Problems }: Pick<ClusterNode, 'Problems'>,
  networks: readonly NetworkId[],
): NodeProblem | undefined {
  if (networks.length === 0) return undefined;
  return Problems?.find(
    ({ BlocksTasks, NetworkID }) => BlocksTasks && (NetworkID === undefined || networks.includes(NetworkID)),
  );
}

/**
 * Returns why no node can publish one of a service's ports. Returns undefined if any node can publish the port or has not reported yet. `ingress` holds
 * the id of the ingress network, and is empty when that network doesn't exist.
 */
export function whyUnpublished(
  nodes: readonly ClusterNode[],
  service: ServiceId,
  port: AddressedPort,
  ingress: readonly NetworkId[],
): string | undefined {
  const key = portKey(port);
  let reason: string | undefined;
  for (const node of nodes) {
    if (node.Status.State === 'down' || !(hasRoutingMesh(dataPlaneOf(node)) || isProxy(node))) continue;
    if (!answersOn(node, port.HostIP)) continue;
    const problem = node.Problems?.find(({ ServiceID, Port }) => ServiceID === service && Port === key);
    if (problem) reason ??= `on node ${nodeName(node)}, ${problem.Message}`;
    else if (!blockingProblem(node, ingress)) return undefined;
  }
  return reason && `no node can publish a port of the service: ${reason}`;
}
