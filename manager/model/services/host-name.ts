/**
 * Keeps the host name of a Compose project's replica when its container is replaced. Under Compose a restart reuses the container, and programs such
 * as RabbitMQ store their data under that name. The name belongs to the tasks and not to the spec, so that it never makes a task dirty. Pure.
 */
import type { Service, ServiceSpec, Task } from '../../../proto/objects/objects.ts';
import { mountsDockerSocket } from '../../../proto/options/docker-socket.ts';
import { hashOf, projectServiceLabel } from '../../../proto/syntax/host-directory.ts';
import { slotKey } from '../tables.ts';
import type { View } from '../view.ts';
import { lastStartedTask } from '../volumes/last-use.ts';

/** An engine names a container's host after this many characters of the container's id. */
export const shortIdLength = 12;

/** Returns the host name that a new task of the slot must store. Services of stacks get none. */
export function slotHostname(
  view: View,
  { ID: ServiceID, Spec }: Pick<Service, 'ID' | 'Spec'>,
  place: Pick<Task, 'Slot' | 'NodeID'>,
): Pick<Task['Private'], 'Hostname'> {
  if (!(projectServiceLabel in Spec.Labels)) return {};
  const tasks = view.find('task', 'slot', slotKey({ ServiceID, ...place }));
  const stored = tasks.findLast(({ Private }) => Private.Hostname)?.Private.Hostname;
  // A task without a stored name ran with the name that the engine chose.
  const former = () => lastStartedTask(tasks.filter(({ Status }) => Status.ContainerStatus?.ContainerID));
  const replica = `${Spec.Name}.${place.Slot ?? place.NodeID}`;
  // The first name depends only on the replica, so it also outlasts `compose down` and scaling to zero.
  const name = stored ?? former()?.Status.ContainerStatus?.ContainerID ?? firstName(replica);
  return { Hostname: name.slice(0, shortIdLength) };
}

/** Resolvers take a name that has only digits for an address. */
function firstName(replica: string): string {
  const name = `${hashOf(replica)}${hashOf(`${replica}.`)}`.slice(0, shortIdLength);
  return /^\d+$/.test(name) ? `a${name.slice(1)}` : name;
}

/** Returns the template for the host name of a task's container, or undefined if the engine chooses the name. `spec` is the task's revision. */
export function hostnameOf(
  task: Task,
  { TaskTemplate: { ContainerSpec, Networks } }: ServiceSpec,
): string | undefined {
  if (ContainerSpec.Hostname || !task.Private.Hostname) return ContainerSpec.Hostname;
  const hasNodesName = Networks?.some(({ Target }) => Target === 'host');
  // Programs that use the Docker socket often find their own container by their host name.
  return hasNodesName || mountsDockerSocket(ContainerSpec) ? undefined : task.Private.Hostname;
}
