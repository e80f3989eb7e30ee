/**
 * Defines the scheduler's network filters. All tasks on a network must run on nodes with the same data plane as the network's first task. Ports
 * published in ingress mode need a node with a routing mesh.
 */

import { isAlone, whyCannotEncrypt } from '../../proto/networks/cluster-encryption.ts';
import { canEncrypt, hasRoutingMesh, networkKey } from '../../proto/networks/data-plane.ts';
import { hasAddress } from '../../proto/networks/node-addresses.ts';
import { blockingProblem } from '../../proto/networks/node-problems.ts';
import { hasPortAddresses, isLoopback, withAddresses } from '../../proto/networks/port-addresses.ts';
import { hasIngressPorts, isIngressPort } from '../../proto/networks/published-ports.ts';
import { nodeName, runsShoald } from '../../proto/objects/node.ts';
import { dataPlaneMissingLabel } from '../../proto/objects/node-labels.ts';
import { type ClusterNode, isEncrypted, type PortConfig, type Service } from '../../proto/objects/objects.ts';
import { encryptsTraffic } from '../../proto/options/cluster-settings.ts';
import { serviceOption } from '../../proto/options/service-options.ts';
import { encryptCommand } from '../../proto/problems/remedies.ts';
import { authForLabel, isRouteTarget } from '../../proto/routes/auth.ts';
import { hasRoutes } from '../../proto/routes/route.ts';
import { andMore } from '../../proto/syntax/wording.ts';
import type { AddressSupply } from '../model/networks/address-supply.ts';
import { type Attachment, clusterAttachments, ingressNetwork } from '../model/networks/network-attachment.ts';
import { whyNewPortFails } from '../model/networks/node-obstacles.ts';
import { wantsVirtualAddresses } from '../model/networks/service-addresses.ts';
import { type NodeFilter, obstacleFilter, type PlacementRequest } from './filter-types.ts';
import type { NodeEntry } from './node-table.ts';
import { nodes, nodesHave, stockAgent } from './unschedulable-reason.ts';

/** Older engines accept packets that another host on the LAN sends to 127.0.0.1. The version is checked because a node can't test itself for this flaw. */
const firstGuardingEngine = 28;
const cannotEncrypt = 'the cluster encrypts all traffic, which is not possible';

/**
 * Ports published in ingress mode must work on every node, or the service is not placed. Nodes with a routing mesh can't reach tasks on nodes with a
 * proxy. So a node with a proxy gets such tasks only if no node has a mesh, if each node serves only its own tasks, or if every node proxies the service
 * to pass on the client's address.
 */
export function routingMesh({ view, table, spec }: PlacementRequest): NodeFilter | undefined {
  if (!hasIngressPorts(spec)) return undefined;
  const ports = (spec.EndpointSpec?.Ports ?? []).filter(isIngressPort);
  const nameOf = (port: PortConfig) => port.PublishedPort || port.TargetPort;
  const what = `port ${nameOf(ports[0]!)} is published in ingress mode`;
  if (ingressNetwork(view) === undefined) return withoutIngressNetwork(what);
  const udp = ports.find(({ Protocol }) => Protocol === 'udp');
  const ingress = serviceOption(spec.Labels, 'ingress');
  let hasMesh: boolean | undefined;
  const isUnreachable = (): boolean => {
    hasMesh ??= [...table.nodes.values()].some(({ plane }) => hasRoutingMesh(plane));
    return hasMesh && ingress === 'all';
  };
  const passesProxy = () => udp === undefined && !isUnreachable();
  // Docker's own agent sends no PROXY protocol header, and the tasks would wait for it.
  const lacksHeader = ({ plane }: NodeEntry) => ingress === 'proxy-protocol' && plane.kind === 'docker';
  // Docker's own routing mesh forwards to a service's virtual address.
  const lacksTarget = ({ plane }: NodeEntry) => !wantsVirtualAddresses(spec) && plane.kind === 'docker';
  return {
    isStatic: false,
    passes: (entry) =>
      !lacksHeader(entry) &&
      !lacksTarget(entry) &&
      (hasRoutingMesh(entry.plane) || (entry.plane.kind === 'proxy' && passesProxy())),
    explain: (failed) =>
      [...Map.groupBy(failed, (entry) => entry.plane.kind)].map(([kind, entries]) => {
        const have = nodesHave(entries);
        const why = firstReason(entries);
        if (entries.some(lacksHeader)) {
          return `${what} with a PROXY protocol header (label shoal.ingress=proxy-protocol), and ${have} ${stockAgent}`;
        }
        if (entries.some(lacksTarget))
          return `${what} with the endpoint mode dnsrr, and ${have} ${stockAgent}`;
        if (kind !== 'proxy') return `${what}, and ${have} no routing mesh${why}: publish it in mode=host`;
        const proxy = `a TCP proxy in place of a routing mesh${why}`;
        return udp === undefined
          ? `${what}, and ${have} ${proxy}, whose tasks the nodes with a mesh can't reach: publish it in mode=host, or label the service shoal.ingress=local`
          : `port ${nameOf(udp)}/udp is published in ingress mode, and ${have} ${proxy}: publish it in mode=host`;
      }),
  };
}

