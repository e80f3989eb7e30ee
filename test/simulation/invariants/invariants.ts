/**
 * Invariants that must hold throughout a run. They are checked at each applied entry, each created container and each change of
 * leader. The run stops at the first violation and reports it.
 */

import type { ContainerRequest } from '../../../agent/engine/engine.ts';
import { vxlanIdsOf } from '../../../manager/allocator/ipam.ts';
import {
  type ApplyResult,
  type Change,
  decodeEntry,
  encodeEntry,
  mayBecomeDesired,
} from '../../../manager/model/change.ts';
import type { StoreEvent } from '../../../manager/model/store-event.ts';
import { slotKey } from '../../../manager/model/tables.ts';
import type { RaftStatus } from '../../../manager/raft/raft-node.ts';
import type { Store } from '../../../manager/store/store.ts';
import { taskIdLabel } from '../../../proto/objects/container-labels.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { ClusterNode, Network, Service, Task, Volume } from '../../../proto/objects/objects.ts';
import { compareProgress, isTerminal } from '../../../proto/objects/task-state.ts';
import { isolationLimitMs } from '../../../proto/options/isolation.ts';
import type { ControlledEngine } from '../../agent/engine/controlled-engine.ts';
import { digestOf, writtenAnew } from '../../manager/store/snapshot-contents.ts';
import type { StoreObserver } from '../cluster/watched-store.ts';
import type { Trace } from '../effects/trace.ts';

/** The names of all invariants. */
export type InvariantName =
  | 'one-leader-a-term'
  | 'log-equal'
  | 'store-equal'
  | 'acknowledged-kept'
  | 'version-rises'
  | 'state-rises'
  | 'one-task-a-slot'
  | 'one-holder-an-address'
  | 'one-network-a-vxlan-id'
  | 'container-assigned'
  | 'one-container-a-task'
  | 'never-two'
  | 'current-data'
  | 'one-writer'
  | 'no-write-lost'
  | 'what-if-agrees'
  | 'orderly-handover'
  | 'manager-goes-on'
  | 'damage-refused'
  | 'everyone-answers'
  | 'removed-stays-out'
  | 'comes-back'
  | 'linearizable'
  | 'reason-told'
  | 'no-wait-for-waiting'
  | 'problems-listed'
  | 'failures-kept'
  | 'completed-once'
  | 'jobs-at-a-time'
  | 'retried-as-asked'
  | 'schedule-kept'
  | 'runs-apart'
  | 'scale-bounds'
  | 'scale-steady'
  | 'places-in-time'
  | 'settles-after-load'
  | 'converges'
  | 'comes-to-rest'
  | 'nothing-thrown';

export interface Violation {
  readonly invariant: InvariantName;
  readonly what: string;
}

/** Services with names like this must never run twice, although they have no label for that. */
export const neverTwoPrefix = 'once-';

/** The managers' stores are compared in full whenever the log index is a multiple of this number. */
const comparedEvery = 50;

interface Applied {
  readonly machine: string;
  readonly data: Uint8Array;
  readonly result: string;
}

/** An address, with its prefix, on a network. */
interface NetworkAddress {
  readonly network: string;
  readonly address: string;
}

function addressesOf(object: Task | Service | ClusterNode): NetworkAddress[] {
  if ('Endpoint' in object) {
    const all = object.Endpoint.VirtualIPs ?? [];
    return all.map(({ NetworkID, Addr }) => ({ network: NetworkID, address: Addr }));
  }
  if ('RevisionID' in object && isTerminal(object.Status.State)) return [];
  const attached = 'RevisionID' in object ? object.NetworksAttachments : object.Attachments;
  return (attached ?? []).flatMap(({ NetworkID, Addresses }) =>
    Addresses.map((address) => ({ network: NetworkID, address })),
  );
}

