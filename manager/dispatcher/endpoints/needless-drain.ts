/**
 * Decides whether a task can stop without a drain. Pure.
 *
 * A drain sends new connections to other tasks, so it gains nothing where no other task could take them. The agent still lets the task's own connections
 * finish (agent/network/kernel/listen-backlog.ts).
 */
import { dataPlaneOf } from '../../../proto/networks/data-plane.ts';
import type { ServiceSpec, Task } from '../../../proto/objects/objects.ts';
import { isRouteTarget } from '../../../proto/routes/auth.ts';
import { isAgentUpgraded } from '../../../proto/rpc/upgraded.ts';
import { isIngressNetwork } from '../../model/networks/network-attachment.ts';
import type { View } from '../../model/view.ts';
import { ingressAddressesOf, isDraining, isEndpoint } from './endpoint-state.ts';

export function isDrainNeedless(view: View, task: Task): boolean {
  const node = view.get('node', task.NodeID);
  if (!node || !isAgentUpgraded(node) || dataPlaneOf(node).kind !== 'vxlan') return false;
  if (ingressAddressesOf(view, task).length > 0 && !keepsItsPorts(view, task)) return false;
  const siblings = view.find('task', 'service', task.ServiceID);
  return !siblings.some((other) => isEndpoint(view, other) && !isDraining(other)) && !sharesName(view, task);
}

/** A deploy may give a published port to another service. Routes hold new requests for the next task, and wait for those in progress. */
function keepsItsPorts(view: View, { ServiceID, Private }: Task): boolean {
  const service = view.get('service', ServiceID);
  if (!service || isRouteTarget(service.Spec.Labels)) return false;
  return service.IsStopped === true || Private.IsRestartRequested === true;
}

/** Whether another service answers to one of the task's names. */
function sharesName(view: View, { ServiceID, RevisionID, NetworksAttachments = [] }: Task): boolean {
  const spec = view.get('revision', RevisionID)?.Spec;
  const own = new Set(spec && namesOf(spec));
  return NetworksAttachments.filter(({ NetworkID }) => !isIngressNetwork(view, NetworkID))
    .flatMap(({ NetworkID }) => view.find('service', 'network', NetworkID))
    .some(({ ID, Spec }) => ID !== ServiceID && namesOf(Spec).some((name) => own.has(name)));
}

function namesOf({ Name, TaskTemplate }: ServiceSpec): string[] {
  const aliases = (TaskTemplate.Networks ?? []).flatMap(({ Aliases }) => Aliases ?? []);
  return [Name, ...aliases].map((name) => name.toLowerCase());
}
