/**
 * Checks the invariants of volumes whenever a container starts. The checks ask the engines which containers run and what each copy of a volume contains.
 * From the store they use only the specs and the log entries of users' commands.
 */

import type { View } from '../../../manager/model/view.ts';
import { taskIdLabel } from '../../../proto/objects/container-labels.ts';
import type { Task, Volume } from '../../../proto/objects/objects.ts';
import { isActive, isTerminal } from '../../../proto/objects/task-state.ts';
import type { ClusterView } from '../cluster/cluster-view.ts';
import type { Machine } from '../cluster/machine.ts';
import { short } from '../invariants/invariants.ts';
import type { AppliedEvent } from '../kinds/invariant-context.ts';
import { pinnedVolume } from './applications.ts';
import { DataHistory } from './data-history.ts';
import { copyOn, writeTo } from './engine-data.ts';
import { factsOf, type MountFacts, type TaskFacts } from './task-facts.ts';

interface PlacedTask extends TaskFacts {
  /** For each mount with volume ownership, the period (see data-history.ts) in which the task was assigned. */
  readonly periods: ReadonlyMap<MountFacts, number>;
  /** Whether the task has ever been the only replica of a single-replica service. */
  wasAlone: boolean;
  /** Earlier tasks that were the only replica of the same service. They may have had another slot number. */
  readonly predecessors: ReadonlySet<PlacedTask>;
}

export type Count = (what: string) => void;

export class VolumeInvariants {
  readonly #cluster: ClusterView;
  readonly #count: Count;
  readonly #tasks = new Map<string, PlacedTask>();
  readonly #histories = new Map<string, DataHistory>();
  /** The machine that a user has chosen for a volume, keyed by the volume record that the user's command would store. */
  readonly #asked = new Map<string, Machine>();
  /** The names of the volumes for which the owning node has reported a marker. */
  readonly #marked = new Set<string>();
  #writes = 0;

  constructor(cluster: ClusterView, count: Count) {
    this.#cluster = cluster;
    this.#count = count;
  }

  /** Called before a user proposes `record`. The choice counts once its entry is applied. */
  expectChoice(record: Volume, machine: Machine): void {
    this.#asked.set(choiceKey(record), machine);
  }

  /**
   * Whether the copy holds the current data but its marker has not been reported yet. Without that report, the managers can't distinguish a deleted
   * volume from a volume that was never created.
   */
  isUnreported(machine: Machine, volume: string): boolean {
    const history = this.#histories.get(volume);
    return (
      history?.isOwned === true && !history.faultOf(copyOn(machine, volume)) && !this.#marked.has(volume)
    );
  }

  /** Called when a user deletes a volume on an engine. */
  onDeleted({ name }: Machine, volume: string): void {
    this.#historyOf(volume).deleteUnowned(name);
  }

  onEvent({ store, event }: AppliedEvent): void {
    const index = this.#cluster.invariants.lastIndex;
    if (event.kind === 'volume') this.#onRecord(event.object, index);
    if (event.kind === 'task' && event.op !== 'remove' && event.object.NodeID && !event.previous?.NodeID)
      this.#place(store, event.object, index);
    if (event.kind === 'task' || event.kind === 'service' || event.kind === 'cluster')
      for (const task of this.#runningTasks(store)) this.#observe(store, task, index);
  }

  /** Called when the entries after `index` were lost. */
  forget(index: number): void {
    for (const history of this.#histories.values()) {
      if (history.lastIndex <= index || history.isForgotten) continue;
      history.isForgotten = true;
      this.#count('owners lost with their entries');
    }
  }

  #historyOf(data: string): DataHistory {
    const history = this.#histories.get(data) ?? new DataHistory();
    this.#histories.set(data, history);
    return history;
  }