function newAddresses<T extends Task | Service | ClusterNode>(
  object: T,
  previous: T | undefined,
): NetworkAddress[] {
  const before = previous ? addressesOf(previous) : [];
  return addressesOf(object).filter(
    (one) => !before.some((other) => other.network === one.network && other.address === one.address),
  );
}

/** The change without the fields that the allocator fills in. */
function withoutAllocated(change: Change): Change {
  if (change.op !== 'create' && change.op !== 'update') return change;
  if (change.kind === 'service') return { ...change, object: { ...change.object, Endpoint: { Spec: {} } } };
  if (change.kind !== 'network') return change;
  const { DriverState: _, ...object } = change.object;
  return { ...change, object: { ...object, IPAMOptions: { Driver: { Name: '' }, Configs: [] } } };
}

/** The part of a machine that the container checks need. */
export interface EngineHost {
  readonly name: string;
  readonly nodeId: NodeId;
  readonly engine: ControlledEngine;
  readonly isOff?: boolean;
}

/** The checks of jobs, schedules and scaling; see kinds/kinds.ts. */
interface KindsObserver {
  onEvent(happening: { store: Store; event: StoreEvent; entryNow: number }): void;
  started(machine: EngineHost, containerId: string): void;
  onLeader(): void;
  forget(): void;
}

/** The checks of volumes; see volumes/volume-invariants.ts. */
interface VolumesObserver extends Pick<KindsObserver, 'onEvent' | 'started'> {
  forget(index: number): void;
}

export class Invariants implements StoreObserver {
  violation: Violation | undefined;
  kinds: KindsObserver | undefined;
  volumes: VolumesObserver | undefined;
  readonly #trace: Trace;
  readonly #applied = new Map<number, Applied>();
  readonly #stores = new Map<number, { machine: string; digest: string }>();
  readonly #leaders = new Map<number, string>();
  readonly #shown = new Map<string, string>();
  readonly #assigned = new Set<string>();
  readonly #containers = new Map<string, { machine: EngineHost; id: string }>();
  /** Maps each task that must never run twice to its slot. */
  readonly #guarded = new Map<string, string>();
  #lastIndex = 0;

  constructor(trace: Trace) {
    this.#trace = trace;
  }

  /** The highest index that any manager has applied. */
  get lastIndex(): number {
    return this.#lastIndex;
  }

  violate(invariant: InvariantName, what: string): void {
    if (this.violation !== undefined) return;
    this.violation = { invariant, what };
    this.#trace.note(`VIOLATION ${invariant}: ${what}`);
  }

