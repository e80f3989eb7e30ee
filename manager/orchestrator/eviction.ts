/**
 * Evicts tasks from nodes that can no longer run them. When a node's resources shrink, it keeps as many of its oldest tasks as
 * fit. When a node's engine has not responded for half a minute, the node counts as lost although its agent is connected; a
 * service can choose a longer wait (`shoal.partition`). Containers run without their engine, so a task stays while nothing could
 * replace it. This reconciler only marks tasks with the reason (Private.Eviction).
 * Their services' reconcilers then replace them, as on a drained node, and also check placement constraints (service-context.ts).
 *
 * The reconcile key is a node's id.
 */

import { asId, type NodeId } from '../../proto/objects/ids.ts';
import { nodeName } from '../../proto/objects/node.ts';
import { engineUnavailableLabel } from '../../proto/objects/node-labels.ts';
import type { ClusterNode, GenericResource, Service, Task } from '../../proto/objects/objects.ts';
import { isActive, isAssigned, isLive, isStopping } from '../../proto/objects/task-state.ts';
import { serviceOption } from '../../proto/options/service-options.ts';
import { formatDurationMs } from '../../proto/syntax/duration.ts';
import { type Change, markTask } from '../model/change.ts';
import { mayRunElsewhere } from '../model/pinned-tasks.ts';
import {
  earlier,
  nothing,
  type Reconciler,
  type Reconciliation,
  reconciliation,
} from '../model/reconciler-interface.ts';
import { unmetDependencies } from '../model/services/dependencies.ts';
import { begunAtMs } from '../model/services/failures.ts';
import { engineWaitMs, lookAgainMs, mayStillWork } from '../model/services/kept-tasks.ts';
import { mayRunUnseen } from '../model/services/never-twice.ts';
import type { StoreEvent } from '../model/store-event.ts';
import { beganAt } from '../model/stored-time.ts';
import type { View } from '../model/view.ts';
import { volumeOnNodeOf } from '../model/volumes/location.ts';

/** This is longer than an engine restart or upgrade takes. If the agent is gone too, the node is marked down within seconds. */
export const engineLostAfterMs = 30_000;

export const evictor: Reconciler = {
  name: 'enforcer',
  keysFor(event, view) {
    if (event.kind === 'node') return mayHaveLess(event) ? [event.object.ID] : [];
    if (event.kind === 'task') {
      const node = isStopping(event.object) ? view.get('node', event.object.NodeID) : undefined;
      return node?.Private.EngineDownSince === undefined ? [] : [node.ID];
    }
    return event.kind === 'service' && hasOtherPolicy(event) ? nodesWithoutEngine(view, event.object) : [];
  },
  allKeys: (view) => view.list('node').map((node) => node.ID),
  reconcile(view, key, now, _newId, steadySince) {
    const node = view.get('node', asId<NodeId>(key));
    if (!node || node.Status.State === 'down') return nothing;
    const { EngineDownSince } = node.Private;
    if (EngineDownSince === undefined) return { changes: evictSurplus(view, node) };
    return evictUnreachable(view, node, beganAt(EngineDownSince, { now, steadySince }), now);
  },
};

/** Whether the service's policy for lost nodes has changed. */
function hasOtherPolicy({ op, object, previous }: Extract<StoreEvent, { kind: 'service' }>): boolean {
  return op === 'update' && previous !== undefined && toleranceMs(object) !== toleranceMs(previous);
}

function nodesWithoutEngine(view: View, service: Service): NodeId[] {
  const ids = new Set(view.find('task', 'service', service.ID).flatMap((task) => task.NodeID ?? []));
  return [...ids].filter((id) => view.get('node', id)?.Private.EngineDownSince !== undefined);
}

/** Returns how long (ms) the service's policy leaves unreachable tasks alone; Infinity means never. */
function toleranceMs(service: Service | undefined): number {
  return serviceOption(service?.Spec.Labels ?? {}, 'partition').afterMs;
}

/** Whether a node may have fewer resources than before, or lost its engine. */
function mayHaveLess({ op, object, previous }: Extract<StoreEvent, { kind: 'node' }>): boolean {
  if (op === 'remove') return false;
  if (op === 'create' || !previous) return true;
  const facts = (node: ClusterNode) =>
    JSON.stringify([
      node.Status.State,
      node.Description.Resources,
      node.Private.EngineDownSince,
      engineWaitMs(node),
    ]);
  return facts(object) !== facts(previous);
}

