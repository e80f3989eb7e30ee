/**
 * Filters for networks: all tasks on a network must be on nodes with the same data plane, that of its first task.
 * Ports published in ingress mode need a node with a routing mesh.
 */

import { canEncrypt, hasRoutingMesh, networkKey } from '../../proto/networks/data-plane.ts';
import { blockingProblem } from '../../proto/networks/node-problems.ts';
import { hasIngressPorts, isIngressPort } from '../../proto/networks/published-ports.ts';
import { dataPlaneMissingLabel } from '../../proto/objects/node-labels.ts';
import { encryptedOption, type PortConfig, type Service } from '../../proto/objects/objects.ts';
import { hasCapability } from '../../proto/options/agent-capabilities.ts';
import { serviceOption } from '../../proto/options/service-options.ts';
import { hasRoutes } from '../../proto/routes/route.ts';
import { groupBy } from '../../proto/runtime/grouping.ts';
import type { AddressSupply } from '../model/networks/address-supply.ts';
import { type Attachment, clusterAttachments, ingressNetwork } from '../model/networks/network-attachment.ts';
import { whyNewPortFails } from '../model/networks/node-obstacles.ts';
import type { NodeFilter, PlacementRequest } from './filter-types.ts';
import type { NodeEntry } from './node-table.ts';
import { hasOrHave, nodes, whyUnable } from './unschedulable-reason.ts';

/**
 * Ports published in ingress mode must work on every node, or the service is not placed. Nodes with a routing mesh
 * can't reach tasks on nodes with a proxy. Nodes with a proxy therefore get such tasks only when no node has a mesh,
 * when each node serves its own tasks only, or when every node uses a proxy for the service because its tasks get the
 * client's address.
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
  // Other agents send no PROXY protocol header, and the tasks would wait for it.
  const lacksCapability = ({ node, plane }: NodeEntry) =>
    ingress === 'proxy-protocol' &&
    plane.kind !== 'local' &&
    !hasCapability(node.Description.Engine.Labels, 'proxy-protocol');
  return {
    isStatic: false,
    passes: (entry) =>
      !lacksCapability(entry) &&
      (hasRoutingMesh(entry.plane) || (entry.plane.kind === 'proxy' && passesProxy())),
    explain: (failed) =>
      [
        ...groupBy(failed, (entry) => (lacksCapability(entry) ? whyUnable(entry.node) : entry.plane.kind)),
      ].map(([kind, entries]) => {
        const nodeCount = nodes(entries.length);
        const have = hasOrHave(entries.length);
        const why = firstReason(entries);
        if (entries.some(lacksCapability)) {
          return `${what} with a PROXY protocol header (label shoal.ingress=proxy-protocol), and ${nodeCount} ${have} ${kind}`;
        }
        if (kind !== 'proxy')
          return `${what}, and ${nodeCount} ${have} no routing mesh${why}: publish it in mode=host`;
        const proxy = `a TCP proxy in place of a routing mesh${why}`;
        return udp === undefined
          ? `${what}, and ${nodeCount} ${have} ${proxy}, whose tasks the nodes with a mesh can't reach: publish it in mode=host, or label the service shoal.ingress=local`
          : `port ${nameOf(udp)}/udp is published in ingress mode, and ${nodeCount} ${have} ${proxy}: publish it in mode=host`;
      }),
  };
}

/** HAProxy reaches the tasks of a route on the ingress network of Shoal's agents. */
export function routes({ view, spec }: PlacementRequest): NodeFilter | undefined {
  if (!hasRoutes(spec)) return undefined;
  const what = 'the service has routes (label shoal.route)';
  if (ingressNetwork(view) === undefined) return withoutIngressNetwork(what);
  return {
    isStatic: false,
    passes: ({ plane }) => plane.kind === 'vxlan',
    explain: (failed) =>
      [...groupBy(failed, ({ plane }) => plane.kind === 'docker')].map(([isStock, entries]) => {
        const lacks = isStock ? 'no shoald' : `no networks between hosts${firstReason(entries)}`;
        return `${what}, and ${nodes(entries.length)} ${hasOrHave(entries.length)} ${lacks}`;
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

/** Shoal's agents forward TCP and UDP only. SCTP in ingress mode needs stock engines. */
export function meshProtocols({ spec }: PlacementRequest): NodeFilter | undefined {
  const ports = (spec.EndpointSpec?.Ports ?? []).filter(isIngressPort);
  const sctp = ports.find(({ Protocol }) => Protocol === 'sctp');
  if (sctp === undefined) return undefined;
  const what = `port ${sctp.PublishedPort || sctp.TargetPort}/sctp is published in ingress mode`;
  return {
    isStatic: false,
    passes: ({ plane }) => plane.kind === 'docker',
    explain: (failed) => [
      `${what}, and ${nodes(failed.length)} ${hasOrHave(failed.length)} a routing mesh for TCP and UDP only: publish it in mode=host`,
    ],
  };
}

/** A network's tasks must all use the same data plane, and those of an encrypted network one that can encrypt. */
export function locality({ view, table, spec }: PlacementRequest): NodeFilter | undefined {
  const attachments = clusterAttachments(view, spec);
  if (attachments.length === 0) return undefined;
  // Evaluated on every call, because one filter places all tasks of a global service.
  const firstNodeOf = ({ network }: Attachment) => table.nodeOfNetwork(network.ID);
  const problem = (entry: NodeEntry): string | undefined => {
    const unencrypted = attachments.find(
      (attachment) => isEncrypted(attachment) && !canKeepEncrypted(entry, attachment),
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
      [...groupBy(failed, (entry) => `${problem(entry)} ${entry.plane.kind} ${missingOf(entry)}`)].map(
        ([, entries]) =>
          `${problem(entries[0]!)} from ${describeNodes(entries)}${describePlane(entries[0]!)}`,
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
    // Messages name a host's own addresses, so one example stands for all nodes with the same network.
    explain: (failed) =>
      [...groupBy(failed, (entry) => problemOf(entry)?.NetworkID ?? '')].map(([, [first, ...rest]]) => {
        const others = rest.length === 0 ? '' : ` and ${rest.length} more`;
        return `on ${describeNodes([first!])}${others}, ${problemOf(first!)?.Message}`;
      }),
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

function isEncrypted({ network }: Attachment): boolean {
  return network.Spec.DriverConfiguration.Options?.[encryptedOption] !== undefined;
}

function describeDataPlane({ plane, node }: NodeEntry): string {
  switch (plane.kind) {
    case 'docker':
      return 'the overlay of Docker engines';
    case 'vxlan':
      return 'the overlay of Shoal agents';
    default:
      return `the engine of node ${node.Description.Hostname || node.ID}`;
  }
}

function describeNodes(entries: readonly NodeEntry[]): string {
  const [first] = entries;
  return entries.length === 1
    ? `node ${first!.node.Description.Hostname || first!.id}`
    : nodes(entries.length);
}

/** Why one of Shoal's agents has no data plane for networks between hosts, as it reported; empty without a report. */
function missingOf({ node }: NodeEntry): string {
  return node.Description.Engine.Labels[dataPlaneMissingLabel] ?? '';
}

/** The first of the nodes' reasons. There is rarely more than one. */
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
      return missing === '' ? ' (an engine of its own)' : ` (an engine of its own: ${missing})`;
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
