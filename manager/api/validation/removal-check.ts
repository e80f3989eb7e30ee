/** Checks whether a network is still in use before it is removed. */

import type { Network } from '../../../proto/objects/objects.ts';
import { isTerminal } from '../../../proto/objects/task-state.ts';
import type { View } from '../../model/view.ts';

/**
 * Returns Docker's description of the first service, task or container that uses a network, or undefined if the network is unused. Tasks of a removed
 * service don't count: they are being stopped, and `stack rm` removes the network right after the service.
 */
export function networkUser(view: View, network: Network): string | undefined {
  const service = view.find('service', 'network', network.ID)[0];
  if (service) return `service ${service.ID}`;
  const task = view
    .find('task', 'network', network.ID)
    .filter((one) => view.get('service', one.ServiceID))
    .find(
      (one) => ['ready', 'running', 'complete'].includes(one.DesiredState) && !isTerminal(one.Status.State),
    );
  if (task) return `task ${task.ID}`;
  for (const { Description, ContainerAttachments = [] } of view.find('node', 'network', network.ID)) {
    const container = ContainerAttachments.find(({ NetworkID }) => NetworkID === network.ID);
    if (container) return `container ${container.Names[0] ?? container.ID} on ${Description.Hostname}`;
  }
  return undefined;
}
