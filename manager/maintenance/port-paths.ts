/** Which ports are tested between which nodes. Pure. */

import { canEncrypt, dataPlaneOf } from '../../proto/networks/data-plane.ts';
import type { PortPath } from '../../proto/objects/host-checks.ts';
import { dataPathLabel } from '../../proto/objects/node-labels.ts';
import { type ClusterNode, encryptedOption } from '../../proto/objects/objects.ts';
import { gossipPort, wireguardPorts } from '../../proto/options/ports.ts';
import { splitHostPort } from '../../proto/syntax/host-port.ts';
import type { View } from '../model/view.ts';

/** Each node sends to and receives from this many others, so that the work grows linearly with the cluster. */
const maxPeers = 16;

/** The paths that the cluster needs, as far as the agents of `testers` can test them. */
export function portPaths(view: View, testers: readonly ClusterNode[]): PortPath[] {
  const ready = view.list('node').filter((node) => node.Status.State === 'ready');
  const managers = ready.filter((node) => node.ManagerStatus?.Addr);
  const stock = ready.filter((node) => dataPlaneOf(node).kind === 'docker');
  const overlay = testers.filter((node) => dataPlaneOf(node).kind === 'vxlan');
  const isEncrypting = view
    .list('network')
    .some(({ Spec }) => Spec.DriverConfiguration.Options?.[encryptedOption] !== undefined);
  const encrypting = overlay.filter((node) => isEncrypting && canEncrypt(node, dataPlaneOf(node)));
  return [
    ...testers.flatMap((from) =>
      managers.filter(({ ID }) => ID !== from.ID).map((to) => clusterPath(from, to)),
    ),
    ...testers
      .filter((node) => node.ManagerStatus)
      .flatMap((from) => stock.map((to) => tcpPath(from, to, to.Status.Addr, gossipPort, 'gossip'))),
    ...udpPaths(overlay, view.cluster()!.DataPathPort, 'vxlan'),
    ...wireguardPorts.flatMap((port) => udpPaths(encrypting, port, 'wireguard')),
  ];
}

function clusterPath(from: ClusterNode, to: ClusterNode): PortPath {
  const { host, port } = splitHostPort(to.ManagerStatus!.Addr);
  return tcpPath(from, to, host, port, 'cluster');
}

export function tcpPath(
  from: ClusterNode,
  to: ClusterNode,
  Address: string,
  Port: number,
  Use: PortPath['Use'],
): PortPath {
  return { From: from.ID, FromAddress: from.Status.Addr, To: to.ID, Address, Port, Protocol: 'tcp', Use };
}

function udpPaths(nodes: readonly ClusterNode[], Port: number, Use: PortPath['Use']): PortPath[] {
  const addressOf = (node: ClusterNode) => node.Description.Engine.Labels[dataPathLabel] || node.Status.Addr;
  return nodes.flatMap((from, at) =>
    Array.from({ length: Math.min(maxPeers, nodes.length - 1) }, (_, step): PortPath => {
      const to = nodes[(at + step + 1) % nodes.length]!;
      return {
        From: from.ID,
        FromAddress: addressOf(from),
        To: to.ID,
        Address: addressOf(to),
        Port,
        Protocol: 'udp',
        Use,
      };
    }),
  );
}
