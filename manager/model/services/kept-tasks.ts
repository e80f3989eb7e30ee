/** Decides which tasks keep their traffic on a host that runs while its daemon or its engine is silent. Pure. */

import { engineStoppedLabel } from '../../../proto/objects/node-labels.ts';
import type { ClusterNode, Service, Task } from '../../../proto/objects/objects.ts';
import { isActive } from '../../../proto/objects/task-state.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import type { View } from '../view.ts';

/** After this time without its daemon or its engine, a host that still runs loses its replicated volumes. A restart of either takes less. */
export const silentHostMs = 20_000;
/** What stays on such a host is looked at this often, because too many kinds of events could let it move. */
export const lookAgainMs = 2_000;

/** After an engine has stopped the tasks, all waiting is downtime. With the agent's 3 s, this is enough for a quick restart of Docker. */
const stoppedEngineMs = 2_000;

/** Returns how long to wait for a node's engine. `usualMs` applies while its containers may run. */
export function engineWaitMs(node: ClusterNode | undefined, usualMs = silentHostMs): number {
  return node?.Description.Engine.Labels[engineStoppedLabel] ? stoppedEngineMs : usualMs;
}

/** Whether the agents guarantee that no slot of the service ever runs two tasks, even when nodes fail or are disconnected. */
export function isFenced(service: Service): boolean {
  return serviceOption(service.Spec.Labels, 'partition.stopOnIsolation') !== undefined;
}

/** Whether the task ran at its last report, and neither the managers nor its agent have a reason to stop it. */
export function mayStillWork(view: View, task: Task): boolean {
  if (!isActive(task) || task.Status.State !== 'running' || task.Private.Eviction) return false;
  const service = view.get('service', task.ServiceID);
  return service !== undefined && !isFenced(service);
}

/** Whether a task that nobody reports on is likely to serve its clients, because only its node's daemon or engine is silent. */
export function worksUnobserved(view: View, task: Task): boolean {
  const node = view.get('node', task.NodeID);
  if (!node || node.Description.Engine.Labels[engineStoppedLabel] || !mayStillWork(view, task)) return false;
  return node.Status.State === 'down'
    ? node.Status.IsHostUp === true
    : node.Private.EngineDownSince !== undefined;
}
