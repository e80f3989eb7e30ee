/** The address ranges of the nodes' hosts that new subnets avoid. Pure. */
import { isWide, rangeOf } from '../../proto/networks/host-overlap.ts';
import type { ClusterNode } from '../../proto/objects/objects.ts';
import { hostOf, type Subnet } from '../../proto/syntax/ip-address.ts';

/**
 * Lists of ranges to avoid, to be tried in this order. The first list has all ranges. Each further one leaves out
 * those that matter least, so that a VPN's route to 10.0.0.0/8 does not exhaust the pool: the widest ranges first,
 * and routes before LANs. The last list has only single addresses, which are always avoided.
 */
export function hostRanges(nodes: readonly ClusterNode[]): Subnet[][] {
  const addresses = new Set<string>();
  const networks = new Map<string, 'address' | 'route'>();
  for (const { Status, HostNetworks = [] } of nodes) {
    addresses.add(Status.Addr);
    for (const { Kind, Address } of HostNetworks) {
      if (Kind !== 'route') addresses.add(hostOf(Address));
      if (Kind === 'address' || (Kind === 'route' && !networks.has(Address))) networks.set(Address, Kind);
    }
  }
  const always = [...addresses].flatMap((Address) => rangeOf({ Address }) ?? []);
  const ranked = [...networks].flatMap(([Address, kind]) => {
    const range = rangeOf({ Address });
    return range
      ? [{ range, rank: range.prefixBits + (kind === 'address' && !isWide(range) ? lanRank : 0) }]
      : [];
  });
  const ranks = [...new Set(ranked.map(({ rank }) => rank))].sort((a, b) => a - b);
  const from = (lowest: number) => ranked.filter(({ rank }) => rank >= lowest).map(({ range }) => range);
  return [...ranks.map((lowest) => [...always, ...from(lowest)]), always];
}

/** More than any prefix length. */
const lanRank = 1_000;
