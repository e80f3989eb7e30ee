/**
 * A new task may need a resource that the old task still holds: a host port, memory, a GPU or an address. In a start-first
 * update, both tasks then wait for each other. The scheduler records this in the new task's status, and the update acts on it.
 */

import { isIngressPort } from '../../../proto/networks/published-ports.ts';
import type { ServiceSpec, Task } from '../../../proto/objects/objects.ts';
import { matchesConstraints, parseConstraints } from '../../../proto/options/placement-constraint.ts';
import { exclusiveVolume } from '../../../proto/options/volume-mounts.ts';
import { modeName } from '../tables.ts';
import type { View } from '../view.ts';

const remedy = 'stops only when this task is running: use the update order stop-first';

/** Returns the error message for a new task that is blocked by the old task. `reason` says why no node is suitable. */
export function blockedReason(reason: string, isStopFirst = false): string {
  return `${reason}; the old task holds a resource that this task needs, and ${isStopFirst ? 'is stopped first' : remedy}`;
}

/** Whether the scheduler has found that `task` is blocked only by the task that it replaces. */
export function isBlockedByReplaced({ Status }: Task): boolean {
  return Status.State === 'pending' && Status.BlockedAt === Status.Timestamp;
}

/**
 * Returns a warning if the service's next start-first update would find no free host port, because every eligible node already runs one of its tasks.
 * Returns undefined if a node is free.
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
