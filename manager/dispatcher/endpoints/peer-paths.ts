/** Decides what a node needs to know to reach another node that may be behind NAT or have several addresses. Pure. */
import type { OverlayPeer } from '../../../proto/generated/shoal/v1/OverlayPeer.ts';
import { candidateAddresses, dataPathAddress } from '../../../proto/networks/nat.ts';
import type { ClusterNode } from '../../../proto/objects/objects.ts';
import { contains, parseAddress, parseSubnet } from '../../../proto/syntax/ip-address.ts';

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

function parse(node: ClusterNode) {
  return {
    address: parseAddress(dataPathAddress(node)),
    candidates: candidateAddresses(node),
    lans: (node.HostNetworks ?? []).flatMap(({ Kind, Address }) =>
      Kind === 'address' ? (parseSubnet(Address) ?? []) : [],
    ),
  };
}
