/**
 * Removes objects that are no longer needed: tasks and failures of removed services, stopped tasks that are marked for removal, task history
 * beyond the limit, tasks on nodes that will not return, unused revisions, and empty stacks. Keys say what to check: `slot:…`,
 * `service:…`, `node:…` or `stack:…`.
 */

import { asId, type NodeId, type ServiceId } from '../../proto/objects/ids.ts';
import { nodeName } from '../../proto/objects/node.ts';
import { type Service, type ServiceRevision, stackLabel, type Task } from '../../proto/objects/objects.ts';
import { isPaused, isRollingOut } from '../../proto/objects/service.ts';
import { revisionsOfDeployments } from '../../proto/objects/stack.ts';
import { currentTask, isActive, isAssigned, isStopping, isTerminal } from '../../proto/objects/task-state.ts';
import type { Change } from '../model/change.ts';
import { deployedStack, stackRemoval } from '../model/images/project-images.ts';
import { nothing, type Reconciler, type Reconciliation } from '../model/reconciler-interface.ts';
import { failureRemoval } from '../model/services/failure-records.ts';
import { keptTask } from '../model/services/kept-containers.ts';
import { isFenced } from '../model/services/kept-tasks.ts';
import { mayRunUnseen } from '../model/services/never-twice.ts';
import { isAttempt } from '../model/services/update-progress.ts';
import type { StoreEvent } from '../model/store-event.ts';
import { beganAt, type Present } from '../model/stored-time.ts';
import { slotKey } from '../model/tables.ts';
import type { View } from '../model/view.ts';
import { volumesOfTask } from '../model/volumes/claims.ts';
import { lastStartedTask, mayHaveStarted } from '../model/volumes/last-use.ts';
import { tasksUsing } from '../model/volumes/users.ts';
import { orphaned, removeTask } from './slot/service-context.ts';
import { isOfIteration } from './slot/slot.ts';

const defaultTaskHistory = 5;
const keptRevisions = 10;
/** How many replaced tasks on down nodes are kept per slot. */
const maximumLostTasks = 5;
const stackParts = ['service', 'network', 'secret', 'config'] as const;
type StackPart = (typeof stackParts)[number];
/** The time after which tasks on a node that is down are orphaned. SwarmKit's value. */
const orphanAfterMs = 24 * 60 * 60 * 1000;

export const reaper: Reconciler = {
  name: 'reaper',
  keysFor,
  allKeys: (view) => [
    ...slotKeys(view.list('task')),
    ...serviceKeys(view),
    ...view.list('node').map((node) => `node:${node.ID}`),
    ...lostNodes(view),
    ...view.list('stack').map((stack) => `stack:${stack.Spec.Name}`),
  ],
  reconcile(view, key, now, _newId, steadySince) {
    const [kind, rest] = [key.slice(0, key.indexOf(':')), key.slice(key.indexOf(':') + 1)];
    if (kind === 'node') return cleanNode(view, asId<NodeId>(rest), { now, steadySince });
    if (kind === 'stack') return { changes: cleanStack(view, rest) };
    if (kind === 'service') return { changes: cleanService(view, asId<ServiceId>(rest)) };
    return { changes: cleanSlot(view, rest) };
  },
};

function keysFor(event: StoreEvent, view: View): string[] {
  switch (event.kind) {
    case 'task':
      return event.op === 'remove' ? revisionKeys(event.object, view) : [`slot:${slotKey(event.object)}`];
    case 'service':
      return [`service:${event.object.ID}`, ...keysForUpdate(event, view), ...stackKeys(event)];
    case 'failure':
      return view.get('service', event.object.ServiceID) ? [] : [`service:${event.object.ServiceID}`];
    case 'stack':
      return servicesOfRevisions(event, view);
    case 'network':
    case 'secret':
    case 'config':
      return stackKeys(event);
    case 'node':
      if (event.op === 'update' && event.previous?.Status.State === event.object.Status.State) return [];
      return [`node:${event.object.ID}`];
    case 'volume':
      if (!event.previous?.IsReserved || (event.op === 'update' && event.object.IsReserved)) return [];
      return tasksUsing(view, event.object.Spec.Name, event.previous.NodeID).map(
        (task) => `slot:${slotKey(task)}`,
      );
    case 'cluster':
      return historyLimit(event.previous) === historyLimit(event.object) ? [] : slotKeys(view.list('task'));
    default:
      return [];
  }
}

/** Returns the reconcile key of the stack that an object has just left, if any. */
function stackKeys(event: Extract<StoreEvent, { kind: StackPart }>): string[] {
  const before = event.previous?.Spec.Labels[stackLabel];
  const isLeft = event.op === 'remove' || event.object.Spec.Labels[stackLabel] !== before;
  return before && isLeft ? [`stack:${before}`] : [];
}

