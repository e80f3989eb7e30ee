/**
 * A new task may need what the task that it replaces still holds: a host port, memory, a GPU, an address. When an update starts
 * the new task first, each then waits for the other. The scheduler writes this into the new task's status, and the
 * update acts on it.
 */

import { isIngressPort } from '../../../proto/networks/published-ports.ts';
import type { ServiceSpec, Task } from '../../../proto/objects/objects.ts';
import { matchesConstraints, parseConstraints } from '../../../proto/options/placement-constraint.ts';
import { exclusiveVolume } from '../../../proto/options/volume-mounts.ts';
import { modeName } from '../tables.ts';
import type { View } from '../view.ts';

const remedy = 'stops only when this one runs: use the update order stop-first';

/** The error of such a task; `reason` says why no node is suitable. */
export function blockedReason(reason: string, isStopFirst = false): string {
  return `${reason}; the task that it replaces holds what it needs, and ${isStopFirst ? 'is stopped first' : remedy}`;
}

/** Whether the scheduler has found that only the replaced task is in the way of `task`. */
export function isBlockedByReplaced({ Status }: Task): boolean {
  return Status.State === 'pending' && Status.BlockedAt === Status.Timestamp;
}

/**
 * The warning for a service whose next update will find every host port taken, because the new task is to start
 * first and the service already has a task on every node that it may use; undefined when a node is left.
 */
export function blockedUpdateWarning(view: View, spec: ServiceSpec): string | undefined {
  if (spec.UpdateConfig?.Order !== 'start-first' || exclusiveVolume(spec)) return undefined;
  const port = spec.EndpointSpec?.Ports?.find((one) => one.PublishedPort && !isIngressPort(one));
  if (!port) return undefined;
  const constraints = parseConstraints(spec.TaskTemplate.Placement?.Constraints);
  const nodes = view
    .list('node')
    .filter((node) => node.Spec.Availability === 'active' && matchesConstraints(constraints, node)).length;
  const isLeft = modeName(spec.Mode) === 'Replicated' && (spec.Mode.Replicated?.Replicas ?? 1) < nodes;
  if (isLeft) return undefined;
  return `service ${spec.Name} can't be updated with the update order start-first: the old task holds host port ${port.PublishedPort}/${port.Protocol ?? 'tcp'} until the new one runs, and no other node is left. Use stop-first`;
}
