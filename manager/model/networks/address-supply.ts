/**
 * Counts the addresses of networks. The scheduler places only as many tasks as can get an address, and the allocator then assigns
 * the addresses. The address of a task without a node counts as available, because the allocator can reclaim it.
 */
import type { NetworkId, NodeId } from '../../../proto/objects/ids.ts';
import type { ClusterNode, IPAMConfig, Network, Service, Task } from '../../../proto/objects/objects.ts';
import { isTerminal } from '../../../proto/objects/task-state.ts';
import {
  type Family,
  familyOf,
  hostOf,
  lastOf,
  parseAddress,
  parseSubnet,
  subnetsOf,
} from '../../../proto/syntax/ip-address.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { View } from '../view.ts';
import { type Attachment, familiesOf } from './network-attachment.ts';
import { lacksVirtualAddress } from './service-addresses.ts';

/** The assignable addresses of one subnet, from `first` to `last`. */
export interface Range {
  readonly family: Family;
  readonly first: bigint;
  readonly last: bigint;
  readonly prefixBits: number;
}

export function rangesOf(network: Network): Range[] {
  return network.IPAMOptions.Configs.map(rangeOf).filter((range) => range !== undefined);
}

/** Like rangesOf, but without the limit of `--ip-range`. Users may choose any of these addresses. */
export function wholeRangesOf(network: Network): Range[] {
  return network.IPAMOptions.Configs.flatMap(({ IPRange: _part, ...config }) => rangeOf(config) ?? []);
}

/** Returns a subnet's assignable addresses: all except the network address and, in IPv4, the broadcast address. */
function rangeOf(config: IPAMConfig): Range | undefined {
  const subnet = parseSubnet(config.Subnet ?? '');
  if (!subnet) return undefined;
  const { family, prefixBits } = subnet;
  const [part] = subnetsOf([{ Subnet: config.IPRange ?? '' }]);
  const lowest = subnet.base + 1n;
  const highest = family === 4 ? lastOf(subnet) - 1n : lastOf(subnet);
  const first = part && part.base > lowest ? part.base : lowest;
  const last = part && lastOf(part) < highest ? lastOf(part) : highest;
  return first <= last ? { family, first, last, prefixBits } : undefined;
}

export function isIn(range: Range, family: Family, value: bigint): boolean {
  return range.family === family && value >= range.first && value <= range.last;
}

export function gatewaysOf(network: Network): { family: Family; value: bigint }[] {
  return network.IPAMOptions.Configs.flatMap(({ Gateway = '' }) => parseAddress(hostOf(Gateway)) ?? []);
}

function sizeOf(network: Network, range: Range): number {
  const gateways = gatewaysOf(network).filter(({ family, value }) => isIn(range, family, value));
  return Number(range.last - range.first + 1n) - gateways.length;
}

interface Capacity {
  /** The family with the fewest addresses. */
  readonly family: Family;
  readonly count: number;
}

/** Capacities are cached, because they are read for each event of a waiting task. */
const capacities = new WeakMap<Network, Capacity>();

function capacityOf(network: Network): Capacity {
  const known = capacities.get(network);
  if (known) return known;
  const capacity = familiesOf(network)
    .map((family) => {
      const ranges = rangesOf(network).filter((range) => range.family === family);
      return { family, count: ranges.reduce((sum, range) => sum + sizeOf(network, range), 0) };
    })
    .reduce((least, one) => (one.count < least.count ? one : least));
  capacities.set(network, capacity);
  return capacity;
}

function isReady({ IPAMOptions, DriverState }: Network): boolean {
  return IPAMOptions.Configs.length > 0 && DriverState !== undefined;
}

/** How many more tasks, nodes and services can get an address on the network; infinite while it has no subnet. */
function freeAddresses(view: View, network: Network): number {
  if (!isReady(network)) return Number.POSITIVE_INFINITY;
  const { family, count } = capacityOf(network);
  return count - holdersOf(view, network) + countOutsideOfRange(view, network, family);
}

