/** Decides which nodes serve routes. */

import { dataPlaneOf } from '../../../proto/networks/data-plane.ts';
import type { ClusterNode, PortConfig, Service, ServiceSpec } from '../../../proto/objects/objects.ts';
import { isTerminal } from '../../../proto/objects/task-state.ts';
import { httpPort, httpsPort, servesRoutesLabel } from '../../../proto/routes/settings.ts';
import { isAgentUpgraded } from '../../../proto/rpc/upgraded.ts';
import type { View } from '../view.ts';

/** Returns the nodes that are chosen to serve routes, including nodes that are down or unable to serve. */
export function chosenRouteServers(view: View): ClusterNode[] {
  const labelled = view.find('node', 'servesRoutes', 'true');
  if (labelled.length > 0) return labelled;
  return view.list('node').filter(({ Spec }) => Spec.Labels[servesRoutesLabel] !== 'false');
}

/** Returns why a node can't serve routes, as a sentence that doesn't include the node's name. */
export function whyCannotServeRoutes(view: View, node: ClusterNode): string | undefined {
  const { kind } = dataPlaneOf(node);
  if (kind === 'docker') return 'it runs Docker Engine without shoald';
  if (kind !== 'vxlan') return 'it has no overlay networks';
  // It would pass on forged names of users, and leave longer paths open.
  if (view.find('service', 'routeAuth', 'true').length > 0 && !isAgentUpgraded(node))
    return 'it must be upgraded first, because a route has the option auth';
  // Also count tasks that are not running yet. Otherwise HAProxy would take the ports while a task restarts.
  const holder = servicesOnRoutePorts(view).find(({ ID }) =>
    view
      .find('task', 'service', ID)
      .some(({ NodeID, Status }) => NodeID === node.ID && !isTerminal(Status.State)),
  );
  return holder && `service ${holder.Spec.Name} publishes port ${httpPort} or ${httpsPort} there`;
}

/** Returns the services that publish, in host mode, a port that routes need. */
export function servicesOnRoutePorts(view: View): Service[] {
  return [httpPort, httpsPort].flatMap((port) => view.find('service', 'hostPort', `tcp/${port}`));
}

/** Returns the ports that a spec publishes and that routes need too. */
export function publishedRoutePorts(spec: ServiceSpec | undefined): PortConfig[] {
  return (spec?.EndpointSpec?.Ports ?? []).filter(
    ({ Protocol = 'tcp', PublishedPort }) =>
      Protocol === 'tcp' && (PublishedPort === httpPort || PublishedPort === httpsPort),
  );
}

/** Whether the node must run HAProxy while there are routes. Only such nodes get private keys. */
export function isRouteServer(view: View, node: ClusterNode): boolean {
  const label = node.Spec.Labels[servesRoutesLabel];
  const isChosen =
    label === 'true' || (label !== 'false' && view.find('node', 'servesRoutes', 'true').length === 0);
  return isChosen && whyCannotServeRoutes(view, node) === undefined;
}