function evictUnreachable(view: View, node: ClusterNode, sinceMs: number, now: number): Reconciliation {
  const label = node.Description.Engine.Labels[engineUnavailableLabel];
  const changes: Change[] = [];
  let wakeAt: number | undefined;
  for (const task of view.find('task', 'node', node.ID).filter(awaitsEngine)) {
    const { Eviction } = task.Private;
    const waitMs = Eviction?.isForVolume
      ? engineWaitMs(node)
      : Math.max(engineWaitMs(node, engineLostAfterMs), toleranceMs(view.get('service', task.ServiceID)));
    const dueAt = sinceMs + waitMs;
    if (dueAt > now) {
      if (Number.isFinite(dueAt)) wakeAt = earlier(wakeAt, dueAt);
    } else if (mayStillWork(view, task) && !canBeReplaced(view, task))
      wakeAt = earlier(wakeAt, now + lookAgainMs);
    else {
      const Reason = `the engine of node ${nodeName(node)} has not responded for ${formatDurationMs(waitMs)}: ${label}`;
      changes.push(markTask(task, { Eviction: { Reason, ...Eviction, isUnreachable: true } }));
    }
  }
  // Wake up again at the deadline, to check any tasks that were assigned to the node in the meantime.
  const lostAt = sinceMs + engineLostAfterMs;
  return reconciliation(changes, now < lostAt ? earlier(wakeAt, lostAt) : wakeAt);
}

/** A task that is stopping counts too, because its successor and its clients wait for its end. */
function awaitsEngine(task: Task): boolean {
  return (isStopping(task) || (isLive(task) && isAssigned(task))) && !task.Private.Eviction?.isUnreachable;
}

/** Whether a successor could start on another node, as far as volumes, dependencies and constraints say. It can't while it needs proof of the task's end. */
function canBeReplaced(view: View, task: Task): boolean {
  const service = view.get('service', task.ServiceID)!;
  if (volumeOnNodeOf(view, task) || mayRunUnseen(view, task)) return false;
  if (unmetDependencies(view, service, 'start').length > 0) return false;
  return mayRunElsewhere(view, service, task);
}

/** Returns the active tasks that are assigned to the node, oldest first. */
function tasksOn(view: View, node: ClusterNode): Task[] {
  return view
    .find('task', 'node', node.ID)
    .filter((task) => isLive(task) && isAssigned(task) && !task.Private.Eviction)
    .sort((left, right) => begunAtMs(left) - begunAtMs(right));
}

/** The node's resources that remain after subtracting the tasks counted so far. */
interface Remaining {
  nanoCpus: number;
  memoryBytes: number;
  readonly discrete: Map<string, number>;
  readonly named: Set<string>;
}

function evictSurplus(view: View, node: ClusterNode): Change[] {
  const { NanoCPUs, MemoryBytes, GenericResources = [] } = node.Description.Resources;
  // The resources of a node are unknown when its engine has never responded.
  if (NanoCPUs === 0 && MemoryBytes === 0) return [];
  const remaining: Remaining = {
    nanoCpus: NanoCPUs,
    memoryBytes: MemoryBytes,
    discrete: new Map(),
    named: new Set(),
  };
  for (const { NamedResourceSpec: named, DiscreteResourceSpec: discrete } of GenericResources) {
    if (named) remaining.named.add(`${named.Kind}=${named.Value}`);
    if (discrete)
      remaining.discrete.set(discrete.Kind, (remaining.discrete.get(discrete.Kind) ?? 0) + discrete.Value);
  }
  const counted = tasksOn(view, node).filter((task) => !reusesResources(view, task));
  return counted.flatMap((task) => {
    const missing = take(remaining, view, task);
    const Reason = `node ${nodeName(node)} no longer has enough ${missing} for the task`;
    return missing === undefined ? [] : [markTask(task, { Eviction: { Reason } })];
  });
}

/** Whether a task starts only after another task on the same node has stopped, and then takes over that task's resources. */
function reusesResources(view: View, { DesiredState, NodeID, Private: { TakesOver } }: Task): boolean {
  const before = view.get('task', TakesOver);
  return DesiredState === 'ready' && before !== undefined && before.NodeID === NodeID && isActive(before);
}

/** Subtracts a task's resources from `remaining`. If a kind of resource is insufficient, subtracts nothing and returns that kind. */
function take(remaining: Remaining, view: View, task: Task): string | undefined {
  const reserved = view.get('revision', task.RevisionID)?.Spec.TaskTemplate.Resources?.Reservations;
  const { NanoCPUs = 0, MemoryBytes = 0 } = reserved ?? {};
  if (NanoCPUs > remaining.nanoCpus) return 'CPUs';
  if (MemoryBytes > remaining.memoryBytes) return 'bytes of memory';
  const generic = task.AssignedGenericResources ?? [];
  const missing = generic.find((one) => !isAvailable(remaining, one));
  if (missing)
    return `resources of kind ${missing.NamedResourceSpec?.Kind ?? missing.DiscreteResourceSpec?.Kind}`;
  remaining.nanoCpus -= NanoCPUs;
  remaining.memoryBytes -= MemoryBytes;
  for (const { NamedResourceSpec: named, DiscreteResourceSpec: discrete } of generic) {
    if (named) remaining.named.delete(`${named.Kind}=${named.Value}`);
    if (discrete)
      remaining.discrete.set(discrete.Kind, remaining.discrete.get(discrete.Kind)! - discrete.Value);
  }
  return undefined;
}

function isAvailable(
  remaining: Remaining,
  { NamedResourceSpec: named, DiscreteResourceSpec: discrete }: GenericResource,
): boolean {
  if (named) return remaining.named.has(`${named.Kind}=${named.Value}`);
  return discrete === undefined || (remaining.discrete.get(discrete.Kind) ?? 0) >= discrete.Value;
}
