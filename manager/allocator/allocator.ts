/**
 * The allocator assigns subnets and vxlan ids to networks, ports and virtual addresses to services, and addresses to tasks and their nodes.
 *
 * In: the store and a batch of changes that is about to be proposed (allocate), or only the store (networkReconciler, for missing allocations). Out: the
 * completed batch, so that a task is created together with its address; or further changes. When an allocation fails, the waiting task's status gives
 * the reason. On a full network, tasks that are assigned to a node take addresses from unassigned tasks (model/networks/address-supply.ts).
 *
 * The allocator has no state. The store's claims record what is in use, and the store refuses a log entry that assigns a value that a concurrent entry
 * has already taken.
 */

import { dataPlaneOf, hasRoutingMesh } from '../../proto/networks/data-plane.ts';
import { blockingProblem } from '../../proto/networks/node-problems.ts';
import { hasPortAddresses } from '../../proto/networks/port-addresses.ts';
import { needsIngress } from '../../proto/networks/published-ports.ts';
import type { NetworkId, NodeId } from '../../proto/objects/ids.ts';
import type { ClusterNode, NetworkAttachment, Service, Task } from '../../proto/objects/objects.ts';
import { sameValue } from '../../proto/objects/spec-normalization.ts';
import { isTerminal } from '../../proto/objects/task-state.ts';
import { hostOf } from '../../proto/syntax/ip-address.ts';
import type { Change, ChangeOf } from '../model/change.ts';
import { haveSubnets, isFull, waitsOnFullNetwork } from '../model/networks/address-supply.ts';
import {
  clusterAttachments,
  hasAddresses,
  ingressNetwork,
  retiredIngressNetworks,
} from '../model/networks/network-attachment.ts';
import { hasEndpoint } from '../model/networks/service-addresses.ts';
import {
  earlier,
  nothing,
  type Reconciler,
  type Reconciliation,
  reconciliation,
} from '../model/reconciler-interface.ts';
import { keepsContainer } from '../model/services/kept-containers.ts';
import type { StoreEvent } from '../model/store-event.ts';
import { isRecent } from '../model/stored-time.ts';
import type { Kind } from '../model/tables.ts';
import { addressCooldownMs, type View } from '../model/view.ts';
import { isCoolingDown } from './address-pool.ts';
import { AllocationBatch, isAssignment } from './allocation-batch.ts';
import { isAllocated } from './ipam.ts';

/**
 * Adds allocations to the changes of new networks, services and tasks, and appends the resulting node changes. The order is kept. If a task's node can't
 * get an address, the assignment is replaced by a change that stores the reason. If that reason is already stored, the assignment is dropped. `now` is
 * in ms since the epoch.
 */
export function allocate(view: View, changes: readonly Change[], now: number): Change[] {
  const batch = new AllocationBatch(view, changes, now);
  const withNetworks = hasKind(changes, 'network') ? changes.map((one) => withSubnets(batch, one)) : changes;
  // Services come first, because tasks depend on their service's endpoint.
  const withServices = hasKind(changes, 'service')
    ? withNetworks.map((one) => withEndpoint(batch, one))
    : withNetworks;
  const finished: Change[] = [];
  for (const change of withServices) {
    const next = change.kind === 'task' ? withAddresses(batch, change) : change;
    if (next) finished.push(next);
  }
  for (const change of batch.nodeChanges()) finished.push(change);
  return batch.reclaimChanges().concat(finished);
}

function hasKind(changes: readonly Change[], kind: Kind): boolean {
  return changes.some((change) => change.kind === kind);
}

function withSubnets(batch: AllocationBatch, change: Change): Change {
  const isNew = change.op === 'create' && change.kind === 'network';
  return isNew ? { ...change, object: batch.allocateNetwork(change.object) } : change;
}

