/**
 * Computes the state of networks and services that shoal.v1.Endpoints/Watch sends to a node's data plane. Pure.
 *
 * In: the store's view. Out: the items of an update. A task is an endpoint while it runs and is healthy on a node with a data
 * plane. A task that should stop is draining: it gets no new connections.
 */

import type { OverlayContainer } from '../../../proto/generated/shoal/v1/OverlayContainer.ts';
import type { OverlayEndpoint } from '../../../proto/generated/shoal/v1/OverlayEndpoint.ts';
import type { OverlayNetwork } from '../../../proto/generated/shoal/v1/OverlayNetwork.ts';
import type { OverlayService } from '../../../proto/generated/shoal/v1/OverlayService.ts';
import { isAlone, isEncryptedIn } from '../../../proto/networks/cluster-encryption.ts';
import { dataPlaneOf, hasDataPlane, isProxy, returnsReplies } from '../../../proto/networks/data-plane.ts';
import { ipv4OnlyTest } from '../../../proto/networks/port-addresses.ts';
import { isIngressPort, needsIngress } from '../../../proto/networks/published-ports.ts';
import type { NetworkId, NodeId, ServiceId, TaskId } from '../../../proto/objects/ids.ts';
import {
  type ClusterNode,
  isEncrypted,
  type Labels,
  type Service,
  stackLabel,
  type Task,
  vxlanIdListOption,
} from '../../../proto/objects/objects.ts';
import { optionLabel, serviceOption } from '../../../proto/options/service-options.ts';
import { authForLabel, isRouteTarget } from '../../../proto/routes/auth.ts';
import { inheritsOption } from '../../../proto/routes/protection.ts';
import {
  formatRoutes,
  hasRoutes,
  routeLabel,
  routeName,
  routesOf,
  withoutNewOptions,
} from '../../../proto/routes/route.ts';
import { hostOf } from '../../../proto/syntax/ip-address.ts';
import type { AddressedPort } from '../../../proto/syntax/port-syntax.ts';
import { expand } from '../../../proto/syntax/template.ts';
import { areManagersUpgraded } from '../../model/feature-version.ts';
import {
  type Attachment,
  clusterAttachments,
  ingressNetwork,
  isIngressNetwork,
  retiredIngressNetworks,
} from '../../model/networks/network-attachment.ts';
import { whyNewPortFails } from '../../model/networks/node-obstacles.ts';
import { differenceTest, dirtyTest } from '../../model/services/dirty-task.ts';
import { hostnameOf, shortIdLength } from '../../model/services/host-name.ts';
import { mayStillWork } from '../../model/services/kept-tasks.ts';
import type { View } from '../../model/view.ts';
import { confinedAddressesOf } from './confined-addresses.ts';
import { pathsTo } from './peer-paths.ts';
import { portHandover } from './port-handover.ts';

/** Ethernet's usual MTU of 1500 bytes, minus 50 bytes for the vxlan headers. */
const defaultMtu = 1450;
/** 1500 bytes minus 60 for the WireGuard and IPv4 headers, and 70 for vxlan over IPv6. */
const encryptedMtu = 1370;
/** The headers of IPv6 and TCP. */
const segmentHeaderBytes = 60;
const mtuOption = 'com.docker.network.driver.mtu';
/** Nodes without a task of the service get its labels too, and other labels, such as a dump command, may contain passwords. */
const dataPlaneLabels = new Set([
  routeLabel,
  authForLabel,
  optionLabel('route.wait'),
  optionLabel('route.headers'),
  optionLabel('ingress'),
]);

/** Ids of the networks on which a node has an address. */
export function networkIdsOf(node: ClusterNode): NetworkId[] {
  return (node.Attachments ?? [])
    .filter(({ Addresses }) => Addresses.length > 0)
    .map(({ NetworkID }) => NetworkID);
}

/**
 * Returns the networks whose services a node needs. A node with a proxy is attached to no network, but serves the ports published
 * over the ingress network.
 */
export function relevantNetworks(view: View, node: ClusterNode): Set<NetworkId> {
  if (!isProxy(node)) return new Set(networkIdsOf(node));
  const ingress = ingressNetwork(view);
  return new Set(ingress === undefined ? [] : [ingress.ID]);
}