/** Returns the services whose revisions the stack referred to before this event, because those revisions may now be unused. */
function servicesOfRevisions(event: Extract<StoreEvent, { kind: 'stack' }>, view: View): string[] {
  const { Deployment, History } = event.previous ?? event.object;
  const revisions = revisionsOfDeployments([Deployment, ...History]);
  const owners = revisions.map((id) => view.get('revision', id)?.ServiceID).filter((id) => id !== undefined);
  return [...new Set(owners)].map((id) => `service:${id}`);
}

/** Removes the stack object once the stack is empty, because `docker stack rm` removes only the stack's contents. */
function cleanStack(view: View, name: string): Change[] {
  const stack = deployedStack(view, name);
  const isEmpty = stackParts.every((kind) => view.find(kind, 'stack', name).length === 0);
  return stack && isEmpty ? [stackRemoval(stack)] : [];
}

/** When an update ends or a new update starts, the tasks that were kept for the update's decisions can be removed. */
function keysForUpdate(event: Extract<StoreEvent, { kind: 'service' }>, view: View): string[] {
  const { previous, object } = event;
  const isSame =
    previous?.UpdateStatus?.State === object.UpdateStatus?.State &&
    previous?.Private.RevisionID === object.Private.RevisionID;
  return isSame || event.op !== 'update' ? [] : slotKeys(view.find('task', 'service', object.ID));
}

/** The removed task may have been the last user of its revision. */
function revisionKeys(task: Task, view: View): string[] {
  const isCurrent = view.get('service', task.ServiceID)?.Private.RevisionID === task.RevisionID;
  return isCurrent ? [] : [`service:${task.ServiceID}`];
}

function slotKeys(tasks: readonly Task[]): string[] {
  return [...new Set(tasks.map((task) => `slot:${slotKey(task)}`))];
}

function serviceKeys(view: View): string[] {
  const owners = [...view.list('task'), ...view.list('revision'), ...view.list('failure')].map(
    (object) => object.ServiceID,
  );
  const ids = new Set([...view.list('service').map((service) => service.ID), ...owners]);
  return [...ids].map((id) => `service:${id}`);
}

function lostNodes(view: View): string[] {
  const ids = new Set(view.list('task').map((task) => task.NodeID));
  return [...ids].filter((id) => id !== undefined && !view.get('node', id)).map((id) => `node:${id}`);
}

function historyLimit(cluster: ReturnType<View['cluster']>): number {
  return cluster?.Spec.Orchestration.TaskHistoryRetentionLimit ?? defaultTaskHistory;
}

// ---------------------------------------------------------------- slots

function cleanSlot(view: View, key: string): Change[] {
  const tasks = view.find('task', 'slot', key);
  const service = view.get('service', tasks[0]?.ServiceID);
  const changes: Change[] = [];
  const kept: Task[] = [];
  for (const task of tasks) {
    if (task.DesiredState === 'remove' && hasStopped(view, task)) changes.push(...drop(view, task));
    else if (!service && task.DesiredState !== 'remove')
      changes.push(removeTask(task, 'its service was removed'));
    else kept.push(task);
  }
  if (!service) return changes;
  const dropped = new Set([
    ...surplus(view, kept, service, historyLimit(view.cluster())),
    ...lostSurplus(view, kept, service),
  ]);
  return [...changes, ...[...dropped].flatMap((task) => drop(view, task))];
}

/**
 * Returns the oldest replaced tasks on down nodes, beyond the limit per slot. A down node never reports that they ended, so they would pile up. Removing
 * them is safe, because a reconnecting agent stops tasks that are not assigned to it.
 */
function lostSurplus(view: View, tasks: readonly Task[], service: Service): readonly Task[] {
  if (isFenced(service)) return [];
  const lost = tasks.filter(
    (task) =>
      !isActive(task) &&
      !isTerminal(task.Status.State) &&
      !holdsBackSuccessor(view, task) &&
      view.get('node', task.NodeID)?.Status.State === 'down',
  );
  return lost.slice(0, Math.max(0, lost.length - maximumLostTasks));
}

/** Such a task may still run, however long its node has been down. Only a user can say otherwise, by removing the node. */
function holdsBackSuccessor(view: View, task: Task): boolean {
  return (
    view.get('node', task.NodeID) !== undefined && !task.Private.Silence?.IsOver && mayRunUnseen(view, task)
  );
}

/** Removes a task, unless the task is the only evidence that a reserved volume has data. */
function drop(view: View, task: Task): Change[] {
  const isEvidence =
    volumesOfTask(view, task).some(({ IsReserved, NodeID }) => IsReserved && NodeID === task.NodeID) &&
    mayHaveStarted(task);
  return isEvidence ? [] : [{ op: 'remove', kind: 'task', id: task.ID }];
}

/** Whether a task has no container left that its node would have to stop. */
function hasStopped(view: View, task: Task): boolean {
  return isTerminal(task.Status.State) || !isAssigned(task) || !view.get('node', task.NodeID);
}