/** A container's chosen address may be outside of `--ip-range`, and then takes none from tasks. */
function countOutsideOfRange(view: View, network: Network, family: Family): number {
  if (!network.IPAMOptions.Configs.some(({ IPRange }) => IPRange)) return 0;
  return view
    .find('node', 'chosenAddress', network.ID)
    .flatMap(({ ContainerAddresses = [] }) => ContainerAddresses)
    .flatMap(({ NetworkID, Addresses }) => (NetworkID === network.ID ? Addresses : []))
    .flatMap((address) => parseAddress(hostOf(address)) ?? [])
    .filter(
      (one) => one.family === family && !rangesOf(network).some((range) => isIn(range, family, one.value)),
    ).length;
}

function holdersOf(view: View, network: Network): number {
  return Math.ceil(view.claims.countAddresses(network.ID) / familiesOf(network).length);
}

/** Counts each subnet's addresses as Docker's API does. Returns undefined if a family has several subnets, because the store counts by network. */
export function subnetUse(view: View, network: Network) {
  const { Configs } = network.IPAMOptions;
  if (!isReady(network) || Configs.length > familiesOf(network).length) return undefined;
  const holders = holdersOf(view, network);
  const subnets = Configs.flatMap((config) => {
    const range = rangeOf(config);
    if (!range) return [];
    // Docker also counts the network address, IPv4's broadcast address and the gateway.
    const IPsInUse = holders + (range.family === 4 ? 2 : 1) + (config.Gateway ? 1 : 0);
    // Clients read a 64-bit integer, which the rounded size of an IPv6 subnet could exceed.
    const DynamicIPsAvailable = Math.min(
      sizeOf(network, range) - holders + countOutsideOfRange(view, network, range.family),
      Number.MAX_SAFE_INTEGER,
    );
    return [[config.Subnet!, { IPsInUse, DynamicIPsAvailable }] as const];
  });
  return Object.fromEntries(subnets);
}

export function isFull(view: View, id: NetworkId): boolean {
  const network = view.get('network', id);
  return network !== undefined && freeAddresses(view, network) <= 0;
}

/** Whether a task has no node yet, and one of its networks has no free address. */
export function waitsOnFullNetwork(view: View, { Status, NetworksAttachments = [] }: Task): boolean {
  return Status.State === 'pending' && NetworksAttachments.some(({ NetworkID }) => isFull(view, NetworkID));
}

/** Explains for users that the network has no free address of the family, and what to do. */
export function describeExhaustion(network: Network, family: Family, inUse: number): string {
  const configs = network.IPAMOptions.Configs.filter(({ Subnet = '' }) => familyOf(Subnet) === family);
  const subnets = configs.map((config) => config.IPRange || config.Subnet).join(', ');
  const count = family === 6 ? '' : `: ${inUse} in use`;
  const remedy = network.Spec.Ingress
    ? `an admin can enlarge it with "${growCommand(network)}"`
    : 'stop tasks on it, or create a network with a larger subnet';
  return `no free address in network ${network.Spec.Name} (subnet ${subnets}${count}): ${remedy}`;
}

export function growCommand({ Spec }: Network): string {
  return `${shoal} network grow ${Spec.Name}`;
}

/** Counts the addresses that tasks, nodes and services can have on the network, and those that they have. */
export function addressUse(view: View, network: Network): { capacity: number; used: number } {
  return { capacity: capacityOf(network).count, used: holdersOf(view, network) };
}

/** Whether all the networks have subnets. If so, a task can get its addresses when it is assigned to a node. */
export function haveSubnets(attachments: readonly Attachment[]): boolean {
  return attachments.every(({ network }) => isReady(network));
}

