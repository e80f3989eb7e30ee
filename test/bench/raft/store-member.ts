/**
 * Runs a Raft member in its own process, with a manager's store as its state. The parent can fill it with objects, make it take a
 * snapshot, and measure its stalls, by sending orders over Node's message channel. Each put changes a task. The member exits when
 * the parent does.
 */
import type { ChildProcess } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { realClock } from '../../../cli/runtime.ts';
import { type Change, encodeEntry } from '../../../manager/model/change.ts';
import type { Disk } from '../../../manager/raft/log/disk.ts';
import type { Member, RaftNode } from '../../../manager/raft/raft-node.ts';
import { Store } from '../../../manager/store/store.ts';
import { waitClosely } from '../../lab/lab.ts';
import { ask, endProcess, serveOrders } from '../child-process.ts';
import { type LoopMeasurement, StallMonitor } from '../stalls.ts';
import { configOf, taskOf } from './many-objects.ts';
import { forkAsDaemon, type StartOrder, startMember } from './raft-member.ts';

const objectsInEntry = 100;
const proposalsAtOnce = 16;
const never = 10 ** 9;
const boundMs = 600_000;

type Order =
  | { kind: 'start'; order: StartOrder }
  | { kind: 'fill'; objects: number }
  | { kind: 'snapshot' }
  | { kind: 'watch' }
  | { kind: 'watched' }
  | { kind: 'admit'; member: Member };

export interface StoreMemberState {
  readonly member: Member;
  readonly clientAddress: string;
  readonly objects: number;
  readonly memoryBytes: number;
  /** Processor time of the process so far. */
  readonly processorMs: number;
}

/** The parent's handle for the member process. It accepts one order at a time. */
export class StoreMemberProcess {
  readonly #child: ChildProcess;

  constructor() {
    const program = fileURLToPath(new URL('./store-member-program.js', import.meta.url));
    this.#child = forkAsDaemon(program);
  }

  /** Starts the member. Resolves when it is the leader and has applied its whole log, or at once for a joining member. */
  start(order: StartOrder): Promise<StoreMemberState> {
    return this.#ask({ kind: 'start', order });
  }

  /** Creates this number of objects, half of them tasks and half configs. */
  async fill(objects: number): Promise<void> {
    await this.#ask({ kind: 'fill', objects });
  }

  /** Makes the member take a snapshot at the next put. Resolves with the measurements when the snapshot is on disk. */
  snapshot(): Promise<LoopMeasurement> {
    return this.#ask({ kind: 'snapshot' });
  }

  /** Starts measuring the event loop. The measurement ends when watched() is called. */
  async watch(): Promise<void> {
    await this.#ask({ kind: 'watch' });
  }

  watched(): Promise<LoopMeasurement & StoreMemberState> {
    return this.#ask({ kind: 'watched' });
  }

  /** Adds `member` to the group that this member leads. Resolves when the new member is a voter. */
  async admit(member: Member): Promise<void> {
    await this.#ask({ kind: 'admit', member });
  }

  /** Kills the member with SIGKILL. */
  async end(): Promise<void> {
    await endProcess(this.#child);
  }

  #ask<T>(order: Order): Promise<T> {
    return ask<T>(this.#child, order);
  }
}

/** A store that records the entry at which a snapshot began. */
class ObservedStore extends Store {
  snapshotIndex = 0;

  override snapshotPieces() {
    this.snapshotIndex = this.index;
    return super.snapshotPieces();
  }
}

class StoreMember {
  readonly store = new ObservedStore();
  /** A snapshot has to include the entry with this index. */
  wantedIndex = 0;
  watch: StallMonitor | undefined;
  started: Awaited<ReturnType<typeof startMember>> | undefined;

  async carryOut(order: Order): Promise<unknown> {
    switch (order.kind) {
      case 'start':
        return this.#start(order.order);
      case 'fill':
        return fill(this.node, order.objects);
      case 'snapshot':
        return this.#snapshot();
      case 'watch':
        this.watch = new StallMonitor();
        return undefined;
      case 'watched':
        return { ...(await this.watch!.end()), ...this.#state() };
      case 'admit':
        return admit(this.node, order.member);
    }
  }

  get node(): RaftNode {
    return this.started!.node;
  }

  async #start(order: StartOrder): Promise<StoreMemberState> {
    const policy = () => ({ snapshotEntries: this.store.snapshotIndex < this.wantedIndex ? 1 : never });
    let count = 0;
    this.started = await startMember(order, this.store, policy, (node) => {
      count += 1;
      return node.propose(encodeEntry({ now: realClock.now(), changes: [touched(count)] }));
    });
    if (order.again) {
      await waitClosely('the member to lead, with all of its log', boundMs, () => {
        const { role, appliedIndex, lastIndex } = this.node.status();
        return role === 'leader' && appliedIndex === lastIndex;
      });
    }
    return this.#state();
  }

  async #snapshot(): Promise<LoopMeasurement> {
    const { disk } = this.started!;
    const watch = new StallMonitor();
    this.wantedIndex = this.store.index + 1;
    await waitClosely(
      'a snapshot',
      boundMs,
      async () => (await newestSnapshotIndex(disk)) >= this.wantedIndex,
    );
    return watch.end();
  }

  #state(): StoreMemberState {
    const { member, clientAddress } = this.started!;
    const { user, system } = process.cpuUsage();
    return {
      member,
      clientAddress,
      objects: this.store.count('task') + this.store.count('config'),
      memoryBytes: process.memoryUsage().rss,
      processorMs: (user + system) / 1000,
    };
  }
}

async function newestSnapshotIndex(disk: Disk): Promise<number> {
  const newest = (await disk.list()).filter((name) => name.startsWith('snapshot-')).at(-1);
  return Number(newest?.split('-')[1] ?? 0);
}

/** Returns a change like an agent's status report: one of the first thousand tasks gets a new status. */
function touched(count: number): Change {
  const { ID: id, Status } = taskOf(count % 1_000);
  return { op: 'merge', kind: 'task', id, fields: { Status: { ...Status, Message: `report ${count}` } } };
}

async function fill(node: RaftNode, objects: number): Promise<void> {
  let made = 0;
  const loop = async (): Promise<void> => {
    while (made < objects) {
      const changes: Change[] = [];
      for (let left = Math.min(objectsInEntry, objects - made); left > 0; left -= 1) {
        const at = made >> 1;
        changes.push(
          made % 2 === 0
            ? { op: 'create', kind: 'task', object: taskOf(at) }
            : { op: 'create', kind: 'config', object: configOf(at) },
        );
        made += 1;
      }
      const { result } = await node.propose(encodeEntry({ now: realClock.now(), changes }));
      if ((result as { ok: boolean }).ok !== true) throw new Error(JSON.stringify(result));
    }
  };
  await Promise.all(Array.from({ length: proposalsAtOnce }, loop));
}

async function admit(node: RaftNode, member: Member): Promise<void> {
  await node.addMember(member);
  await waitClosely(`member ${member.raftId} to vote`, boundMs, () =>
    node.status().members.some(({ raftId, isLearner }) => raftId === member.raftId && !isLearner),
  );
}

/** Runs in the child: executes the parent's orders until the channel closes. */
export function runStoreMember(): void {
  const member = new StoreMember();
  serveOrders((order: Order) => member.carryOut(order));
}
