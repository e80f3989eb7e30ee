/**
 * Computes a node's assignments and their changes since the last message. Pure.
 *
 * In: the store's view and the node's changed tasks. Out: one COMPLETE assignment message, followed by INCREMENTAL messages that each refer to the
 * previous message. Secrets and configs are sent with the first task that uses them, and removed with the last such task. The work is proportional to
 * the number of changed tasks.
 */

import type { AssignmentChange__Output as WireChange } from '../../proto/generated/docker/swarmkit/v1/AssignmentChange.ts';
import type { AssignmentsMessage__Output as WireAssignments } from '../../proto/generated/docker/swarmkit/v1/AssignmentsMessage.ts';
import type { ConfigId, NodeId, SecretId, TaskId } from '../../proto/objects/ids.ts';
import { runsShoald } from '../../proto/objects/node.ts';
import type { ClusterNode, ContainerSpec, Task } from '../../proto/objects/objects.ts';
import { isTerminal, taskStateRank } from '../../proto/objects/task-state.ts';
import { isSlotPin } from '../../proto/options/volume-mounts.ts';
import type { TaskVolume } from '../../proto/volumes/task-volumes.ts';
import { restartsInPlace, taskToResume } from '../model/services/kept-containers.ts';
import type { View } from '../model/view.ts';
import { volumesOfTask } from '../model/volumes/claims.ts';
import { newMirrorOn } from '../model/volumes/pairs.ts';
import { refusalOn } from '../model/volumes/wait-reasons.ts';
import { forStockEngine } from './messages/container-spec.ts';
import { wireFile } from './messages/object-messages.ts';
import { wireTask } from './messages/task-messages.ts';

/** A secret or config that a task uses. */
type Dependency =
  { readonly kind: 'secret'; readonly id: SecretId } | { readonly kind: 'config'; readonly id: ConfigId };

interface Sent {
  readonly task: Task;
  /** The task's secrets and configs; empty once the task has ended. */
  readonly dependencies: readonly Dependency[];
}

interface Changes {
  /** Secrets and configs to add. They are sent before the tasks that need them. */
  readonly added: WireChange[];
  readonly tasks: WireChange[];
  readonly touched: Map<string, Dependency>;
}

/** The state of one node's assignment stream: what has been sent so far. */
export class AssignmentSet {
  readonly #nodeId: NodeId;
  readonly #isWithheld: (id: TaskId) => boolean;
  #sent = new Map<TaskId, Sent>();
  #users = new Map<string, Set<TaskId>>();
  #sequence = 0;

  /** `isWithheld` returns whether the request to stop a task must still be delayed. */
  constructor(nodeId: NodeId, isWithheld: (id: TaskId) => boolean = () => false) {
    this.#nodeId = nodeId;
    this.#isWithheld = isWithheld;
  }

