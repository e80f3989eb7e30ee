/**
 * Decides which tasks must never run twice although no label says so, and which of them their nodes stop on isolation. In: services, tasks and nodes.
 * Out: isolation limits, and why a task is waited for. Pure. manager/dispatcher/README.md shows why these rules are enough.
 */

import { nodeName } from '../../../proto/objects/node.ts';
import type { ClusterNode, Mount, Service, ServiceSpec, Task } from '../../../proto/objects/objects.ts';
import { isActive, isTerminal } from '../../../proto/objects/task-state.ts';
import { defaultIsolationMs, isolationLabel } from '../../../proto/options/isolation.ts';
import { matchesConstraints, parseConstraints } from '../../../proto/options/placement-constraint.ts';
import { runsOnlyOnce } from '../../../proto/options/restarts.ts';
import { cronOptions, optionLabel, serviceOption } from '../../../proto/options/service-options.ts';
import { isSidecar, sidecarNameOf } from '../../../proto/options/shared-network.ts';
import {
  allowsOverlap,
  exclusiveVolume,
  hostPathOf,
  isLocalVolume,
  volumeMountsOf,
} from '../../../proto/options/volume-mounts.ts';
import { isAgentUpgraded } from '../../../proto/rpc/upgraded.ts';
import { shortList } from '../../../proto/syntax/wording.ts';
import { slotKey } from '../tables.ts';
import { nodeNameById, type View } from '../view.ts';
import { claimsOfSlot } from '../volumes/claims.ts';
import { isExternal } from '../volumes/copies.ts';
import { hasRun, mayHaveStarted } from '../volumes/last-use.ts';
import { isSingle } from '../volumes/rules.ts';
import { isFenced } from './kept-tasks.ts';

/** Whether the service is a single replica or a job that forbids overlap, and leaves the rule for partitions to Shoal. */
export function mayForbidTwo({ Spec, Private }: Service): boolean {
  const { Labels, Mode } = Spec;
  if (!Private.IsDeployedByShoal || isolationLabel in Labels) return false;
  if (Labels[optionLabel('partition')] === 'replace') return false;
  if (Mode.ReplicatedJob) return cronOptions(Labels)?.overlap === 'forbid';
  return isSingle(Spec) && !serviceOption(Labels, 'volume.overlap');
}

/** A task that is tied to its node needs none of these rules, because no other node could run its successor. */
function forbidsTwo(view: View, service: Service, spec: ServiceSpec, Slot: number): boolean {
  if (!mayForbidTwo(service)) return false;
  if (!spec.Mode.ReplicatedJob && !writesOutsideEngine(view, service, spec)) return false;
  return claimsOfSlot(view, { ServiceID: service.ID, Slot }, spec).length === 0;
}

/** A volume may also have been created by hand with a driver or a server, which only its nodes know. */
function writesOutsideEngine(view: View, { ID }: Service, spec: ServiceSpec): boolean {
  const mounts = spec.TaskTemplate.ContainerSpec.Mounts ?? [];
  if (mounts.some((mount) => !mount.ReadOnly && namesOtherStorage(mount))) return true;
  return volumeMountsOf(spec, ID).some(
    ({ isWritable, isLocal, nameIn }) => isWritable && isLocal && isExternal(view, nameIn(1)),
  );
}

function namesOtherStorage(mount: Mount): boolean {
  if (mount.Type !== 'volume') return hostPathOf(mount) !== undefined;
  const { Name, Options = {} } = mount.VolumeOptions?.DriverConfig ?? {};
  return !isLocalVolume(Name, Options) && Options.type !== 'tmpfs';
}

function mustNotRunTwice(view: View, task: Task): boolean {
  const service = view.get('service', task.ServiceID);
  if (!service || task.Slot === undefined) return false;
  return forbidsTwo(view, service, view.get('revision', task.RevisionID)?.Spec ?? service.Spec, task.Slot);
}

/** Whether the old task of a slot stops before the new one starts, whatever order the service asks for. */
export function mustStopFirst(view: View, service: Service): boolean {
  const { ID, Spec } = service;
  // Two guests would compete for their ports, and two sidecars for their guests.
  if (isSidecar(Spec.Labels) || sidecarNameOf(Spec.Labels)) return true;
  if (isFenced(service) || exclusiveVolume(Spec, ID) !== undefined) return true;
  return !allowsOverlap(Spec.Labels) && forbidsTwo(view, service, Spec, 1);
}

