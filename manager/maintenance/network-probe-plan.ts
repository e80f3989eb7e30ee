/** Plans the DNS queries and connections that tasks send for `shoal doctor`, and interprets their results. Pure. */

import type { NetworkProbe } from '../../proto/generated/shoal/v1/NetworkProbe.ts';
import type { NetworkProbeResult } from '../../proto/generated/shoal/v1/NetworkProbeResult.ts';
import { isEncryptedIn } from '../../proto/networks/cluster-encryption.ts';
import { dataPlaneOf } from '../../proto/networks/data-plane.ts';
import type { FailedProbe } from '../../proto/objects/host-checks.ts';
import type { NetworkId, NodeId } from '../../proto/objects/ids.ts';
import type { ClusterNode, Network, Task } from '../../proto/objects/objects.ts';
import { hostOf } from '../../proto/syntax/ip-address.ts';
import type { View } from '../model/view.ts';

/** Each node connects to this many other nodes per network, so that the work grows linearly with the cluster. */
const maxPeers = 8;
/** A task may have its own firewall, so a node counts as reachable when any of its probed tasks is reachable. */
const tasksPerNode = 2;
/** The discard port. Programs rarely listen on it, so they don't notice the probe, and the kernel's refusal proves that the path works. */
const probePort = 9;

/** A running task and its address on one network. */
export interface Member {
  readonly task: Task;
  readonly address: string;
}

/** A probe that one node sends on one network. */
export interface PlannedProbe {
  readonly network: Network;
  readonly isEncrypted: boolean;
  readonly source: Member;
  /** The DNS name to look up; empty on the ingress network, which has no names. */
  readonly name: string;
  readonly virtualAddress: string | undefined;
  readonly peers: readonly Member[];
}

/** Plans the probes for each node in `senders`: one for each network on which the node has a running task. */
export function planProbes(view: View, senders: readonly ClusterNode[]): Map<NodeId, PlannedProbe[]> {
  const plan = new Map<NodeId, PlannedProbe[]>(senders.map(({ ID }) => [ID, []]));
  for (const [networkId, byNode] of membersOf(view)) {
    const network = view.get('network', networkId);
    if (network?.Spec.DriverConfiguration.Name !== 'overlay') continue;
    const nodes = [...byNode];
    for (const [at, [nodeId, [source]]] of nodes.entries()) {
      const service = view.get('service', source?.task.ServiceID);
      if (!source || !service) continue;
      const virtual = service.Endpoint.VirtualIPs?.find(({ NetworkID }) => NetworkID === networkId);
      const peers = Array.from(
        { length: Math.min(maxPeers, nodes.length - 1) },
        (_, step) => nodes[(at + step + 1) % nodes.length]![1],
      );
      const isIngress = network.Spec.Ingress === true;
      plan.get(nodeId)?.push({
        network,
        isEncrypted: isEncryptedIn(view.cluster(), network),
        source,
        name: isIngress ? '' : service.Spec.Name,
        virtualAddress: isIngress || !virtual ? undefined : hostOf(virtual.Addr),
        peers: peers.flat(),
      });
    }
  }
  return plan;
}

/** Returns the longest-running tasks, by network and node. */
function membersOf(view: View): Map<NetworkId, Map<NodeId, Member[]>> {
  const members = new Map<NetworkId, Map<NodeId, Member[]>>();
  for (const node of view.list('node').filter((one) => dataPlaneOf(one).kind === 'vxlan')) {
    const tasks = view
      .find('task', 'node', node.ID)
      .filter((task) => isServing(view, task) && task.Status.ContainerStatus?.PID)
      .sort((a, b) => a.CreatedAt.localeCompare(b.CreatedAt));
    for (const task of tasks) {
      for (const { NetworkID, Addresses } of task.NetworksAttachments ?? []) {
        const byNode = members.get(NetworkID) ?? new Map<NodeId, Member[]>();
        const found = byNode.get(node.ID) ?? [];
        if (Addresses[0] === undefined || found.length === tasksPerNode) continue;
        members.set(NetworkID, byNode.set(node.ID, [...found, { task, address: hostOf(Addresses[0]) }]));
      }
    }
  }
  return members;
}

/** Whether the task is running, is meant to run, and is on a node that is up. */
export function isServing(view: View, { ID }: Task): boolean {
  const task = view.get('task', ID);
  if (task?.Status.State !== 'running' || task.DesiredState !== 'running') return false;
  return view.get('node', task.NodeID)?.Status.State === 'ready';
}

export function buildProbeRequest(
  { source, name, virtualAddress, peers }: PlannedProbe,
  timeoutMs: number,
): NetworkProbe {
  const addresses = [...peers.map(({ address }) => address), ...(virtualAddress ? [virtualAddress] : [])];
  return {
    pid: source.task.Status.ContainerStatus?.PID ?? 0,
    own_address: source.address,
    name,
    targets: addresses.map((address) => ({ address, port: probePort })),
    timeout_ms: timeoutMs,
    detect_rejection: true,
  };
}

/** Builds a probe that sends no packets and only checks whether the task's process still has its address. */
export function buildPresenceRequest({ task, address }: Member): NetworkProbe {
  return { pid: task.Status.ContainerStatus?.PID ?? 0, own_address: address };
}

/** Returns the failed probes. Tasks that have stopped since the probes were planned are ignored. */
export function failuresOf(
  probe: PlannedProbe,
  result: NetworkProbeResult,
  isAlive: (task: Task) => boolean,
): FailedProbe[] {
  const { network, source, virtualAddress, peers } = probe;
  if (result.error || !isAlive(source.task)) return [];
  const From = source.task.NodeID as NodeId;
  const failure = (Kind: FailedProbe['Kind'], Address: string, To = From): FailedProbe => ({
    ...{ Kind, From, To, Address, Network: network.Spec.Name },
    IsEncrypted: probe.isEncrypted,
  });
  const hasArrived = (at: number) => ['accepted', 'refused'].includes(result.connections?.[at] ?? '');
  const reached = new Set(peers.filter((_, at) => hasArrived(at)).map(({ task }) => task.NodeID));
  const missed = new Map(
    peers
      .filter(({ task }) => !reached.has(task.NodeID) && isAlive(task))
      .map(({ task, address }) => [task.NodeID as NodeId, address]),
  );
  // The virtual address also forwards to other nodes, so its failure counts as a separate fault only if all those nodes are reachable.
  const isVirtualBroken = !hasArrived(peers.length) && peers.every((_, at) => hasArrived(at));
  // An unknown name is not a failure: the DNS server responded, and may not yet know a task that has just started.
  const isDnsBroken = ['timeout', 'refused', 'failed'].includes(result.lookup ?? '');
  return [
    ...(isDnsBroken ? [failure('dns', result.dns_server ?? '')] : []),
    ...(virtualAddress && isVirtualBroken ? [failure('virtual-address', virtualAddress)] : []),
    ...[...missed].map(([nodeId, address]) => failure('task', address, nodeId)),
  ];
}

/** Returns the names of the probed networks that need NAT for outside access, but whose IPv4 subnet is not masqueraded. */
export function networksWithoutNat(
  probes: readonly PlannedProbe[],
  masqueraded: readonly string[],
): string[] {
  return probes
    .map(({ network }) => network)
    .filter(({ Spec, IPAMOptions }) => {
      const subnets = IPAMOptions.Configs.flatMap(({ Subnet }) => (Subnet?.includes('.') ? [Subnet] : []));
      return !Spec.Internal && subnets.length > 0 && !subnets.some((subnet) => masqueraded.includes(subnet));
    })
    .map(({ Spec }) => Spec.Name);
}
