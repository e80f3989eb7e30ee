/** Resumes an ended task in place of its successor (model/services/kept-containers.ts). The task gets all that was decided for the successor. */
import type { Task } from '../../../proto/objects/objects.ts';
import { isTerminal } from '../../../proto/objects/task-state.ts';
import type { Change } from '../../model/change.ts';
import { taskToResume } from '../../model/services/kept-containers.ts';
import { timestamp } from '../../model/stored-time.ts';
import type { ServiceContext } from './service-context.ts';
import type { Slot } from './slot.ts';

/** Returns no changes unless a task can be resumed now. */
export function resumption({ view, now }: ServiceContext, slot: Slot, next: Task): Change[] {
  const ended = taskToResume(view, next);
  if (!ended || !isTerminal(ended.Status.State)) return [];
  // The newest task of a slot must come last, and the successor must release its addresses first.
  const later = slot.tasks.slice(slot.tasks.indexOf(ended) + 1);
  return [
    ...later.map(({ ID }): Change => ({ op: 'remove', kind: 'task', id: ID })),
    { op: 'update', kind: 'task', object: resumed(ended, next, now) },
  ];
}

function resumed(ended: Task, next: Task, now: number): Task {
  const { ID, Version, CreatedAt, UpdatedAt } = ended;
  const { Round = 0, RestartCount = 0, ContainerStatus, ImageDigests, IsInterrupted } = ended.Status;
  const { Replaces: _replaces, TakesOver: _takesOver, PreferredNode: _node, ...decided } = next.Private;
  const { PreferredNode, HasImageVolumes, Exits } = ended.Private;
  const isRestart = decided.Cause === 'failure' && !IsInterrupted;
  return {
    ...next,
    ID,
    Version,
    CreatedAt,
    UpdatedAt,
    Status: {
      Timestamp: timestamp(now),
      State: 'assigned',
      Message: 'its container is started again',
      ContainerStatus: { ...ContainerStatus!, PID: 0 },
      ...(ImageDigests && { ImageDigests }),
      Round: Round + 1,
      ...(isRestart && { RestartCount: RestartCount + 1 }),
    },
    Private: {
      ...decided,
      ...(PreferredNode && { PreferredNode }),
      ...(HasImageVolumes && { HasImageVolumes }),
      ...(isRestart && Exits && { Exits }),
      ResumedAt: now,
    },
  };
}
