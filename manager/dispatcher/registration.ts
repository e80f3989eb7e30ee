/** Computes what to store about a node whose agent opens a session, and what to send to the agent. Pure. */
import type { SessionMessage__Output as WireSession } from '../../proto/generated/docker/swarmkit/v1/SessionMessage.ts';
import type { SessionRequest__Output as WireSessionRequest } from '../../proto/generated/docker/swarmkit/v1/SessionRequest.ts';
import { hasDataPlane } from '../../proto/networks/data-plane.ts';
import { engineUnavailableLabel } from '../../proto/objects/node-labels.ts';
import type { ClusterNode } from '../../proto/objects/objects.ts';
import { peerAddress } from '../../proto/syntax/host-port.ts';
import type { View } from '../model/view.ts';
import { dockerDescription, wireManagers, wireNetworkKeys, wireNode } from './messages/node-messages.ts';

/** Returns the fields to store for a node whose agent connected from `address`, and whether they are already stored. */
export function readyFields(
  node: ClusterNode,
  address: string,
  request: WireSessionRequest,
): { fields: Pick<ClusterNode, 'Description' | 'Status' | 'Problems'>; isStored: boolean } {
  const Description = dockerDescription(request.description);
  const unavailable = Description.Engine.Labels[engineUnavailableLabel];
  const Status: ClusterNode['Status'] = {
    State: 'ready',
    ...(unavailable !== undefined && { Message: `the container engine does not answer: ${unavailable}` }),
    Addr: addressOf(node, address),
  };
  // Clears the node's problems, because the data plane that reported them is gone.
  if ((node.Problems ?? []).length > 0 && !hasDataPlane({ ...node, Description })) {
    return { fields: { Description, Status, Problems: [] }, isStored: false };
  }
  const isStored = JSON.stringify([node.Description, node.Status]) === JSON.stringify([Description, Status]);
  return { fields: { Description, Status }, isStored };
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

/** Returns a node's address. For a manager it is the address of the cluster port, because its agent connects over loopback. */
function addressOf(node: ClusterNode, source: string): string {
  const address = peerAddress(source);
  const isLoopback = address === '::1' || address.startsWith('127.');
  const ownPort = node.ManagerStatus?.Addr;
  return isLoopback && ownPort ? ownPort.slice(0, ownPort.lastIndexOf(':')) : address;
}
