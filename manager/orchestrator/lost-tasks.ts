/**
 * Replaces tasks of replicated services that were lost with their nodes, usually at once. When many nodes fail together, they are marked as down at
 * different times, so a new task could be placed on another failed node. Replacement then waits until no more nodes go down, and limits how many new
 * tasks start at a time.
 */

import type { ServiceId } from '../../proto/objects/ids.ts';
import type { ClusterNode, Service, Task } from '../../proto/objects/objects.ts';
import { isActive, startupStates } from '../../proto/objects/task-state.ts';
import type { Change } from '../model/change.ts';
import { earlier, type Reconciler, reconciliation } from '../model/reconciler-interface.ts';
import { begunAtMs } from '../model/services/failures.ts';
import { lookAgainMs } from '../model/services/kept-tasks.ts';
import type { StoreEvent } from '../model/store-event.ts';
import { isRecent } from '../model/stored-time.ts';
import { modeName, slotKey } from '../model/tables.ts';
import type { View } from '../model/view.ts';
import { isLostWith, lossReason } from './slot/disruption.ts';
import { makeContext } from './slot/service-context.ts';
import { repairSlot } from './slot/slot-repair.ts';

/** Up to this many lost tasks are replaced without throttling. */
const unlimitedReplacements = 100;
/** Limits on the replacements that may be starting at once: in total, and per service. */
const maximumStarting = 1_000;
const maximumStartingOfService = 500;
/** A replacement that has not started after this time no longer counts towards the limits. */
const startingTimeoutMs = 30_000;
const retryMs = 250;
/** In a mass failure, at least this many nodes and at least this share of all nodes go down within `quietMs`. */
const manyNodes = 3;
const manyNodesShare = 0.05;
const quietMs = 1_000;
/** The longest time that replacing a node's tasks is delayed while more nodes are marked as down. */
const maximumQuietMs = 5_000;

const keys: readonly string[] = ['lost'];
const noKeys: readonly string[] = [];

export const lostTasks: Reconciler = {
  name: 'losses',
  keysFor: (event, view) => (concernsLost(event, view) ? keys : noKeys),
  allKeys: () => keys,
  reconcile(view, _key, now, newId, steadySince) {
    const quietAt = quietSince(view, now);
    const lost = lostSlots(view, (node) => quietAt > now && isRecentlyDown(node, now));
    const count = [...lost.values()].reduce((sum, slots) => sum + slots.size, 0);
    const reserve = count > unlimitedReplacements ? limitReplacements(view, now) : () => true;
    const changes: Change[] = [];
    let wakeAt = quietAt > now ? quietAt : undefined;
    // A task that stays for lack of another node must be replaced when such a node appears.
    if (view.list('node').some(({ Status }) => Status.IsHostUp)) wakeAt = earlier(wakeAt, now + lookAgainMs);
    for (const [service, slots] of lost) {
      const context = makeContext(view, service, now, newId, steadySince);
      for (const key of slots) {
        const tasks = view.find('task', 'slot', key);
        const isDue = tasks.some((task) => isActive(task) && lossReason(context, task) !== undefined);
        if (isDue && !reserve(service.ID)) {
          wakeAt = earlier(wakeAt, now + retryMs);
          break;
        }
        const plan = repairSlot(context, { key, place: { Slot: tasks[0]!.Slot! }, tasks });
        for (const change of plan.changes) changes.push(change);
        wakeAt = earlier(wakeAt, plan.wakeAt);
      }
    }
    return reconciliation(changes, wakeAt);
  },
};

/** Whether an event may mean that a task's node is down, or change how long its loss is tolerated. */
function concernsLost(event: StoreEvent, view: View): boolean {
  // When a node returns or is removed, the wait for further losses may be over.
  if (event.kind === 'node') return mayHaveLost(event.object) || event.previous?.Status.State === 'down';
  if (event.op === 'remove') {
    if (event.kind !== 'task' || event.object.Slot === undefined) return false;
    // The delay before a lost task is replaced depends on the earlier tasks in its slot.
    return view.find('task', 'slot', slotKey(event.object)).some((task) => isActiveAndLost(task, view));
  }
  if (event.kind === 'service') return event.op === 'update';
  return event.kind === 'task' && isActiveAndLost(event.object, view);
}

function isActiveAndLost(task: Task, view: View): boolean {
  if (!isActive(task)) return false;
  const node = view.get('node', task.NodeID);
  return node !== undefined && isLostWith(task, node);
}

function mayHaveLost({ Status, Private }: ClusterNode): boolean {
  return Status.State === 'down' || Private.EngineDownSince !== undefined;
}

/** Returns the slots of replicated services whose task was lost with its node. Skips nodes for which `isAwaited` is true. */
function lostSlots(view: View, isAwaited: (node: ClusterNode) => boolean): Map<Service, Set<string>> {
  const lost = view
    .list('node')
    .filter((node) => mayHaveLost(node) && !isAwaited(node))
    .flatMap((node) => view.find('task', 'node', node.ID).filter((task) => isLostWith(task, node)))
    .filter((task) => isActive(task) && task.Slot !== undefined);
  const found = new Map<Service, Set<string>>();
  for (const [id, tasks] of Map.groupBy(lost, (task) => task.ServiceID)) {
    const service = view.get('service', id);
    if (service && modeName(service.Spec.Mode) === 'Replicated')
      found.set(service, new Set(tasks.map(slotKey)));
  }
  return found;
}

/** Returns when (ms since the epoch) the wait for further node failures ends, or 0 if only a few nodes were lost. */
function quietSince(view: View, now: number): number {
  const nodes = view.list('node');
  const times = nodes.flatMap(({ Status, Private }) =>
    Status.State === 'down' ? [Private.DownSince ?? 0] : [],
  );
  const last = times
    .filter((at) => isRecent(at, quietMs, now))
    .reduce((latest, at) => Math.max(latest, at), 0);
  // The period is counted back from the last loss, so that the result stays the same until the wait is over.
  const together = times.filter((at) => isRecent(at, quietMs, last));
  return together.length < Math.max(manyNodes, manyNodesShare * nodes.length) ? 0 : last + quietMs;
}

function isRecentlyDown({ Private: { DownSince = 0 } }: ClusterNode, now: number): boolean {
  return isRecent(DownSince, maximumQuietMs, now);
}

/** Returns a function that reserves one more replacement for a service. That function returns false when a limit is reached. */
function limitReplacements(view: View, now: number): (service: ServiceId) => boolean {
  const counts = new Map<ServiceId, number>();
  let total = 0;
  const reserve = (id: ServiceId): boolean => {
    const count = counts.get(id) ?? 0;
    if (total >= maximumStarting || count >= maximumStartingOfService) return false;
    counts.set(id, count + 1);
    total += 1;
    return true;
  };
  for (const state of startupStates) {
    for (const task of view.find('task', 'state', state))
      if (isStarting(view, task, now)) reserve(task.ServiceID);
  }
  return reserve;
}

/** Whether a task replaces a lost task and is expected to run soon. */
function isStarting(view: View, task: Task, now: number): boolean {
  if (task.Private.Cause !== 'node' || !isActive(task) || task.Status.Err) return false;
  if (!isRecent(begunAtMs(task), startingTimeoutMs, now)) return false;
  return view.get('node', task.NodeID)?.Status.State !== 'down';
}
