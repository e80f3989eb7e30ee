/**
 * /networks/{id}/endpoints lists the tasks that are reachable on a network, and the nodes that have programmed them.
 * /nodes/{id}/network-difference shows how a node's kernel differs from the desired state. Not part of Docker's API.
 */

import type { Router } from 'express';
import type { NetworkDifference, NetworkEndpoints, Programming } from '../../../proto/api/networks.ts';
import type { OverlayService } from '../../../proto/generated/shoal/v1/OverlayService.ts';
import type { ProgrammedNode } from '../../../proto/generated/shoal/v1/ProgrammedNode.ts';
import type { ProgrammedResponse } from '../../../proto/generated/shoal/v1/ProgrammedResponse.ts';
import { dataPlaneOf } from '../../../proto/networks/data-plane.ts';
import { addressText } from '../../../proto/networks/port-addresses.ts';
import type { ServiceId } from '../../../proto/objects/ids.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import type { ClusterNode, Network } from '../../../proto/objects/objects.ts';
import { hasRoutes } from '../../../proto/routes/route.ts';
import { hostOf } from '../../../proto/syntax/ip-address.ts';
import { clusterAttachments } from '../../model/networks/network-attachment.ts';
import type { View } from '../../model/view.ts';
import type { ApiHost, ManagedCluster } from '../api-host.ts';
import { lookup, lookupNode } from '../http/lookup.ts';
import { managedCluster, pathParameter } from '../http/request.ts';

/** The leader's report has an entry for each node and service. This many take it a few milliseconds. */
const mostConfirmations = 10_000;

export function addNetworkEndpointHandlers(router: Router, host: ApiHost): void {
  router.get('/networks/:id/endpoints', async (request, response) => {
    const { store, dataPlanes } = await managedCluster(host, request);
    const network = lookup(store, 'network', pathParameter(request, 'id'));
    response.json(networkEndpoints(store, network, await dataPlanes.programmed(network.ID)));
  });
  router.get('/nodes/:id/network-difference', async (request, response) => {
    const cluster = await managedCluster(host, request);
    const node = lookupNode(cluster, pathParameter(request, 'id'));
    const { revision, operations } = await cluster.dataPlanes.ask(node.ID, { difference: {} });
    response.json({
      Node: nodeName(node),
      Version: Number(revision || 0),
      Operations: operations ?? [],
    } satisfies NetworkDifference);
  });
}

/** Whether all nodes that are up send connections to the services' present tasks. It is false where the nodes' confirmations can't show that. */
export async function areReachable(
  { store, dataPlanes }: ManagedCluster,
  ids: readonly ServiceId[],
): Promise<boolean> {
  const nodes = store.list('node');
  if (nodes.length * store.list('service').length > mostConfirmations) return false;
  // Nodes confirm neither that HAProxy has taken on a task, nor what only a proxy or a stock engine does.
  if (nodes.some((node) => dataPlaneOf(node).kind !== 'vxlan')) return false;
  const services = ids.flatMap((id) => store.get('service', id) ?? []);
  if (services.some(({ Spec }) => hasRoutes(Spec))) return false;
  const networks = new Set(
    services.flatMap(({ Spec }) => clusterAttachments(store, Spec).map(({ network }) => network)),
  );
  const isCurrent = async (network: Network) => {
    const { Nodes } = networkEndpoints(store, network, await dataPlanes.programmed(network.ID));
    return Nodes.every(({ State }) => State === 'current' || State === 'down');
  };
  return (await Promise.all([...networks].map(isCurrent))).every(Boolean);
}

/** Lists a network's endpoints. `programmed` is the leader's report of what each node has applied. */
function networkEndpoints(view: View, network: Network, programmed: ProgrammedResponse): NetworkEndpoints {
  const services = programmed.services ?? [];
  const nodes = (programmed.nodes ?? []).flatMap((report) => {
    const node = view.get('node', report.node_id as ClusterNode['ID']);
    return node === undefined ? [] : [{ node, report }];
  });
  const serviceProgramming = ({ id = '' }: OverlayService): Programming =>
    programmingOf(nodes, ({ services: all }) => all?.[id] ?? '');
  return {
    Nodes: nodes.map(({ node, report }) => ({
      ID: node.ID,
      Name: nodeName(node),
      Addresses: (node.Attachments ?? [])
        .filter(({ NetworkID }) => NetworkID === network.ID)
        .flatMap(({ Addresses }) => Addresses.map(hostOf)),
      Version: Number(report.confirmed || 0),
      State: stateOf(node, report, services),
      Problems: (node.Problems ?? [])
        .filter(({ NetworkID }) => NetworkID === undefined || NetworkID === network.ID)
        .map(({ Message }) => Message),
    })),
    Services: services.map((service) => ({
      ID: service.id ?? '',
      Name: service.name ?? '',
      VirtualAddresses: (service.networks ?? [])
        .filter(({ network_id }) => network_id === network.ID)
        .flatMap(({ virtual_addresses }) => virtual_addresses ?? []),
      Ports: network.Spec.Ingress
        ? [...(service.ports ?? []), ...(service.bound_ports ?? [])].map(
            (port) =>
              `${port.address ? `${addressText(port.address)}:` : ''}${port.published_port}->${port.target_port}/${port.protocol}`,
          )
        : [],
      ...serviceProgramming(service),
    })),
    Endpoints: services.flatMap((service) =>
      (service.endpoints ?? []).flatMap((endpoint) => {
        const addresses = endpoint.addresses?.[network.ID];
        if (addresses === undefined) return [];
        return {
          Name: endpoint.name ?? '',
          Service: service.name ?? '',
          TaskID: endpoint.task_id ?? '',
          Node: endpoint.hostname || (endpoint.node_id ?? ''),
          Addresses: addresses.split(','),
          State: endpoint.is_draining ? 'draining' : 'serving',
          ...serviceProgramming(service),
        };
      }),
    ),
  };
}

type ReportedNode = { readonly node: ClusterNode; readonly report: ProgrammedNode };

/** Returns which nodes have programmed an item. `revisionOf` returns the revision in which a node was sent the item. */
function programmingOf(
  nodes: readonly ReportedNode[],
  revisionOf: (report: ProgrammedNode) => string,
): Programming {
  const hasProgrammed = ({ report }: ReportedNode) => isProgrammed(report, revisionOf(report));
  const up = nodes.filter(({ node }) => node.Status.State !== 'down');
  return {
    Version: Math.max(0, ...nodes.map(({ report }) => Number(revisionOf(report)))),
    Programmed: up.filter(hasProgrammed).map(({ node }) => nodeName(node)),
    Missing: up.filter((one) => !hasProgrammed(one)).map(({ node }) => nodeName(node)),
  };
}

function isProgrammed(report: ProgrammedNode, revision: string): boolean {
  return report.watches === true && revision !== '' && Number(report.confirmed || 0) >= Number(revision);
}

function stateOf(
  node: ClusterNode,
  report: ProgrammedNode,
  services: readonly OverlayService[],
): NetworkEndpoints['Nodes'][number]['State'] {
  if (node.Status.State === 'down') return 'down';
  if (report.watches !== true) return 'silent';
  const revisions = [report.network ?? '', ...services.map(({ id = '' }) => report.services?.[id] ?? '')];
  return revisions.every((revision) => isProgrammed(report, revision)) ? 'current' : 'behind';
}
