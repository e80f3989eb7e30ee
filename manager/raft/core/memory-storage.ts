/**
 * A Storage in memory. In production it mirrors the log's files; in tests it is the only storage. Only compact() and
 * applySnapshot() change `firstIndex`. Creating a snapshot from the state machine removes no entries.
 */
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { CompactedError, UnavailableError } from './errors.ts';
import { countWithin } from './log.ts';
import { nobody } from './membership.ts';
import type { ConfState, Entry, HardState, Snapshot, Storage } from './types.ts';

const noSnapshot: Snapshot = {
  metadata: { index: 0, term: 0, confState: nobody.configuration },
  data: new Uint8Array(0),
};

export class MemoryStorage implements Storage {
  #hardState: HardState = { term: 0, vote: 0, commit: 0 };
  #snapshot: Snapshot = noSnapshot;
  /** The entry just before the first kept entry. Only its index and term are known. */
  #baseIndex = 0;
  #baseTerm = 0;
  #entries: Entry[] = [];

  initialState(): { hardState: HardState; confState: ConfState } {
    return { hardState: this.#hardState, confState: this.#snapshot.metadata.confState };
  }

  setHardState(hardState: HardState): void {
    this.#hardState = hardState;
  }

  firstIndex(): number {
    return this.#baseIndex + 1;
  }

  lastIndex(): number {
    return this.#baseIndex + this.#entries.length;
  }

  /** Throws CompactedError for an index before the base entry, and UnavailableError for an index after the last entry. */
  term(index: number): number {
    if (index < this.#baseIndex) throw new CompactedError(index);
    if (index === this.#baseIndex) return this.#baseTerm;
    return this.#at(index).term;
  }

  /** Throws CompactedError when `low` is compacted, UnavailableError when the log ends before `high`. */
  entries(low: number, high: number, maxBytes: number): readonly Entry[] {
    if (low <= this.#baseIndex) throw new CompactedError(low);
    if (high > this.lastIndex() + 1) throw new UnavailableError(`entry ${high - 1}`);
    const from = low - this.#baseIndex - 1;
    // Count first and copy only that part, because a lagging member causes many small reads from a long log.
    const count = countWithin(this.#entries, maxBytes, from, high - this.#baseIndex - 1);
    return this.#entries.slice(from, from + count);
  }

  /** Returns the last snapshot that was applied or created, or a snapshot with index 0 when there is none. */
  snapshot(): Snapshot {
    return this.#snapshot;
  }

  /**
   * Appends `entries`, which follow the log or overlap with its end; overlapping entries and all after them are
   * replaced.
   */
  append(entries: readonly Entry[]): void {
    const first = entries[0]?.index;
    if (first === undefined) return;
    if (first > this.lastIndex() + 1) throw new UnavailableError(`entry ${first - 1}, to append to,`);
    const known = this.#baseIndex + 1 - first;
    if (known >= entries.length) return;
    const from = Math.max(known, 0);
    this.#entries.length = first + from - this.#baseIndex - 1;
    for (let i = from; i < entries.length; i++) this.#entries.push(entries[i]!);
  }

  /** Removes the entries up to and including `index`. Throws CompactedError if they are already removed. */
  compact(index: number): void {
    if (index <= this.#baseIndex) throw new CompactedError(index);
    const { term } = this.#at(index);
    this.#entries.splice(0, index - this.#baseIndex);
    this.#baseIndex = index;
    this.#baseTerm = term;
  }

  /** Replaces the log by a snapshot. Throws ShoalError 'out-of-sequence' unless it is newer than the stored snapshot. */
  applySnapshot(snapshot: Snapshot): void {
    const { index, term } = snapshot.metadata;
    this.#checkNewer(index);
    this.#snapshot = snapshot;
    this.#baseIndex = index;
    this.#baseTerm = term;
    this.#entries = [];
  }

  /** Stores a snapshot of the state machine at `index`, which must be in the log. Compacts nothing. */
  createSnapshot(index: number, confState: ConfState, data: Uint8Array): Snapshot {
    this.#checkNewer(index);
    this.#snapshot = { metadata: { index, term: this.term(index), confState }, data };
    return this.#snapshot;
  }

  #checkNewer(index: number): void {
    const own = this.#snapshot.metadata.index;
    if (own !== 0 && index <= own) {
      throw new ShoalError('out-of-sequence', `snapshot ${index} is not newer than ${own}`);
    }
  }

  #at(index: number): Entry {
    const entry = this.#entries[index - this.#baseIndex - 1];
    if (entry === undefined) throw new UnavailableError(`entry ${index}`);
    return entry;
  }
}
