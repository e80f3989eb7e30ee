/** What the problems that nodes report mean for tasks: which node can't run them, and which port no node can publish. Pure. */
import type { NetworkId, ServiceId } from '../../../proto/objects/ids.ts';
import type { ClusterNode, NodeProblem, Service, Task } from '../../../proto/objects/objects.ts';
import { isTerminal } from '../../../proto/objects/task-state.ts';
import type { View } from '../view.ts';
import { dataPlaneOf, hasRoutingMesh, isProxy } from './data-plane.ts';
import { isIngressPort, needsIngress, portKey } from './published-ports.ts';

/** The problem because of which a node gets no tasks that use `networks`; undefined when it has none. */
export function blockingProblem(
  { Problems }: Pick<ClusterNode, 'Problems'>,
  networks: readonly NetworkId[],
): NodeProblem | undefined {
  if (networks.length === 0) return undefined;
  return Problems?.find(
    ({ BlocksTasks, NetworkID }) => BlocksTasks && (NetworkID === undefined || networks.includes(NetworkID)),
  );
}

/**
 * Why no node can publish the port `key` (`tcp/8080`) of a service; undefined when one can, or has not reported yet.
 * `ingress`: the id of the ingress network, in a list that is empty without one.
 */
export function whyUnpublished(
  nodes: readonly ClusterNode[],
  service: ServiceId,
  key: string,
  ingress: readonly NetworkId[],
): string | undefined {
  let reason: string | undefined;
  for (const node of nodes) {
    if (node.Status.State === 'down' || !(hasRoutingMesh(dataPlaneOf(node)) || isProxy(node))) continue;
    const problem = node.Problems?.find(({ ServiceID, Port }) => ServiceID === service && Port === key);
    if (problem) reason ??= `on node ${node.Description.Hostname || node.ID}, ${problem.Message}`;
    else if (!blockingProblem(node, ingress)) return undefined;
  }
  return reason && `no node can publish a port of the service: ${reason}`;
}

/**
 * Why a service's tasks must not start: no node can publish one of its new ports. A port with which a task has run
 * already does not count, so that a service that is in use, perhaps by name, still gets replacements for its tasks.
 */
export function whyNewPortFails(view: View, service: Service): string | undefined {
  if (!needsIngress(service.Spec)) return undefined;
  const ingress = view.find('network', 'ingress', 'true').map(({ ID }) => ID);
  const nodes = view.list('node');
  const failing = (service.Endpoint.Ports ?? []).filter(isIngressPort).flatMap((port) => {
    const reason = whyUnpublished(nodes, service.ID, portKey(port), ingress);
    return reason === undefined ? [] : [{ port, reason }];
  });
  // This is asked for each placement, and a service may have many tasks.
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
  // A spec without a published port leaves its choice to the allocator.
  const known = new Set(former.map((port) => (port.PublishedPort ? portKey(port) : port.TargetPort)));
  return failing.find(({ port }) => !known.has(portKey(port)) && !known.has(port.TargetPort))?.reason;
}

function hasRun({ Status }: Task): boolean {
  return (
    Status.State === 'running' || Boolean(Status.ContainerStatus?.ContainerID && isTerminal(Status.State))
  );
}
