/** Determines which store events affect routes. */

import { dataPlaneOf } from '../../../proto/networks/data-plane.ts';
import type { ClusterNode, Service } from '../../../proto/objects/objects.ts';
import { optionLabel } from '../../../proto/options/service-options.ts';
import { hasRoutes } from '../../../proto/routes/route.ts';
import { servesRoutesLabel } from '../../../proto/routes/settings.ts';
import { isAgentUpgraded } from '../../../proto/rpc/upgraded.ts';
import type { StoreEvent } from '../store-event.ts';
import type { View } from '../view.ts';
import { publishedRoutePorts, servicesOnRoutePorts } from './route-servers.ts';

/** Whether a service gained or lost routes, or names other certificates or another error page. */
export function changesRoutes(event: StoreEvent): event is Extract<StoreEvent, { kind: 'service' }> {
  if (event.kind !== 'service') return false;
  if (event.op !== 'update' || !event.previous) return hasRoutes(event.object.Spec);
  const labelsOf = ({ Spec }: Service) =>
    (['route', 'route.certificate', 'route.errorPage'] as const).map(
      (option) => Spec.Labels[optionLabel(option)],
    );
  const before = labelsOf(event.previous);
  return labelsOf(event.object).some((value, at) => value !== before[at]);
}

/** Whether the event may have changed which nodes serve routes. */
export function changesRouteServers(event: StoreEvent, view: View): boolean {
  if (event.kind === 'task')
    return servicesOnRoutePorts(view).some(({ ID }) => ID === event.object.ServiceID);
  if (event.kind === 'service')
    return [event.object, event.previous].some((one) => publishedRoutePorts(one?.Spec).length > 0);
  if (event.kind !== 'node') return false;
  const { object, previous } = event;
  if (event.op !== 'update' || !previous) return object.Spec.Labels[servesRoutesLabel] === 'true';
  if (object.Spec === previous.Spec && object.Description === previous.Description) return false;
  const factsOf = (node: ClusterNode) =>
    [node.Spec.Labels[servesRoutesLabel], dataPlaneOf(node).kind, isAgentUpgraded(node)].join();
  return factsOf(object) !== factsOf(previous);
}
