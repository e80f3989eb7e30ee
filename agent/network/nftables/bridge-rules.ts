/**
 * The table `bridge shoal`. Pure. It keeps ARP requests and neighbour solicitations for virtual addresses on their own host, because every host answers
 * for all of them. It also limits TCP segments, and has the ingress network's rules for frames.
 */
import { formatHexadecimal } from '../../../proto/syntax/ip-address.ts';
import { type DesiredDataPlane, ingressNetworks, vxlanName, vxlanPattern } from '../desired-state.ts';
import { replyRules } from './client-address-rules.ts';
import { forgeryRules, keepsTasksApart } from './ingress-rules.ts';
import { hook, setOf, type Table } from './nft-objects.ts';

const solicitation = 'icmpv6 type 135';

/** The second argument has the virtual addresses of IPv4 and of IPv6. */
export function bridgeRules(
  { networks }: DesiredDataPlane,
  [four = [], six = []]: readonly string[][],
): Table {
  const rules = ['iifname', 'oifname'].flatMap((side) => [
    `${side} "${vxlanPattern}" arp daddr ip @shoal_vips4 drop`,
    `${side} "${vxlanPattern}" ${solicitation} @th,64,128 @shoal_vips6 drop`,
  ]);
  const chains = new Map([['shoal_forward', { hook: hook('filter', 'forward', -200), rules }]]);
  // Larger packets pass too, but as fragments. The kernel only ever lowers the size that a SYN announces.
  const clamps = networks.flatMap((one) =>
    one.maxSegment ? [`oifname "${vxlanName(one)}" tcp option maxseg size set ${one.maxSegment}`] : [],
  );
  if (clamps.length > 0)
    chains.set('shoal_clamp', { hook: hook('filter', 'postrouting', -200), rules: clamps });
  const ingress = ingressNetworks({ networks });
  const forgery = keepsTasksApart(ingress) ? forgeryRules(ingress) : undefined;
  if (forgery) chains.set('shoal_forged', { hook: hook('filter', 'prerouting', -300), rules: forgery.rules });
  const collections = new Map([
    ...(forgery?.sets ?? []),
    ['shoal_vips4', setOf('type ipv4_addr', four)],
    ['shoal_vips6', setOf('typeof @th,64,128', six.map(formatHexadecimal))],
  ]);
  if (ingress.length > 0) {
    const { entries, readdress } = replyRules(ingress);
    collections.set('shoal_entries', entries);
    // br_netfilter runs the IP rules at priority 0.
    chains.set('shoal_back', { hook: hook('filter', 'prerouting', 10), rules: readdress });
  }
  return { collections, chains };
}
