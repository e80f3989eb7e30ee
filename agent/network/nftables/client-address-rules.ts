/**
 * The rules that let a task see the client's address when the connection has entered through another node. Pure.
 *
 * The node of entry leaves the source address alone, so the replies must find their way back to that node. The task's node tracks each such connection in
 * a conntrack zone for its node of entry, and readdresses the reply frames to that node's MAC address. The host needs no routing rule.
 */
import { hostOf, isIpv6, macAddressOf, parseAddress } from '../../../proto/syntax/ip-address.ts';
import { bridgeName, type DesiredNetwork } from '../desired-state.ts';
import type { Chain, NftObject } from './nft-objects.ts';

const zoneCount = 2n ** 16n;
/** A packet's mark carries its zone from the IP rules to the bridge's rules, which can't read conntrack in all kernels. These bits make the mark ours. */
const markBits = 0x57000000;

/** Returns the zone of the connections that have entered through the node with this address. Zone 0 has all other connections. */
export function zoneOf(ipv4: string): number {
  return Number(parseAddress(ipv4)!.value % zoneCount);
}

/** Returns the IPv4 addresses of the network's nodes. In a subnet larger than a /16, a node may lack a zone of its own, and is left out. */
function entryAddresses({ gateways, peers }: DesiredNetwork): string[] {
  const all = [...gateways, ...peers.flatMap((peer) => peer.gateways)].map(hostOf);
  const byZone = Map.groupBy(
    all.filter((address) => !isIpv6(address)),
    zoneOf,
  );
  return [...byZone].flatMap(([zone, addresses]) => (zone !== 0 && addresses.length === 1 ? addresses : []));
}

/** Returns the ids of the other nodes that send replies back through this node. Connections to the tasks of all others must be masqueraded. */
export function returningNodes(ingress: DesiredNetwork): Set<string> {
  const entries = entryAddresses(ingress);
  const hasZone = ingress.gateways.some((gateway) => entries.includes(hostOf(gateway)));
  return new Set(ingress.peers.filter((peer) => hasZone && peer.returnsReplies).map(({ nodeId }) => nodeId));
}

/** Returns the rules and maps of a task's node: `track` runs before conntrack, `mark` after it, and `readdress` in the bridge. */
export function replyRules(ingress: readonly DesiredNetwork[]) {
  const others = ingress.flatMap((network, position) => {
    const own = network.gateways.map(hostOf);
    return entryAddresses(network)
      .filter((address) => !own.includes(address))
      .map((address) => ({ mac: macAddressOf(address), zone: zoneOf(address), position }));
  });
  const mapOf = (type: string, element: (entry: (typeof others)[number]) => [string, string]): NftObject => ({
    kind: 'map',
    type,
    elements: new Map(others.map(element)),
  });
  const fromBridge = (network: DesiredNetwork) => `iifname "${bridgeName(network)}"`;
  // Maps to and from zones would be shorter, but some releases of nft list zones in a map in the wrong byte order.
  const setZone = 'ether saddr vmap @shoal_zones';
  const chainOf = (zone: number) => `shoal_zone_${zone}`;
  const setMark = 'meta mark set ct original zone meta mark set meta mark |';
  return {
    // A node's own connections come from the subnet, and their replies reach that node anyway.
    track: ingress.flatMap((network) =>
      network.subnets.map((subnet) =>
        isIpv6(subnet)
          ? `${fromBridge(network)} ip6 saddr != ${subnet} ip6 saddr != fe80::/10 ${setZone}`
          : `${fromBridge(network)} ip saddr != ${subnet} ${setZone}`,
      ),
    ),
    mark: ingress.map(
      (network, position) =>
        `${fromBridge(network)} ct direction 1 ct original zone != 0 ${setMark} ${markText(position, 0)}`,
    ),
    // A mark that stayed would also be on the vxlan packet, where a routing rule of the host could match it.
    readdress: ['ether daddr set meta mark map @shoal_entries meta mark set 0x00000000'],
    zones: mapOf('type ether_addr : verdict', ({ mac, zone }) => [mac, `goto ${chainOf(zone)}`]),
    zoneChains: new Map<string, Chain>(
      others.map(({ zone }) => [chainOf(zone), { hook: '', rules: [`ct original zone set ${zone}`] }]),
    ),
    entries: mapOf('type mark : ether_addr', ({ mac, zone, position }) => [markText(position, zone), mac]),
  };
}

/** The same zone may stand for different nodes on two ingress networks, so the mark also has the network's position among them. */
function markText(position: number, zone: number): string {
  return `0x${(markBits + position * Number(zoneCount) + zone).toString(16)}`;
}