/**
 * Returns the nodes that may send connections to a task: nodes on the task's networks and, for published ports, every node with a
 * proxy.
 */
export function nodesReaching(view: View, task: Task): ClusterNode[] {
  const networks = (task.NetworksAttachments ?? []).map(({ NetworkID }) => NetworkID);
  const proxies = networks.some((id) => isIngressNetwork(view, id)) ? view.list('node').filter(isProxy) : [];
  return [...networks.flatMap((id) => view.find('node', 'network', id)), ...proxies];
}

/**
 * Builds a network's desired state for `node`. Returns undefined until the network has a vxlan id and a subnet, and the node has
 * an address on it.
 */
export function buildNetworkState(
  view: View,
  node: ClusterNode,
  id: NetworkId,
  publicKey: (nodeId: string) => string,
): OverlayNetwork | undefined {
  const network = view.get('network', id);
  const gateways = addressesOn(node, id);
  const vxlanId = Number(network?.DriverState?.Options?.[vxlanIdListOption]?.split(',')[0]);
  if (network === undefined || gateways.length === 0 || !(vxlanId > 0)) return undefined;
  const { Spec, IPAMOptions } = network;
  const mtu =
    Number(Spec.DriverConfiguration.Options?.[mtuOption]) ||
    (isEncrypted(network) ? encryptedMtu : defaultMtu);
  const encrypted = isEncryptedIn(view.cluster(), network);
  // The cluster's setting leaves the MTU alone, because an engine can change it only after all containers have left the network.
  const lacksRoom = encrypted && !isEncrypted(network);
  return {
    id,
    name: Spec.Name,
    vxlan_id: vxlanId,
    subnets: IPAMOptions.Configs.flatMap(({ Subnet }) => (Subnet ? [Subnet] : [])),
    assignable_ranges: IPAMOptions.Configs.flatMap(({ Subnet, IPRange }) => IPRange || Subnet || []),
    gateways,
    mtu,
    ...(lacksRoom && { max_segment: mtu - (defaultMtu - encryptedMtu) - segmentHeaderBytes }),
    internal: Spec.Internal === true,
    encrypted,
    ingress: Spec.Ingress === true,
    ...(Spec.Ingress && { keeps_tasks_apart: true }),
    attachable: Spec.Attachable === true,
    labels: Spec.Labels,
    peers: view
      .find('node', 'network', id)
      .filter((peer) => peer.ID !== node.ID && dataPlaneOf(peer).kind === 'vxlan')
      .map((peer) => ({
        node_id: peer.ID,
        hostname: peer.Description.Hostname,
        gateways: addressesOn(peer, id).map(hostOf),
        wireguard_public_key: publicKey(peer.ID),
        ...(Spec.Ingress && returnsReplies(peer) && { returns_replies: true }),
        ...pathsTo(node, peer),
      })),
    containers: view.find('node', 'network', id).flatMap((one) => containersOn(one, id)),
  };
}

function containersOn(node: ClusterNode, network: NetworkId): OverlayContainer[] {
  const { ContainerAttachments = [], ContainerAddresses = [] } = node;
  return ContainerAttachments.flatMap(({ ID, NetworkID, Names }) => {
    const addresses = ContainerAddresses.find((one) => one.ID === ID)?.Addresses ?? [];
    return NetworkID !== network || addresses.length === 0
      ? []
      : [{ names: Names, addresses: addresses.map(hostOf) }];
  });
}

function addressesOn(node: ClusterNode, id: NetworkId): string[] {
  return node.Attachments?.find(({ NetworkID }) => NetworkID === id)?.Addresses ?? [];
}

/** Returns the ids of the services that have an address or a published port on one of `networks`. */
export function serviceIdsOn(view: View, networks: Iterable<NetworkId>): Set<ServiceId> {
  const ids = new Set<ServiceId>();
  for (const network of networks) {
    const services = view.find('service', 'network', network);
    if (isIngressNetwork(view, network)) services.push(...view.find('service', 'ingress', 'true'));
    for (const { ID } of services) ids.add(ID);
    // Tasks of an earlier revision may be on networks that the service has left.
    for (const { ServiceID } of view.find('task', 'network', network)) ids.add(ServiceID);
  }
  return ids;
}

