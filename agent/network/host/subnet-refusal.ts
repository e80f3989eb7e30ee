/** Decides which networks a node refuses because their subnets would harm its host, and what becomes of their bridges. Pure. */
import { overlapWithHost, type ReachedNode, subnetRemedy } from '../../../proto/networks/host-overlap.ts';
import { ingressVxlanId } from '../../../proto/objects/host-networks.ts';
import { parseSubnet } from '../../../proto/syntax/ip-address.ts';
import { bridgeName, type DesiredNetwork } from '../desired-state.ts';
import { type HostListing, refusedAlias } from './host-listing.ts';

/**
 * Why the node refuses `network`; undefined when it does not. `managers`: their addresses, without port. A network that
 * is in use already is refused only if it cuts the host off, because its loss would do more harm than a smaller overlap.
 * That is so when its bridge exists here, and when an earlier release created it: its nodes accepted every subnet.
 */
export function refusalOf(
  network: DesiredNetwork,
  host: HostListing,
  managers: readonly string[],
): string | undefined {
  const isInUse =
    network.vxlanId < ingressVxlanId || host.bridges.get(bridgeName(network))?.isRefused === false;
  const nodes: ReachedNode[] = [
    ...managers.map((address) => ({ role: 'manager' as const, address })),
    ...(isInUse ? [] : network.peers.map(({ underlay }) => ({ role: 'peer' as const, address: underlay }))),
  ];
  for (const text of network.subnets) {
    const subnet = parseSubnet(text);
    const overlap = subnet && overlapWithHost(subnet, host.networks, nodes);
    if (overlap?.harm === 'cuts-off' || (overlap?.harm === 'conflicts' && !isInUse)) {
      return `network ${network.name} is refused, because its subnet ${text} ${overlap.what}: ${subnetRemedy(network.name, network.isIngress)}`;
    }
  }
  return undefined;
}

/**
 * Commands for `ip -batch`. The engine keeps a network that containers use, so the bridge of a refused network loses
 * its addresses, and with them its routes. It gets them back when the network is accepted again.
 */
export function bridgeAddressCommands(
  networks: readonly DesiredNetwork[],
  refusedIds: Pick<ReadonlySet<string>, 'has'>,
  { bridges }: HostListing,
): string[] {
  return networks.flatMap((network) => {
    const name = bridgeName(network);
    const bridge = bridges.get(name);
    if (bridge === undefined) return [];
    if (refusedIds.has(network.id)) {
      const isDone = bridge.isRefused && !bridge.hasAddress;
      return isDone
        ? []
        : [`link set ${name} alias ${refusedAlias}`, `address flush dev ${name} scope global`];
    }
    if (!bridge.isRefused) return [];
    const addresses = network.gateways.map((gateway) => `address replace ${gateway} dev ${name}`);
    return [...addresses, `link set ${name} alias shoal`];
  });
}