  #onRecord(record: Volume, index: number): void {
    const { Name } = record.Spec;
    // With one replica, the first slot of `pinned` is placed by its volume's record.
    const history = this.#historyOf(Name === pinnedVolume ? 'slot:pinned.1' : Name);
    history.lastIndex = index;
    if (record.Seen === 'marker') this.#marked.add(Name);
    else this.#marked.delete(Name);
    const machine = this.#asked.get(choiceKey(record));
    if (!machine) return;
    this.#asked.delete(choiceKey(record));
    history.choose(copyOn(machine, Name));
  }

  #place(view: View, task: Task, index: number): void {
    const facts = factsOf(view, task);
    if (!facts) return;
    const periods = new Map<MountFacts, number>();
    for (const mount of facts.isFree ? [] : facts.mounts) {
      const history = this.#historyOf(mount.data);
      if (mount.claims || history.isOwned) periods.set(mount, history.period);
      if (!history.isOwned) history.lastIndex = index;
    }
    const wanted = new Set<string>(
      view
        .list('task')
        .filter(isActive)
        .map(({ ID }) => ID),
    );
    const earlier = [...this.#tasks.values()].filter(({ id, wasAlone }) => wasAlone && !wanted.has(id));
    const predecessors = new Set(facts.isSingle ? earlier : []);
    this.#tasks.set(task.ID, { ...facts, periods, wasAlone: facts.isSingle, predecessors });
  }

  #runningTasks(view: View): Task[] {
    return view.list('task').filter(({ ID, Status, DesiredState }) => {
      return this.#tasks.has(ID) && Status.State === 'running' && DesiredState === 'running';
    });
  }

  /** Once volume ownership applies to a service, adopts the running task's copies as the current data, unless another task also writes the data. */
  #observe(view: View, task: Task, index: number): void {
    const placed = this.#tasks.get(task.ID)!;
    const facts = factsOf(view, task);
    const others = view
      .list('task')
      .filter(({ ID, Status }) => ID !== task.ID && !isTerminal(Status.State))
      .flatMap(({ ID }) => this.#tasks.get(ID) ?? []);
    placed.wasAlone ||= facts?.isSingle === true && others.every(({ service }) => service !== placed.service);
    for (const { data, volume, claims } of facts?.mounts ?? []) {
      const history = this.#historyOf(data);
      if (!claims || history.isOwned) continue;
      if (others.some(({ mounts }) => mounts.some((one) => one.data === data && one.isWritable))) continue;
      const machine = this.#cluster.machines.find((one) => this.#runningOn(one).includes(placed));
      if (!machine) continue;
      history.adopt(copyOn(machine, volume));
      history.lastIndex = index;
      this.#cluster.trace.note(`${data} belongs to ${machine.name}, where task ${short(task.ID)} runs`);
      this.#count('volumes adopted from running tasks');
    }
  }

  #runningOn({ engine }: Machine): PlacedTask[] {
    return engine
      .states()
      .filter(({ phase }) => phase === 'running')
      .flatMap(({ labels }) => this.#tasks.get(labels[taskIdLabel] ?? '') ?? []);
  }

  // ------------------------------------------------------------ when a container starts

  started(machine: Machine, containerId: string): void {
    const task = this.#tasks.get(machine.engine.requests().get(containerId)?.labels[taskIdLabel] ?? '');
    if (!task) return;
    this.#cluster.trace.note(`${machine.name}: the container of ${nameOf(task)} starts`);
    this.#checkWriters(machine, task);
    for (const mount of task.mounts) this.#use(machine, task, mount);
  }

  #use(machine: Machine, task: PlacedTask, mount: MountFacts): void {
    const history = this.#historyOf(mount.data);
    const since = history.isForgotten ? undefined : task.periods.get(mount);
    const copy = copyOn(machine, mount.volume);
    const all = this.#cluster.machines.map((one) => copyOn(one, mount.volume));
    const period = since === undefined ? undefined : history.start(copy, since, all);
    if (typeof period === 'string') {
      const what = `${nameOf(task)} starts on ${machine.name}, whose copy of ${mount.volume} ${period}`;
      this.#cluster.invariants.violate('current-data', what);
      return;
    }
    if (period && copy.writes.length > 0) this.#count('starts on earlier data');
    if (!mount.isWritable) return;
    this.#writes += 1;
    writeTo(machine, mount.volume, this.#writes);
    if (period) period.add(this.#writes);
    // Earlier releases freed a pinned slot together with its last task.
    else if (mount.data === mount.volume) history.addUnowned(this.#writes);
  }

  /** Checks the invariant `one-writer`. A service that is created again under the same name has the same slots. */
  #checkWriters(machine: Machine, task: PlacedTask): void {
    for (const other of this.#runningOn(machine)) {
      const isSameSlot = other.slot === task.slot || task.predecessors.has(other);
      if (other === task || other.service !== task.service || !isSameSlot) continue;
      const shared = task.mounts.find(
        ({ volume, isWritable }) =>
          isWritable && other.mounts.some((one) => one.isWritable && one.volume === volume),
      );
      if (!shared) continue;
      if (task.mayOverlap || other.mayOverlap) this.#count('overlaps that a label allows');
      else
        this.#cluster.invariants.violate(
          'one-writer',
          `${nameOf(task)} starts on ${machine.name} while ${nameOf(other)} still writes to ${shared.volume}`,
        );
    }
  }

  // ------------------------------------------------------------ in the end

  /** Lists the running containers that use an outdated copy, or that use a copy whose deletion the cluster would not notice. */
  differences(view: View): string[] {
    const isCache = ({ id }: PlacedTask): boolean => {
      const task = view.list('task').find(({ ID }) => ID === id);
      return task !== undefined && factsOf(view, task)?.isFree === true;
    };
    return this.#cluster.machines.flatMap((machine) =>
      this.#runningOn(machine)
        .filter((task) => !isCache(task))
        .flatMap((task) =>
          task.mounts.flatMap(({ data, volume }) => {
            const history = this.#historyOf(data);
            if (!history.isForgotten && this.isUnreported(machine, volume))
              return [`the marker of ${volume} is not recorded`];
            const fault = history.faultOf(copyOn(machine, volume));
            return fault ? [`${nameOf(task)} runs on ${machine.name}, whose copy of ${volume} ${fault}`] : [];
          }),
        ),
    );
  }
}

function choiceKey({ ID, Generation, NodeID }: Volume): string {
  return `${ID} ${Generation} ${NodeID}`;
}

function nameOf({ id, service, slot }: TaskFacts): string {
  return `task ${short(id)} (${service}.${slot})`;
}