/** Builds a service's state and endpoints, which all nodes share. Returns undefined when the service does not exist. */
export function buildServiceState(view: View, id: ServiceId): OverlayService | undefined {
  const service = view.get('service', id);
  if (service === undefined) return undefined;
  const { Spec, Endpoint } = service;
  // A node that lacks the new ingress network, if only for a moment, must keep the service's ports and routes.
  const retired = needsIngress(Spec) ? retiredIngressNetworks(view) : [];
  const attachments: Attachment[] = [
    ...clusterAttachments(view, Spec),
    ...retired.map((network) => ({ network, config: { Target: network.ID } })),
  ];
  const tasks = view.find('task', 'service', id);
  const serving = tasks.filter((task) => isEndpoint(view, task) && !isDraining(task));
  const { published, idle } = portHandover(view, service, serving);
  const isIpv4Only = ipv4OnlyTest(Spec);
  const ports = published
    // Agents support TCP and UDP only. The scheduler reports services that publish SCTP.
    .filter((port) => isIngressPort(port) && port.PublishedPort && port.Protocol !== 'sctp')
    .map((port) => ({
      name: port.Name ?? '',
      protocol: port.Protocol ?? 'tcp',
      target_port: port.TargetPort,
      published_port: port.PublishedPort!,
      ...(port.HostIP ? { address: port.HostIP } : {}),
      ...(isIpv4Only(port) && { ipv4_only: true }),
    }));
  const bound = ports.filter(({ address }) => address !== undefined);
  const endpoints = preferringReported(
    view,
    tasks.flatMap((task) => {
      const endpoint = endpointOf(view, service, published, task);
      return endpoint && idle.has(task.ID) ? { ...endpoint, is_draining: true } : (endpoint ?? []);
    }),
  );
  const isIdle = service.IsStopped || Spec.Mode.Replicated?.Replicas === 0;
  const confined = tasks.flatMap((task) => confinedAddressesOf(view, service, task)).sort();
  const portFailure = whyNewPortFails(view, service);
  return {
    id,
    ...(portFailure === undefined ? {} : { port_failure: portFailure }),
    name: Spec.Name,
    stack: Spec.Labels[stackLabel] ?? '',
    networks: attachments.map(({ network, config }) => ({
      network_id: network.ID,
      virtual_addresses: (Endpoint.VirtualIPs ?? [])
        .filter(({ NetworkID }) => NetworkID === network.ID)
        .map(({ Addr }) => hostOf(Addr)),
      aliases: config.Aliases ?? [],
    })),
    ports: ports.filter(({ address }) => address === undefined),
    ...(bound.length > 0 ? { bound_ports: bound } : {}),
    ...(confined.length > 0 ? { confined_addresses: confined } : {}),
    endpoints: withTrafficWeights(view, service, withRoutePorts(view, service, endpoints)).sort((a, b) =>
      (a.task_id ?? '') < (b.task_id ?? '') ? -1 : 1,
    ),
    options: {
      ...Object.fromEntries(Object.entries(Spec.Labels).filter(([key]) => dataPlaneLabels.has(key))),
      ...(hasRoutes(Spec) && areManagersUpgraded(view) && inheritingRoutes(Spec.Labels)),
      // Requests don't wait for a service that is to have no task.
      ...(isRouteTarget(Spec.Labels) && isIdle && { [optionLabel('route.wait')]: '0' }),
    },
  };
}

/**
 * A node uses the first entry of each route that it can parse. The previous release can't parse the new options, and would give the route's
 * requests to a shorter path, so such routes are repeated without those options. Delete this with the callers of `isAgentUpgraded`.
 */
function inheritingRoutes(labels: Labels): Labels {
  const repeated = routesOf(labels).flatMap((route) => withoutNewOptions(route) ?? []);
  const entries = [labels[routeLabel], ...repeated.map((route) => formatRoutes([route]))];
  return { [routeLabel]: entries.join(), [inheritsOption]: 'true' };
}