  /** Forgets everything after entry `index`. Those entries were lost together with the managers that stored them. */
  forgetAfter(index: number): void {
    for (const at of [...this.#applied.keys()]) if (at > index) this.#applied.delete(at);
    for (const at of [...this.#stores.keys()]) if (at > index) this.#stores.delete(at);
    this.#leaders.clear();
    this.#containers.clear();
    this.kinds?.forget();
    this.volumes?.forget(index);
    this.#lastIndex = index;
  }

  // ------------------------------------------------------------ the log and the stores

  applied(
    machine: string,
    store: Store,
    index: number,
    data: Uint8Array,
    result: ApplyResult,
    events: readonly StoreEvent[],
  ): void {
    const shown = result.ok ? 'ok' : `${result.code}: ${result.message}`;
    const known = this.#applied.get(index);
    if (known === undefined) {
      this.#applied.set(index, { machine, data: data.slice(), result: shown });
      this.#lastIndex = Math.max(this.#lastIndex, index);
      this.#trace.mix(`${index} ${shown} ${data.length}`);
      for (const event of events) this.#checkEvent(store, index, event);
      const observer = this.kinds ?? this.volumes;
      if (observer && events.length > 0) {
        const { now: entryNow } = decodeEntry(data);
        for (const event of events) observer.onEvent({ store, event, entryNow });
      }
    } else if (!Buffer.from(known.data).equals(data)) {
      const [here, there] = [summary(data), summary(known.data)];
      this.violate('log-equal', `entry ${index} is ${here} on ${machine} and ${there} on ${known.machine}`);
    } else if (known.result !== shown) {
      this.violate(
        'store-equal',
        `entry ${index} was answered ${shown} on ${machine}, ${known.result} on ${known.machine}`,
      );
    }
    if (index % comparedEvery === 0) this.compareStore(machine, store, index);
  }

  restored(machine: string, store: Store, index: number): void {
    this.#trace.mix(`${machine} restored ${index}`);
    this.compareStore(machine, store, index);
  }

  compareStore(machine: string, store: Store, index: number): void {
    // Occasionally encodes the objects again instead of using a snapshot's cached bytes. This finds objects that were mutated in place, because such
    // objects differ between managers.
    const digest = digestOf(index % (4 * comparedEvery) === 0 ? writtenAnew(store) : store.snapshot());
    const known = this.#stores.get(index);
    if (known === undefined) this.#stores.set(index, { machine, digest });
    else if (known.digest !== digest)
      this.violate('store-equal', `at index ${index} the stores of ${machine} and ${known.machine} differ`);
  }

  /** Checks that the entry at `index` contains the changes that a manager acknowledged for that index. */
  acknowledged(machine: string, index: number, changes: readonly Change[]): void {
    const known = this.#applied.get(index);
    const said = encodeEntry({ now: 0, changes: changes.map(withoutAllocated) });
    const done =
      known && encodeEntry({ now: 0, changes: decodeEntry(known.data).changes.map(withoutAllocated) });
    if (done !== undefined && Buffer.from(done).equals(said)) return;
    const there = known === undefined ? 'nothing' : summary(known.data);
    this.violate(
      'acknowledged-kept',
      `${machine} acknowledged a write at index ${index}, where ${there} was applied`,
    );
  }

  #checkEvent(store: Store, index: number, event: StoreEvent): void {
    const { object, previous } = event;
    if (event.op !== 'remove' && object.Version.Index !== index)
      this.violate(
        'version-rises',
        `${event.kind} ${object.ID} has version ${object.Version.Index} after entry ${index}`,
      );
    if (previous !== undefined && object.Version.Index < previous.Version.Index)
      this.violate(
        'version-rises',
        `${event.kind} ${object.ID} went from version ${previous.Version.Index} to ${object.Version.Index}`,
      );
    if (event.op !== 'remove') {
      const isHolder = event.kind === 'task' || event.kind === 'service' || event.kind === 'node';
      if (isHolder) this.#checkAddresses(store, event.object.ID, newAddresses(event.object, event.previous));
      if (event.kind === 'network') this.#checkVxlanIds(store, event.object);
    }
    if (event.kind === 'task') this.#checkTask(store, event.op, event.object, event.previous);
    if (event.kind === 'volume') this.#noteVolume(event.op, event.object);
    if (event.kind === 'node' && event.previous?.Status.State !== event.object.Status.State)
      this.#trace.note(
        `node ${short(event.object.ID)} is ${event.object.Status.State} ${event.object.Status.Message ?? ''}`,
      );
  }

  #checkTask(store: Store, op: StoreEvent['op'], task: Task, previous: Task | undefined): void {
    this.#noteTask(op, task, previous);
    if (op === 'remove') return;
    if (op === 'create') this.#noteGuarded(store, task);
    if (previous && compareProgress(task.Status, previous.Status) < 0)
      this.violate(
        'state-rises',
        `task ${short(task.ID)} went from ${previous.Status.State} to ${task.Status.State}`,
      );
    const isResumed = task.Status.Round !== previous?.Status.Round;
    if (previous && !isResumed && !mayBecomeDesired(previous.DesiredState, task.DesiredState))
      this.violate(
        'state-rises',
        `task ${short(task.ID)} was to be ${previous.DesiredState} and is to be ${task.DesiredState}`,
      );
    if (previous?.NodeID !== undefined && previous.NodeID !== task.NodeID)
      this.violate('container-assigned', `task ${short(task.ID)} moved from one node to another`);
    if (task.NodeID !== undefined) this.#assigned.add(`${task.ID}@${task.NodeID}`);
    this.#checkSlot(store, task);
  }

  /** Tasks that keep running until their replacement runs on another node. The replacement may no longer be in the slot's history. */
  readonly #moved = new Set<string>();

  /**
   * Checks that a slot has one task, or two during a replacement. Two tasks must have different revisions, unless the old task is moving to another
   * node.
   */
  #checkSlot(store: Store, task: Task): void {
    const { Cause, Replaces } = task.Private;
    if (Cause === 'move' && Replaces !== undefined) this.#moved.add(Replaces);
    // After a failed update, the replacement has the old revision but still moves the slot off a drained node.
    const before = store.get('task', task.Private.TakesOver);
    if (before && store.get('node', before.NodeID)?.Spec.Availability === 'drain') this.#moved.add(before.ID);
    const key = slotKey(task);
    // Runs of a job may overlap. kinds/schedules.ts checks the jobs that forbid overlapping runs.
    const isOfRun = (one: Task): boolean => one.JobIteration?.Index === task.JobIteration?.Index;
    const active = store.find('task', 'slot', key).filter((one) => isWanted(one) && isOfRun(one));
    const revisions = new Set(active.map((one) => one.RevisionID));
    if (active.length <= 1 || (active.length === 2 && revisions.size === 2)) return;
    if (active.length === 2 && this.#moved.has(active[0]!.ID)) return;
    const ids = active.map((one) => `${short(one.ID)} (${one.DesiredState}, ${one.Status.State})`);
    this.violate('one-task-a-slot', `slot ${short(key)} holds ${ids.join(', ')}`);
  }

  /** An address on a network belongs to only one task, service or node. */
  #checkAddresses(store: Store, id: string, held: readonly NetworkAddress[]): void {
    for (const { network, address } of held) {
      const others = [
        ...store.find('task', 'network', network),
        ...store.list('service'),
        ...store.list('node'),
      ].filter((one) => one.ID !== id);
      const other = others.find((one) =>
        addressesOf(one).some((theirs) => theirs.network === network && theirs.address === address),
      );
      if (other)
        this.violate('one-holder-an-address', `${short(id)} and ${short(other.ID)} both have ${address}`);
    }
  }

