/** Reads which images of a replicated volume's services its two nodes have. Pure. */

import type { NodeId } from '../../../proto/objects/ids.ts';
import type { MemberImage } from '../../../proto/objects/node.ts';
import type { Service, Task, Volume } from '../../../proto/objects/objects.ts';
import { isRollingOut } from '../../../proto/objects/service.ts';
import { isActive } from '../../../proto/objects/task-state.ts';
import { nodeNameById, type View } from '../view.ts';
import { servicesWith } from './pairs.ts';

/** Returns the services that would have to start on the volume's other node. */
export function startedServices(view: View, { Spec }: Volume): Service[] {
  return servicesWith(view, Spec.Name).filter(
    (service) => !service.IsStopped && service.Spec.Mode.Replicated?.Replicas !== 0,
  );
}

/** Returns the tasks that run or are to run. A service that has done its work, such as a migration, has none. */
export function wantedTasks(view: View, { ID }: Service): Task[] {
  return view
    .find('task', 'service', ID)
    .filter((task) => isActive(task) && task.Status.State !== 'complete');
}

/** Returns undefined while the leader has not asked the node. */
export function imageOn(view: View, nodeId: NodeId | undefined, { Spec }: Service): MemberImage | undefined {
  return view
    .get('node', nodeId)
    ?.MemberImages?.find(({ Image }) => Image === Spec.TaskTemplate.ContainerSpec.Image);
}

/** Returns why the node lacks the service's image, if its last pull has failed. */
export function failedPullOn(view: View, nodeId: NodeId | undefined, service: Service): string | undefined {
  const { Error: error } = imageOn(view, nodeId, service) ?? {};
  if (!error) return error;
  return `node ${nodeNameById(view, nodeId!)} can't get the image of service ${service.Spec.Name}: ${error}`;
}

/**
 * Returns a refusal only if no service could start on the secondary, because a database must not wait for the image of a lesser service. An unfinished
 * update may still return to an image that the node has.
 */
export function refusalOfImages(view: View, volume: Volume): string | undefined {
  const failures = startedServices(view, volume).map((service) =>
    isRollingOut(service) || service.UpdateStatus?.State === 'paused'
      ? undefined
      : failedPullOn(view, volume.Pair?.Secondary, service),
  );
  return failures.every(Boolean) ? failures[0] : undefined;
}

/** Whether a service can't start because the node `lacking` can't get its image, while the node `other` has the images of all services. */
export function startsOnlyOn(
  view: View,
  volume: Volume,
  { other, lacking }: Record<'other' | 'lacking', NodeId | undefined>,
): boolean {
  const services = startedServices(view, volume);
  const waits = (service: Service) => {
    const tasks = wantedTasks(view, service);
    return tasks.length > 0 && tasks.every(({ Status }) => Status.State !== 'running');
  };
  return (
    services.some((service) => failedPullOn(view, lacking, service) && waits(service)) &&
    services.every((service) => imageOn(view, other, service)?.IsPresent)
  );
}
