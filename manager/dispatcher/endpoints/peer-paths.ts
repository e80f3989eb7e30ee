/** Decides what a node needs to know to reach another node that may be behind NAT or have several addresses. Pure. */
import type { OverlayPeer } from '../../../proto/generated/shoal/v1/OverlayPeer.ts';
import { dataPathAddress, isPublicAddress, ownAddresses } from '../../../proto/networks/nat.ts';
import { dataPathLabel } from '../../../proto/objects/node-labels.ts';
import type { ClusterNode } from '../../../proto/objects/objects.ts';
import { contains, parseAddress, parseSubnet } from '../../../proto/syntax/ip-address.ts';

const maxAddresses = 4;

/** Each node is a peer of all others, so its addresses are parsed only once. */
const parsed = new WeakMap<ClusterNode, ReturnType<typeof parse>>();

export function pathsTo(
  node: ClusterNode,
  peer: ClusterNode,
): Pick<OverlayPeer, 'underlay' | 'addresses' | 'is_remote'> {
  const [own, other] = [addressesOf(node), addressesOf(peer)];
  const { address, candidates } = other;
  const isNeighbour = address !== undefined && own.lans.some((lan) => contains(lan, address));
  // Both nodes get a list if either has several addresses, because a node answers only the probes of peers with a list.
  const hasChoice = own.candidates.length > 1 || candidates.length > 1;
  return {
    underlay: dataPathAddress(peer),
    ...(hasChoice && { addresses: candidates }),
    ...(!isNeighbour && { is_remote: true }),
  };
}

function addressesOf(node: ClusterNode): ReturnType<typeof parse> {
  const found = parsed.get(node) ?? parse(node);
  parsed.set(node, found);
  return found;
}

/** The further candidates are private, so that unencrypted traffic never moves to a public address. `--data-path-addr` leaves no choice. */
function parse(node: ClusterNode) {
  const usual = dataPathAddress(node);
  const address = parseAddress(usual);
  const isFixed = address?.family !== 4 || node.Description.Engine.Labels[dataPathLabel];
  const others = ownAddresses(node).filter((one) => parseAddress(one)?.family === 4 && !isPublicAddress(one));
  return {
    address,
    candidates: [...new Set([usual, ...(isFixed ? [] : others)])].slice(0, maxAddresses),
    lans: (node.HostNetworks ?? []).flatMap(({ Kind, Address }) =>
      Kind === 'address' ? (parseSubnet(Address) ?? []) : [],
    ),
  };
}
