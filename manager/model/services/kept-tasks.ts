/** Decides which tasks keep their traffic on a host that runs while its daemon or its engine is silent. Pure. */
import type { Service, Task } from '../../../proto/objects/objects.ts';
import { isActive } from '../../../proto/objects/task-state.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import type { View } from '../view.ts';

/** After this time without its daemon or its engine, a host that still runs loses its replicated volumes. A restart of either takes less. */
export const silentHostMs = 20_000;
/** What stays on such a host is looked at this often, because too many kinds of events could let it move. */
export const lookAgainMs = 2_000;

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
