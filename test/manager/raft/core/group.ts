/**
 * Runs a group of Raft cores in one process. Each core has a simulated disk, and a state machine that is a chain of digests. The network holds every
 * message until the test delivers or drops it, so the test controls message order, message loss and crashes.
 */
import assert from 'node:assert/strict';
import { Core, decodeConfChange, ProposalDropped, StepError } from '../../../../manager/raft/core/core.ts';
import { MemoryStorage } from '../../../../manager/raft/core/memory-storage.ts';
import type {
  ConfState,
  CoreConfig,
  Entry,
  HardState,
  Message,
  ReadState,
  Ready,
  Snapshot,
} from '../../../../manager/raft/core/types.ts';

const encoder = new TextEncoder();
const decoder = new TextDecoder();

export const defaults = {
  electionTicks: 10,
  heartbeatTicks: 1,
  maxSizePerMessageBytes: 1_000,
  maxCommittedSizePerReadyBytes: 1_000,
  maxUncommittedEntriesSizeBytes: 0,
  maxInflightMessages: 8,
  maxInflightBytes: 0,
  checkQuorum: true,
  preVote: true,
  readOnly: 'safe',
} as const;

/** Options for basic Raft, without pre-vote and check-quorum. */
export const plain = { preVote: false, checkQuorum: false };

export type Options = Partial<Omit<CoreConfig, 'id' | 'storage' | 'applied'>>;

export function confStateOf(voters: readonly number[], learners: readonly number[] = []): ConfState {
  return { voters, votersOutgoing: [], learners, learnersNext: [], autoLeave: false };
}

export class Member {
  readonly id: number;
  readonly storage = new MemoryStorage();
  readonly options: Options;
  core: Core;
  isUp = true;
  /** The last applied index, and the digest of all entries up to that index. */
  applied = 0;
  digest = '';
  confState: ConfState;
  readonly appliedTexts: string[] = [];
  readonly readStates: ReadState[] = [];
  /** Called for every applied entry and every installed snapshot. */
  onApplied: (member: Member) => void = () => {};

  constructor(id: number, confState: ConfState, options: Options) {
    this.id = id;
    this.options = options;
    if (confState.voters.length > 0) {
      this.storage.applySnapshot({ metadata: { index: 1, term: 1, confState }, data: encoder.encode('') });
      this.storage.setHardState({ term: 1, vote: 0, commit: 1 });
    }
    this.confState = confState;
    this.core = this.#boot();
  }

  #boot(): Core {
    const { metadata, data } = this.storage.snapshot();
    this.applied = metadata.index;
    this.digest = decoder.decode(data);
    this.confState = metadata.confState;
    const { id, storage, applied, options } = this;
    return new Core({ ...defaults, random: () => 0, ...options, id, storage, applied });
  }

  /** Discards all state that was not written to disk. */
  crash(): void {
    this.isUp = false;
  }

  restart(): void {
    this.core = this.#boot();
    this.isUp = true;
  }

  write(hardState: HardState | undefined, entries: readonly Entry[], snapshot: Snapshot | undefined): void {
    if (hardState !== undefined) this.storage.setHardState(hardState);
    if (snapshot !== undefined) {
      this.storage.applySnapshot(snapshot);
      this.applied = snapshot.metadata.index;
      this.digest = decoder.decode(snapshot.data);
      this.confState = snapshot.metadata.confState;
      this.onApplied(this);
    }
    this.storage.append(entries);
  }

  apply(entries: readonly Entry[]): void {
    for (const entry of entries) {
      assert.equal(entry.index, this.applied + 1, `member ${this.id} applies one after the other`);
      if (entry.type === 'normal') {
        const text = decoder.decode(entry.data);
        this.digest = digestOf(`${this.digest}|${entry.term}/${entry.index} ${text}`);
        if (text !== '') this.appliedTexts.push(text);
      } else {
        this.digest = digestOf(`${this.digest}|${entry.term}/${entry.index} ${entry.data.join(' ')}`);
        this.confState = this.core.applyConfChange(decodeConfChange(entry.data));
      }
      this.applied = entry.index;
      this.onApplied(this);
    }
  }

  /** Writes a snapshot of the state machine and drops the log before it, except for `keep` entries. */
  compact(keep: number): void {
    if (this.applied <= this.storage.snapshot().metadata.index) return;
    this.storage.createSnapshot(this.applied, this.confState, encoder.encode(this.digest));
    const index = this.applied - keep;
    if (index >= this.storage.firstIndex()) this.storage.compact(index);
  }
}

/** Returns a short hash of `text` (32-bit FNV-1a). */
function digestOf(text: string): string {
  let hash = 0x811c9dc5;
  for (let i = 0; i < text.length; i++) hash = Math.imul(hash ^ text.charCodeAt(i), 0x01000193);
  return (hash >>> 0).toString(16);
}

