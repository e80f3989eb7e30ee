/** Decides which ports are tested between which nodes. Pure. */

import { canEncrypt, dataPlaneOf } from '../../proto/networks/data-plane.ts';
import { candidateAddresses, dataPathAddress, isBehindNat } from '../../proto/networks/nat.ts';
import type { HostCheck, PortPath } from '../../proto/objects/host-checks.ts';
import { type ClusterNode, isEncrypted } from '../../proto/objects/objects.ts';
import { encryptsTraffic } from '../../proto/options/cluster-settings.ts';
import { gossipPort, wireguardPorts } from '../../proto/options/ports.ts';
import { httpPort, httpsPort, trustedProxiesOf } from '../../proto/routes/settings.ts';
import { splitHostPort } from '../../proto/syntax/host-port.ts';
import { listedRoutesOf } from '../model/routes/route-listing.ts';
import type { View } from '../model/view.ts';

/** Each node exchanges probes with this many other nodes, so that the work grows linearly with the cluster. */
const maxPeers = 16;

/** Returns the network paths that the cluster needs and that the agents on `testers` can test. `testsWireguard` adds those that encryption would need. */
export function portPaths(view: View, testers: readonly ClusterNode[], testsWireguard = false): PortPath[] {
  const ready = view.list('node').filter((node) => node.Status.State === 'ready');
  const managers = ready.filter((node) => node.ManagerStatus?.Addr);
  const stock = ready.filter((node) => dataPlaneOf(node).kind === 'docker');
  const overlay = testers.filter((node) => dataPlaneOf(node).kind === 'vxlan');
  const encryptsAll = encryptsTraffic(view.cluster());
  const isEncrypting = testsWireguard || encryptsAll || view.list('network').some(isEncrypted);
  const encrypting = overlay.filter((node) => isEncrypting && canEncrypt(node, dataPlaneOf(node)));
  // With encryption, the vxlan port carries only the probes with which nodes behind NAT find each other's own addresses.
  const vxlan = encryptsAll && !overlay.some(isBehindNat) ? [] : overlay;
  return [
    ...testers.flatMap((from) =>
      managers.filter(({ ID }) => ID !== from.ID).map((to) => clusterPath(from, to)),
    ),
    ...testers
      .filter((node) => node.ManagerStatus)
      .flatMap((from) => stock.map((to) => tcpPath(from, to, to.Status.Addr, gossipPort, 'gossip'))),
    ...udpPaths(vxlan, view.cluster()!.DataPathPort, 'vxlan'),
    ...wireguardPorts.flatMap((port) => udpPaths(encrypting, port, 'wireguard')),
  ];
}

function clusterPath(from: ClusterNode, to: ClusterNode): PortPath {
  const { host, port } = splitHostPort(to.ManagerStatus!.Addr);
  return tcpPath(from, to, host, port, 'cluster');
}

function tcpPath(
  from: ClusterNode,
  to: ClusterNode,
  Address: string,
  Port: number,
  Use: PortPath['Use'],
): PortPath {
  return { From: from.ID, FromAddress: from.Status.Addr, To: to.ID, Address, Port, Protocol: 'tcp', Use };
}

/** If either node is behind NAT, both directions and the nodes' own addresses are tested, because one open path may be enough. */
function udpPaths(nodes: readonly ClusterNode[], Port: number, Use: PortPath['Use']): PortPath[] {
  const behindNat = new Set(nodes.filter(isBehindNat));
  const pathsOf = (from: ClusterNode, to: ClusterNode, hasNat: boolean): PortPath[] => {
    const ends = { From: from.ID, FromAddress: dataPathAddress(from), To: to.ID };
    const addresses = hasNat ? candidateAddresses(to) : [dataPathAddress(to)];
    return addresses.map((Address) => ({ ...ends, Address, Port, Protocol: 'udp', Use }));
  };
  return nodes.flatMap((from, at) =>
    Array.from({ length: Math.min(maxPeers, nodes.length - 1) }, (_, before) => {
      const step = before + 1;
      const to = nodes[(at + step) % nodes.length]!;
      const hasNat = behindNat.has(from) || behindNat.has(to);
      const lacksWayBack = hasNat && nodes.length - step > maxPeers;
      return [...pathsOf(from, to, hasNat), ...(lacksWayBack ? pathsOf(to, from, hasNat) : [])];
    }).flat(),
  );
}

/** Clients need the port of HTTPS only if a route has a certificate or is to get one. */
export function routePorts(view: View): number[] {
  const usesHttps = view
    .find('service', 'routes', 'true')
    .some((service) => listedRoutesOf(view, service).some(({ Certificate }) => Certificate.State !== 'none'));
  return usesHttps ? [httpPort, httpsPort] : [httpPort];
}

/** Each node that serves routes is tested from one other node, so that the work grows linearly with the cluster. */
export function routePaths(testers: readonly ClusterNode[]): PortPath[] {
  if (testers.length < 2) return [];
  return testers.flatMap((to, at) =>
    to.RouteServer?.IsServing
      ? [httpPort, httpsPort].map((port) => tcpPath(testers.at(at - 1)!, to, to.Status.Addr, port, 'routes'))
      : [],
  );
}

/**
 * Returns which of `ports` are closed. `paths` were probed, and `blocked` lists the failed paths. A port without a firewall rule counts as closed too,
 * because the firewall may admit only other nodes. Behind trusted proxies, either sign alone may be intentional, so both are required.
 */
export function closedRoutePorts(
  view: View,
  { NodeID, Firewall }: Pick<HostCheck, 'NodeID' | 'Firewall'>,
  ports: readonly number[],
  paths: readonly PortPath[],
  blocked: readonly PortPath[],
): HostCheck['ClosedRoutePorts'] {
  if (!view.get('node', NodeID)?.RouteServer?.IsServing) return undefined;
  const hasProxies = trustedProxiesOf(view.cluster()?.Spec.Labels ?? {}).length > 0;
  return ports.filter((port) => {
    const hasNoRule = Firewall?.PortsWithoutRule?.includes(port) ?? false;
    const isBlocked = blocked.some(({ To, Port }) => To === NodeID && Port === port);
    return hasProxies ? hasNoRule && (isBlocked || paths.length === 0) : hasNoRule || isBlocked;
  });
}
