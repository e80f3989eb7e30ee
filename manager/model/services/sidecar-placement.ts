/** Keeps guests and their sidecar on one node. The sidecar goes where its guests can run, and the guests follow it. Pure. */
import type { NodeId } from '../../../proto/objects/ids.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import type { ClusterNode, Service, ServiceSpec } from '../../../proto/objects/objects.ts';
import { isAssigned, isLive } from '../../../proto/objects/task-state.ts';
import { matchesConstraints, parseConstraints } from '../../../proto/options/placement-constraint.ts';
import { claimsOfServices, guestsOf, sidecarOf } from '../network-groups.ts';
import { nodeNameById, type View } from '../view.ts';
import { placedSpec } from '../volumes/directories.ts';
import { candidatesFor } from '../volumes/location.ts';

/** Returns the nodes of a guest's sidecar. While the sidecar is replaced there may be two, of which the new one comes last. */
export function sidecarNodesOf(view: View, guest: ServiceSpec): NodeId[] {
  const sidecar = sidecarOf(view, guest);
  const tasks = sidecar ? view.find('task', 'service', sidecar.ID) : [];
  return tasks.filter((task) => isLive(task) && isAssigned(task)).map(({ NodeID }) => NodeID!);
}

/** Says which constraints or volumes of `services` keep them off the node. */
export function obstacleFor(view: View, services: readonly Service[], node: ClusterNode): string | undefined {
  for (const service of services) {
    const { ID, Spec } = service;
    const constraints = parseConstraints(placedSpec(view, ID, Spec).TaskTemplate.Placement?.Constraints);
    if (!matchesConstraints(constraints, node)) return `has other placement constraints (${Spec.Name})`;
    for (const name of claimsOfServices(view, [service])) {
      const nodeIds = candidatesFor(view, name);
      if (nodeIds.length > 0 && !nodeIds.includes(node.ID))
        return `has its volume ${name} on node ${nodeNameById(view, nodeIds[0])} (${Spec.Name})`;
    }
  }
  return undefined;
}

/** Returns why a task of `service` must leave its node to be with the others; undefined if it can stay. */
export function separationOf(
  view: View,
  service: Service,
  spec: ServiceSpec,
  node: ClusterNode,
): string | undefined {
  const nodeIds = sidecarNodesOf(view, spec);
  if (nodeIds.length > 0 && !nodeIds.includes(node.ID))
    return `the service whose network it uses has moved to node ${nodeNameById(view, nodeIds.at(-1))}`;
  const guests = guestsOf(view, service.Spec);
  const obstacle = obstacleFor(
    view,
    guests.filter((guest) => awaitsNode(view, guest)),
    node,
  );
  if (obstacle === undefined) return undefined;
  // A sidecar that may serve other guests stops only if there is a place for all.
  const fitsAll = (other: ClusterNode) =>
    other.Status.State === 'ready' &&
    other.Spec.Availability === 'active' &&
    obstacleFor(view, [service, ...guests], other) === undefined;
  return view.list('node').some(fitsAll)
    ? `a service that uses its network can't run on node ${nodeName(node)}, because it ${obstacle}`
    : undefined;
}

function awaitsNode(view: View, { ID }: Service): boolean {
  return view.find('task', 'service', ID).some((task) => isLive(task) && !isAssigned(task));
}
