/** The changes that stop or start a service. The orchestrator then stops and creates the tasks. Pure. */
import type { Service, Task } from '../../../proto/objects/objects.ts';
import { currentTask, isLive } from '../../../proto/objects/task-state.ts';
import { type Change, markTask } from '../change.ts';
import { slotKey } from '../tables.ts';
import type { View } from '../view.ts';

export function stopChanges(_view: View, service: Service): Change[] {
  return service.IsStopped
    ? []
    : [{ op: 'update', kind: 'service', object: { ...service, IsStopped: true } }];
}

export function restartRequest(task: Task, skipsDependencies?: boolean): Change {
  const { SkipsDependencies: _, ...Private } = task.Private;
  return markTask(
    { ...task, Private },
    { IsRestartRequested: true, ...(skipsDependencies && { SkipsDependencies: true }) },
  );
}

/** Starts each replica in its own slot, whatever the restart policy is. That includes replicas that had exited before. A job is not repeated. */
export function startChanges(view: View, { IsStopped, ...service }: Service): Change[] {
  const slots = service.JobStatus
    ? []
    : Map.groupBy(view.find('task', 'service', service.ID), slotKey).values();
  const restarts = [...slots].flatMap((tasks): Change[] => {
    const task = currentTask(tasks);
    if (!task || isLive(task) || task.Private.IsRestartRequested) return [];
    return [restartRequest(task)];
  });
  return IsStopped ? [{ op: 'update', kind: 'service', object: service }, ...restarts] : restarts;
}
