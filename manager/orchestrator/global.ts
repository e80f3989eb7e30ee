/**
 * Reconciles global services, which have one task on each eligible node. A node is eligible when it is not down, not drained, and
 * satisfies the constraints. A paused node keeps its task but gets no new task. A reconcile key is a service (all nodes and the
 * rolling update) or `service@node` (one node).
 */

import { asId, type NodeId } from '../../proto/objects/ids.ts';
import type { Task } from '../../proto/objects/objects.ts';
import { isRollingOut } from '../../proto/objects/service.ts';
import { currentTask, isActive } from '../../proto/objects/task-state.ts';
import type { Change } from '../model/change.ts';
import { earlier, type Reconciliation, reconciliation } from '../model/reconciler-interface.ts';
import { slotKey } from '../model/tables.ts';
import type { View } from '../model/view.ts';
import { concernsUpdate, rollOut } from './rolling-update.ts';
import { type EventOf, serviceReconciler, slotsByNode } from './service-reconciler.ts';
import { toleratedUntil } from './slot/partition-policy.ts';
import { ineligibility, type ServiceContext, stopTask } from './slot/service-context.ts';
import type { Slot } from './slot/slot.ts';
import { fillSlot, repairSlot, type SlotRepair } from './slot/slot-repair.ts';

export const global = serviceReconciler('global', 'Global', {
  keyForTask: ({ object }, service) => (concernsUpdate(service, object) ? service.ID : slotKey(object)),
  keysForNode,
  reconcile(context, key) {
    const nodeId = key.split('@')[1];
    if (nodeId === undefined) return reconcileService(context);
    const tasks = context.view.find('task', 'slot', key);
    const { changes, wakeAt } = reconcileNode(context, {
      key,
      place: { NodeID: asId<NodeId>(nodeId) },
      tasks,
    });
    return reconciliation(changes, wakeAt);
  },
});

function keysForNode(event: EventOf<'node'>, view: View): string[] {
  return view.find('service', 'mode', 'Global').map((service) => {
    const key = slotKey({ ServiceID: service.ID, NodeID: event.object.ID });
    const tasks = view.find('task', 'slot', key);
    const isOutdated = (task: Task) => task.RevisionID !== service.Private.RevisionID;
    const relevant = tasks.filter((task) => isActive(task) || task === currentTask(tasks));
    const concernsService = isRollingOut(service) || relevant.some(isOutdated);
    return concernsService ? service.ID : key;
  });
}

interface NodePlan {
  readonly changes: readonly Change[];
  readonly wakeAt?: number | undefined;
  /** The slot's repair plan, for the rolling update; undefined when the update must ignore the node. */
  readonly plan?: SlotRepair;
}

function reconcileNode(context: ServiceContext, slot: Slot): NodePlan {
  const nodeId = slot.place.NodeID!;
  const node = context.view.get('node', nodeId);
  const tolerations = node && slot.tasks.map((task) => isActive(task) && toleratedUntil(context, task, node));
  const until = tolerations?.find((one) => typeof one === 'number');
  if (until !== undefined) return { changes: [], wakeAt: Number.isFinite(until) ? until : undefined };
  const problem = ineligibility(context, nodeId);
  if (problem !== undefined)
    return { changes: slot.tasks.filter(isActive).map((task) => stopTask(context, task, problem)) };
  const takesTasks = node?.Spec.Availability === 'active';
  const plan = repairSlot(context, slot, takesTasks);
  if (!takesTasks || plan.state !== 'dead') return { changes: plan.changes, wakeAt: plan.wakeAt, plan };
  return { changes: [...plan.changes, fillSlot(context, slot)], wakeAt: plan.wakeAt };
}

function reconcileService(context: ServiceContext): Reconciliation {
  const tasks = context.view.find('task', 'service', context.service.ID);
  const plans = slotsByNode(context, tasks).map((slot) => reconcileNode(context, slot));
  const repairs = plans.flatMap(({ plan }) => plan ?? []);
  const update = rollOut(context, repairs);
  const changes = plans.flatMap((plan) => plan.changes);
  const wakeAt = plans.map((plan) => plan.wakeAt).reduce(earlier, update.wakeAt);
  return reconciliation([...changes, ...update.changes], wakeAt);
}
