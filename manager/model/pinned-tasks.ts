/** Finds the tasks that their constraints allow on no other node. Replacing such a task on a silent host would only end its traffic. Pure. */

import { hasDataPlane } from '../../proto/networks/data-plane.ts';
import type { ClusterNode, Service, Task } from '../../proto/objects/objects.ts';
import { matchesConstraints, parseConstraints } from '../../proto/options/placement-constraint.ts';
import { isSidecar } from '../../proto/options/shared-network.ts';
import { guestsOf } from './network-groups.ts';
import { isResponsive } from './services/dependencies.ts';
import { mayStillWork } from './services/kept-tasks.ts';
import { obstacleFor } from './services/sidecar-placement.ts';
import type { View } from './view.ts';
import { placedSpec } from './volumes/directories.ts';

export function mayRunElsewhere(view: View, service: Service, task: Task): boolean {
  const { Placement } = placedSpec(view, service.ID, service.Spec).TaskTemplate;
  const constraints = parseConstraints(Placement?.Constraints);
  const takesTasks = (node: ClusterNode) => isResponsive(node) && node.Spec.Availability === 'active';
  const guests = guestsOf(view, service.Spec);
  const fits = (node: ClusterNode) =>
    matchesConstraints(constraints, node) && !obstacleFor(view, guests, node);
  return view.list('node').some((node) => node.ID !== task.NodeID && takesTasks(node) && fits(node));
}

/** Whether the task is a working replica that gets traffic from other nodes, and that can't be replaced because of its constraints. */
export function isPinnedEndpoint(view: View, task: Task): boolean {
  if (!task.NetworksAttachments?.length || !mayStillWork(view, task)) return false;
  const service = view.get('service', task.ServiceID)!;
  const { Labels, Mode, TaskTemplate } = service.Spec;
  if (!Mode.Replicated || !(TaskTemplate.Placement?.Constraints?.length || isSidecar(Labels))) return false;
  // A stock engine that goes down has usually stopped its containers.
  const node = view.get('node', task.NodeID);
  return node !== undefined && hasDataPlane(node) && !mayRunElsewhere(view, service, task);
}