  /** Builds a message with all of the node's assignments, regardless of earlier messages. */
  complete(view: View): WireAssignments {
    this.#sent = new Map();
    this.#users = new Map();
    const changes: Changes = { added: [], tasks: [], touched: new Map() };
    for (const task of view.find('task', 'node', this.#nodeId)) this.#addTaskChange(view, task.ID, changes);
    this.#sequence++;
    return {
      type: 'COMPLETE',
      results_in: String(this.#sequence),
      changes: [...changes.added, ...changes.tasks],
    };
  }

  /** Builds a message with the node's changes for `taskIds`. Returns undefined when nothing needs to be sent. */
  incremental(view: View, taskIds: Iterable<TaskId>): WireAssignments | undefined {
    const changes: Changes = { added: [], tasks: [], touched: new Map() };
    for (const id of taskIds) this.#addTaskChange(view, id, changes);
    const removed = [...changes.touched]
      .filter(([key]) => !this.#users.has(key))
      .map(([, dependency]) => removal(dependency));
    const all = [...changes.added, ...changes.tasks, ...removed];
    if (all.length === 0) return undefined;
    const appliesTo = String(this.#sequence);
    this.#sequence++;
    return {
      type: 'INCREMENTAL',
      applies_to: appliesTo,
      results_in: String(this.#sequence),
      changes: all,
    };
  }

  #addTaskChange(view: View, id: TaskId, changes: Changes): void {
    const stored = view.get('task', id);
    const before = this.#sent.get(id);
    // Until its endpoint is drained, the task is sent with the desired state "running", even in a COMPLETE message.
    const task: Task | undefined =
      stored !== undefined && this.#isWithheld(id) ? { ...stored, DesiredState: 'running' } : stored;
    if (task === undefined || !isAssignedTo(task, this.#nodeId)) {
      if (before === undefined) return;
      this.#sent.delete(id);
      this.#release(before, id, changes);
      changes.tasks.push({
        assignment: { task: { id }, item: 'task' },
        action: 'REMOVE',
      });
      return;
    }
    // Holds the change back. This method is called again once the endpoint is drained.
    if (before !== undefined && this.#isWithheld(id)) return;
    // The node would prepare a second container in vain.
    if (before === undefined && taskToResume(view, task)) return;
    const revision = view.get('revision', task.RevisionID);
    if (revision === undefined) return;
    const dependencies = isTerminal(task.Status.State)
      ? []
      : dependenciesOf(revision.Spec.TaskTemplate.ContainerSpec);
    this.#sent.set(id, { task, dependencies });
    this.#acquire(view, dependencies, id, changes);
    if (before !== undefined) this.#release(before, id, changes, dependencies);
    if (before !== undefined && !matters(before.task, task)) return;
    const node = view.get('node', this.#nodeId);
    const message = wireTask({
      task,
      revision,
      service: view.get('service', task.ServiceID),
      cluster: view.cluster(),
      network: (networkId) => view.get('network', networkId),
      volumes: node && runsShoald(node) ? volumesToCheck(view, task, node) : [],
      restartsInPlace: restartsInPlace(view, task),
    });
    const sent = node !== undefined && !runsShoald(node) ? forStockEngine(message) : message;
    changes.tasks.push({ assignment: { task: sent, item: 'task' }, action: 'UPDATE' });
  }

  #acquire(view: View, dependencies: readonly Dependency[], id: TaskId, changes: Changes): void {
    for (const dependency of dependencies) {
      const key = keyOf(dependency);
      const users = this.#users.get(key);
      if (users !== undefined) {
        users.add(id);
        continue;
      }
      const change = addition(view, dependency);
      if (change === undefined) continue;
      this.#users.set(key, new Set([id]));
      changes.added.push(change);
    }
  }

  #release(before: Sent, id: TaskId, changes: Changes, kept: readonly Dependency[] = []): void {
    if (before.dependencies.length === 0) return;
    const stays = new Set(kept.map(keyOf));
    for (const dependency of before.dependencies) {
      const key = keyOf(dependency);
      if (stays.has(key)) continue;
      const users = this.#users.get(key);
      if (users?.delete(id) !== true || users.size > 0) continue;
      this.#users.delete(key);
      changes.touched.set(key, dependency);
    }
  }
}

/** Volume records are read when the task is sent, because they may have changed since the scheduler placed the task. */
function volumesToCheck(view: View, task: Task, node: ClusterNode): TaskVolume[] {
  return volumesOfTask(view, task)
    .filter((volume) => !isSlotPin(volume.Spec.Name))
    .map((volume) => {
      const { Spec, ID: id, Generation: generation, Seen: expected } = volume;
      const refusal = refusalOn(view, volume, task.NodeID);
      const mirror = expected ? undefined : newMirrorOn(view, node, volume);
      const epoch = volume.Pair?.StoredEpochs?.[node.ID];
      return {
        name: Spec.Name,
        id,
        generation,
        ...(expected && { expected }),
        ...(mirror && { mirror }),
        ...(epoch && { epoch }),
        ...(refusal && { refusal }),
      };
    });
}

/** Whether the task belongs in the node's assignments. It does from its assignment until it is removed or orphaned. */
function isAssignedTo(task: Task, nodeId: NodeId): boolean {
  return (
    task.NodeID === nodeId &&
    taskStateRank[task.Status.State] >= taskStateRank.assigned &&
    task.Status.State !== 'orphaned'
  );
}

/** Whether a task's change may alter its node's assignments. State changes during the task's startup never alter them. */
export function concernsAgent(before: Task, after: Task): boolean {
  const isOnlyProgress =
    after.NodeID !== undefined &&
    isAssignedTo(before, after.NodeID) &&
    taskStateRank[before.Status.State] < taskStateRank[after.Status.State] &&
    !isTerminal(after.Status.State);
  return !isOnlyProgress || matters(before, after);
}

/** Whether a task's change must be sent to its node. Status changes are not sent, because the node itself reported them. */
function matters(before: Task, after: Task): boolean {
  return (
    before.DesiredState !== after.DesiredState ||
    before.RevisionID !== after.RevisionID ||
    before.Status.Round !== after.Status.Round ||
    before.Private.IsKilled !== after.Private.IsKilled ||
    before.Private.HasImageVolumes !== after.Private.HasImageVolumes ||
    before.NetworksAttachments !== after.NetworksAttachments ||
    before.AssignedGenericResources !== after.AssignedGenericResources ||
    before.Private.Isolation?.LimitMs !== after.Private.Isolation?.LimitMs ||
    before.Labels !== after.Labels
  );
}

function dependenciesOf(container: ContainerSpec): Dependency[] {
  return [
    ...(container.Secrets ?? []).map(({ SecretID: id }) => ({ kind: 'secret', id }) as const),
    ...(container.Configs ?? []).map(({ ConfigID: id }) => ({ kind: 'config', id }) as const),
  ];
}

function keyOf(dependency: Dependency): string {
  return `${dependency.kind}/${dependency.id}`;
}

/** Returns undefined when the secret or config no longer exists. The worker then rejects the task and names the missing object. */
function addition(view: View, dependency: Dependency): WireChange | undefined {
  if (dependency.kind === 'secret') {
    const secret = view.get('secret', dependency.id);
    return secret && { assignment: { secret: wireFile(secret), item: 'secret' }, action: 'UPDATE' };
  }
  const config = view.get('config', dependency.id);
  return config && { assignment: { config: wireFile(config), item: 'config' }, action: 'UPDATE' };
}

function removal(dependency: Dependency): WireChange {
  return {
    assignment:
      dependency.kind === 'secret'
        ? { secret: { id: dependency.id }, item: 'secret' }
        : { config: { id: dependency.id }, item: 'config' },
    action: 'REMOVE',
  };
}
