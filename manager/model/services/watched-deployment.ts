/** What rolling updates and the outcome of a deployment both need to know about new tasks. Pure. */
import { type Service, stackLabel, type Task } from '../../../proto/objects/objects.ts';
import { hostOf } from '../../../proto/syntax/ip-address.ts';
import type { View } from '../view.ts';

/** Whether the service belongs to a deployment that is rolled back if it fails, and whose outcome is open. */
export function mayBeRolledBack(view: View, service: Service): boolean {
  const { RollsBack, Outcome } =
    view.find('stack', 'name', service.Spec.Labels[stackLabel] ?? '')[0]?.Deployment ?? {};
  return RollsBack === true && Outcome?.State === 'pending';
}

/**
 * Whether the task refuses connections on a route's port, as the nodes that serve routes report. One other node's report is not enough, because
 * that node's own firewall may be the cause.
 */
export function hasClosedPort(view: View, task: Task): boolean {
  const addresses = (task.NetworksAttachments ?? []).flatMap(({ Addresses }) => Addresses ?? []).map(hostOf);
  const servers = view
    .find('node', 'hasRouteStatus', 'true')
    .filter(({ Status, RouteServer }) => Status.State === 'ready' && RouteServer?.IsServing);
  const witnesses = servers.filter(({ RouteServer }) =>
    RouteServer?.ClosedAddresses?.some((one) => addresses.includes(one)),
  );
  const isOnlyServer = servers.length === 1;
  return witnesses.length > 1 || witnesses.some(({ ID }) => ID === task.NodeID || isOnlyServer);
}
