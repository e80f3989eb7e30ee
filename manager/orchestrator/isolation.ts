/**
 * Keeps the marks of tasks that must never run twice. In: their services, volumes and nodes, and the time. Out: each task's isolation limit for its agent
 * (Private.Isolation), and whether a task on a down node has certainly stopped (Private.Silence). slot/partition-policy.ts waits for the latter.
 *
 * The reconcile key is a service's id, or `all` after a change that may affect any service.
 */
import type { NodeId, ServiceId } from '../../proto/objects/ids.ts';
import type { ClusterNode, Task } from '../../proto/objects/objects.ts';
import { sameValue } from '../../proto/objects/spec-normalization.ts';
import { isTerminal } from '../../proto/objects/task-state.ts';
import { defaultIsolationMs, isolationHoldMs } from '../../proto/options/isolation.ts';
import type { Change } from '../model/change.ts';
import { earlier, type Reconciler, reconciliation } from '../model/reconciler-interface.ts';
import {
  defaultIsolationLimitMs,
  lackOfProof,
  managersOf,
  mayForbidTwo,
  mayRunUnseen,
} from '../model/services/never-twice.ts';
import { graceMsOf } from '../model/services/stop-grace.ts';
import { beganAt, type Present } from '../model/stored-time.ts';
import type { View } from '../model/view.ts';
import type { EventOf } from './service-reconciler.ts';

type Silence = NonNullable<Task['Private']['Silence']>;

const everyService = 'all';

export const isolation: Reconciler = {
  name: 'isolation',
  keysFor(event, view) {
    if (event.kind === 'service') return event.object.Private.IsDeployedByShoal ? [event.object.ID] : [];
    if (event.kind === 'task') return servicesOf(view, [event.object]);
    if (event.kind === 'volume') return event.op === 'update' ? [] : [everyService];
    if (event.kind !== 'node') return [];
    return concernsAll(event) ? [everyService] : servicesOf(view, view.find('task', 'node', event.object.ID));
  },
  allKeys: () => [everyService],
  distinct: (keys) => (keys.has(everyService) ? [everyService] : [...keys]),
  reconcile(view, key, now, _newId, steadySince) {
    const changes: Change[] = [];
    let wakeAt: number | undefined;
    for (const task of tasksOf(view, key)) {
      if (isTerminal(task.Status.State)) continue;
      const { marked, stopsAt } = withSilence(view, withLimit(view, task), { now, steadySince });
      wakeAt = earlier(wakeAt, stopsAt);
      if (marked !== task) changes.push({ op: 'update', kind: 'task', object: marked });
    }
    return reconciliation(changes, wakeAt);
  },
};

function tasksOf(view: View, key: string): readonly Task[] {
  if (key !== everyService) return view.find('task', 'service', key);
  const services = view.list('service').filter(({ Private }) => Private.IsDeployedByShoal);
  return services.flatMap(({ ID }) => view.find('task', 'service', ID));
}

function servicesOf(view: View, tasks: readonly Task[]): ServiceId[] {
  return tasks.flatMap(({ ServiceID }) => {
    const service = view.get('service', ServiceID);
    return service && mayForbidTwo(service) ? ServiceID : [];
  });
}

/** Whether the change may affect tasks on other nodes, through the managers or through what constraints can test. */
function concernsAll({ op, object, previous }: EventOf<'node'>): boolean {
  if (op !== 'update' || !previous) return true;
  if (object.Spec !== previous.Spec || object.Description !== previous.Description) return true;
  return object.ManagerStatus !== previous.ManagerStatus || object.Status.State !== previous.Status.State;
}

/** A limit can be withdrawn at any time, but only a connected agent can confirm a new one. */
function withLimit(view: View, task: Task): Task {
  const LimitMs = defaultIsolationLimitMs(view, task);
  if (LimitMs === task.Private.Isolation?.LimitMs) return task;
  const { Isolation: _earlier, ...others } = task.Private;
  if (LimitMs === undefined) return { ...task, Private: others };
  const node = view.get('node', task.NodeID);
  if (node && node.Status.State !== 'ready') return task;
  return { ...task, Private: { ...others, Isolation: { LimitMs, ...(node && { IsLate: true }) } } };
}

/** `stopsAt` is set while only time has to pass until the task has certainly stopped. */
function withSilence(view: View, task: Task, present: Present): { marked: Task; stopsAt?: number } {
  const { Silence: stored, ...others } = task.Private;
  const node = view.get('node', task.NodeID);
  if (node?.Status.State !== 'down') return { marked: stored ? { ...task, Private: others } : task };
  if (stored?.IsOver || !mayRunUnseen(view, task)) return { marked: task };
  const marking = (Silence: Silence): Task => ({ ...task, Private: { ...others, Silence } });
  const Doubts = doubtsOf(view, node, stored?.Doubts ?? []);
  if (!stored || !sameValue(Doubts, stored.Doubts))
    return { marked: marking({ Doubts, Since: present.now }) };
  if (lackOfProof(view, task, node) !== undefined) return { marked: task };
  // Without a leader, managers have told the node to go on. So only the time of this leader counts.
  const since = Math.max(
    beganAt(stored.Since, present),
    beganAt(node.Private.DownSince ?? present.now, present),
    present.steadySince ?? 0,
  );
  const graceMs = graceMsOf(view.get('revision', task.RevisionID)?.Spec);
  const stopsAt = since + isolationHoldMs(others.Isolation?.LimitMs ?? defaultIsolationMs, graceMs);
  return stopsAt > present.now ? { marked: task, stopsAt } : { marked: marking({ ...stored, IsOver: true }) };
}

/** A manager that is demoted while it is away doesn't know that, so it stays a doubt until it is back or removed. */
function doubtsOf(view: View, down: ClusterNode, known: readonly NodeId[]): NodeId[] {
  if (down.Status.HasShutDown || down.Status.HasLeft) return [];
  const isDoubt = (id: NodeId): boolean => {
    if (id === down.ID) return down.Status.IsHostUp === true;
    const node = view.get('node', id);
    if (!node) return false;
    return node.Status.State !== 'ready' || node.ManagerStatus?.Reachability === 'unreachable';
  };
  return [...new Set([...known, down.ID, ...managersOf(view).map(({ ID }) => ID)])].filter(isDoubt);
}
