/** The rules that keep a task from leaving its own networks by way of the ingress network. Pure. The leader chooses the addresses. */
import { dnsServerPort } from '../../../proto/options/ports.ts';
import { isIpv6 } from '../../../proto/syntax/ip-address.ts';
import type { DesiredDataPlane } from '../desired-state.ts';
import { type NftObject, setOf } from './nft-objects.ts';

const isNew = 'ct state 0x8 iifname "shoal*"';

/**
 * Returns the chain, the rules that lead to it from the hooks `input` and `forward`, and its sets. `count` counts the rejected packets. Only the sets'
 * elements depend on the services, because a change of rules compares only the changed services.
 */
export function confinementRules({ services }: DesiredDataPlane, count: string) {
  const addresses = services.flatMap(({ confinedAddresses = [] }) => confinedAddresses);
  const ipv4 = addresses.filter((address) => !isIpv6(address));
  const sets: [string, NftObject][] = [
    ['shoal_confined4', setOf('type ipv4_addr', ipv4)],
    ['shoal_confined6', setOf('type ipv6_addr', addresses.filter(isIpv6))],
  ];
  return {
    sets,
    // A task may send its DNS queries over the ingress network.
    input: `${isNew} th dport != ${dnsServerPort} jump shoal_confine`,
    forward: `${isNew} jump shoal_confine`,
    // A client that gets a refusal instead of silence tries its next address at once.
    rules: [
      `ip saddr @shoal_confined4 ${count} reject with icmp 3`,
      `ip6 saddr @shoal_confined6 ${count} reject with icmpv6 4`,
    ],
  };
}
