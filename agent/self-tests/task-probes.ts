/** Plans the DNS query and the connections that one of the node's tasks sends on each network, and interprets their results. Pure. */
import type { NetworkProbe } from '../../proto/generated/shoal/v1/NetworkProbe.ts';
import type { NetworkProbeResult } from '../../proto/generated/shoal/v1/NetworkProbeResult.ts';
import type { TaskProbes } from '../../proto/objects/host-checks.ts';
import { asId, type NodeId } from '../../proto/objects/ids.ts';
import { isIpv6 } from '../../proto/syntax/ip-address.ts';
import { discardPort } from '../network/task-watch.ts';
import type { ProbeTarget } from './probe-targets.ts';

/** A node connects to this many other nodes per network, so that the work grows linearly with the cluster. */
const maxPeers = 8;
/** A task may have its own firewall, so a node counts as reachable when any of its probed tasks is reachable. */
const tasksPerNode = 2;

export interface TaskProbe {
  readonly source: ProbeTarget;
  readonly peers: readonly ProbeTarget[];
  readonly virtualAddress: string | undefined;
}

/** Plans a probe from `source` to its service's virtual address, and to tasks among `others`. */
export function planProbe(source: ProbeTarget, others: readonly ProbeTarget[]): TaskProbe {
  const { network, service } = source;
  const byNode = Map.groupBy(
    // Tasks can't reach each other on the ingress network. The host tests those paths itself.
    others.filter((target) => target.network.id === network.id && !network.isIngress),
    ({ nodeId }) => nodeId,
  );
  // Each node takes the nodes that follow it, so that all nodes are tested equally often.
  const ids = [...byNode.keys()].sort();
  const ring = [...ids.filter((id) => id > source.nodeId), ...ids.filter((id) => id < source.nodeId)];
  const attachment = service.networks.find(({ networkId }) => networkId === network.id);
  return {
    source,
    peers: ring.slice(0, maxPeers).flatMap((id) => byNode.get(id)!.slice(0, tasksPerNode)),
    virtualAddress: network.isIngress
      ? undefined
      : attachment?.virtualAddresses.find((address) => !isIpv6(address)),
  };
}

/** Programs rarely listen on the discard port, so they don't notice the probe, and the kernel's refusal proves that the path works. */
export function requestOf({ source, peers, virtualAddress }: TaskProbe): NetworkProbe {
  const addresses = [...peers.map(({ address }) => address), ...(virtualAddress ? [virtualAddress] : [])];
  return {
    own_address: source.address,
    // The ingress network has no names.
    name: source.network.isIngress ? '' : `tasks.${source.service.name}`,
    targets: addresses.map((address) => ({ address, port: discardPort })),
    detect_rejection: true,
  };
}

/** `serving` has the IDs of the tasks that still serve after the probe. Any other task may have ended meanwhile, and proves nothing. */
export function failuresOf(
  { source, virtualAddress, peers }: TaskProbe,
  result: NetworkProbeResult,
  serving: ReadonlySet<string>,
): TaskProbes['Failed'] {
  if (result.error || !serving.has(source.taskId)) return [];
  const sent = {
    TaskID: source.taskId,
    Network: source.network.name,
    IsEncrypted: source.network.isEncrypted,
  };
  const hasArrived = (at: number) => ['accepted', 'refused'].includes(result.connections?.[at] ?? '');
  const reached = new Set(peers.filter((_, at) => hasArrived(at)).map(({ nodeId }) => nodeId));
  const missed = new Map(
    peers
      .filter(({ nodeId, taskId }) => !reached.has(nodeId) && serving.has(taskId))
      .map(({ nodeId, address }) => [asId<NodeId>(nodeId), address]),
  );
  // The virtual address also forwards to other nodes, so its failure counts as a separate fault only if all those nodes are reachable.
  const isVirtualBroken = !hasArrived(peers.length) && peers.every((_, at) => hasArrived(at));
  // An unknown name is not a failure: the DNS server responded, and may not yet know a task that has just started.
  const isDnsBroken = ['timeout', 'refused', 'failed'].includes(result.lookup ?? '');
  return [
    ...(isDnsBroken ? [{ ...sent, Kind: 'dns', Address: result.dns_server ?? '' } as const] : []),
    ...(virtualAddress && isVirtualBroken
      ? [{ ...sent, Kind: 'virtual-address', Address: virtualAddress } as const]
      : []),
    ...[...missed].map(([To, Address]) => ({ ...sent, Kind: 'task', Address, To }) as const),
  ];
}