function withEndpoint(batch: AllocationBatch, change: Change): Change {
  const isNew = (change.op === 'create' || change.op === 'update') && change.kind === 'service';
  return isNew ? { ...change, object: batch.allocateEndpoint(change.object) } : change;
}

/** Returns a task's change with addresses added, or undefined when the change must be dropped. */
function withAddresses(batch: AllocationBatch, change: ChangeOf<'task'>): Change | undefined {
  if (change.op === 'create') {
    return { ...change, object: { ...change.object, ...batch.allocateAddresses(change.object) } };
  }
  return isAssignment(change) ? batch.reclaiming(() => batch.allocateForAssignment(change)) : change;
}

// ---------------------------------------------------------------- as a reconciler

/** Reconcile key for all subnets. They are allocated together, so that no subnet is assigned twice. */
const subnetsKey = 'subnets';
/** Reconcile key for all missing allocations of services, tasks and nodes. */
const everythingKey = 'everything';
/** Reconcile key for the missing allocations of waiting tasks and their services. */
const waitingKey = 'waiting';
/** Reconcile key for releasing nodes' unused addresses on full networks. */
const fullKey = 'full';
/** Reconcile key for removing retired ingress networks. */
const retiredKey = 'retired';
/** Prefix of the reconcile keys that release one node's unused allocations. */
const nodePrefix = 'node/';

/** Creates the allocator's reconciler. It retries allocations that failed when an object was created, and releases unused allocations. */
export function networkReconciler(): Reconciler {
  return {
    name: 'allocator',
    keysFor,
    allKeys: () => [subnetsKey, everythingKey],
    distinct(keys) {
      return keys.has(everythingKey) ? [...keys].filter((key) => !isPartOfEverything(key)) : keys;
    },
    reconcile(view, key, now) {
      if (key === subnetsKey) return { changes: allocateMissingSubnets(view, now) };
      if (key === waitingKey)
        return { changes: allocateForWaiting(view, new AllocationBatch(view, [], now), now) };
      if (key === fullKey) return { changes: releaseOnFullNetworks(view, now) };
      if (key === retiredKey) return { changes: removeUnusedRetired(view) };
      if (key === everythingKey) return allocateEverythingMissing(view, now);
      return nodeChange(view, key.slice(nodePrefix.length) as NodeId, undefined, now);
    },
  };
}

function isPartOfEverything(key: string): boolean {
  return key === waitingKey || key === fullKey || key === retiredKey || key.startsWith(nodePrefix);
}

function keysFor(event: StoreEvent, view: View): string[] {
  switch (event.kind) {
    case 'network':
      if (event.op === 'remove') return [subnetsKey, everythingKey];
      if (!isAllocated(event.object)) return [subnetsKey];
      return event.object.IPAMOptions === event.previous?.IPAMOptions ? [] : [everythingKey];
    case 'service': {
      if (event.op === 'remove') return event.object.Endpoint.VirtualIPs ? [waitingKey] : [];
      if (isFirstIngressService(event.object, event.previous, view)) return [everythingKey];
      const wasServed = event.previous === undefined || hasEndpoint(view, event.previous);
      if (!hasEndpoint(view, event.object)) return [everythingKey];
      return wasServed && !hasReleased(event.previous?.Endpoint.VirtualIPs, event.object.Endpoint.VirtualIPs)
        ? []
        : [waitingKey];
    }
    case 'task': {
      const { object, previous, op } = event;
      const hasEnded = op === 'remove' || isTerminal(object.Status.State);
      const isOnNode = object.NodeID !== undefined && hasEnded && object.NetworksAttachments?.length;
      const hasMoved = previous !== undefined && previous.NetworksAttachments !== object.NetworksAttachments;
      return [
        ...((op === 'remove' || hasMoved) && retiredIngressNetworks(view).length > 0 ? [retiredKey] : []),
        ...(concernsAddresses(object, op === 'remove', view) ? [waitingKey] : []),
        ...(waitsOnFullNetwork(view, object) ? [fullKey] : []),
        ...(isOnNode ? [nodePrefix + object.NodeID] : []),
      ];
    }
    case 'node': {
      const { object, previous, op } = event;
      if (op === 'remove') return object.Attachments?.length ? [waitingKey] : [];
      const containersChanged = object.ContainerAttachments !== previous?.ContainerAttachments;
      const own = containersChanged || object.Problems !== previous?.Problems ? [nodePrefix + object.ID] : [];
      if (
        hasReleased(previous?.Attachments, object.Attachments) ||
        hasReleased(previous?.ContainerAddresses, object.ContainerAddresses)
      )
        own.push(waitingKey);
      if (!hasRoutingMesh(dataPlaneOf(object))) return own;
      const isNew = !previous || !hasRoutingMesh(dataPlaneOf(previous));
      const joinsMesh = isNew && view.find('service', 'ingress', 'true').length > 0;
      return joinsMesh ? [...own, everythingKey] : own;
    }
    case 'cluster':
      return [subnetsKey];
    default:
      return [];
  }
}

