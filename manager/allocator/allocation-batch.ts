/**
 * Tracks the allocations for a batch of changes that is about to be proposed. It provides a view of the store that includes the
 * batch's new objects, and remembers the addresses, ports and ids that are assigned but not stored yet.
 */

import { isWide, rangeOf } from '../../proto/networks/host-overlap.ts';
import { endpointOf, isIngressPort, openPorts, portKey } from '../../proto/networks/published-ports.ts';
import { ingressVxlanId } from '../../proto/objects/host-networks.ts';
import type { NetworkId, NodeId, TaskId } from '../../proto/objects/ids.ts';
import { nodeName } from '../../proto/objects/node.ts';
import type {
  ClusterNode,
  ContainerAddress,
  ContainerAttachment,
  Network,
  NetworkAttachment,
  PortConfig,
  Service,
  Task,
} from '../../proto/objects/objects.ts';
import { isTerminal } from '../../proto/objects/task-state.ts';
import { type Family, familyOf, hostOf, type Subnet, subnetsOf } from '../../proto/syntax/ip-address.ts';
import type { Change } from '../model/change.ts';
import { waitingHolders } from '../model/networks/address-supply.ts';
import { clusterAttachments, familiesOf, hasAddresses } from '../model/networks/network-attachment.ts';
import { lacksVirtualAddress, wantsVirtualAddresses } from '../model/networks/service-addresses.ts';
import type { IdOf, Kind, ObjectOf } from '../model/tables.ts';
import type { View } from '../model/view.ts';
import { AddressPool } from './address-pool.ts';
import { allocateDriverState, allocateSubnets, hasSubnets, isAllocated, vxlanIdsOf } from './ipam.ts';

type Assignment = Extract<Change, { op: 'merge'; kind: 'task' }>;

export function isAssignment(change: Change): change is Assignment {
  return change.kind === 'task' && change.op === 'merge' && change.fields.Status?.State === 'assigned';
}

export class AllocationBatch {
  readonly #view: View;
  readonly #now: number;
  readonly #created = new Map<string, ObjectOf[Kind]>();
  readonly #pools = new Map<NetworkId, AddressPool>();
  /** Addresses that the batch's changes already contain, by network. */
  readonly #existing = new Map<NetworkId, string[]>();
  readonly #vxlanIds = new Set<number>();
  readonly #ports = new Set<string>();
  /** The port at which the search for a free port continues, by protocol. */
  readonly #nextPorts = new Map<string, number>();
  /** Subnets that are in use. The subnets in the store are added when the batch allocates its first subnet. */
  readonly #usedSubnets: Subnet[] = [];
  #includesStored = false;
  #hostRanges: Subnet[][] | undefined;
  readonly #nodes = new Map<NodeId, NetworkAttachment[]>();
  /** Tasks that the batch assigns to nodes. They keep their addresses. */
  readonly #assigned = new Set<TaskId>();
  /** Waiting tasks whose addresses can still be reclaimed, by network. */
  readonly #holders = new Map<NetworkId, Task[]>();
  /** The attachments of tasks whose addresses were reclaimed. */
  readonly #reclaimed = new Map<TaskId, NetworkAttachment[]>();
  #mayReclaim = false;

  constructor(view: View, changes: readonly Change[], now: number) {
    this.#view = view;
    this.#now = now;
    for (const change of changes) if (change.op !== 'remove') this.#collect(change);
  }

