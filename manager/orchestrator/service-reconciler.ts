/**
 * Code shared by the reconcilers of the four service modes. A key is a service's id, or that id followed by `/slot` or `@node`
 * for one slot.
 */

import { asId, type NodeId, type ServiceId } from '../../proto/objects/ids.ts';
import type { Service, ServiceMode, Task } from '../../proto/objects/objects.ts';
import { isLive } from '../../proto/objects/task-state.ts';
import { nothing, type Reconciler, type Reconciliation } from '../model/reconciler-interface.ts';
import type { StoreEvent } from '../model/store-event.ts';
import { modeName, slotKey } from '../model/tables.ts';
import type { View } from '../model/view.ts';
import { inBatches, type Step } from './batching.ts';
import { servicesToWake } from './dependency-wakeup.ts';
import { makeContext, type ServiceContext, stopTask } from './slot/service-context.ts';
import type { Slot } from './slot/slot.ts';

export type EventOf<Kind extends StoreEvent['kind']> = Extract<StoreEvent, { kind: Kind }>;

/** The rules for one service mode. They are called only for services of that mode, and for node changes that affect tasks. */
interface ModeRules {
  keyForTask(event: EventOf<'task'>, service: Service, view: View): string;
  keysForNode(event: EventOf<'node'>, view: View): readonly string[];
  keysForCluster?(event: EventOf<'cluster'>, view: View): readonly string[];
  reconcile(context: ServiceContext, key: string): Reconciliation;
}

export function serviceReconciler(name: string, mode: keyof ServiceMode, rules: ModeRules): Reconciler {
  const isOurs = (service: Service | undefined): service is Service =>
    service !== undefined && modeName(service.Spec.Mode) === mode;
  const ownKeys = (event: StoreEvent, view: View): readonly string[] => {
    if (event.kind === 'service') return isOurs(event.object) ? [event.object.ID] : [];
    if (event.kind === 'node') return concernsTasks(event) ? rules.keysForNode(event, view) : [];
    if (event.kind === 'cluster') return rules.keysForCluster?.(event, view) ?? [];
    if (event.kind !== 'task') return [];
    const service = view.get('service', event.object.ServiceID);
    return isOurs(service) ? [rules.keyForTask(event, service, view)] : [];
  };
  return {
    name,
    keysFor: (event, view) => [...ownKeys(event, view), ...servicesToWake(event, view, mode)],
    allKeys: (view) => view.find('service', 'mode', mode).map((service) => service.ID),
    distinct: (keys) => [...keys].filter((key) => serviceOf(key) === key || !keys.has(serviceOf(key))),
    reconcile(view, key, now, newId, steadySince) {
      const service = view.get('service', serviceOf(key));
      if (!isOurs(service)) return nothing;
      const context = makeContext(view, service, now, newId, steadySince);
      return service.IsStopped ? stopAll(context, key) : rules.reconcile(context, key);
    },
  };
}

function stopAll(context: ServiceContext, key: string): Reconciliation {
  const tasks = context.view
    .find('task', key === context.service.ID ? 'service' : 'slot', key)
    .filter(isLive);
  const steps = tasks.map(
    ({ ID }): Step =>
      (later) => {
        const task = later.view.get('task', ID);
        return task && isLive(task) ? [stopTask(later, task, 'a user has stopped the service')] : [];
      },
  );
  return inBatches(context, nothing, steps.values());
}

function serviceOf(key: string): ServiceId {
  const end = key.search(/[/@]/);
  return asId<ServiceId>(end < 0 ? key : key.slice(0, end));
}

/** Returns a slot for each node of the cluster, and for each removed node that still has a task in `all`. */
export function slotsByNode({ view, service }: ServiceContext, all: readonly Task[]): Slot[] {
  const byNode = new Map<NodeId, Task[]>(view.list('node').map((node) => [node.ID, []]));
  for (const task of all) if (task.NodeID !== undefined) byNode.getOrInsert(task.NodeID, []).push(task);
  return [...byNode].map(([NodeID, tasks]) => ({
    key: slotKey({ ServiceID: service.ID, NodeID }),
    place: { NodeID },
    tasks,
  }));
}

/** Whether a node's change affects placement: its state, its availability, or a property that constraints can test. */
function concernsTasks(event: EventOf<'node'>): boolean {
  const { previous, object, op } = event;
  if (op !== 'update' || !previous) return true;
  const facts = (node: typeof object) =>
    JSON.stringify([
      node.Status.State,
      node.Status.Addr,
      node.Spec.Availability,
      node.Spec.Labels,
      node.Private.Role,
      node.Description.Hostname,
      node.Description.Platform,
      node.Description.Engine.Labels,
    ]);
  return facts(previous) !== facts(object);
}