/**
 * Whether this service is the first to publish a port in ingress mode or on an address. Once such a port exists, every node with a routing mesh needs an
 * address on the ingress network.
 */
function isFirstIngressService(service: Service, previous: Service | undefined, view: View): boolean {
  const needsMesh = ({ Spec }: Service) => needsIngress(Spec) || hasPortAddresses(Spec);
  if (!needsMesh(service) || (previous && needsMesh(previous))) return false;
  return view.find('service', 'ingress', 'true').length === 1;
}

/** Whether a task's event may lead to an allocation, because the task waits for addresses or has released some. */
function concernsAddresses(task: Task, isRemoved: boolean, view: View): boolean {
  if (isRemoved || isTerminal(task.Status.State)) return (task.NetworksAttachments?.length ?? 0) > 0;
  return task.Status.State === 'pending' && lacksAddress(view, task);
}

function hasReleased(
  before: readonly { NetworkID: NetworkId }[] = [],
  after: readonly { NetworkID: NetworkId }[] = [],
): boolean {
  if (before === after) return false;
  return (
    after.length < before.length ||
    before.some((old) => !after.some((one) => one.NetworkID === old.NetworkID))
  );
}

function releaseOnFullNetworks(view: View, now: number): Change[] {
  return view
    .list('node')
    .filter(({ Attachments = [] }) => Attachments.some(({ NetworkID }) => isFull(view, NetworkID)))
    .flatMap((node) => nodeChange(view, node.ID, undefined, now).changes);
}

/** Ended tasks count too: their containers keep the subnet in the engine, and the nodes may have to end connections to them. */
function removeUnusedRetired(view: View): Change[] {
  return retiredIngressNetworks(view)
    .filter(({ ID }) => view.find('task', 'network', ID).length === 0)
    .map(({ ID }) => ({ op: 'remove', kind: 'network', id: ID }));
}

function lacksAddress(view: View, task: Task): boolean {
  const spec = view.get('revision', task.RevisionID)?.Spec;
  return spec !== undefined && !hasAddresses(task, clusterAttachments(view, spec));
}

function allocateMissingSubnets(view: View, now: number): Change[] {
  const batch = new AllocationBatch(view, [], now);
  return view.list('network').flatMap((network): Change[] => {
    if (isAllocated(network)) return [];
    const { IPAMOptions, DriverState } = batch.allocateNetwork(network);
    if (!DriverState || sameValue([IPAMOptions, DriverState], [network.IPAMOptions, network.DriverState])) {
      return [];
    }
    return [{ op: 'merge', kind: 'network', id: network.ID, fields: { IPAMOptions, DriverState } }];
  });
}