/** HAProxy reaches a route's tasks over the ingress network of Shoal's agents, so the tasks must be on that network. */
export function routes({ view, spec }: PlacementRequest): NodeFilter | undefined {
  if (!isRouteTarget(spec.Labels)) return undefined;
  const what = hasRoutes(spec)
    ? 'the service has routes (label shoal.route)'
    : `routes ask the service (label ${authForLabel})`;
  if (ingressNetwork(view) === undefined) return withoutIngressNetwork(what);
  return {
    isStatic: false,
    passes: ({ plane }) => plane.kind === 'vxlan',
    explain: (failed) =>
      [...Map.groupBy(failed, ({ plane }) => plane.kind === 'docker')].map(([isStock, entries]) => {
        const lacks = isStock ? 'no shoald' : `no overlay networks${firstReason(entries)}`;
        return `${what}, and ${nodesHave(entries)} ${lacks}`;
      }),
  };
}

function withoutIngressNetwork(what: string): NodeFilter {
  return {
    isStatic: false,
    passes: () => false,
    explain: () => [
      `${what}, and the cluster has no ingress network: create one with "docker network create --ingress --driver overlay NAME"`,
    ],
  };
}

/** Shoal's agents forward only TCP and UDP. SCTP in ingress mode needs Docker Engine workers. */
export function meshProtocols({ spec }: PlacementRequest): NodeFilter | undefined {
  const ports = (spec.EndpointSpec?.Ports ?? []).filter(isIngressPort);
  const sctp = ports.find(({ Protocol }) => Protocol === 'sctp');
  if (sctp === undefined) return undefined;
  const what = `port ${sctp.PublishedPort || sctp.TargetPort}/sctp is published in ingress mode`;
  return {
    isStatic: false,
    passes: ({ plane }) => plane.kind === 'docker',
    explain: (failed) => [
      `${what}, and ${nodesHave(failed)} a routing mesh for TCP and UDP only: publish it in mode=host`,
    ],
  };
}

/** A network's tasks must all use the same data plane. For an encrypted network, that data plane must support encryption. */
export function locality({ view, table, spec }: PlacementRequest): NodeFilter | undefined {
  const attachments = clusterAttachments(view, spec);
  if (attachments.length === 0) return undefined;
  // The node is looked up on every call, because one filter places all tasks of a global service.
  const firstNodeOf = ({ network }: Attachment) => table.nodeOfNetwork(network.ID);
  const encryptsAll = encryptsTraffic(view.cluster());
  let listed: readonly ClusterNode[] | undefined;
  const allNodes = () => (listed ??= view.list('node'));
  const problem = (entry: NodeEntry): string | undefined => {
    if (encryptsAll && whyCannotEncrypt(entry.node) !== undefined && !isAlone(entry.node, allNodes()))
      return cannotEncrypt;
    const unencrypted = attachments.find(
      (attachment) => isEncrypted(attachment.network) && !canKeepEncrypted(entry, attachment),
    );
    if (unencrypted)
      return `network ${unencrypted.network.Spec.Name} must be encrypted, which is not possible`;
    const onOtherPlane = attachments.find((attachment) => {
      const firstNode = firstNodeOf(attachment);
      const keyOf = ({ plane }: NodeEntry) => networkKey(plane, attachment.network.Spec.Ingress === true);
      return firstNode !== undefined && keyOf(firstNode) !== keyOf(entry);
    });
    if (!onOtherPlane) return undefined;
    const firstNode = firstNodeOf(onOtherPlane)!;
    return `network ${onOtherPlane.network.Spec.Name} is on ${describeDataPlane(firstNode)}, which is not reachable`;
  };
  return {
    isStatic: false,
    passes: (entry) => problem(entry) === undefined,
    explain: (failed) =>
      [...Map.groupBy(failed, (entry) => `${problem(entry)} ${entry.plane.kind} ${missingOf(entry)}`)].map(
        ([, entries]) => {
          const first = entries[0]!;
          const remedy =
            problem(first) === cannotEncrypt
              ? `: ${whyCannotEncrypt(first.node)}, or run "${encryptCommand}=false"`
              : describePlane(first);
          return `${problem(first)} from ${describeNodes(entries)}${remedy}`;
        },
      ),
  };
}

