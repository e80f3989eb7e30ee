/**
 * Collects the facts about a task that the volume checks need, at the time when the task is assigned. The facts are read from the service's spec without
 * the product's code, so that the checks can find mistakes in that code.
 */
import type { View } from '../../../manager/model/view.ts';
import type { Service, Task } from '../../../proto/objects/objects.ts';
import { overlapLabel, stickyLabel } from './applications.ts';

export interface MountFacts {
  readonly volume: string;
  /** Identifies the data: the volume's name, or the slot when each slot keeps its own copy. */
  readonly data: string;
  readonly isWritable: boolean;
  /** Whether a start of this task ties the data to its node. */
  readonly claims: boolean;
}

export interface TaskFacts {
  readonly id: string;
  readonly service: string;
  readonly slot: number | undefined;
  readonly mounts: readonly MountFacts[];
  /** Whether the task's service had at most one replica. */
  readonly isSingle: boolean;
  /** Whether the scheduler ignores the task's volumes. It does so for caches, and for all tasks before the upgrade. */
  readonly isFree: boolean;
  readonly mayOverlap: boolean;
}

/** Returns undefined for a task without volumes. */
export function factsOf(view: View, task: Task): TaskFacts | undefined {
  const all = view.get('revision', task.RevisionID)?.Spec.TaskTemplate.ContainerSpec.Mounts ?? [];
  const service = view.get('service', task.ServiceID);
  if (!service || all.length === 0) return undefined;
  const { Name, Labels } = service.Spec;
  const sticky = Labels[stickyLabel];
  const isFree = sticky === 'false';
  const isSingle = hasOneReplica(service);
  const mounts = all.map(({ Source = '', ReadOnly }): MountFacts => {
    const volume = Source.replace('{{.Task.Slot}}', String(task.Slot));
    const isPerSlot = volume !== Source;
    const isPinned = sticky === 'true' && !isPerSlot;
    return {
      volume,
      data: isPinned ? `slot:${Name}.${task.Slot}` : volume,
      isWritable: !ReadOnly,
      claims: !isFree && !ReadOnly && (isSingle || isPerSlot || isPinned),
    };
  });
  const mayOverlap = sticky === 'false' || Labels[overlapLabel] === 'true';
  return { id: task.ID, service: Name, slot: task.Slot, mounts, isSingle, isFree, mayOverlap };
}

function hasOneReplica({ Spec: { Mode } }: Service): boolean {
  return (Mode.Replicated?.Replicas ?? 1) <= 1;
}