function allocateEverythingMissing(view: View, now: number): Reconciliation {
  const batch = new AllocationBatch(view, [], now);
  const services = view.list('service').filter((service) => !hasEndpoint(view, service));
  const waiting = allocateForWaiting(view, batch, now, services);
  const nodes = view.list('node').map((node) => nodeChange(view, node.ID, batch, now));
  const wakeAt = nodes.reduce<number | undefined>((first, one) => earlier(first, one.wakeAt), undefined);
  return reconciliation(
    [...waiting, ...nodes.flatMap((one) => one.changes), ...removeUnusedRetired(view)],
    wakeAt,
  );
}

/** Allocates addresses for waiting tasks. Also allocates the endpoints of their services and of the services in `others`. */
function allocateForWaiting(
  view: View,
  batch: AllocationBatch,
  now: number,
  others: readonly Service[] = [],
): Change[] {
  const waiting = view.find('task', 'state', 'pending').filter((task) => lacksAddress(view, task));
  const ids = new Set([...others.map(({ ID }) => ID), ...waiting.map((task) => task.ServiceID)]);
  const services = [...ids].flatMap((id) => {
    const service = view.get('service', id);
    return service && !hasEndpoint(view, service)
      ? batch.reclaiming(() => endpointChange(batch, service))
      : [];
  });
  const tasks = waiting.flatMap((task): Change[] => {
    const { NetworksAttachments, Status } = batch.allocateAddresses(task);
    if (!NetworksAttachments || !Status) return [];
    const storedOn = (id: NetworkId) => task.NetworksAttachments?.find((one) => one.NetworkID === id);
    const isNew = NetworksAttachments.some(
      (one) => one.Addresses.length > 0 && !sameValue(one, storedOn(one.NetworkID)),
    );
    if (!isNew && (Status.Err === task.Status.Err || isExplainedByScheduler(view, batch, task))) return [];
    const fields = { NetworksAttachments, Status: { ...Status, Timestamp: new Date(now).toISOString() } };
    return [{ op: 'merge', kind: 'task', id: task.ID, fields }];
  });
  return [...batch.reclaimChanges(), ...services, ...tasks];
}

/** Whether the scheduler explains why the task waits. The scheduler reports missing addresses once the task's networks have subnets. */
function isExplainedByScheduler(
  view: View,
  batch: AllocationBatch,
  { ServiceID, RevisionID }: Task,
): boolean {
  const isSame = sameValue(
    batch.get('service', ServiceID)?.Endpoint,
    view.get('service', ServiceID)?.Endpoint,
  );
  return isSame && haveSubnets(clusterAttachments(view, view.get('revision', RevisionID)!.Spec));
}

function endpointChange(batch: AllocationBatch, service: Service): Change[] {
  const { Endpoint } = batch.allocateEndpoint(service);
  if (sameValue(Endpoint, service.Endpoint)) return [];
  return [{ op: 'merge', kind: 'service', id: service.ID, fields: { Endpoint } }];
}

/**
 * Updates a node's own addresses. The node keeps its addresses on the networks of its tasks. It also keeps an address for a while after a task has
 * ended, because the replacement task often runs on the same node; full networks are an exception. When `batch` is given, missing addresses are
 * allocated too.
 */
