/** What rolling updates, outcomes and advice need to know about a deployment that is not yet good. Pure. */
import { type Service, stackLabel, type Task } from '../../../proto/objects/objects.ts';
import { hostOf } from '../../../proto/syntax/ip-address.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { View } from '../view.ts';

/** Whether the service belongs to a deployment that is rolled back if it fails, and whose outcome is open. */
export function mayBeRolledBack(view: View, service: Service): boolean {
  const { RollsBack, Outcome } =
    view.find('stack', 'name', service.Spec.Labels[stackLabel] ?? '')[0]?.Deployment ?? {};
  return RollsBack === true && Outcome?.State === 'pending';
}

/**
 * Returns the command that undoes the service's last update. If a deploy has changed other services too, those have to go back with it.
 * There is no command after a rollback of the stack, because undoing that would bring the failed release back.
 */
export function undoCommand(view: View, { Spec, Private }: Service): string | undefined {
  const [stack] = view.find('stack', 'name', Spec.Labels[stackLabel] ?? '');
  const { Watched = [], Outcome, ReturnsTo } = stack?.Deployment ?? {};
  const isFromDeploy = Watched.includes(Private.RevisionID);
  if (isFromDeploy && ReturnsTo !== undefined) return undefined;
  const target = stack?.History.find((one) => one.Outcome?.State === 'good');
  return isFromDeploy && Watched.length > 1 && Outcome?.State !== 'good' && target
    ? `${shoal} stack rollback --to ${target.Number} ${stack!.Spec.Name}`
    : `${shoal} service rollback ${Spec.Name}`;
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
