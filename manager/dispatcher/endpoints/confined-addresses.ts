/**
 * Finds the addresses on the ingress network that may only answer. Pure. That network is often a task's default route, and would otherwise give
 * the task a way out that its own networks deny it.
 */
import { hasIngressPorts } from '../../../proto/networks/published-ports.ts';
import type { Service, Task } from '../../../proto/objects/objects.ts';
import { isTerminal } from '../../../proto/objects/task-state.ts';
import { hostOf, isIpv6 } from '../../../proto/syntax/ip-address.ts';
import { hasClusterAddresses, networkOfTarget } from '../../model/networks/network-attachment.ts';
import type { View } from '../../model/view.ts';

/** Tasks count from their assignment, so that the rules are in force when a container starts. An ended task's address may have a new holder. */
export function confinedAddressesOf(view: View, service: Service, task: Task): string[] {
  if (task.NodeID === undefined || isTerminal(task.Status.State)) return [];
  const onIngress = task.NetworksAttachments?.find(
    ({ NetworkID }) => view.get('network', NetworkID)?.Spec.Ingress,
  );
  if (!onIngress) return [];
  const targets = view.get('revision', task.RevisionID)?.Spec.TaskTemplate.Networks ?? [];
  const own = targets.map(({ Target }) => networkOfTarget(view, Target));
  // Without a network of its own, a task has only this way out. The managers don't know where an engine's network leads.
  if (own.length === 0 || !own.every((network) => network && hasClusterAddresses(network))) return [];
  const open = own.filter((network) => !network!.Spec.Internal);
  // In Docker Swarm too, a published port lets a task out of its internal networks.
  const leavesByIpv4 = open.length > 0 || hasIngressPorts(service.Spec);
  const leavesByIpv6 = open.some((network) => network!.Spec.IPv6Enabled);
  return onIngress.Addresses.map(hostOf).filter(
    (address) => !(isIpv6(address) ? leavesByIpv6 : leavesByIpv4),
  );
}
