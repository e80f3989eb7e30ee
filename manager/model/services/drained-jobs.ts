/** Decides which tasks of jobs may finish on a drained node. Pure. */
import { nodeDrainLabel } from '../../../proto/objects/node.ts';
import type { Task } from '../../../proto/objects/objects.ts';
import { hasRunningContainer, isActive } from '../../../proto/objects/task-state.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import type { View } from '../view.ts';

/** A job that is interrupted would start from the beginning, and do half of its work twice. */
export function finishesOnDrain(view: View, task: Task): boolean {
  if (!task.JobIteration || !isActive(task) || !hasRunningContainer(task) || task.Private.Eviction)
    return false;
  const node = view.get('node', task.NodeID);
  if (node?.Spec.Availability !== 'drain' || node.Status.State === 'down') return false;
  const labels = view.get('service', task.ServiceID)?.Spec.Labels ?? {};
  return node.Spec.Labels[nodeDrainLabel] !== 'at-once' && serviceOption(labels, 'drain') !== 'at-once';
}