function hasAddressOn({ NetworksAttachments }: Task, id: NetworkId): boolean {
  return NetworksAttachments?.some((one) => one.NetworkID === id && one.Addresses.length > 0) === true;
}

/** The tasks that have an address on the network, but no node yet. */
export function waitingHolders(view: View, id: NetworkId): Task[] {
  return view.find('task', 'state', 'pending').filter((task) => hasAddressOn(task, id));
}

/** A task needs at most three addresses: its own, one for its node, and its service's virtual address. */
const mostNeeded = 3;

/** The addresses that are left on one network while tasks are placed. */
interface Balance {
  left: number;
  includesWaiting: boolean;
  /** Whether each node has an address on this network. Lists only the nodes for which the store is out of date. */
  readonly nodes: Map<NodeId, boolean>;
}

/** Tracks the free addresses while tasks are placed. A task and its node each need an address on each of the task's networks. */
export class AddressSupply {
  readonly #view: View;
  readonly #ended: readonly Task[];
  readonly #balances = new Map<NetworkId, Balance>();

  /** `ended` lists assigned tasks whose addresses count as released. */
  constructor(view: View, ended: readonly Task[] = []) {
    this.#view = view;
    this.#ended = ended;
  }

  /** Returns the first network that has too few addresses for another task of `service` on `node`. */
  lacking(
    attachments: readonly Attachment[],
    service: Service | undefined,
    node: ClusterNode,
  ): Network | undefined {
    return attachments.find(({ network }) => {
      const balance = this.#balanceOf(network);
      if (balance.left >= mostNeeded) return false;
      const virtual = service && lacksVirtualAddress(service, network) ? 1 : 0;
      return balance.left < cost(balance, network, node) + virtual;
    })?.network;
  }

  take(attachments: readonly Attachment[], node: ClusterNode): void {
    for (const { network } of attachments) {
      const balance = this.#balanceOf(network);
      balance.left -= cost(balance, network, node);
      balance.nodes.set(node.ID, true);
    }
  }

  /** Explains to users why `network` has too few addresses. */
  explain(network: Network): string {
    const { family, count } = capacityOf(network);
    const prefix =
      this.#balanceOf(network).left > 0 ? 'the task, its node and its service each need an address: ' : '';
    return prefix + describeExhaustion(network, family, count);
  }

  #balanceOf(network: Network): Balance {
    const balance = this.#balances.get(network.ID) ?? this.#firstBalance(network);
    // Waiting tasks are counted only when the network is nearly full, because there may be very many of them.
    if (balance.left < mostNeeded && !balance.includesWaiting) {
      balance.includesWaiting = true;
      balance.left += waitingHolders(this.#view, network.ID).length;
    }
    return balance;
  }

  #firstBalance(network: Network): Balance {
    const view = this.#view;
    const ended = new Set(this.#ended.filter((task) => hasAddressOn(task, network.ID)));
    const keepsAddress = (id: NodeId) =>
      network.Spec.Ingress ||
      view.get('node', id)?.ContainerAddresses?.some(({ NetworkID }) => NetworkID === network.ID) ||
      view
        .find('task', 'node', id)
        .some(
          (task) =>
            !ended.has(task) &&
            task.Status.State !== 'pending' &&
            !isTerminal(task.Status.State) &&
            hasAddressOn(task, network.ID),
        );
    const leaving = [...new Set([...ended].map((task) => task.NodeID!))].filter((id) => !keepsAddress(id));
    const balance = {
      left: freeAddresses(view, network) + ended.size + leaving.length,
      includesWaiting: false,
      nodes: new Map(leaving.map((id) => [id, false])),
    };
    this.#balances.set(network.ID, balance);
    return balance;
  }
}

function cost({ nodes }: Balance, network: Network, node: ClusterNode): number {
  const hasAddress =
    nodes.get(node.ID) ?? node.Attachments?.some(({ NetworkID }) => NetworkID === network.ID);
  return hasAddress ? 1 : 2;
}