  #collect(change: Exclude<Change, { op: 'remove' }>): void {
    if (change.op !== 'merge') this.#created.set(change.object.ID, change.object);
    const fields = (change.op === 'merge' ? change.fields : change.object) as Record<string, unknown>;
    const attached = (fields.NetworksAttachments ?? fields.Attachments) as NetworkAttachment[] | undefined;
    const containerAddresses = fields.ContainerAddresses as ContainerAddress[] | undefined;
    for (const { NetworkID, Addresses } of [...(attached ?? []), ...(containerAddresses ?? [])]) {
      for (const address of Addresses) this.#existing.getOrInsert(NetworkID, []).push(address);
    }
    if (isAssignment(change)) this.#assigned.add(change.id);
    if (change.kind === 'service') {
      const { VirtualIPs, Ports } = (fields as Partial<Service>).Endpoint ?? {};
      for (const { NetworkID, Addr } of VirtualIPs ?? [])
        this.#existing.getOrInsert(NetworkID, []).push(Addr);
      for (const port of Ports ?? []) this.#ports.add(portKey(port));
    }
    if (change.kind === 'network') {
      const { IPAMOptions, Spec, DriverState } = fields as Partial<Network>;
      this.#usedSubnets.push(...subnetsOf(IPAMOptions?.Configs), ...subnetsOf(Spec?.IPAMOptions?.Configs));
      const stored = change.op === 'merge' && this.#view.get('network', change.id);
      const merged = stored ? { ...stored, ...change.fields } : undefined;
      if (merged) this.#created.set(merged.ID, merged);
      if (DriverState) for (const id of vxlanIdsOf({ DriverState } as Network)) this.#vxlanIds.add(id);
    }
  }

  get<K extends Kind>(kind: K, id: IdOf<K> | undefined): ObjectOf[K] | undefined {
    const created = id === undefined ? undefined : (this.#created.get(id) as ObjectOf[K] | undefined);
    return created ?? this.#view.get(kind, id);
  }

  /** Works like View.find, but also finds the batch's new networks, by name or as the ingress network. */
  find<K extends Kind>(kind: K, index: string, key: string): ObjectOf[K][] {
    const found = this.#view.find(kind, index, key);
    if (kind !== 'network') return found;
    const created = [...this.#created.values()].filter((one): one is Network => 'IPAMOptions' in one);
    const matching = created.filter(({ Spec, IsRetired }) =>
      index === 'ingress'
        ? key === 'true' && Spec.Ingress && !IsRetired
        : index === 'name' && Spec.Name === key,
    );
    return [...(matching as ObjectOf[K][]), ...found];
  }

  #cluster(): ObjectOf['cluster'] | undefined {
    const created = [...this.#created.values()].find((one) => 'DefaultAddrPool' in one);
    return this.#view.cluster() ?? (created as ObjectOf['cluster'] | undefined);
  }

  // ---------------------------------------------------------------- networks

  /** Returns the network with subnets and vxlan ids allocated, or unchanged when none are free. `sizes` are the prefix lengths to try, in place of the cluster's. */
  allocateNetwork(network: Network, sizes?: readonly number[]): Network {
    if (isAllocated(network)) return network;
    if (!this.#includesStored) this.#usedSubnets.push(...subnetsInUse(this.#view));
    this.#includesStored = true;
    const IPAMOptions = hasSubnets(network) ? network.IPAMOptions : this.#freeSubnets(network, sizes);
    if (!IPAMOptions) return network;
    const DriverState = allocateDriverState(network, IPAMOptions.Configs, this.#view.claims, this.#vxlanIds);
    if (!DriverState) return network;
    const next = { ...network, IPAMOptions, DriverState };
    this.#usedSubnets.push(...subnetsOf(IPAMOptions.Configs));
    this.#created.set(network.ID, next);
    return next;
  }

  /** Like allocateNetwork, but never reuses the first ingress network's vxlan id, whose bridge a node may still have. */
  allocateSuccessor(network: Network, sizes: readonly number[]): Network {
    this.#vxlanIds.add(ingressVxlanId);
    return this.allocateNetwork(network, sizes);
  }

  /** Returns free subnets that overlap the hosts' networks as little as possible. */
  #freeSubnets(network: Network, sizes?: readonly number[]): Network['IPAMOptions'] | undefined {
    // The batch's new nodes count too, because the first node is created together with the ingress network.
    const created = [...this.#created.values()].filter((one): one is ClusterNode => 'Description' in one);
    this.#hostRanges ??= hostRanges([...this.#view.list('node'), ...created]);
    for (const avoided of this.#hostRanges) {
      const options = allocateSubnets(network, this.#cluster(), [...this.#usedSubnets, ...avoided], sizes);
      if (options) return options;
    }
    return undefined;
  }

  // ---------------------------------------------------------------- services

  /** Returns the service with as many of its ports and virtual addresses allocated as possible. */
  allocateEndpoint(service: Service): Service {
    const endpoint = endpointOf(service);
    const Ports = endpoint.Ports?.map((port) => this.#withPort(port));
    const VirtualIPs = wantsVirtualAddresses(service.Spec) ? this.#virtualAddresses(service) : [];
    const { VirtualIPs: _before, ...rest } = endpoint;
    const Endpoint = {
      ...rest,
      ...(Ports ? { Ports } : {}),
      ...(VirtualIPs.length > 0 ? { VirtualIPs } : {}),
    };
    const next = { ...service, Endpoint };
    this.#created.set(service.ID, next);
    return next;
  }

  #withPort(port: PortConfig): PortConfig {
    if (!isIngressPort(port) || port.PublishedPort) return port;
    const protocol = port.Protocol ?? 'tcp';
    // The search continues after the last examined port, because a service may publish thousands of ports.
    const from = this.#nextPorts.get(protocol) ?? openPorts.first;
    for (let PublishedPort = from; PublishedPort <= openPorts.last; PublishedPort += 1) {
      this.#nextPorts.set(protocol, PublishedPort + 1);
      const next = { ...port, PublishedPort };
      const key = portKey(next);
      if (this.#ports.has(key) || this.#view.claims.holderOfPort(key)) continue;
      if (this.#view.find('service', 'hostPort', key).length > 0) continue;
      this.#ports.add(key);
      return next;
    }
    return port;
  }

  #virtualAddresses(service: Service): NonNullable<Service['Endpoint']['VirtualIPs']> {
    const had = service.Endpoint.VirtualIPs ?? [];
    return clusterAttachments(this, service.Spec).flatMap(({ network }) =>
      familiesOf(network).flatMap((family) => {
        const kept = had.find((one) => one.NetworkID === network.ID && familyOf(one.Addr) === family);
        const Addr = kept ? kept.Addr : this.#addressOn(network, family, []);
        return Addr === undefined ? [] : [{ NetworkID: network.ID, Addr }];
      }),
    );
  }

  // ---------------------------------------------------------------- tasks

  /** Returns a task's network attachments and, if no address is free, a status with the reason. Returns {} when nothing changes. */
  allocateAddresses(task: Task): Pick<Partial<Task>, 'NetworksAttachments' | 'Status'> {
    const spec = this.get('revision', task.RevisionID)?.Spec;
    const attachments = spec ? clusterAttachments(this, spec) : [];
    if (hasAddresses(task, attachments)) return {};
    const problems: string[] = [];
    const service = this.get('service', task.ServiceID);
    const NetworksAttachments = attachments.map(({ network, config: { Aliases } }): NetworkAttachment => {
      const before = this.#reclaimed.get(task.ID) ?? task.NetworksAttachments;
      const had = before?.find((one) => one.NetworkID === network.ID);
      if (service && lacksVirtualAddress(service, network)) {
        problems.push(this.#describeNoVirtualAddress(service, network));
        return had ?? { NetworkID: network.ID, Addresses: [] };
      }
      const Addresses = this.#addressesOn(network, had?.Addresses ?? [], problems);
      return { NetworkID: network.ID, Addresses, ...(Aliases?.length ? { Aliases } : {}) };
    });
    const { Err: _, ...status } = task.Status;
    const Status = problems.length > 0 ? { ...status, Err: [...new Set(problems)].join('; ') } : status;
    return { NetworksAttachments, Status };
  }

  /** Returns one address for each IP family of the network, IPv4 first, or an empty list when any family has no free address. */
  #addressesOn(network: Network, had: readonly string[], problems: string[]): string[] {
    const all: string[] = [];
    for (const family of familiesOf(network)) {
      const address =
        had.find((one) => familyOf(one) === family) ?? this.#addressOn(network, family, problems);
      if (address === undefined) return [];
      all.push(address);
    }
    return all;
  }

  #describeNoVirtualAddress(service: Service, network: Network): string {
    if (!isAllocated(network)) return describeNoSubnet(network, this.#view);
    return `service ${service.Spec.Name} has no virtual address: ${this.#poolOf(network).describeExhaustion(4)}`;
  }

  // ---------------------------------------------------------------- nodes

  /**
   * Returns the assignment if both the task and its node can get an address on each of the task's networks. Otherwise returns a change that keeps the
   * task waiting and stores the reason. Returns undefined if that reason is already stored.
   */
  allocateForAssignment(change: Assignment): Assignment | undefined {
    const task = this.#view.get('task', change.id);
    const nodeId = change.fields.NodeID ?? task?.NodeID;
    const node = nodeId === undefined ? undefined : this.#view.get('node', nodeId);
    if (!task || !node) return change;
    const isComplete =
      change.fields.NetworksAttachments || task.NetworksAttachments?.every((one) => one.Addresses.length > 0);
    const { NetworksAttachments, Status } = isComplete ? {} : this.allocateAddresses(task);
    if (Status?.Err) return this.#keepWaiting(task, Status.Err);
    const attachments = change.fields.NetworksAttachments ?? NetworksAttachments ?? task.NetworksAttachments;
    if (!attachments || attachments.length === 0) return change;
    const problems: string[] = [];
    const wanted = attachments.map(({ NetworkID }) => NetworkID);
    const next = this.attachNode(node.ID, wanted, problems);
    if (problems.length === 0) {
      if (next) this.#nodes.set(node.ID, next);
      return NetworksAttachments ? { ...change, fields: { ...change.fields, NetworksAttachments } } : change;
    }
    const name = nodeName(node);
    return this.#keepWaiting(task, `node ${name} needs an address of its own: ${problems.join('; ')}`);
  }

  #keepWaiting(task: Task, Err: string): Assignment | undefined {
    if (task.Status.Err === Err) return undefined;
    const Status = { ...task.Status, Timestamp: new Date(this.#now).toISOString(), Err };
    return { op: 'merge', kind: 'task', id: task.ID, fields: { Status } };
  }

  /** Returns the node's attachments with new addresses on `networks`, or undefined when it is already on all these networks. */
  attachNode(
    id: NodeId,
    networks: readonly NetworkId[],
    problems: string[] = [],
  ): NetworkAttachment[] | undefined {
    const node = this.#view.get('node', id);
    const had = this.#nodes.get(id) ?? node?.Attachments ?? [];
    const added = networks
      .filter((network) => !had.some((one) => one.NetworkID === network))
      .flatMap((networkId) => {
        const network = this.get('network', networkId);
        if (network === undefined) return [];
        const former = node?.FormerAttachments?.find((one) => one.NetworkID === networkId)?.Addresses ?? [];
        const reassigned = former.filter((address) => this.#poolOf(network).reassign(address));
        const Addresses = this.#addressesOn(network, reassigned, problems);
        return Addresses.length > 0 ? [{ NetworkID: networkId, Addresses }] : [];
      });
    return added.length > 0 ? [...had, ...added] : undefined;
  }

  /**
   * Allocates addresses for a node's standalone containers, and keeps the addresses in `had`. The node gets its own addresses on
   * the same networks. When no address is free, the container's entry gets the reason for users.
   */
  containerAddresses(
    nodeId: NodeId,
    wanted: readonly ContainerAttachment[],
    had: readonly ContainerAddress[],
  ): ContainerAddress[] {
    const dropped = had.filter(({ ID }) => !wanted.some((one) => one.ID === ID));
    return wanted.flatMap(({ ID, NetworkID, Chosen = [] }) => {
      const stored = had.find((one) => one.ID === ID);
      if (stored) return [stored];
      const network = this.get('network', NetworkID);
      if (network === undefined) return [];
      const problems: string[] = [];
      const released = dropped.flatMap((one) => (one.NetworkID === NetworkID ? one.Addresses : []));
      // The chosen addresses come first, because the node could get one of them as its own.
      const chosen = Chosen.flatMap((one) => this.#poolOf(network).takeChosen(one, released, problems) ?? []);
      const next = this.attachNode(nodeId, [NetworkID], problems);
      const Addresses = problems.length > 0 ? [] : this.#addressesOn(network, chosen, problems);
      if (problems.length > 0)
        return [{ ID, NetworkID, Addresses: [], Err: [...new Set(problems)].join('; ') }];
      if (next) this.#nodes.set(nodeId, next);
      return [{ ID, NetworkID, Addresses }];
    });
  }

  /** Returns the node's attachments, including attachments added by this batch. */
  attachmentsOf(id: NodeId): readonly NetworkAttachment[] {
    return this.#nodes.get(id) ?? this.#view.get('node', id)?.Attachments ?? [];
  }

  /** Returns the node changes that result from the batch's assignments. */
  nodeChanges(): Change[] {
    return [...this.#nodes].map(([id, Attachments]) => ({
      op: 'merge',
      kind: 'node',
      id,
      fields: { Attachments },
    }));
  }

  // ---------------------------------------------------------------- addresses

  /**
   * Calls `allocate` and lets it take addresses from waiting tasks when a network is full. Only the leader's reconcile loop may call this method: while
   * that loop has a proposal in progress, no waiting task can be assigned to a node.
   */
  reclaiming<T>(allocate: () => T): T {
    this.#mayReclaim = true;
    const result = allocate();
    this.#mayReclaim = false;
    return result;
  }

  /** Returns the changes that take reclaimed addresses away from tasks. These must precede the changes that reuse the addresses. */
  reclaimChanges(): Change[] {
    return [...this.#reclaimed].map(([id, NetworksAttachments]) => ({
      op: 'merge',
      kind: 'task',
      id,
      fields: { NetworksAttachments },
    }));
  }

  #reclaim(network: Network, family: Family): string | undefined {
    const { ID } = network;
    const holders =
      this.#holders.get(ID) ?? waitingHolders(this.#view, ID).filter((task) => !this.#assigned.has(task.ID));
    this.#holders.set(ID, holders);
    const task = holders.pop();
    if (!task) return undefined;
    const had = this.#reclaimed.get(task.ID) ?? task.NetworksAttachments!;
    const pool = this.#poolOf(network);
    for (const address of had.find((one) => one.NetworkID === ID)!.Addresses) pool.addReclaimed(address);
    this.#reclaimed.set(
      task.ID,
      had.map((one) => (one.NetworkID === ID ? { ...one, Addresses: [] } : one)),
    );
    return pool.take(family);
  }

  #addressOn(network: Network, family: Family, problems: string[]): string | undefined {
    if (!isAllocated(network)) {
      problems.push(describeNoSubnet(network, this.#view));
      return undefined;
    }
    const pool = this.#poolOf(network);
    const address = pool.take(family) ?? (this.#mayReclaim ? this.#reclaim(network, family) : undefined);
    if (address === undefined) problems.push(pool.describeExhaustion(family));
    return address;
  }

  #poolOf(network: Network): AddressPool {
    const existing = this.#pools.get(network.ID);
    if (existing) return existing;
    const pool = new AddressPool(network, this.#view.claims, this.#now);
    for (const address of this.#existing.get(network.ID) ?? []) {
      if (!this.#view.claims.holderOfAddress(network.ID, hostOf(address))) pool.markAssigned(address);
    }
    this.#pools.set(network.ID, pool);
    return pool;
  }
}

/** Returns the subnets that a new network must not overlap. That includes the subnets of removed networks that still have tasks. */
function subnetsInUse(view: View): Subnet[] {
  const ofNetworks = view
    .list('network')
    .flatMap((network) =>
      subnetsOf([...network.IPAMOptions.Configs, ...(network.Spec.IPAMOptions?.Configs ?? [])]),
    );
  const ofTasks = view
    .list('task')
    .filter((task) => !isTerminal(task.Status.State))
    .flatMap((task) => addressesOnRemoved(view, task));
  return [...ofNetworks, ...subnetsOf(ofTasks.map((Subnet) => ({ Subnet })))];
}

/** Returns the task's addresses on removed networks, in CIDR form. */
function addressesOnRemoved(view: View, task: Task): string[] {
  const attachments = task.NetworksAttachments ?? [];
  const onRemoved = attachments.filter(({ NetworkID }) => !view.get('network', NetworkID));
  return onRemoved.flatMap(({ Addresses }) => Addresses);
}

function describeNoSubnet(network: Network, view: View): string {
  if (network.Spec.IPAMOptions?.Configs?.some((config) => config.Subnet)) {
    return `network ${network.Spec.Name} is not ready yet`;
  }
  const cluster = view.cluster();
  const pools = cluster?.DefaultAddrPool?.join(', ') || 'the default pool';
  return `network ${network.Spec.Name} has no subnet: none of size /${cluster?.SubnetSize || 24} is left in ${pools}: remove unused networks, or set its subnet with --subnet`;
}

/**
 * Returns lists of host address ranges for new subnets to avoid, which are tried in order. The first list has all ranges. Each
 * further list omits the least important ranges (the widest first, and routes before LANs), so that a VPN's route to 10.0.0.0/8
 * does not exhaust the pool. The last list has only single addresses, which are always avoided.
 */
function hostRanges(nodes: readonly ClusterNode[]): Subnet[][] {
  const addresses = new Set<string>();
  const networks = new Map<string, 'address' | 'route'>();
  for (const { Status, HostNetworks = [] } of nodes) {
    addresses.add(Status.Addr);
    for (const { Kind, Address } of HostNetworks) {
      if (Kind !== 'route') addresses.add(hostOf(Address));
      if (Kind === 'address' || (Kind === 'route' && !networks.has(Address))) networks.set(Address, Kind);
    }
  }
  const always = [...addresses].flatMap((Address) => rangeOf({ Address }) ?? []);
  const ranked = [...networks].flatMap(([Address, kind]) => {
    const range = rangeOf({ Address });
    return range
      ? [{ range, rank: range.prefixBits + (kind === 'address' && !isWide(range) ? lanRank : 0) }]
      : [];
  });
  const ranks = [...new Set(ranked.map(({ rank }) => rank))].sort((a, b) => a - b);
  const from = (lowest: number) => ranked.filter(({ rank }) => rank >= lowest).map(({ range }) => range);
  return [...ranks.map((lowest) => [...always, ...from(lowest)]), always];
}

/** This rank is higher than any prefix length. */
const lanRank = 1_000;
