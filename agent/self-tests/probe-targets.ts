/** Lists the addresses at which this node can test tasks. Pure. */
import { isIpv6 } from '../../proto/syntax/ip-address.ts';
import {
  type DesiredDataPlane,
  type DesiredNetwork,
  type DesiredService,
  nameserversOf,
} from '../network/desired-state.ts';
import type { TaskTarget } from '../network/silent-tasks.ts';

/** The headers of IPv4 and TCP. */
const segmentHeaderBytes = 40;

export interface ProbeTarget extends TaskTarget {
  readonly nodeId: string;
  readonly service: DesiredService;
  readonly network: DesiredNetwork;
  /** The size of the largest packet that TCP sends on the network. */
  readonly packetBytes: number;
}

/** Returns a target for each serving task on each of this node's networks. */
export function probeTargets({ networks, services }: DesiredDataPlane): ProbeTarget[] {
  const byId = new Map(networks.map((network) => [network.id, network]));
  const targets: ProbeTarget[] = [];
  for (const service of services) {
    for (const { taskId, nodeId, addresses, isDraining } of service.endpoints) {
      for (const [networkId, own] of isDraining ? [] : Object.entries(addresses)) {
        const network = byId.get(networkId);
        const [source] = network ? nameserversOf(network) : [];
        const address = own.find((one) => !isIpv6(one));
        if (!network || !source || !address) continue;
        const packetBytes = network.maxSegment ? network.maxSegment + segmentHeaderBytes : network.mtu;
        targets.push({ taskId, nodeId, address, source, service, network, packetBytes });
      }
    }
  }
  return targets;
}
