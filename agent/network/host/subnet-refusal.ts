/** Decides which networks a node refuses because their subnets would harm its host, and what happens to their bridges. Pure. */
import { overlapWithHost, type ReachedNode, subnetRemedy } from '../../../proto/networks/host-overlap.ts';
import { ingressVxlanId } from '../../../proto/objects/host-networks.ts';
import { isIpv6, macAddressOf, parseSubnet } from '../../../proto/syntax/ip-address.ts';
import { bridgeName, type DesiredNetwork } from '../desired-state.ts';
import { type BridgeState, type HostListing, refusedAlias } from './host-listing.ts';

/**
 * Returns why the node refuses `network`, or undefined if it accepts the network. `managers` are addresses without ports.
 *
 * A network that is in use is refused only if it cuts the host off. For a smaller overlap, losing the network would do more harm than the overlap. A
 * network is in use if its bridge exists on this node, or if its vxlan id is from the time before subnets were checked.
 */
export function subnetRefusal(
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
 * Returns `ip -batch` commands that remove a refused network's addresses, and thus its routes, from its bridge. This is needed
 * because the engine keeps a network that containers use. The addresses are restored when the network is accepted again, or
 * when another program has removed them.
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
    const addresses = network.gateways.map((gateway) => `address replace ${gateway} dev ${name}`);
    if (bridge.isRefused) return [...addresses, `link set ${name} alias shoal`];
    return isDamaged(bridge) ? [...addresses, `link set ${name} up`] : [];
  });
}

/**
 * Returns the MAC addresses to set, by bridge. Other nodes derive the MAC address of an ingress bridge from its IPv4 address, but after a reboot the engine
 * creates that bridge with a random one.
 */
export function wrongMacs(
  networks: readonly DesiredNetwork[],
  { bridges }: HostListing,
): Map<string, string> {
  const macs = new Map<string, string>();
  for (const network of networks.filter(({ isIngress }) => isIngress)) {
    const gateway = network.gateways.find((one) => !isIpv6(one));
    const actual = bridges.get(bridgeName(network))?.mac;
    if (gateway && actual && actual !== macAddressOf(gateway))
      macs.set(bridgeName(network), macAddressOf(gateway));
  }
  return macs;
}

/** Whether another program has taken a bridge down, or has removed its addresses. */
export function isDamaged(bridge: BridgeState | undefined): boolean {
  return bridge !== undefined && !bridge.isRefused && (bridge.isDown || !bridge.hasAddress);
}
