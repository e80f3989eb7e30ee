/** Holds back the tasks of a service when no node can publish one of its new ports. Pure. */

import { whyUnpublished } from '../../../proto/networks/node-problems.ts';
import { addressedPorts } from '../../../proto/networks/port-addresses.ts';
import { hasIngressPorts, isIngressPort, portKey } from '../../../proto/networks/published-ports.ts';
import type { Service, Task } from '../../../proto/objects/objects.ts';
import { isTerminal } from '../../../proto/objects/task-state.ts';
import type { View } from '../view.ts';

/**
 * Returns why a service's tasks must not start, if no node can publish one of its new ports. A port is new until a task has run with it. Other ports are
 * not checked, so a service that clients may still reach by its DNS name keeps getting replacement tasks.
 */
export function whyNewPortFails(view: View, service: Service): string | undefined {
  if (!hasIngressPorts(service.Spec)) return undefined;
  const ingress = view.find('network', 'ingress', 'true').map(({ ID }) => ID);
  const nodes = view.list('node');
  const failing = addressedPorts(service)
    .filter(isIngressPort)
    .flatMap((port) => {
      const reason = whyUnpublished(nodes, service.ID, port, ingress);
      return reason === undefined ? [] : [{ port, reason }];
    });
  // Return early, because this function runs for each placement and a service may have many tasks.
  if (failing.length === 0) return undefined;
  const ran = new Set(
    view
      .find('task', 'service', service.ID)
      .filter(hasRun)
      .map((task) => task.RevisionID),
  );
  const former = [...ran]
    .flatMap((id) => view.get('revision', id)?.Spec.EndpointSpec?.Ports ?? [])
    .filter(isIngressPort);
  // A port whose published number is chosen by the allocator is identified by its target port.
  const known = new Set(former.map((port) => (port.PublishedPort ? portKey(port) : port.TargetPort)));
  return failing.find(({ port }) => !known.has(portKey(port)) && !known.has(port.TargetPort))?.reason;
}

function hasRun({ Status }: Task): boolean {
  return (
    Status.State === 'running' || Boolean(Status.ContainerStatus?.ContainerID && isTerminal(Status.State))
  );
}
