/**
 * The rules that let only a network's own nodes send into that network. Pure.
 *
 * A node that hears nothing from the managers can't learn that another node has joined a network, while its tasks may still be in use. So these rules
 * apply only while contact-signal.ts keeps an element in a set with a timeout. The kernel removes that element even if shoald hangs.
 */
import { addressProbePort } from '../../../proto/options/ports.ts';
import { isIpv6 } from '../../../proto/syntax/ip-address.ts';
import type { DesiredNetwork } from '../desired-state.ts';
import { decodePublicKeys, tunnelAddress } from '../overlay/wireguard.ts';
import { type NftObject, setOf } from './nft-objects.ts';

/** Shorter than the 15 s after which the managers replace the tasks of a silent daemon. */
export const contactSeconds = 10;
export const contactDestination = { address: '127.0.0.1', port: addressProbePort } as const;
export const contactRule = `ip daddr ${contactDestination.address} udp dport ${contactDestination.port} update @shoal_contact { meta l4proto } drop`;

/** The network id in a vxlan packet. */
export const vxlanIdField = '@th,96,24';

export function vxlanIdOf({ vxlanId }: DesiredNetwork): string {
  return `0x${vxlanId.toString(16)}`;
}

/** Returns the name of the set with the source addresses of the network's other nodes. */
export function memberSetName({ vxlanId }: DesiredNetwork, address: string): string {
  return `shoal_members${isIpv6(address) ? 6 : 4}_${vxlanId}`;
}

/** Returns the rules of a chain for vxlan packets, and their sets. `drop` ends the rule for a packet from another node. */
export function memberRules(networks: readonly DesiredNetwork[], drop: string) {
  const sets = new Map<string, NftObject>([
    ['shoal_contact', { ...setOf('type inet_proto', []), timeoutSeconds: contactSeconds }],
    ['shoal_ids', setOf(`typeof ${vxlanIdField}`, networks.map(vxlanIdOf))],
  ]);
  const accepts: string[] = [];
  for (const network of networks) {
    for (const [name, addresses] of Map.groupBy(sourcesOf(network), (one) => memberSetName(network, one))) {
      const [type, field] = isIpv6(addresses[0]!) ? ['ipv6_addr', 'ip6 saddr'] : ['ipv4_addr', 'ip saddr'];
      sets.set(name, setOf(`type ${type}`, addresses));
      accepts.push(`${vxlanIdField} ${vxlanIdOf(network)} ${field} @${name} accept`);
    }
  }
  // Other ids pass, because a Docker Swarm on the same hosts may use the same port.
  const rules = [...accepts, `meta l4proto @shoal_contact ${vxlanIdField} @shoal_ids ${drop}`];
  return { sets, rules };
}

/** In a tunnel, WireGuard has verified that a packet's source address belongs to the sender's key. */
function sourcesOf({ isEncrypted, peers }: DesiredNetwork): string[] {
  if (!isEncrypted) return peers.flatMap((peer) => peer.addresses ?? peer.underlay);
  return peers.flatMap((peer) =>
    decodePublicKeys(peer.wireguardPublicKey).map(({ key }) => tunnelAddress(key)),
  );
}
