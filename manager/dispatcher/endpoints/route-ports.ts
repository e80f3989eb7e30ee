/**
 * Keeps routes working during an update that changes both the containers and their port. Pure. In: the service and its
 * endpoints. Out: the endpoints, with the earlier ports on those that wait to be replaced. A change of only the port is a
 * correction, and applies to all tasks at once.
 */
import type { OverlayEndpoint } from '../../../proto/generated/shoal/v1/OverlayEndpoint.ts';
import type { TaskId } from '../../../proto/objects/ids.ts';
import type { Labels, Service, Task } from '../../../proto/objects/objects.ts';
import { routeLabel, routeName, routesOf } from '../../../proto/routes/route.ts';
import { differenceTest, dirtyTest } from '../../model/services/dirty-task.ts';
import type { View } from '../../model/view.ts';

export function withRoutePorts(
  view: View,
  service: Service,
  endpoints: OverlayEndpoint[],
): OverlayEndpoint[] {
  const { Labels } = service.Spec;
  if (Labels[routeLabel] === undefined) return endpoints;
  const isDirty = dirtyTest(view, service);
  const ports = new Map(routesOf(Labels).map((route) => [routeName(route), route.port]));
  return endpoints.map((endpoint) => {
    const task = view.get('task', endpoint.task_id as TaskId);
    if (task === undefined || !isDirty(task)) return endpoint;
    const earlier = routesOf(labelsBeforeUpdate(view, service, task)).filter(
      (route) => (ports.get(routeName(route)) ?? route.port) !== route.port,
    );
    if (earlier.length === 0) return endpoint;
    return {
      ...endpoint,
      route_ports: Object.fromEntries(earlier.map((route) => [routeName(route), route.port])),
    };
  });
}

/** Those of the last revision that has the task's container, because its port may have been corrected since it started. */
function labelsBeforeUpdate(view: View, service: Service, task: Task): Labels {
  const revisions = view.find('revision', 'service', service.ID);
  return (
    revisions.findLast(({ Spec }) => differenceTest(view, Spec)(task) !== 'container')?.Spec.Labels ?? {}
  );
}
