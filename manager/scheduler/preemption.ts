/**
 * Evicts tasks that wait for their dependencies when other tasks need their resources or addresses. A waiting task gets a node early, so that its image
 * is pulled in time. But it must not block a task that could start, especially its own dependency. An evicted task's replacement gets a node only when
 * the dependencies are met.
 */
import type { ServiceId } from '../../proto/objects/ids.ts';
import type { Service, Task } from '../../proto/objects/objects.ts';
import { serviceOption } from '../../proto/options/service-options.ts';
import { type Change, markTask } from '../model/change.ts';
import { dependentsOf, unmetDependencies } from '../model/services/dependencies.ts';
import type { StoreEvent } from '../model/store-event.ts';
import type { View } from '../model/view.ts';
import type { NodeTable } from './node-table.ts';

/** Returns a function that tests whether a task waits for its dependencies. The function examines each service only once. */
export function heldTest(view: View): (task: Task) => boolean {
  const known = new Map<ServiceId, boolean>();
  return ({ DesiredState, ServiceID }) => {
    if (DesiredState !== 'ready') return false;
    if (!known.has(ServiceID)) {
      const service = view.get('service', ServiceID);
      known.set(ServiceID, service !== undefined && unmetDependencies(view, service).length > 0);
    }
    return known.get(ServiceID)!;
  };
}

/** Whether an event may change which tasks wait for their dependencies. */
export function concernsDependencies(event: StoreEvent, view: View): boolean {
  if (event.kind === 'service') {
    const versions = [event.object, event.previous ?? event.object];
    return versions.some(hasDependencies) || dependentsOf(view, event.object).length > 0;
  }
  if (event.kind !== 'task' || !['starting', 'running', 'complete'].includes(event.object.Status.State))
    return false;
  const service = view.get('service', event.object.ServiceID);
  return service !== undefined && dependentsOf(view, service).length > 0;
}

function hasDependencies({ Spec }: Service): boolean {
  return serviceOption(Spec.Labels, 'dependsOn').length > 0;
}

/**
 * Finds the first task in `unplaced` that would fit after evictions, and returns those evictions. `fitsWithout` returns whether a task has a suitable
 * node once the given tasks have ended.
 */
export function preempt(
  view: View,
  table: NodeTable,
  unplaced: readonly { readonly task: Task; fitsWithout(ended: readonly Task[]): boolean }[],
): Change[] {
  if (unplaced.length === 0) return [];
  const onNodes = view
    .list('service')
    .filter(hasDependencies)
    .flatMap(({ ID }) => view.find('task', 'service', ID))
    .filter((task) => table.claim(task.ID)?.entry.node.Status.State === 'ready');
  const leaving = onNodes.filter(({ Private }) => Private.Eviction?.isPreemption);
  const isHeld = heldTest(view);
  const candidates = onNodes
    .filter(
      (task) =>
        isHeld(task) && !task.Private.Eviction && !task.Private.TakesOver && task.Private.Cause !== 'move',
    )
    .sort((left, right) => left.NodeID!.localeCompare(right.NodeID!));
  if (candidates.length === 0) return [];
  for (const { task, fitsWithout } of unplaced) {
    const suffices = (victims: readonly Task[]) => fitsWithout([...leaving, ...victims]);
    if (!suffices(candidates)) continue;
    const victims = shortestStart(shortestStart(candidates, suffices).reverse(), suffices);
    if (victims.length > 0) return victims.map((victim) => evict(victim, task));
  }
  return [];
}

/** Returns the shortest prefix of `tasks` for which `suffices` is true. `suffices` must be true for the whole list. */
function shortestStart(tasks: readonly Task[], suffices: (tasks: readonly Task[]) => boolean): Task[] {
  let [least, most] = [0, tasks.length];
  while (least < most) {
    const middle = (least + most) >> 1;
    if (suffices(tasks.slice(0, middle))) most = middle;
    else least = middle + 1;
  }
  return tasks.slice(0, most);
}

function evict(victim: Task, task: Task): Change {
  const Reason = `task ${task.ID} needs the resources of this task, which is still waiting for its dependencies`;
  return markTask(victim, { Eviction: { Reason, isPreemption: true } });
}
