/** The rules that keep a task from leaving its own networks by way of the ingress network. Pure. The leader chooses the addresses. */
import { dnsServerPort } from '../../../proto/options/ports.ts';
import { isIpv6 } from '../../../proto/syntax/ip-address.ts';
import type { DesiredDataPlane } from '../desired-state.ts';
import { setOf, type Table } from './nft-objects.ts';

/** These chains come before the other filters of the table, so that a client gets a refusal instead of silence, and tries its next address at once. */
const hookAt = (point: string) => `type filter hook ${point} priority -15; policy accept;`;
const isNew = 'ct state 0x8 iifname "shoal*"';

/** Adds the rules to the `inet` table, where `count` counts the rejected packets. Without such addresses, packets pass no further chain. */
export function withConfinement(table: Table, { services }: DesiredDataPlane, count: string): Table {
  const addresses = services.flatMap(({ confinedAddresses = [] }) => confinedAddresses);
  if (addresses.length === 0) return table;
  const ipv4 = addresses.filter((address) => !isIpv6(address));
  const rules = [
    `${isNew} ip saddr @shoal_confined4 ${count} reject with icmp 3`,
    `${isNew} ip6 saddr @shoal_confined6 ${count} reject with icmpv6 4`,
  ];
  // A task may send its DNS queries over the ingress network.
  const toHost = [`th dport ${dnsServerPort} accept`, ...rules];
  return {
    collections: new Map(table.collections)
      .set('shoal_confined4', setOf('type ipv4_addr', ipv4))
      .set('shoal_confined6', setOf('type ipv6_addr', addresses.filter(isIpv6))),
    chains: new Map(table.chains)
      .set('shoal_confined_in', { hook: hookAt('input'), rules: toHost })
      .set('shoal_confined_through', { hook: hookAt('forward'), rules }),
  };
}
