/** Decides what follows when a task fails before its program is executed. The node may be the cause, and another try can do no harm. */
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { Task } from '../../../proto/objects/objects.ts';
import { isRollingOut } from '../../../proto/objects/service.ts';
import { healsItself } from '../../../proto/options/cluster-settings.ts';
import { mayRunElsewhere } from '../../model/pinned-tasks.ts';
import { isAttempt } from '../../model/services/update-progress.ts';
import { hasDataOnNode } from '../../model/volumes/claims.ts';
import type { ServiceContext } from './service-context.ts';

/** Keeps the task small when its revision fails on every node of a large cluster. */
const mostAvoidedNodes = 8;

function isStartFailure({ view, service }: ServiceContext, task: Task): boolean {
  const { State, IsStartFailure } = task.Status;
  if (State !== 'rejected' && !(State === 'failed' && IsStartFailure)) return false;
  return (
    service.Spec.Mode.Replicated !== undefined && task.NodeID !== undefined && healsItself(view.cluster())
  );
}

/** Whether an update tries the task once more, on another node, before it counts a failure. */
export function getsSecondTry(context: ServiceContext, task: Task): boolean {
  const { view, service } = context;
  if (!isStartFailure(context, task) || task.Private.Avoids) return false;
  if (!isRollingOut(service) || !isAttempt(service, task)) return false;
  return !hasDataOnNode(view, task) && mayRunElsewhere(view, service, task);
}

/** Returns the nodes that come last for the task's replacement. The list ends with the first task that runs. */
export function avoidedAfter(context: ServiceContext, task: Task): readonly NodeId[] | undefined {
  const { Avoids, RunningSince } = task.Private;
  if (!isStartFailure(context, task)) return RunningSince === undefined ? Avoids : undefined;
  return [...(Avoids ?? []).filter((id) => id !== task.NodeID), task.NodeID!].slice(-mostAvoidedNodes);
}