/** Whether other nodes can reach a task, which must be running with an address on a node that has a data plane. */
export function isEndpoint(view: View, task: Task): boolean {
  if (task.Status.State !== 'running' || !task.NetworksAttachments?.length || task.NodeID === undefined)
    return false;
  const node = view.get('node', task.NodeID);
  if (node === undefined || !hasDataPlane(node)) return false;
  return node.Status.State !== 'down' || (node.Status.IsHostUp === true && mayStillWork(view, task));
}

/** Nobody would notice the end of a task on a down node, so it gets traffic only while the service has no other task that could. */
function preferringReported(view: View, endpoints: OverlayEndpoint[]): OverlayEndpoint[] {
  const reported = endpoints.filter(
    ({ node_id }) => view.get('node', node_id as NodeId)?.Status.State !== 'down',
  );
  return reported.some(({ is_draining }) => !is_draining) ? reported : endpoints;
}

/** Whether the task should stop. */
export function isDraining(task: Task): boolean {
  return task.DesiredState !== 'running' && task.DesiredState !== 'ready';
}

/** Returns the addresses at which routes reach the task. */
export function ingressAddressesOf(view: View, { NetworksAttachments = [] }: Task): string[] {
  return (
    NetworksAttachments.find(({ NetworkID }) => isIngressNetwork(view, NetworkID))?.Addresses.map(hostOf) ??
    []
  );
}

function endpointOf(
  view: View,
  service: Service,
  published: readonly AddressedPort[],
  task: Task,
): OverlayEndpoint | undefined {
  if (!isEndpoint(view, task)) return undefined;
  const node = view.get('node', task.NodeID!)!;
  const ports = hostPortsOf(view, service, published, task, node);
  const isReached = Object.keys(ports).length > 0;
  if (isProxy(node) && !isReached) return undefined;
  return {
    task_id: task.ID,
    name: `${service.Spec.Name}.${task.Slot ?? task.NodeID}`,
    node_id: task.NodeID!,
    hostname: node.Description.Hostname,
    slot: task.Slot ?? 0,
    names: containerNamesOf(view, service, task, node),
    addresses: Object.fromEntries(
      (isProxy(node) ? [] : (task.NetworksAttachments ?? [])).map(({ NetworkID, Addresses }) => [
        NetworkID,
        Addresses.map(hostOf).join(','),
      ]),
    ),
    is_draining: isDraining(task),
    ...(isReached ? { host_address: node.Status.Addr, host_ports: ports } : {}),
  };
}

/** Returns the short id and host name of a task's container. Programs often advertise these names as their address. */
function containerNamesOf(view: View, service: Service, task: Task, node: ClusterNode): string[] {
  const { Hostname, Platform } = node.Description;
  const Slot = String(task.Slot ?? node.ID);
  const values = {
    Service: { ID: service.ID, Name: service.Spec.Name, Labels: service.Spec.Labels },
    Node: { ID: node.ID, Hostname, Platform: { ...Platform } },
    Task: { ID: task.ID, Name: `${service.Spec.Name}.${Slot}.${task.ID}`, Slot },
  };
  const names = [task.Status.ContainerStatus?.ContainerID?.slice(0, shortIdLength) ?? ''];
  const spec = view.get('revision', task.RevisionID)?.Spec;
  const template = spec && hostnameOf(task, spec);
  try {
    if (template) names.push(expand(template, values));
  } catch {
    // The template needs a label that the service no longer has, so the host name is not known.
  }
  return names.filter((name) => name !== '');
}

/**
 * Maps each of a task's TCP ingress target ports to a host port that reaches the task without the ingress network. On a routing mesh node, the host port
 * is the published port, unless that port is bound to one address or used by another program. On a node with a proxy, it is the port that the engine
 * assigned. Returns nothing if the ingress network is encrypted, because such connections would be unencrypted, unless they can't leave the node.
 */
