/** Decides which nodes serve routes. */
import { dataPlaneOf } from '../../../proto/networks/data-plane.ts';
import type { ClusterNode } from '../../../proto/objects/objects.ts';
import { hasCapability } from '../../../proto/options/agent-capabilities.ts';
import { servesRoutesLabel } from '../../../proto/routes/settings.ts';
import type { View } from '../view.ts';

/** The nodes that are chosen to serve routes, whether they are up and able to or not. */
export function chosenRouteServers(view: View): ClusterNode[] {
  const labelled = view.find('node', 'servesRoutes', 'true');
  if (labelled.length > 0) return labelled;
  return view.list('node').filter(({ Spec }) => Spec.Labels[servesRoutesLabel] !== 'false');
}

/** Why a node can't serve routes, as a sentence about it without its name. */
export function whyCannotServeRoutes(node: ClusterNode): string | undefined {
  const { kind } = dataPlaneOf(node);
  if (kind === 'docker') return 'it runs Docker Engine without shoald';
  if (kind !== 'vxlan') return 'it has no networks between hosts';
  return hasCapability(node.Description.Engine.Labels, 'routes')
    ? undefined
    : 'its shoald is older than 0.3.0';
}

/** Whether the node is to run HAProxy while there are routes. Only such nodes get private keys. */
export function isRouteServer(view: View, node: ClusterNode): boolean {
  const label = node.Spec.Labels[servesRoutesLabel];
  const isChosen =
    label === 'true' || (label !== 'false' && view.find('node', 'servesRoutes', 'true').length === 0);
  return isChosen && whyCannotServeRoutes(node) === undefined;
}