  #checkVxlanIds(store: Store, network: Network): void {
    const ids = vxlanIdsOf(network);
    for (const other of store.list('network')) {
      const shared = other.ID !== network.ID && vxlanIdsOf(other).find((id) => ids.includes(id));
      if (shared)
        this.violate(
          'one-network-a-vxlan-id',
          `networks ${network.Spec.Name} and ${other.Spec.Name} both have ${shared}`,
        );
    }
  }

  #noteGuarded(store: Store, task: Task): void {
    const { Name = '', Labels = {} } = store.get('revision', task.RevisionID)?.Spec ?? {};
    if (isolationLimitMs(Labels) !== undefined || Name.startsWith(neverTwoPrefix))
      this.#guarded.set(task.ID, slotKey(task));
  }

  #noteVolume(op: StoreEvent['op'], { Spec, NodeID, Generation, IsReserved, Seen }: Volume): void {
    const state = `on ${short(NodeID)}, generation ${Generation}${IsReserved ? ', reserved' : ''}`;
    this.#trace.note(
      `volume ${Spec.Name} ${op === 'remove' ? 'removed' : `${state}, seen: ${Seen ?? 'no'}`}`,
    );
  }

  #noteTask(op: StoreEvent['op'], task: Task, previous: Task | undefined): void {
    const name = `task ${short(task.ID)} (${short(slotKey(task))})`;
    if (op === 'create') this.#trace.note(`${name} created, to be ${task.DesiredState}`);
    else if (op === 'remove') this.#trace.note(`${name} removed`);
    else {
      const moves: string[] = [];
      if (previous?.NodeID !== task.NodeID) moves.push(`on ${short(task.NodeID ?? 'no node')}`);
      if (previous?.DesiredState !== task.DesiredState) moves.push(`to be ${task.DesiredState}`);
      if (previous?.Status.State !== task.Status.State)
        moves.push(`${task.Status.State} ${task.Status.Err ?? ''}`);
      if (moves.length > 0) this.#trace.note(`${name} ${moves.join(', ')}`);
    }
  }

  // ------------------------------------------------------------ consensus

  raftMoved(machine: string, status: RaftStatus): void {
    const { raftId, role, term } = status;
    const shown = `${role} in term ${term}`;
    if (this.#shown.get(machine) !== shown) {
      this.#shown.set(machine, shown);
      this.#trace.note(`${machine} is ${shown}`);
    }
    if (role !== 'leader') return;
    const member = `${machine} (member ${raftId})`;
    const known = this.#leaders.get(term);
    if (known === undefined) {
      this.#leaders.set(term, member);
      this.kinds?.onLeader();
    } else if (known !== member)
      this.violate('one-leader-a-term', `term ${term} has two leaders: ${known} and ${member}`);
  }

  managerFailed(machine: EngineHost, error: unknown): void {
    const why = error instanceof Error ? error.message : String(error);
    this.violate('manager-goes-on', `the manager on ${machine.name} gave up: ${why}`);
  }

  // ------------------------------------------------------------ engines

  containerMade(machine: EngineHost, request: ContainerRequest, id: string): void {
    const taskId = request.labels[taskIdLabel] ?? '';
    this.#trace.mix(`${machine.name} container ${taskId}`);
    if (!this.#assigned.has(`${taskId}@${machine.nodeId}`))
      this.violate(
        'container-assigned',
        `${machine.name} made a container of task ${short(taskId)}, which was never assigned there`,
      );
    const known = this.#containers.get(taskId);
    if (known?.machine.engine.requests().has(known.id))
      this.violate(
        'one-container-a-task',
        `task ${short(taskId)} has a container on ${known.machine.name} and another on ${machine.name}`,
      );
    this.#containers.set(taskId, { machine, id });
  }

  /** Checks that a task that must never run twice has stopped before its replacement starts, regardless of network and clock faults. */
  containerStarted(machine: EngineHost, id: string): void {
    this.kinds?.started(machine, id);
    this.volumes?.started(machine, id);
    const taskId = machine.engine.requests().get(id)?.labels[taskIdLabel] ?? '';
    const slot = this.#guarded.get(taskId);
    if (slot === undefined) return;
    for (const [otherId, other] of this.#containers) {
      if (otherId === taskId || this.#guarded.get(otherId) !== slot) continue;
      const state = other.machine.engine.states().find((one) => one.id === other.id);
      if (state?.phase === 'running' && !other.machine.isOff)
        this.violate(
          'never-two',
          `task ${short(taskId)} starts on ${machine.name} while ${short(otherId)} of slot ${short(slot)} runs on ${other.machine.name}`,
        );
    }
  }
}

/** Whether the task is meant to run and has not ended. */
export function isWanted(task: Task): boolean {
  return (task.DesiredState === 'ready' || task.DesiredState === 'running') && !isTerminal(task.Status.State);
}

/** Shortens the ids in a text, and replaces each node id with the name of the node's machine. */
export function short(id: string): string {
  return id.replace(/[0-9a-z]{21,25}/g, (whole) =>
    whole.startsWith('node0') ? `m${Number(whole.slice(4))}` : whole.slice(0, 6),
  );
}

function summary(data: Uint8Array): string {
  const { changes } = decodeEntry(data);
  return `[${changes.map((change) => `${change.op} ${change.kind}`).join(', ')}]`;
}
