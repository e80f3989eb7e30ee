/** Finds networks whose subnets overlap the addresses, routes or resolvers of nodes. Pure. */
import type { Problem } from '../api/problems.ts';
import { overlapWithHost, subnetRemedy } from '../networks/host-overlap.ts';
import { formatSubnet, subnetsOf } from '../syntax/ip-address.ts';
import type { NamedNode } from './examined-nodes.ts';
import { problemOf, someOf } from './problem.ts';

export interface ExaminedNetwork {
  readonly ID: string;
  readonly Name: string;
  readonly isIngress: boolean;
  readonly configs: Parameters<typeof subnetsOf>[0];
}

export function subnetProblems(
  nodes: readonly NamedNode[],
  network: ExaminedNetwork,
  sinceMs: number,
): Problem[] {
  const { ID, Name, isIngress, configs } = network;
  // A node that refuses the network reports the overlap as its own problem.
  const others = nodes.filter(
    ({ node }) => !node.Problems?.some((one) => one.NetworkID === ID && one.BlocksTasks),
  );
  return subnetsOf(configs).flatMap((subnet) => {
    const [first, ...rest] = others.flatMap(({ node, name }) => {
      // Stock engines and older agents report only the address from which they connect.
      const overlap = overlapWithHost(
        subnet,
        node.HostNetworks ?? [{ Kind: 'address', Address: node.Status.Addr }],
      );
      return overlap ? [{ name, overlap }] : [];
    });
    if (first === undefined) return [];
    const more = rest.length === 0 ? '' : `; it also overlaps on ${someOf(rest.map(({ name }) => name))}`;
    return problemOf({ Type: 'network', ID, Name }, 'network', {
      topic: formatSubnet(subnet),
      Cause: `on ${first.name}, its subnet ${formatSubnet(subnet)} ${first.overlap.what}${more}`,
      Advice: [{ Text: subnetRemedy(Name, isIngress) }],
      sinceMs,
    });
  });
}
