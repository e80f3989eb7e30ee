/** Finds networks whose subnets overlap the addresses, routes or resolvers of nodes, and an ingress network that is nearly full. Pure. */

import type { Problem } from '../../proto/api/problems.ts';
import { overlapWithHost, subnetRemedy } from '../../proto/networks/host-overlap.ts';
import type { Network } from '../../proto/objects/objects.ts';
import { formatSubnet, subnetsOf } from '../../proto/syntax/ip-address.ts';
import { shortList } from '../../proto/syntax/wording.ts';
import type { NamedNode } from '../model/named-nodes.ts';
import { addressUse, growCommand } from '../model/networks/address-supply.ts';
import { ingressNetwork } from '../model/networks/network-attachment.ts';
import { problemOf } from '../model/problem.ts';
import type { View } from '../model/view.ts';

/** Tasks on a down node keep their addresses. With two nodes and one task for each service, the replacements fit only up to 80%. */
const nearlyFullShare = 0.75;

export function ingressProblems(view: View, sinceMs: number): Problem[] {
  const network = ingressNetwork(view);
  if (network === undefined) return [];
  const { capacity, used } = addressUse(view, network);
  if (used <= capacity * nearlyFullShare) return [];
  return [
    problemOf({ Type: 'network', ID: network.ID, Name: network.Spec.Name }, 'network', {
      topic: 'addresses',
      Cause: `more than ${nearlyFullShare * 100}% of its ${capacity} addresses are in use. When none is left, no task with a published port or a route can start, not even to replace one of a lost node`,
      Advice: [{ Text: 'enlarge it, which restarts no task', Command: growCommand(network) }],
      sinceMs,
    }),
  ];
}

export function subnetProblems(
  nodes: readonly NamedNode[],
  { ID, Spec, IPAMOptions }: Network,
  sinceMs: number,
): Problem[] {
  const { Name, Ingress = false } = Spec;
  // A node that refuses the network reports the overlap as its own problem.
  const others = nodes.filter(
    ({ node }) => !node.Problems?.some((one) => one.NetworkID === ID && one.BlocksTasks),
  );
  return subnetsOf(IPAMOptions.Configs).flatMap((subnet) => {
    const [first, ...rest] = others.flatMap(({ node, name }) => {
      // Docker Engine workers and older Shoal agents report only the address from which they connect.
      const overlap = overlapWithHost(
        subnet,
        node.HostNetworks ?? [{ Kind: 'address', Address: node.Status.Addr }],
      );
      return overlap ? [{ name, overlap }] : [];
    });
    if (first === undefined) return [];
    const more = rest.length === 0 ? '' : `; it also overlaps on ${shortList(rest.map(({ name }) => name))}`;
    return problemOf({ Type: 'network', ID, Name }, 'network', {
      topic: formatSubnet(subnet),
      Cause: `on ${first.name}, its subnet ${formatSubnet(subnet)} ${first.overlap.what}${more}`,
      Advice: [{ Text: subnetRemedy(Name, Ingress) }],
      sinceMs,
    });
  });
}
