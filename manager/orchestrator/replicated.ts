/**
 * Replicated services: one slot for each replica. A key is a service (scale, rolling update and all slots) or
 * `service/slot` (one slot).
 */

import type { Service, Task } from '../../proto/objects/objects.ts';
import { isRollingOut } from '../../proto/objects/service.ts';
import { isActive } from '../../proto/objects/task-state.ts';
import { maxReplicasOf } from '../../proto/options/cluster-settings.ts';
import type { Change } from '../model/change.ts';
import { earlier, nothing, type Reconciliation, reconciliation } from '../model/reconciler-interface.ts';
import { modeName, slotKey } from '../model/tables.ts';
import type { View } from '../model/view.ts';
import { inBatches, type Step } from './batching.ts';
import { relocate } from './relocation.ts';
import { concernsUpdate, rollOut } from './rolling-update.ts';
import { type EventOf, serviceReconciler } from './service-reconciler.ts';
import { isToMove } from './slot/disruption.ts';
import { removeTask, type ServiceContext } from './slot/service-context.ts';
import { type Slot, scaleDownOrder, slotsOf } from './slot/slot.ts';
import { fillSlot, repairSlot, type SlotRepair } from './slot/slot-repair.ts';

export const replicated = serviceReconciler('replicated', 'Replicated', {
  keyForTask({ op, object: task }, service, view) {
    const concernsService =
      concernsUpdate(service, task) || (op === 'remove' && isActive(task)) || isMoving(task, view);
    return concernsService ? service.ID : slotKey(task);
  },
  keysForNode,
  keysForCluster: keysForLimit,
  reconcile(base, key) {
    const context = { ...base, leavesLost: true };
    return key === context.service.ID ? reconcileService(context) : reconcileSlot(context, key);
  },
});

/** Returns the keys of services that have fewer tasks than replicas because of the cluster's limit. */
function keysForLimit({ object, previous }: EventOf<'cluster'>, view: View): string[] {
  const before = maxReplicasOf(previous?.Spec);
  if (maxReplicasOf(object.Spec) === before) return [];
  return view
    .find('service', 'mode', 'Replicated')
    .filter(({ Spec }) => (Spec.Mode.Replicated?.Replicas ?? 1) > before)
    .map((service) => service.ID);
}

function keysForNode(event: EventOf<'node'>, view: View): string[] {
  // When a drain ends, the moves off that node stop. This may allow other tasks of the same services to start moving.
  const isDrainChange = [event.object, event.previous].some((node) => node?.Spec.Availability === 'drain');
  const keys = view.find('task', 'node', event.object.ID).map((task) => {
    const service = view.get('service', task.ServiceID);
    if (!service || modeName(service.Spec.Mode) !== 'Replicated') return undefined;
    const concernsService =
      isDrainChange || isRollingOut(service) || task.RevisionID !== service.Private.RevisionID;
    return concernsService ? service.ID : slotKey(task);
  });
  return [...new Set(keys.filter((key) => key !== undefined))];
}

function reconcileSlot(context: ServiceContext, key: string): Reconciliation {
  const tasks = context.view.find('task', 'slot', key);
  const [slot] = slotsOf(tasks);
  if (!slot) return nothing;
  const plan = repairSlot(context, slot);
  return reconciliation(plan.changes, plan.wakeAt);
}

function reconcileService(context: ServiceContext): Reconciliation {
  const { view, service } = context;
  const plans = slotsOf(view.find('task', 'service', service.ID)).map((slot) => repairSlot(context, slot));
  const occupied = plans.filter((plan) => plan.state !== 'dead');
  const wanted = desiredSlots(context, occupied.length);
  const staying = stayingSlots(occupied, wanted);
  const lastAdded = lastFreeNumber(occupied, wanted - staying.length);
  const update = rollOut(context, staying);
  const relocation = relocate(context, staying);
  const wakeAt = [...staying, relocation].map((plan) => plan.wakeAt).reduce(earlier, update.wakeAt);
  const changes = [...staying.flatMap((plan) => plan.changes), ...relocation.changes, ...update.changes];
  const steps = scaleSteps(service, surplusSlots(plans, staying, lastAdded), occupied, lastAdded);
  return inBatches(context, reconciliation(changes, wakeAt), steps);
}

/** Returns the slots to remove when scaling down. Empty slots that will be refilled are not removed. */
function surplusSlots(
  plans: readonly SlotRepair[],
  staying: readonly SlotRepair[],
  lastAdded: number,
): Slot[] {
  if (plans.length === staying.length) return [];
  const kept = new Set(staying);
  const isAdded = (plan: SlotRepair) => plan.state === 'dead' && plan.slot.place.Slot! <= lastAdded;
  return plans.filter((plan) => !kept.has(plan) && !isAdded(plan)).map((plan) => plan.slot);
}

/**
 * The desired number of slots. It exceeds the cluster's limit only when the service had more slots before the limit
 * was set.
 */
function desiredSlots({ view, service }: ServiceContext, occupied: number): number {
  const { Replicas = 1 } = service.Spec.Mode.Replicated ?? {};
  return Math.min(Replicas, Math.max(occupied, maxReplicasOf(view.cluster()?.Spec)));
}

/** Yields steps that remove surplus slots, and then fill the free slots up to slot number `lastAdded`. */
function* scaleSteps(
  service: Service,
  surplus: readonly Slot[],
  occupied: readonly SlotRepair[],
  lastAdded: number,
): Generator<Step> {
  for (const { key } of surplus) yield ({ view }) => removeTasks(view.find('task', 'slot', key));
  if (lastAdded === 0) return;
  const taken = new Set(occupied.map((plan) => plan.slot.place.Slot));
  for (let number = 1; number <= lastAdded; number += 1) {
    if (taken.has(number)) continue;
    const place = { Slot: number };
    const key = slotKey({ ServiceID: service.ID, Slot: number });
    yield (context) => [fillSlot(context, { key, place, tasks: context.view.find('task', 'slot', key) })];
  }
}

/** Whether a task's change may mean that a move has ended, so that another task of the service can be moved. */
function isMoving(task: Task, view: View): boolean {
  if (task.Private.Cause === 'move' || isToMove(view, task)) return true;
  // The task may be the replacement of a failed task in a slot that is being moved.
  return view.find('task', 'slot', slotKey(task)).some((other) => isToMove(view, other));
}

/** Returns the slots to keep when the service needs `wanted` slots, sorted by number. */
function stayingSlots(occupied: readonly SlotRepair[], wanted: number): readonly SlotRepair[] {
  if (occupied.length <= wanted) return occupied;
  const staying = new Set(scaleDownOrder(occupied.map((plan) => plan.slot)).slice(0, wanted));
  return occupied.filter((plan) => staying.has(plan.slot));
}

/** Returns the `count`-th free slot number, or 0 when `count` is 0. `occupied` must be sorted by number. */
function lastFreeNumber(occupied: readonly SlotRepair[], count: number): number {
  if (count <= 0) return 0;
  let last = count;
  for (const { slot } of occupied) if (slot.place.Slot! <= last) last += 1;
  return last;
}

function removeTasks(tasks: readonly Task[]): Change[] {
  return tasks
    .filter((task) => task.DesiredState !== 'remove')
    .map((task) => removeTask(task, 'scaled down'));
}
