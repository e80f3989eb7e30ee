/**
 * The leader's view of one member's log, and the mode of sending to that member. `probe` sends one message and waits. `replicate`
 * sends within a window without waiting for responses. `snapshot` sends nothing until the member has restored a snapshot. This
 * module sends nothing itself; callers report what they sent.
 */
import type { ProgressStateName, ProgressStatus } from './types.ts';

/** Limits on the messages in flight to one member. */
export interface InflightLimits {
  readonly messages: number;
  readonly bytes: number;
}

/** A ring buffer of the messages in flight: the last index of each, and its size. Grows up to its limit. */
export class Inflights {
  readonly #limits: InflightLimits;
  #indexes: number[] = [];
  #sizes: number[] = [];
  #start = 0;
  #count = 0;
  #bytes = 0;

  constructor(limits: InflightLimits) {
    this.#limits = limits;
  }

  get count(): number {
    return this.#count;
  }

  get full(): boolean {
    return this.#count >= this.#limits.messages || this.#bytes >= this.#limits.bytes;
  }

  /** `index` must not be lower than the last added index, and the window must not be full. */
  add(index: number, sizeBytes: number): void {
    if (this.#count === this.#indexes.length) this.#grow();
    const at = (this.#start + this.#count) % this.#indexes.length;
    this.#indexes[at] = index;
    this.#sizes[at] = sizeBytes;
    this.#count++;
    this.#bytes += sizeBytes;
  }

  /** Removes every message that ends at or before `index`. */
  freeUpTo(index: number): void {
    while (this.#count > 0 && this.#indexes[this.#start]! <= index) {
      this.#bytes -= this.#sizes[this.#start]!;
      this.#start = (this.#start + 1) % this.#indexes.length;
      this.#count--;
    }
  }

  clear(): void {
    this.#start = 0;
    this.#count = 0;
    this.#bytes = 0;
  }

  #grow(): void {
    const capacity = Math.min(Math.max(4, this.#indexes.length * 2), this.#limits.messages);
    const old = this.#indexes.length;
    const indexes: number[] = [];
    const sizes: number[] = [];
    for (let i = 0; i < capacity; i++) {
      const from = (this.#start + i) % Math.max(old, 1);
      indexes.push(i < old ? this.#indexes[from]! : 0);
      sizes.push(i < old ? this.#sizes[from]! : 0);
    }
    this.#indexes = indexes;
    this.#sizes = sizes;
    this.#start = 0;
  }
}

/** The leader's view of one member's log. Invariant: 0 <= match < next. In state `snapshot`, next is the snapshot's index + 1. */
export class Progress {
  /** The highest index known to be in the member's log. */
  match = 0;
  /** The index of the next entry to send. Entries between `match` and `next` are in flight. */
  next: number;
  state: ProgressStateName = 'probe';
  /** Index of the snapshot in flight, 0 if none. */
  pendingSnapshot = 0;
  /** Whether a message came from the member since the last quorum check. */
  recentActive: boolean;
  /** While this is set, no entries are sent. Any response from the member clears it, even a response to a heartbeat. */
  flowPaused = false;
  isLearner: boolean;
  readonly inflights: Inflights;
  /** The highest commit index sent to the member, kept to avoid sending the same index twice. */
  #sentCommit = 0;

  constructor(next: number, isLearner: boolean, inflights: Inflights, recentActive: boolean) {
    this.next = next;
    this.isLearner = isLearner;
    this.inflights = inflights;
    this.recentActive = recentActive;
  }

  /** Returns a copy for a draft of the membership. The in-flight window is shared, because either the copy or the original is discarded. */
  copy(): Progress {
    const copy = new Progress(this.next, this.isLearner, this.inflights, this.recentActive);
    copy.match = this.match;
    copy.state = this.state;
    copy.pendingSnapshot = this.pendingSnapshot;
    copy.flowPaused = this.flowPaused;
    copy.#sentCommit = this.#sentCommit;
    return copy;
  }

  /** Discards the state from an earlier term. */
  restart(match: number, next: number): void {
    this.#enter('probe');
    this.match = match;
    this.next = next;
    this.recentActive = false;
    this.#sentCommit = 0;
  }

  becomeProbe(): void {
    // A snapshot that was sent will probably arrive, so probing continues after its index.
    const sent = this.state === 'snapshot' ? this.pendingSnapshot : 0;
    this.#enter('probe');
    this.next = Math.max(this.match, sent) + 1;
    this.#regressCommit();
  }

  becomeReplicate(): void {
    this.#enter('replicate');
    this.next = this.match + 1;
  }

  becomeSnapshot(index: number): void {
    this.#enter('snapshot');
    this.pendingSnapshot = index;
    this.next = index + 1;
    this.#sentCommit = index;
  }

  /** Records that a MsgApp was sent with `count` entries of `sizeBytes` bytes, starting at `next`. */
  sentEntries(count: number, sizeBytes: number): void {
    if (this.state === 'replicate') {
      if (count > 0) {
        this.next += count;
        this.inflights.add(this.next - 1, sizeBytes);
      }
      this.flowPaused = this.inflights.full;
    } else if (count > 0) {
      this.flowPaused = true;
    }
  }

  sentCommit(index: number): void {
    this.#sentCommit = index;
  }

  /** Whether sending the commit index `index` could raise the member's commit index. */
  canBumpCommit(index: number): boolean {
    return index > this.#sentCommit && this.#sentCommit < this.next - 1;
  }

  /** Records that the member acknowledged `index`. Returns false if the acknowledgement is outdated. */
  acknowledge(index: number): boolean {
    if (index <= this.match) return false;
    this.match = index;
    if (this.next <= index) this.next = index + 1;
    this.flowPaused = false;
    return true;
  }

  /**
   * Records that the member rejected the MsgApp that follows index `rejected`, and suggested `hint`. Returns false if the
   * rejection is outdated.
   */
  backOff(rejected: number, hint: number): boolean {
    if (this.state === 'replicate') {
      if (rejected <= this.match) return false;
      this.next = this.match + 1;
      this.#regressCommit();
      return true;
    }
    // Only one probe is in flight at a time, so a rejection of any other index is outdated.
    if (this.next - 1 !== rejected) return false;
    this.next = Math.max(Math.min(rejected, hint + 1), this.match + 1);
    this.#regressCommit();
    this.flowPaused = false;
    return true;
  }

  get paused(): boolean {
    return this.state === 'snapshot' || this.flowPaused;
  }

  status(): ProgressStatus {
    return {
      match: this.match,
      next: this.next,
      state: this.state,
      pendingSnapshot: this.pendingSnapshot,
      recentActive: this.recentActive,
      paused: this.paused,
      inflight: this.inflights.count,
      inflightFull: this.inflights.full,
      isLearner: this.isLearner,
    };
  }

  #enter(state: ProgressStateName): void {
    this.state = state;
    this.flowPaused = false;
    this.pendingSnapshot = 0;
    this.inflights.clear();
  }

  #regressCommit(): void {
    if (this.#sentCommit >= this.next) this.#sentCommit = this.next - 1;
  }
}
