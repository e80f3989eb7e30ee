/**
 * Keeps published ports working during a deploy. Unlike a route, such a port can't retry a refused connection, and has one target for all tasks.
 * In: a service's tasks that can be reached. Out: the targets of its ports, and the tasks that must get no connections. Pure.
 */

import { addressedPorts } from '../../../proto/networks/port-addresses.ts';
import type { TaskId } from '../../../proto/objects/ids.ts';
import type { Service, Task } from '../../../proto/objects/objects.ts';
import { isRollingOut } from '../../../proto/objects/service.ts';
import type { AddressedPort } from '../../../proto/syntax/port-syntax.ts';
import { dirtyTest } from '../../model/services/dirty-task.ts';
import { unservedPorts } from '../../model/services/readiness.ts';
import { updateOrderOf } from '../../model/services/update-style.ts';
import type { View } from '../../model/view.ts';

export interface Handover {
  readonly published: AddressedPort[];
  readonly idle: ReadonlySet<TaskId>;
}

/** `serving` has the tasks that run and are not meant to stop. */
export function portHandover(view: View, service: Service, serving: readonly Task[]): Handover {
  const wanted = addressedPorts(service);
  if (!service.Private.Careful?.ServedPorts) return { published: wanted, idle: new Set() };
  const isDirty = dirtyTest(view, service);
  const old = serving.filter(isDirty);
  const listens = (task: Task) => unservedPorts(service, task).length === 0;
  const portsOf = (task: Task) => wanted.map((port) => withTargetOf(view, task, port));
  // The old targets stay until a new task listens.
  const hasNewListener = serving.some((task) => !isDirty(task) && listens(task));
  const published = hasNewListener || !old[0] ? wanted : portsOf(old[0]);
  const hasOtherTarget = (task: Task) =>
    portsOf(task).some((port, at) => port.TargetPort !== published[at]!.TargetPort);
  // Members of a cluster, which stop first, may open their port only after they have found each other.
  const isOverlapping =
    updateOrderOf(view, service) !== 'stop-first' &&
    (old.length > 0 || (hasNewListener && isRollingOut(service)));
  const isIdle = (task: Task) =>
    isDirty(task)
      ? hasOtherTarget(task) || (hasNewListener && !listens(task))
      : isOverlapping && !listens(task);
  return { published, idle: new Set(serving.filter(isIdle).map(({ ID }) => ID)) };
}

function withTargetOf(view: View, { RevisionID }: Task, port: AddressedPort): AddressedPort {
  const own = view
    .get('revision', RevisionID)
    ?.Spec.EndpointSpec?.Ports?.find(
      ({ PublishedPort, Protocol = 'tcp' }) =>
        PublishedPort === port.PublishedPort && Protocol === (port.Protocol ?? 'tcp'),
    );
  return own ? { ...port, TargetPort: own.TargetPort } : port;
}
