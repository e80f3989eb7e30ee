/** Finds networks whose subnets overlap the addresses, routes or resolvers of nodes. Pure. */

import type { ListedNode, NetworkResource } from '../../proto/api/docker.ts';
import { overlapWithHost, subnetRemedy } from '../../proto/networks/host-overlap.ts';
import { nodeName } from '../../proto/objects/node.ts';
import { formatSubnet, subnetsOf } from '../../proto/syntax/ip-address.ts';
import { type Finding, someOf } from './finding.ts';

export function subnetFindings(
  nodes: readonly ListedNode[],
  networks: readonly NetworkResource[],
): Finding[] {
  return networks
    .filter(({ Scope }) => Scope === 'swarm')
    .flatMap(({ Id, Name, Ingress = false, IPAM }) => {
      // A node that refuses the network reports the overlap as its own problem.
      const others = nodes.filter(
        ({ Problems }) => !Problems?.some((one) => one.NetworkID === Id && one.BlocksTasks),
      );
      return subnetsOf(IPAM?.Config ?? []).flatMap((subnet) => {
        const affected = others.flatMap((node) => {
          // Stock engines and older agents report only the address from which they connect.
          const host = node.HostNetworks ?? [{ Kind: 'address', Address: node.Status.Addr }];
          const overlap = overlapWithHost(subnet, host);
          return overlap ? [{ name: nodeName(node), overlap }] : [];
        });
        const [first, ...rest] = affected;
        if (first === undefined) return [];
        const more = rest.length === 0 ? '' : `; it also overlaps on ${someOf(rest.map(({ name }) => name))}`;
        const what = `on ${first.name}, its subnet ${formatSubnet(subnet)} ${first.overlap.what}${more}`;
        return [{ where: `network ${Name}`, what, remedy: subnetRemedy(Name, Ingress) }];
      });
    });
}