export class Group {
  readonly members = new Map<number, Member>();
  network: Message[] = [];
  /** Messages for which this function returns true are dropped. */
  loses: (message: Message) => boolean = () => false;

  /** Creates `count` members. The group consists of `voters`, which defaults to all members. */
  constructor(
    count: number,
    options: Options = {},
    voters?: readonly number[],
    learners?: readonly number[],
  ) {
    const ids = Array.from({ length: count }, (_, i) => i + 1);
    for (const id of ids) this.add(id, confStateOf(voters ?? ids, learners), options);
  }

  add(id: number, confState: ConfState, options: Options = {}): Member {
    const member = new Member(id, confState, options);
    this.members.set(id, member);
    return member;
  }

  get(id: number): Member {
    const member = this.members.get(id);
    assert.ok(member, `no member ${id}`);
    return member;
  }

  core(id: number): Core {
    return this.get(id).core;
  }

  /** Takes the member's Ready, and processes all of it at once. */
  process(member: Member): Ready {
    const ready = member.core.ready();
    member.readStates.push(...ready.readStates);
    member.write(ready.hardState, ready.entries, ready.snapshot);
    this.network.push(...ready.messages);
    member.apply(ready.committedEntries);
    member.core.advance();
    return ready;
  }

  /** Delivers a message, or drops it when its receiver is absent or `loses` returns true. */
  deliver(message: Message): void {
    const to = this.members.get(message.to);
    if (to?.isUp !== true || this.loses(message)) {
      this.lose(message);
      return;
    }
    this.#step(to, message);
    this.#reportSnapshot(message, true);
  }

  lose(message: Message): void {
    this.#reportSnapshot(message, false);
  }

  /** Tells the sender whether its snapshot arrived. The sender pauses replication to the receiver until it gets this report. */
  #reportSnapshot({ type, from, to }: Message, ok: boolean): void {
    const sender = this.members.get(from);
    if (type === 'MsgSnap' && sender?.isUp === true) sender.core.reportSnapshot(to, ok);
  }

  #step(to: Member, message: Message): void {
    try {
      to.core.step(message);
    } catch (error) {
      // Proposals without a leader and responses from removed members are expected to fail.
      if (!(error instanceof ProposalDropped || error instanceof StepError)) throw error;
    }
  }

  /** Processes all members and delivers all messages, in order, until nothing is left to do. */
  settle(): void {
    for (let busy = true, rounds = 0; busy; rounds++) {
      assert.ok(rounds < 1_000, 'the group does not come to rest');
      busy = false;
      for (const member of this.members.values()) {
        if (!member.isUp) continue;
        while (member.core.hasReady()) {
          this.process(member);
          busy = true;
        }
      }
      const messages = this.network;
      this.network = [];
      for (const message of messages) this.deliver(message);
      if (messages.length > 0) busy = true;
    }
  }

  /** Ticks every member in order, and settles the group after each tick. */
  tick(count = 1): void {
    for (let i = 0; i < count; i++) {
      for (const member of this.members.values()) {
        if (member.isUp) member.core.tick();
      }
      this.settle();
    }
  }

  elect(id: number): void {
    this.core(id).campaign();
    this.settle();
    assert.equal(this.core(id).status().role, 'leader', `member ${id} leads`);
  }

  propose(id: number, text: string): void {
    this.core(id).propose(encoder.encode(text));
  }

  /** Drops all messages between the members in `ids` and the other members. */
  isolate(...ids: number[]): void {
    this.loses = ({ from, to }) => ids.includes(from) !== ids.includes(to);
  }

  heal(): void {
    this.loses = () => false;
  }

  /** Makes the given members send their pending messages, but does not deliver the messages. */
  flush(...ids: number[]): void {
    for (const id of ids) {
      while (this.core(id).hasReady()) this.process(this.get(id));
    }
  }

  /** Returns the undelivered MsgApp messages, each as `to:first-last`, or as `to:-` when it has no entries. */
  appends(): string[] {
    return this.network
      .filter(({ type }) => type === 'MsgApp')
      .map(({ to, entries = [] }) =>
        entries.length === 0 ? `${to}:-` : `${to}:${entries[0]!.index}-${entries.at(-1)!.index}`,
      );
  }

  /** Gives a member log entries with the given terms, starting at index 2, as if earlier leaders had sent them. */
  setLog(id: number, terms: readonly number[], term: number): void {
    const member = this.get(id);
    const data = new Uint8Array(0);
    member.storage.append(terms.map((of, i) => ({ term: of, index: 2 + i, type: 'normal', data })));
    member.storage.setHardState({ term, vote: 0, commit: 1 });
    member.crash();
    member.restart();
  }

  roles(): string[] {
    return [...this.members.values()].map(({ core }) => core.status().role);
  }

  terms(): number[] {
    return [...this.members.values()].map(({ core }) => core.status().term);
  }

  texts(id: number): string[] {
    return this.get(id).appliedTexts;
  }
}
