/** Decides which nodes can hold an entry address, which moves between the nodes of a LAN. Pure. */
import { nodeName } from '../objects/node.ts';
import type { ClusterNode } from '../objects/objects.ts';
import { servesRoutesLabel } from '../routes/settings.ts';
import { ShoalError } from '../runtime/errors.ts';
import { contains, hostOf, lastOf, parseAddress, parseSubnet } from '../syntax/ip-address.ts';
import { shoal } from '../syntax/recommended-commands.ts';
import { shortList } from '../syntax/wording.ts';
import { dataPlaneOf } from './data-plane.ts';

/** The label of an IPv4 entry address on its interface, which tells it from the host's own addresses. */
export const entryInterfaceLabel = 'shoal-entry';
export const vrrpProtocol = 112;
/** The holder sends a packet to each other candidate every second. */
export const maxCandidates = 16;

type Node = Pick<ClusterNode, 'ID' | 'Spec' | 'Description' | 'Status' | 'HostNetworks'>;

/** Returns the node's own address and interface on the LAN of `address`, or undefined if the node is not on that LAN. */
export function lanOf({ HostNetworks = [], Status }: Node, address: string) {
  const wanted = parseAddress(address)!;
  const lans = HostNetworks.flatMap(({ Kind, Address, Device = '' }) => {
    const subnet = Kind === 'address' ? parseSubnet(Address) : undefined;
    // The interface's name goes into keepalived's configuration.
    const isUsable = subnet && contains(subnet, wanted) && /^[\w.-]+$/.test(Device);
    return isUsable && hostOf(Address) !== address
      ? [{ source: hostOf(Address), device: Device, subnet }]
      : [];
  });
  // The kernel lists the newest IPv6 address first, and that one may be temporary.
  return lans.find(({ source }) => source === Status.Addr) ?? lans.at(wanted.family === 4 ? 0 : -1);
}

/** Returns why the node can't hold `address`, with the remedy. Only the node itself knows whether it has keepalived. */
export function whyCannotHold(node: Node, address: string): string | undefined {
  const { kind } = dataPlaneOf(node);
  if (kind === 'docker') return 'a stock Docker Engine; install Shoal';
  if (kind !== 'vxlan') return `no overlay networks; see ${shoal} doctor`;
  return lanOf(node, address) ? undefined : 'no own address in a subnet that contains it';
}

/** Returns what else has `address`, as far as the nodes know. */
export function otherUseOf(address: string, nodes: readonly Node[]): string | undefined {
  const { family, value } = parseAddress(address)!;
  for (const node of nodes) {
    const name = nodeName(node);
    const has = (kind: string) =>
      node.HostNetworks?.some(({ Kind, Address }) => Kind === kind && hostOf(Address) === address);
    if (node.Status.Addr === address || has('address')) return `it is an address of node ${name}`;
    if (has('gateway') || has('router')) return `it is a router of node ${name}`;
    const subnet = lanOf(node, address)?.subnet;
    if (subnet?.base === value) return 'it is the network address of its LAN';
    if (subnet && family === 4 && lastOf(subnet) === value) return 'it is the broadcast address of its LAN';
  }
  return undefined;
}

/** Throws 'failed-precondition' if `address` is taken, or if none of `servers` can hold it. */
export function requireUsableEntryAddress(
  address: string,
  nodes: readonly Node[],
  servers: readonly Node[],
): void {
  const refusal = (reason: string) =>
    new ShoalError('failed-precondition', `${address} can't be the entry address: ${reason}`);
  const use = otherUseOf(address, nodes);
  if (use) throw refusal(`${use}. Choose an unused address on the nodes' LAN`);
  if (servers.some((node) => whyCannotHold(node, address) === undefined)) return;
  const advice = nodes.some((node) => lanOf(node, address))
    ? ''
    : ". Choose an unused address on the nodes' LAN, or use your provider's load balancer (docs/routes.md#rented-servers). A node reports a new address of its own within a minute";
  throw refusal([`no serving node can hold it${advice}`, ...obstaclesOf(nodes, address)].join('\n  '));
}

/** Returns the reason for a node that is known not to be a candidate for `address`. */
export function whyNoCandidate(node: Node, address: string): string {
  // Setting the label on one node would exclude the nodes without it.
  const flag =
    node.Spec.Labels[servesRoutesLabel] === 'false'
      ? `--label-rm ${servesRoutesLabel}`
      : `--label-add ${servesRoutesLabel}=true`;
  return whyCannotHold(node, address) ?? `not chosen to serve routes; run ${shoal} node update ${flag} NODE`;
}

/** Says why these nodes are not candidates for `address`, with one line for each reason. */
export function obstaclesOf(nodes: readonly Node[], address: string): string[] {
  return [...Map.groupBy(nodes, (node) => whyNoCandidate(node, address))]
    .map(([reason, group]) => `${shortList(group.map(nodeName).sort())}: ${reason}`)
    .sort();
}
