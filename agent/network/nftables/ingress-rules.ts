/**
 * The rules that keep the tasks of the ingress network apart. Pure. All projects with a port or a route share that network, so it carries only
 * connections that a node makes or forwards.
 */
import { formatHexadecimal, hostOf, isIpv6, macAddressOf } from '../../../proto/syntax/ip-address.ts';
import { bridgeName, type DesiredNetwork, vxlanPattern } from '../desired-state.ts';
import { type NftObject, setOf } from './nft-objects.ts';

const advertisement = 'icmpv6 type 136';
const solicitation = 'icmpv6 type 135';

export function keepsTasksApart(ingress: readonly DesiredNetwork[]): boolean {
  return ingress.some((network) => network.keepsTasksApart);
}

/** Returns the addresses of all nodes on the networks, first those of IPv4 and then those of IPv6. */
function nodeAddresses(ingress: readonly DesiredNetwork[]): [string[], string[]] {
  const all = ingress
    .flatMap(({ gateways, peers }) => [...gateways, ...peers.flatMap((peer) => peer.gateways)])
    .map(hostOf);
  return [all.filter((address) => !isIpv6(address)), all.filter(isIpv6)];
}

function addressSets(ingress: readonly DesiredNetwork[]): [string, NftObject][] {
  const [four, six] = nodeAddresses(ingress);
  return [
    ['shoal_nodes4', setOf('type ipv4_addr', four)],
    ['shoal_nodes6', setOf('type ipv6_addr', six)],
  ];
}

/** Returns the chain for packets from an ingress bridge to itself, the rules that lead to it, and its sets. `drop` ends the rule for a forbidden packet. */
export function separationRules(
  ingress: readonly DesiredNetwork[],
  drop: string,
  { lacksZones }: { lacksZones: boolean },
) {
  const jumps = ingress
    .map(bridgeName)
    .map((bridge) => `iifname "${bridge}" oifname "${bridge}" goto shoal_apart`);
  const rules = [
    'ct state 0x2,0x4 accept',
    ...['saddr', 'daddr'].flatMap((side) => [
      `ip ${side} @shoal_nodes4 accept`,
      `ip6 ${side} @shoal_nodes6 accept`,
    ]),
    // Another node has forwarded the connection with the client's address (client-address-rules.ts).
    ...(lacksZones ? [] : ['ct original zone != 0 accept']),
    `${solicitation} accept`,
    `${advertisement} accept`,
    // A virtual address forwards every port. All other rewritten connections were made to a published port.
    `ct original ip daddr @shoal_all4 ${drop}`,
    `ct original ip6 daddr @shoal_all6 ${drop}`,
    'ct status 0x20 accept',
    drop,
  ];
  return { sets: addressSets(ingress), jumps, rules };
}

/** Returns the rules of the bridge family that drop frames in which a container poses as a node, and their sets. */
export function forgeryRules(ingress: readonly DesiredNetwork[]) {
  const [four, six] = nodeAddresses(ingress);
  const claims = [
    'ether saddr @shoal_macs',
    'ip saddr @shoal_nodes4',
    'arp saddr ip @shoal_nodes4',
    'ip6 saddr @shoal_nodes6',
    `${advertisement} @th,64,128 @shoal_targets6`,
  ];
  const sets: [string, NftObject][] = [
    ...addressSets(ingress),
    ['shoal_macs', setOf('type ether_addr', four.map(macAddressOf))],
    ['shoal_targets6', setOf('typeof @th,64,128', six.map(formatHexadecimal))],
  ];
  return { sets, rules: claims.map((claim) => `iifname != "${vxlanPattern}" ${claim} drop`) };
}