function nodeChange(view: View, id: NodeId, batch: AllocationBatch | undefined, now: number): Reconciliation {
  const node = view.get('node', id);
  if (!node) return nothing;
  const {
    Attachments: had = [],
    FormerAttachments = [],
    ContainerAttachments: wanted = [],
    ContainerAddresses: containerAddresses = [],
  } = node;
  const isMissing = wanted.some(({ ID }) => !containerAddresses.some((one) => one.ID === ID));
  const allocations = batch ?? (isMissing ? new AllocationBatch(view, [], now) : undefined);
  const ContainerAddresses =
    allocations?.containerAddresses(id, wanted, containerAddresses) ??
    containerAddresses.filter(({ ID }) => wanted.some((one) => one.ID === ID));
  const containersChanged = isMissing || ContainerAddresses.length !== containerAddresses.length;
  const needed = neededUntil(view, { ...node, ContainerAddresses }, now);
  const kept = had.filter(
    ({ NetworkID }) => view.get('network', NetworkID) && (needed.get(NetworkID) ?? 0) > now,
  );
  const inUse = [...needed].filter(([, until]) => until === Number.POSITIVE_INFINITY).map(([one]) => one);
  const withAll = batch?.attachNode(id, inUse) ?? allocations?.attachmentsOf(id) ?? had;
  const added = withAll.slice(had.length);
  const ends = kept.map(({ NetworkID }) => needed.get(NetworkID)!).filter(Number.isFinite);
  const wakeAt = ends.length > 0 ? Math.min(...ends) : undefined;
  if (kept.length === had.length && added.length === 0 && !containersChanged)
    return reconciliation([], wakeAt);
  const removed = had.filter((one) => !kept.includes(one) && view.get('network', one.NetworkID));
  const isRecentlyReleased = (one: NetworkAttachment) =>
    !removed.some(({ NetworkID }) => NetworkID === one.NetworkID) &&
    one.Addresses.every((address) => isCoolingDown(view.claims, one.NetworkID, hostOf(address), now));
  const fields = {
    Attachments: [...kept, ...added],
    ...(removed.length > 0
      ? { FormerAttachments: [...removed, ...FormerAttachments.filter(isRecentlyReleased)] }
      : {}),
    ...(containersChanged ? { ContainerAddresses } : {}),
  };
  return reconciliation([{ op: 'merge', kind: 'node', id, fields }], wakeAt);
}

/**
 * Returns until when (ms since the epoch) a node needs its address on each network. It needs addresses on its tasks' networks, on
 * the ingress networks, and on networks that it fails to program.
 */
function neededUntil(view: View, node: ClusterNode, now: number): Map<NetworkId, number> {
  const needed = new Map<NetworkId, number>();
  const ingress = ingressNetwork(view);
  const isInMesh = ingress && hasRoutingMesh(dataPlaneOf(node));
  const isAttached = node.Attachments?.some(({ NetworkID }) => NetworkID === ingress?.ID);
  if (isInMesh && (isAttached || view.find('service', 'ingress', 'true').length > 0)) {
    needed.set(ingress.ID, Number.POSITIVE_INFINITY);
  }
  // Docker's own agent knows only one ingress network.
  if (dataPlaneOf(node).kind === 'vxlan') {
    for (const { ID } of retiredIngressNetworks(view)) needed.set(ID, Number.POSITIVE_INFINITY);
  }
  for (const { NetworkID, Addresses } of node.ContainerAddresses ?? []) {
    if (Addresses.length > 0) needed.set(NetworkID, Number.POSITIVE_INFINITY);
  }
  // An agent retries a failed network only while its node is attached. Detaching would hide the problem, and new tasks would
  // fail.
  for (const { NetworkID } of node.Attachments ?? []) {
    if (blockingProblem(node, [NetworkID])) needed.set(NetworkID, Number.POSITIVE_INFINITY);
  }
  for (const task of view.find('task', 'node', node.ID)) {
    // A pending task of a global service already has a node id, but is not assigned yet.
    if (task.Status.State === 'pending') continue;
    const hasEnded = isTerminal(task.Status.State);
    const { EndedAt = 0 } = task.Private;
    const cooldownEnd = isRecent(EndedAt, addressCooldownMs, now) ? EndedAt + addressCooldownMs : 0;
    // A container has its node's address as its name server, and can't get another one when its task is resumed.
    const restUntil = hasEnded && keepsContainer(view, task) ? Number.POSITIVE_INFINITY : cooldownEnd;
    for (const { NetworkID } of task.NetworksAttachments ?? []) {
      const until = hasEnded ? (isFull(view, NetworkID) ? 0 : restUntil) : Number.POSITIVE_INFINITY;
      needed.set(NetworkID, Math.max(until, needed.get(NetworkID) ?? 0));
    }
  }
  return needed;
}