function hostPortsOf(
  view: View,
  service: Service,
  all: readonly AddressedPort[],
  task: Task,
  node: ClusterNode,
): Record<string, number> {
  const ingress = ingressNetwork(view);
  if (ingress === undefined) return {};
  if (isEncryptedIn(view.cluster(), ingress) && !(isProxy(node) && isAlone(node, view.list('node'))))
    return {};
  const ports = all.filter(
    (port) => isIngressPort(port) && (port.Protocol ?? 'tcp') === 'tcp' && port.PublishedPort,
  );
  if (!isProxy(node)) {
    if (node.Problems?.some(({ ServiceID }) => ServiceID === service.ID)) return {};
    const open = ports.filter(({ HostIP }) => HostIP === undefined);
    return Object.fromEntries(open.map(({ TargetPort, PublishedPort }) => [TargetPort, PublishedPort!]));
  }
  const isRequested = (port: number) => all.some((one) => !isIngressPort(one) && one.PublishedPort === port);
  return Object.fromEntries(
    ports.flatMap(({ TargetPort }) => {
      const assigned = task.Status.PortStatus?.Ports?.find(
        (one) =>
          one.TargetPort === TargetPort && one.Protocol !== 'udp' && !isRequested(one.PublishedPort ?? 0),
      );
      return assigned?.PublishedPort ? [[TargetPort, assigned.PublishedPort] as const] : [];
    }),
  );
}

/**
 * Keeps routes working during an update that changes both the containers and their port. Returns the endpoints with the previous ports for tasks that
 * are not replaced yet. An update that changes only the port counts as a correction, and applies to all tasks at once. Port 0 keeps requests from
 * a task whose route had another protocol, or was a redirect.
 */
function withRoutePorts(view: View, service: Service, endpoints: OverlayEndpoint[]): OverlayEndpoint[] {
  const { Labels } = service.Spec;
  if (Labels[routeLabel] === undefined) return endpoints;
  const isDirty = dirtyTest(view, service);
  const present = new Map(routesOf(Labels).map((route) => [routeName(route), route]));
  return endpoints.map((endpoint) => {
    const task = view.get('task', endpoint.task_id as TaskId);
    if (task === undefined || !isDirty(task)) return endpoint;
    const ports = routesOf(labelsBeforeUpdate(view, service, task)).flatMap((earlier) => {
      const { port, protocol = 'http' } = present.get(routeName(earlier)) ?? earlier;
      const own = (earlier.protocol ?? 'http') === protocol ? earlier.port : 0;
      return own === port ? [] : [[routeName(earlier), own]];
    });
    return ports.length === 0 ? endpoint : { ...endpoint, route_ports: Object.fromEntries(ports) };
  });
}

/** Returns the labels of the newest revision that has the task's container spec. That revision may have corrected the port since the task started. */
function labelsBeforeUpdate(view: View, service: Service, task: Task): Labels {
  const revisions = view.find('revision', 'service', service.ID);
  return (
    revisions.findLast(({ Spec }) => differenceTest(view, Spec)(task) !== 'container')?.Spec.Labels ?? {}
  );
}

/** Adds the weights that give the new revision its share of connections during an update (`shoal.rollout.share`). */
export function withTrafficWeights(
  view: View,
  { Spec, Private, UpdateStatus }: Service,
  endpoints: readonly OverlayEndpoint[],
): OverlayEndpoint[] {
  const share = serviceOption(Spec.Labels, 'rollout.share');
  const isUnderWay = UpdateStatus?.State === 'updating' || UpdateStatus?.State === 'paused';
  if (share === undefined || !isUnderWay) return [...endpoints];
  const isNew = ({ task_id }: OverlayEndpoint) =>
    view.get('task', task_id as TaskId)?.RevisionID === Private.RevisionID;
  const serving = endpoints.filter(({ is_draining }) => !is_draining);
  const newCount = serving.filter(isNew).length;
  const oldCount = serving.length - newCount;
  // There is no traffic to split when all tasks have the same revision.
  if (newCount === 0 || oldCount === 0) return [...endpoints];
  const newWeight = share * oldCount;
  const oldWeight = (100 - share) * newCount;
  const divisor = commonDivisor(newWeight, oldWeight);
  return endpoints.map((endpoint) => ({
    ...endpoint,
    weight: (isNew(endpoint) ? newWeight : oldWeight) / divisor,
  }));
}

function commonDivisor(left: number, right: number): number {
  return right === 0 ? left : commonDivisor(right, left % right);
}
