/** Uses the task history to find where a volume was last used. That node is the location of a volume that has no record. Pure. */
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { Task, Volume } from '../../../proto/objects/objects.ts';
import { compareTaskStates, currentTask, isTerminal } from '../../../proto/objects/task-state.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import { volumeMountsOf } from '../../../proto/options/volume-mounts.ts';
import { slotKey } from '../tables.ts';
import type { View } from '../view.ts';
import { claimsOfTask } from './claims.ts';
import { isRemovedCopy } from './copies.ts';
import { boundUsersOf, tasksUsing } from './users.ts';

/** Whether the task is known to have run, now or before a restart. */
export function hasRun({ Status, Private }: Task): boolean {
  return Private.RunningSince !== undefined || Private.Exits !== undefined || Status.Round !== undefined;
}

/** Returns false only if the task's program has certainly not run, and won't run without a new instruction from the managers. */
export function mayHaveStarted(task: Task): boolean {
  const { Status, Private, NodeID } = task;
  if (hasRun(task) || Status.State === 'complete') return true;
  if (NodeID === undefined || Status.State === 'pending' || Status.State === 'rejected') return false;
  // Docker's own agent reports a failed start only in the error's text.
  if (Status.State === 'failed')
    return !(Status.IsStartFailure ?? Status.Err?.startsWith('starting container failed'));
  if (Status.State === 'shutdown' && !Status.ContainerStatus) return false;
  return Private.History?.some(({ Desired }) => Desired === 'running' || Desired === 'complete') ?? true;
}

/** Returns the slot's current task, considering only tasks whose program has been started. */
export function lastStartedTask(tasks: readonly Task[]): Task | undefined {
  return currentTask(
    tasks.filter((task) => compareTaskStates(task.Status.State, 'starting') >= 0 && mayHaveStarted(task)),
  );
}

/** Whether a task may have written to its volumes. Returns false while a later report could still show that the task never started. */
export function hasStarted(view: View, task: Task): boolean {
  const isFinal = isTerminal(task.Status.State) || !view.get('node', task.NodeID);
  return hasRun(task) || task.Status.IsUnhealthy === true || (isFinal && mayHaveStarted(task));
}

/** Whether a task is assigned to a node and may still start, but has not started as far as the managers know. */
function isAboutToStart(task: Task): boolean {
  const { State } = task.Status;
  if (compareTaskStates(State, 'assigned') < 0 || isTerminal(State)) return false;
  if (task.Private.Eviction?.isUnprepared) return false;
  return task.DesiredState === 'ready' || mayHaveStarted(task);
}

/** Returns the state of a volume's reservation: its tasks have used the volume, may still use it, or ended without using it. */
export function reservationState(view: View, { Spec, NodeID }: Volume): 'used' | 'open' | 'unused' {
  const tasks = tasksUsing(view, Spec.Name, NodeID);
  if (tasks.some((task) => hasStarted(view, task))) return 'used';
  return tasks.some(isAboutToStart) ? 'open' : 'unused';
}

export interface VolumeUse {
  readonly nodeId: NodeId;
  /** Whether the use is certain. It is false while the task may still end without having started. */
  readonly isCertain: boolean;
}

/** A read-only mount doesn't show where the data is, because an engine creates an empty volume for it on any node. */
function onlyReads(view: View, { RevisionID, ServiceID, Slot = 1 }: Task, name: string): boolean {
  const spec = view.get('revision', RevisionID)?.Spec;
  const mounts = spec ? volumeMountsOf(spec, ServiceID).filter((mount) => mount.nameIn(Slot) === name) : [];
  return mounts.length > 0 && mounts.every(({ isWritable }) => !isWritable);
}

/** Returns where a slot last used the volume; undefined if that node was removed. `tasks` are the slot's tasks, oldest first. */
export function lastUseInSlot(view: View, tasks: readonly Task[], name: string): VolumeUse | undefined {
  const labels = view.get('service', tasks[0]?.ServiceID)?.Spec.Labels ?? {};
  const isSticky = serviceOption(labels, 'volume.sticky');
  const users = tasks.filter(
    (task) => (isSticky || claimsOfTask(view, task).includes(name)) && !onlyReads(view, task, name),
  );
  // Each task stores the slot's last node in `Home`, because the slot's older tasks may be removed from the history.
  const certain = users.map((task) => (hasStarted(view, task) ? task.NodeID : task.Private.Home));
  const certainNode = certain.findLast((id) => id !== undefined);
  const nodeId = certainNode ?? users.findLast(isAboutToStart)?.NodeID;
  const node = view.get('node', nodeId);
  if (!node || isRemovedCopy(view, node, name)) return undefined;
  return { nodeId: node.ID, isCertain: certainNode !== undefined };
}

/** Returns all tasks of the slots that currently mount the volume and run on the volume's node. */
export function tasksBoundTo(view: View, name: string): Task[] {
  return boundUsersOf(view, name).flatMap(({ service: { ID: ServiceID, Spec }, slot }) => {
    // With `sticky`, a volume name shared by all slots ties only the first slot to the volume's node.
    const Slot = slot ?? (serviceOption(Spec.Labels, 'volume.sticky') ? 1 : undefined);
    return Slot === undefined
      ? view.find('task', 'service', ServiceID)
      : view.find('task', 'slot', slotKey({ ServiceID, Slot }));
  });
}

/**
 * Returns the last use in each slot that mounts the volume. Slots that were removed by scaling down count only if no other slot
 * has used the volume, because their nodes may never confirm that the tasks have stopped.
 */
export function lastUses(view: View, name: string): VolumeUse[] {
  const usesOf = (tasks: readonly Task[]): VolumeUse[] =>
    [...Map.groupBy(tasks, slotKey).values()].flatMap((slot) => lastUseInSlot(view, slot, name) ?? []);
  const all = tasksBoundTo(view, name);
  const remaining = new Set(all.filter(({ DesiredState }) => DesiredState !== 'remove').map(slotKey));
  const uses = usesOf(all.filter((task) => remaining.has(slotKey(task))));
  return uses.some(({ isCertain }) => isCertain) ? uses : usesOf(all);
}
