/**
 * Holds the log entries that are not known to be durable yet, and a received snapshot that is not stored yet. Entries returned in a Ready are `in
 * progress`: they are not returned again, and are kept until they are reported stable.
 */
import { broken } from './errors.ts';
import type { Entry, MemberId, Snapshot } from './types.ts';

export class Unstable {
  readonly #id: MemberId;
  #snapshot: Snapshot | undefined;
  #snapshotInProgress = false;
  #entries: Entry[] = [];
  /** Index of the first entry in `#entries`, or of the next entry if the list is empty. */
  #offset: number;
  /** Entries before this index have been handed out in a Ready and are being written. */
  #inProgress: number;

  constructor(id: MemberId, offset: number) {
    this.#id = id;
    this.#offset = offset;
    this.#inProgress = offset;
  }

  get offset(): number {
    return this.#offset;
  }

  get snapshot(): Snapshot | undefined {
    return this.#snapshot;
  }

  get isEmpty(): boolean {
    return this.#entries.length === 0;
  }

  get hasNextEntries(): boolean {
    return this.#offset + this.#entries.length > this.#inProgress;
  }

  /** The last index in the unstable part of the log; undefined when that part is empty. */
  get lastIndex(): number | undefined {
    if (this.#entries.length > 0) return this.#offset + this.#entries.length - 1;
    return this.#snapshot?.metadata.index;
  }

  /** Returns the term of the entry at `index`, or undefined when it is not in the unstable part. */
  term(index: number): number | undefined {
    if (index >= this.#offset) return this.#entries[index - this.#offset]?.term;
    const metadata = this.#snapshot?.metadata;
    return metadata !== undefined && metadata.index === index ? metadata.term : undefined;
  }

  at(index: number): Entry | undefined {
    return this.#entries[index - this.#offset];
  }

  /** Returns the unstable entries that no Ready has included yet. */
  nextEntries(): readonly Entry[] {
    return this.hasNextEntries ? this.#entries.slice(this.#inProgress - this.#offset) : [];
  }

  nextSnapshot(): Snapshot | undefined {
    return this.#snapshotInProgress ? undefined : this.#snapshot;
  }

  /** Marks all current entries as handed out in a Ready. */
  acceptInProgress(): void {
    this.#inProgress = this.#offset + this.#entries.length;
    if (this.#snapshot !== undefined) this.#snapshotInProgress = true;
  }

  /** Records that the log is durable up to the entry (term, index). Does nothing if that entry has since been replaced. */
  stableTo(term: number, index: number): void {
    if (index < this.#offset || this.#entries[index - this.#offset]?.term !== term) return;
    const stable = index + 1 - this.#offset;
    this.#entries = stable === this.#entries.length ? [] : this.#entries.slice(stable);
    this.#offset = index + 1;
    if (this.#inProgress < this.#offset) this.#inProgress = this.#offset;
  }

  stableSnapshot(index: number): void {
    if (this.#snapshot?.metadata.index !== index) return;
    this.#snapshot = undefined;
    this.#snapshotInProgress = false;
  }

  /** Discards all entries and restarts the log after `snapshot`. */
  restore(snapshot: Snapshot): void {
    this.#offset = snapshot.metadata.index + 1;
    this.#inProgress = this.#offset;
    this.#entries = [];
    this.#snapshot = snapshot;
    this.#snapshotInProgress = false;
  }

  /** Appends `entries[from..]`, replacing entries with the same indexes and all after them. */
  truncateAndAppend(entries: readonly Entry[], from: number): void {
    const first = entries[from]!.index;
    const end = this.#offset + this.#entries.length;
    if (first > end) broken(this.#id, `entry ${first} does not follow the log's end at ${end - 1}`);
    if (first <= this.#offset) {
      this.#entries = entries.slice(from);
      this.#offset = first;
      this.#inProgress = first;
      return;
    }
    if (first < end) {
      this.#entries.length = first - this.#offset;
      if (this.#inProgress > first) this.#inProgress = first;
    }
    for (let i = from; i < entries.length; i++) this.#entries.push(entries[i]!);
  }

  /** Returns a copy of the entries in [low, high), which must all be in the unstable part. */
  slice(low: number, high: number): readonly Entry[] {
    return this.#entries.slice(low - this.#offset, high - this.#offset);
  }
}
