/**
 * Finds the networks on which the cluster assigns addresses to a service's tasks. The allocator uses them to choose addresses,
 * and the scheduler to decide whether and where a task may be placed.
 */

import { needsIngress } from '../../../proto/networks/published-ports.ts';
import { asId, type NetworkId } from '../../../proto/objects/ids.ts';
import type { Network, NetworkAttachmentConfig, ServiceSpec, Task } from '../../../proto/objects/objects.ts';
import type { View } from '../view.ts';

/** Networks that every engine has by default and that are not stored in the cluster. */
const predefinedNames = new Set(['host', 'none', 'bridge']);
const driversWithoutAddresses = new Set(['host', 'null', 'none']);

/** Whether an attachment's target is one of the engine's default networks. */
export function isPredefinedNetwork(target: string): boolean {
  return predefinedNames.has(target);
}

/** The part of View that finding a network needs. */
export type NetworkLookup = Pick<View, 'get' | 'find'>;

/** Returns the network that an attachment's target names. The target is an id or, from older Docker clients, a name. */
export function networkOfTarget(view: NetworkLookup, target: string): Network | undefined {
  return view.get('network', asId<NetworkId>(target)) ?? view.find('network', 'name', target)[0];
}

/** The ingress network, over which published ports are reached on every node. */
export function ingressNetwork(view: NetworkLookup): Network | undefined {
  return view.find('network', 'ingress', 'true')[0];
}

/** The former ingress networks, on which tasks from before `network grow` still serve their ports and routes. */
export function retiredIngressNetworks(view: NetworkLookup): Network[] {
  return view.find('network', 'ingress', 'retired');
}

export function isIngressNetwork(view: NetworkLookup, id: NetworkId): boolean {
  return view.get('network', id)?.Spec.Ingress === true;
}

/** Whether the cluster assigns the addresses on `network`. It does so for all networks except those local to an engine. */
export function hasClusterAddresses(network: Network): boolean {
  if (predefinedNames.has(network.Spec.Name) || network.Spec.Scope === 'local') return false;
  return !driversWithoutAddresses.has(network.Spec.DriverConfiguration.Name);
}

export interface Attachment {
  readonly network: Network;
  readonly config: NetworkAttachmentConfig;
}

/** Returns the cluster networks of tasks with `spec`, without duplicates: first the ingress network if needed, then the spec's. */
export function clusterAttachments(
  view: NetworkLookup,
  spec: Pick<ServiceSpec, 'TaskTemplate' | 'EndpointSpec' | 'Labels'>,
): Attachment[] {
  const found = new Map<NetworkId, Attachment>();
  const ingress = needsIngress(spec) ? ingressNetwork(view) : undefined;
  if (ingress) found.set(ingress.ID, { network: ingress, config: { Target: ingress.ID } });
  for (const config of spec.TaskTemplate.Networks ?? []) {
    const network = networkOfTarget(view, config.Target);
    if (network && !found.has(network.ID) && hasClusterAddresses(network)) {
      found.set(network.ID, { network, config });
    }
  }
  return [...found.values()];
}

/** Whether `task` has an address of each family on each of `attachments`. */
export function hasAddresses(task: Task, attachments: readonly Attachment[]): boolean {
  return attachments.every(({ network }) => {
    const one = task.NetworksAttachments?.find((attached) => attached.NetworkID === network.ID);
    return one !== undefined && one.Addresses.length >= familiesOf(network).length;
  });
}

/** The address families of a network, IPv4 first, even if its subnets are not assigned yet. */
export function familiesOf(network: Network): (4 | 6)[] {
  return network.Spec.IPv6Enabled ? [4, 6] : [4];
}
