/** Checks whether an object is still in use before it is removed. */

import { swarmError } from '../../../proto/api/http-errors.ts';
import type { Network, Service } from '../../../proto/objects/objects.ts';
import { isTerminal } from '../../../proto/objects/task-state.ts';
import { plural } from '../../../proto/syntax/wording.ts';
import type { View } from '../../model/view.ts';

/** Throws Docker's error message when services use the secret or config. */
export function refuseUsedData(what: 'secret' | 'config', name: string, users: readonly Service[]): void {
  if (users.length === 0) return;
  const names = users.map((service) => service.Spec.Name).join(', ');
  const services = plural(users.length, 'service');
  throw swarmError('in-use', `${what} '${name}' is in use by the following ${services}: ${names}`);
}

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