/**
 * Returns the oldest tasks that exceed a slot's history limit. As in SwarmKit, the limit includes the running task. The limit is
 * raised if the restart policy needs more tasks to count its attempts.
 */
function surplus(view: View, tasks: readonly Task[], service: Service, limit: number): Task[] {
  if (limit < 0) return [];
  const attempts = service.Spec.TaskTemplate.RestartPolicy?.MaxAttempts ?? 0;
  const keep = attempts > 0 ? Math.max(limit, attempts + 1) : limit;
  const excess = tasks.length - keep;
  if (excess <= 0) return [];
  const isNeeded = neededForDecisions(tasks, service);
  const next = tasks.at(-1)!;
  const kept = next.DesiredState === 'ready' ? keptTask(view, next) : undefined;
  return tasks
    .filter((task) => isHistory(task, service) && !isNeeded(task) && task !== kept)
    .slice(0, excess);
}

function isHistory(task: Task, service: Service): boolean {
  return isTerminal(task.Status.State) && (!isActive(task) || !isOfIteration(service, task));
}

/**
 * Returns a predicate for ended tasks that later decisions depend on. It reads the slot only once, because a history can have
 * thousands of tasks.
 */
function neededForDecisions(tasks: readonly Task[], service: Service): (task: Task) => boolean {
  const last = currentTask(tasks);
  const lastOfIteration = currentTask(tasks.filter((task) => isOfIteration(service, task)));
  const attempts = service.Spec.TaskTemplate.RestartPolicy?.MaxAttempts ?? 0;
  const restarts = tasks.filter(
    (task) => task.Private.Cause === 'failure' && task.RevisionID === last?.RevisionID,
  );
  const counted = new Set(attempts === 0 ? [] : restarts.slice(-attempts));
  const isOutdated = (task: Task | undefined) => task?.RevisionID !== service.Private.RevisionID;
  const isUnfinished = isRollingOut(service) || isPaused(service);
  const isUpdating = isUnfinished || isOutdated(last) || tasks.filter(isActive).some(isOutdated);
  // While the update is paused, the last started task determines which version the slot runs.
  const lastStarted = isUnfinished ? lastStartedTask(tasks) : undefined;
  return (task) =>
    isOfIteration(service, task) &&
    (task === lastOfIteration ||
      task === lastStarted ||
      counted.has(task) ||
      (isUpdating && isAttempt(service, task)));
}

// ---------------------------------------------------------------- services

function cleanService(view: View, id: ServiceId): Change[] {
  const service = view.get('service', id);
  if (service) return oldRevisions(view, service).map(dropRevision);
  const tasks = view.find('task', 'service', id);
  if (tasks.length === 0) {
    const revisions = view.find('revision', 'service', id);
    return [
      ...revisions.filter((revision) => !isOfStack(view, revision)).map(dropRevision),
      ...view.find('failure', 'service', id).map(failureRemoval),
    ];
  }
  return tasks
    .filter((task) => task.DesiredState !== 'remove')
    .map((task) => removeTask(task, 'its service was removed'));
}

function dropRevision(revision: ServiceRevision): Change {
  return { op: 'remove', kind: 'revision', id: revision.ID };
}

/** Whether the revision is needed to roll a stack back. */
function isOfStack(view: View, revision: ServiceRevision): boolean {
  return view.find('stack', 'revision', revision.ID).length > 0;
}

/** Returns the revisions that can be removed. The newest revisions are kept, as are revisions that the service or a task refers to. */
function oldRevisions(view: View, service: Service): ServiceRevision[] {
  const { RevisionID, PreviousRevisionID } = service.Private;
  return view
    .find('revision', 'service', service.ID)
    .toSorted((left, right) => right.Number - left.Number)
    .slice(keptRevisions)
    .filter((revision) => revision.ID !== RevisionID && revision.ID !== PreviousRevisionID)
    .filter((revision) => view.find('task', 'revision', revision.ID).length === 0)
    .filter((revision) => !isOfStack(view, revision));
}

// ---------------------------------------------------------------- nodes

/** Orphans the tasks on a node that was removed or has been down for a day. */
function cleanNode(view: View, id: NodeId, present: Present): Reconciliation {
  const { now } = present;
  const node = view.get('node', id);
  if (!node) return { changes: orphanTasks(view, id, now, `node ${id} was removed`) };
  if (node.Status.State !== 'down') return nothing;
  const wakeAt = beganAt(node.Private.DownSince ?? now, present) + orphanAfterMs;
  if (wakeAt > now) return { changes: [], wakeAt };
  return { changes: orphanTasks(view, id, now, `node ${nodeName(node)} has been down for 24 hours`) };
}

function orphanTasks(view: View, id: NodeId, now: number, reason: string): Change[] {
  return view
    .find('task', 'node', id)
    .filter((task) => isStopping(task) && !holdsBackSuccessor(view, task))
    .map((task) => ({
      op: 'merge',
      kind: 'task',
      id: task.ID,
      fields: { Status: orphaned(task, now, reason) },
    }));
}