/** Whether the task must not run twice and has not been reported as ended, so that its successor needs proof of its end. */
export function mayRunUnseen(view: View, task: Task): boolean {
  if (isTerminal(task.Status.State) || !mustNotRunTwice(view, task) || !mayHaveStarted(task)) return false;
  if (isActive(task)) return true;
  // A task that was replaced before the service had this rule must not hold up all later tasks.
  const slot = view.find('task', 'slot', slotKey(task));
  const later = slot.slice(slot.findIndex(({ ID }) => ID === task.ID) + 1);
  return !later.some(hasRun);
}

/** Returns how long (ms) the task may run on an isolated node; undefined if it keeps running there. */
export function defaultIsolationLimitMs(view: View, task: Task): number | undefined {
  if (!mustNotRunTwice(view, task) || whyNeverStopped(view, task) !== undefined) return undefined;
  const { Labels } = view.get('service', task.ServiceID)!.Spec;
  return Math.min(longestLimitMs, Math.max(defaultIsolationMs, serviceOption(Labels, 'partition').afterMs));
}

/** A timer can't wait longer. */
const longestLimitMs = 2 ** 31 - 1;

/** Stopping a task is of no use if nothing would start its successor. */
function whyNeverStopped(view: View, task: Task): string | undefined {
  const { Spec } = view.get('service', task.ServiceID)!;
  const { Labels, Mode, TaskTemplate } = Spec;
  if (!Number.isFinite(serviceOption(Labels, 'partition').afterMs))
    return `its service has ${optionLabel('partition')}=never`;
  if (!Mode.ReplicatedJob && runsOnlyOnce(Spec)) return 'its service has no restart policy';
  const managers = managersOf(view);
  if (managers.length <= 1) return 'the cluster has only one manager';
  if (managers.length === 2 && managers.some(({ ID }) => ID === task.NodeID))
    return 'the cluster has only two managers';
  const constraints = parseConstraints(TaskTemplate.Placement?.Constraints);
  const suitable = view.list('node').filter((node) => matchesConstraints(constraints, node));
  return suitable.length > 1 ? undefined : 'no other node satisfies its constraints';
}

/** Returns the members of the Raft group. */
export function managersOf(view: View): ClusterNode[] {
  return view.list('node').filter(({ ManagerStatus }) => ManagerStatus !== undefined);
}

/** Whether the task's agent certainly knows the task's default isolation limit. */
export function stopsOnIsolation({ Private: { Isolation }, Status }: Task, node: ClusterNode): boolean {
  if (!Isolation || !isAgentUpgraded(node)) return false;
  return !Isolation.IsLate || Status.IsolationLimitMs === Isolation.LimitMs;
}

/** Returns why no time can prove that a task on a down node has stopped; undefined if the managers only have to wait. */
export function lackOfProof(view: View, task: Task, node: ClusterNode): string | undefined {
  if (node.Status.HasShutDown || node.Status.HasLeft) return undefined;
  if (!stopsOnIsolation(task, node)) {
    const why = whyNeverStopped(view, task);
    return why ? `it keeps running on an isolated node, as ${why}` : 'its node could not be told to stop it';
  }
  if (node.Private.EngineDownSince !== undefined) return 'its engine did not respond';
  const doubts = task.Private.Silence?.Doubts ?? [];
  if (doubts.includes(node.ID)) return 'its host answers, and only shoald could stop it there';
  const names = shortList(doubts.map((id) => nodeNameById(view, id)));
  return doubts.length === 0
    ? undefined
    : `it keeps running if its node reaches a manager that is away too (${names})`;
}

/** Explains why a task on a down node is not replaced yet; undefined if these rules don't hold it. */
export function whyAwaited(view: View, task: Task, node: ClusterNode): string | undefined {
  if (node.Status.State !== 'down' || task.Private.Silence?.IsOver || !mayRunUnseen(view, task))
    return undefined;
  const lack = lackOfProof(view, task, node);
  return lack === undefined
    ? 'the task must not run twice, so it is replaced once its node has had the time to stop it'
    : `the task must not run twice, and ${lack}; it is replaced only when ${nodeName(node)} is back or removed (node rm --force)`;
}
