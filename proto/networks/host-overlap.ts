/**
 * Determines how a cluster subnet would harm the networks of a node's host. Pure. A network's bridge puts its subnet into the
 * host's routing table, so the host no longer reaches other machines in that subnet.
 */

import { engineBridge, type HostNetwork } from '../objects/host-networks.ts';
import { contains, hostOf, overlaps, parseAddress, parseSubnet, type Subnet } from '../syntax/ip-address.ts';
import { shoal } from '../syntax/recommended-commands.ts';

/** Another node that the host must reach. */
export interface ReachedNode {
  readonly role: 'manager' | 'peer';
  readonly address: string;
}

/**
 * - `cuts-off`: the host can't reach its own LAN, its default gateway or a manager.
 * - `conflicts`: the host can't reach a resolver, a router, a peer or a part of its LAN. This also applies if the host has an address in the subnet, or
 *   if its engine would reject the subnet.
 * - `hides`: the host can't reach a part of a routed network, or of a very large LAN in which few addresses are used.
 */
const harms = ['cuts-off', 'conflicts', 'hides'] as const;

export interface Overlap {
  readonly harm: (typeof harms)[number];
  /** A phrase that describes the overlap. It follows the subnet in a sentence. */
  readonly what: string;
}

/** Returns an entry's address range, or undefined if it is malformed. The range of a host address is that address's LAN. */
export function rangeOf({ Address }: Pick<HostNetwork, 'Address'>): Subnet | undefined {
  return parseSubnet(Address.includes('/') ? Address : `${Address}/${Address.includes(':') ? 128 : 32}`);
}

/** Whether a LAN or route is as wide as a whole private range, such as 10.0.0.0/8. Few of its addresses are in use. */
export function isWide({ family, prefixBits }: Subnet): boolean {
  return prefixBits <= (family === 4 ? 8 : 16);
}

/** The worst overlap of `subnet` with a host's networks and the nodes that it must reach; undefined when there is none. */
export function overlapWithHost(
  subnet: Subnet,
  host: readonly HostNetwork[],
  nodes: readonly ReachedNode[] = [],
): Overlap | undefined {
  const touched = host.flatMap((entry) => {
    const range = rangeOf(entry);
    return range && overlaps(range, subnet) ? [{ ...entry, range }] : [];
  });
  const narrowerRoutes = touched.filter(
    ({ Kind, range }) => (Kind === 'address' || Kind === 'route') && range.prefixBits > subnet.prefixBits,
  );
  const covering = (text: string, what: string, isVital: boolean): Overlap[] => {
    const address = parseAddress(text);
    if (!address || !contains(subnet, address)) return [];
    // The kernel prefers the narrower route, so the host still reaches the address.
    const isReached = narrowerRoutes.some(({ range }) => contains(range, address));
    return [{ harm: isVital && !isReached ? 'cuts-off' : 'conflicts', what: `contains ${what}` }];
  };
  const found = touched.flatMap(({ Kind, Address, Device, range }): Overlap[] => {
    const on = Device ? ` on ${Device}` : '';
    if (Kind === 'route' && engineBridge.test(Device ?? '')) {
      return [{ harm: 'conflicts', what: `overlaps a network of the host's engine (${Address}${on})` }];
    }
    if (Kind === 'route') {
      return isWide(range) ? [] : [{ harm: 'hides', what: `overlaps the host's route to ${Address}${on}` }];
    }
    const isVital = Kind === 'address' || Kind === 'gateway';
    const own = covering(hostOf(Address), `the host's ${Kind} ${hostOf(Address)}${on}`, isVital);
    if (Kind !== 'address') return own;
    const harm = isWide(range) ? 'hides' : 'conflicts';
    return [...own, { harm, what: `overlaps the host's LAN (${Address}${on})` }];
  });
  for (const { role, address } of nodes) {
    const isManager = role === 'manager';
    found.push(
      ...covering(
        address,
        `${address}, the address of ${isManager ? 'a manager' : 'another node'}`,
        isManager,
      ),
    );
  }
  return harms.map((harm) => found.find((one) => one.harm === harm)).find((one) => one !== undefined);
}

/** Returns advice on how to give a network a different subnet. */
export function subnetRemedy(name: string, isIngress: boolean): string {
  const [users, flag] = isIngress ? ['publish ports or have routes', ' --ingress'] : ['use the network', ''];
  return `remove the services that ${users}, then run "${shoal} network rm ${name}" and "${shoal} network create -d overlay${flag} --subnet FREE_SUBNET ${name}"`;
}