/** A node gets no tasks on a network that it reports as not working. */
export function workingNetworks({ view, spec }: PlacementRequest): NodeFilter | undefined {
  const networks = clusterAttachments(view, spec).map(({ network }) => network.ID);
  if (networks.length === 0) return undefined;
  const problemOf = ({ node }: NodeEntry) => blockingProblem(node, networks);
  return {
    isStatic: false,
    passes: (entry) => problemOf(entry) === undefined,
    // Each node's message names that host's own addresses, so only one message per network is shown as an example.
    explain: (failed) =>
      [...Map.groupBy(failed, (entry) => problemOf(entry)?.NetworkID ?? '')].map(
        ([, [first, ...rest]]) =>
          `on ${describeNodes([first!])}${andMore(rest.length)}, ${problemOf(first!)?.Message}`,
      ),
  };
}

/** Tasks wait while no node can publish a new port of their service. */
export function publishablePorts({ view, task }: PlacementRequest): NodeFilter | undefined {
  const service = view.get('service', task.ServiceID);
  const reason = service && whyNewPortFails(view, service);
  return reason === undefined ? undefined : { isStatic: false, passes: () => false, explain: () => [reason] };
}

/** With a proxy, connections to published ports bypass the ingress network and are not encrypted. */
function canKeepEncrypted({ node, plane }: NodeEntry, { network }: Attachment): boolean {
  return canEncrypt(node, plane) && !(plane.kind === 'proxy' && network.Spec.Ingress === true);
}

function describeDataPlane({ plane, node }: NodeEntry): string {
  switch (plane.kind) {
    case 'docker':
      return 'the overlay of Docker engines';
    case 'vxlan':
      return 'the overlay of Shoal agents';
    default:
      return `the engine of node ${nodeName(node)}`;
  }
}

function describeNodes(entries: readonly NodeEntry[]): string {
  const [first] = entries;
  return entries.length === 1 ? `node ${nodeName(first!.node)}` : nodes(entries.length);
}

/** Returns the reason that a Shoal agent reported for having no multi-host data plane, or an empty string. */
function missingOf({ node }: NodeEntry): string {
  return node.Description.Engine.Labels[dataPlaneMissingLabel] ?? '';
}

/** Returns the first reason that the nodes report. There is rarely more than one. */
function firstReason(entries: readonly NodeEntry[]): string {
  const reason = entries.map(missingOf).find((one) => one !== '');
  return reason === undefined ? '' : ` (${reason})`;
}

function describePlane(entry: NodeEntry): string {
  const missing = missingOf(entry);
  switch (entry.plane.kind) {
    case 'docker':
      return ' (a Docker engine)';
    case 'vxlan':
      return ' (on the overlay of Shoal agents)';
    default:
      return missing === '' ? ' (local networks only)' : ` (local networks only: ${missing})`;
  }
}

/** The task and its node each need an address on every network of the task. */
export function freeAddresses(
  supply: AddressSupply,
  attachments: readonly Attachment[],
  service: Service | undefined,
): NodeFilter {
  const lacking = ({ node }: NodeEntry) => supply.lacking(attachments, service, node);
  return {
    isStatic: false,
    passes: (entry) => lacking(entry) === undefined,
    explain: (failed) => [...new Set(failed.map(lacking))].map((network) => supply.explain(network!)),
  };
}

/** The filter for ports that are published on specific addresses: the node must not expose them on its other addresses. */
export function portAddresses({ spec, table }: PlacementRequest): NodeFilter | undefined {
  if (!hasPortAddresses(spec)) return undefined;
  const ports = withAddresses(spec);
  const addressesOf = (list: typeof ports) => [...new Set(list.flatMap(({ HostIP }) => HostIP ?? []))];
  const all = addressesOf(ports);
  const onHost = addressesOf(ports.filter((port) => !isIngressPort(port)));
  const onMesh = addressesOf(ports.filter(isIngressPort));
  const obstacleOf = ({ node, plane }: NodeEntry): string | undefined => {
    if (!runsShoald(node)) return stockAgent;
    // If no node has reported the address, allow nodes that don't report their addresses, because they may have it.
    const lacks = (address: string) =>
      !hasAddress(node, address) && (node.HostNetworks !== undefined || table.hasNodeWith(address));
    // A proxy reaches only the tasks on its own node, through a port that the engine publishes on 127.0.0.1.
    const isProxied = plane.kind === 'proxy' && onMesh.length > 0;
    const missing = onHost.find(lacks) ?? (isProxied && onMesh.every(lacks) ? onMesh[0] : undefined);
    if (missing !== undefined) return `no address ${missing}`;
    const hasRules = plane.kind === 'vxlan' && (node.Attachments ?? []).length > 0;
    const isOld = Number.parseInt(node.Description.Engine.EngineVersion, 10) < firstGuardingEngine;
    return isOld && !hasRules && (isProxied || onHost.some(isLoopback))
      ? `no overlay networks and a Docker Engine older than ${firstGuardingEngine}, which lets other hosts reach ports on 127.0.0.1: upgrade the engine`
      : undefined;
  };
  const what = `ports are published only on ${all.join(' and ')}`;
  return obstacleFilter(
    'dynamic',
    obstacleOf,
    (lack, entries) => `${what}, and ${nodesHave(entries)} ${lack}`,
  );
}
