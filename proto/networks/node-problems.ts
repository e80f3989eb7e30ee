/** What the problems that nodes report mean for tasks: which node can't run them, and which port no node can publish. Pure. */

import type { NetworkId, ServiceId } from '../objects/ids.ts';
import type { ClusterNode, NodeProblem } from '../objects/objects.ts';
import type { AddressedPort } from '../syntax/port-syntax.ts';
import { dataPlaneOf, hasRoutingMesh, isProxy } from './data-plane.ts';
import { answersOn } from './node-addresses.ts';
import { portKey } from './published-ports.ts';

/** The problem because of which a node gets no tasks that use `networks`; undefined when it has none. */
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
 * Why no node can publish a port of a service; undefined when one can, or has not reported yet.
 * `ingress`: the id of the ingress network, in a list that is empty without one.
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
    if (problem) reason ??= `on node ${node.Description.Hostname || node.ID}, ${problem.Message}`;
    else if (!blockingProblem(node, ingress)) return undefined;
  }
  return reason && `no node can publish a port of the service: ${reason}`;
}
