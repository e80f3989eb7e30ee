/**
 * The member's log: the stored entries, followed by entries that are not durable yet, with the committed and applied indexes. A
 * call's cost depends only on the entries that it returns.
 */
import { broken, CompactedError, UnavailableError } from './errors.ts';
import type { Entry, MemberId, Snapshot, Storage } from './types.ts';
import { Unstable } from './unstable.ts';

export { CompactedError, UnavailableError } from './errors.ts';

function varintBytes(value: number): number {
  let bytes = 1;
  for (let rest = value; rest >= 128; rest = Math.floor(rest / 128)) bytes++;
  return bytes;
}

/** Returns an entry's size for all byte limits. As in etcd, this is the size of its protobuf encoding. */
export function entrySizeBytes(entry: Entry): number {
  const data = entry.data.length;
  const payload = data === 0 ? 0 : 1 + varintBytes(data) + data;
  const type = entry.type === 'normal' ? 0 : 2;
  return 2 + varintBytes(entry.term) + varintBytes(entry.index) + type + payload;
}

export function entriesSizeBytes(entries: readonly Entry[]): number {
  let size = 0;
  for (const entry of entries) size += entrySizeBytes(entry);
  return size;
}

/** The size of the proposed data, without the log's own overhead. */
export function payloadSizeBytes(entries: readonly Entry[]): number {
  let size = 0;
  for (const entry of entries) size += entry.data.length;
  return size;
}

/** Returns how many entries in [from, end) fit into `maxBytes`. The result is at least 1 unless the range is empty. */
export function countWithin(
  entries: readonly Entry[],
  maxBytes: number,
  from = 0,
  end = entries.length,
): number {
  if (maxBytes === Number.POSITIVE_INFINITY || end <= from) return Math.max(0, end - from);
  let size = entrySizeBytes(entries[from]!);
  for (let at = from + 1; at < end; at++) {
    size += entrySizeBytes(entries[at]!);
    if (size > maxBytes) return at - from;
  }
  return end - from;
}

function limited(entries: readonly Entry[], maxBytes: number): readonly Entry[] {
  const count = countWithin(entries, maxBytes);
  return count === entries.length ? entries : entries.slice(0, count);
}

export class RaftLog {
  readonly unstable: Unstable;
  committed: number;
  /** The highest index that nextCommitted() has handed out; applied <= applying <= committed. */
  applying: number;
  applied: number;
  readonly #id: MemberId;
  readonly #storage: Storage;
  readonly #maxApplyingBytes: number;
  #applyingBytes = 0;
  #applyingPaused = false;

  constructor(id: MemberId, storage: Storage, maxApplyingBytes: number) {
    this.#id = id;
    this.#storage = storage;
    this.#maxApplyingBytes = maxApplyingBytes;
    this.unstable = new Unstable(id, storage.lastIndex() + 1);
    const compacted = storage.firstIndex() - 1;
    this.committed = compacted;
    this.applying = compacted;
    this.applied = compacted;
  }

  get firstIndex(): number {
    const snapshot = this.unstable.snapshot;
    return snapshot === undefined ? this.#storage.firstIndex() : snapshot.metadata.index + 1;
  }

  get lastIndex(): number {
    return this.unstable.lastIndex ?? this.#storage.lastIndex();
  }

  get lastTerm(): number {
    const index = this.lastIndex;
    return this.term(index) ?? broken(this.#id, `the term of the last entry, ${index}, is not known`);
  }

  /** Returns the term of the entry at `index`, or undefined when that entry is compacted or doesn't exist. */
  term(index: number): number | undefined {
    const term = this.unstable.term(index);
    if (term !== undefined) return term;
    if (index + 1 < this.firstIndex || index > this.lastIndex) return undefined;
    return this.#storage.term(index);
  }

  matches(term: number, index: number): boolean {
    return this.term(index) === term;
  }

  /** Whether a log that ends with (term, index) is at least as up-to-date as this one (Raft paper, 5.4.1). */
  isUpToDate(term: number, index: number): boolean {
    const ours = this.lastTerm;
    return term > ours || (term === ours && index >= this.lastIndex);
  }

  /**
   * On a follower, appends `entries` after the entry (previousTerm, previousIndex), and commits up to `committed`. Returns the
   * index of the last appended entry, or undefined if this log lacks that previous entry.
   */
  tryAppend(
    previousTerm: number,
    previousIndex: number,
    entries: readonly Entry[],
    committed: number,
  ): number | undefined {
    if (!this.matches(previousTerm, previousIndex)) return undefined;
    const last = previousIndex + entries.length;
    const from = this.#firstDifference(entries);
    if (from < entries.length) this.append(entries, from);
    this.commitTo(Math.min(committed, last));
    return last;
  }

  /** Appends `entries[from..]`, and truncates any conflicting entries. */
  append(entries: readonly Entry[], from = 0): void {
    const first = entries[from]?.index;
    if (first === undefined) return;
    if (first <= this.committed) {
      broken(this.#id, `entry ${first} conflicts with the log, which is committed up to ${this.committed}`);
    }
    this.unstable.truncateAndAppend(entries, from);
  }

  /** Returns the position in `entries` of the first entry that is missing from the log or has a different term there. */
  #firstDifference(entries: readonly Entry[]): number {
    let at = 0;
    while (at < entries.length && this.matches(entries[at]!.term, entries[at]!.index)) at++;
    return at;
  }

  /**
   * Finds where this log may still match another log that has the entry (term, index). Returns the highest index at or before
   * `index` whose term is at most `term`, and that entry's term (0 if unknown).
   */
  findConflictByTerm(index: number, term: number): { readonly index: number; readonly term: number } {
    // Terms never decrease along a log, so this is a binary search.
    let low = this.firstIndex - 1;
    if (index < low || index > this.lastIndex) return { index, term: 0 };
    if (this.term(low)! > term) return { index: Math.max(low - 1, 0), term: 0 };
    for (let high = index; low < high;) {
      const middle = Math.ceil((low + high) / 2);
      if (this.term(middle)! <= term) low = middle;
      else high = middle - 1;
    }
    return { index: low, term: this.term(low)! };
  }

  /** The commit index never decreases. */
  commitTo(index: number): void {
    if (index <= this.committed) return;
    const last = this.lastIndex;
    if (index > last) {
      broken(
        this.#id,
        `entry ${index} is committed but the log ends at ${last}: was the log lost or truncated?`,
      );
    }
    this.committed = index;
  }

  /** On the leader, commits up to `index` if it is above the commit index and its entry is from `term` (Raft paper, 5.4.2). */
  tryCommit(term: number, index: number): boolean {
    if (term === 0 || index <= this.committed || !this.matches(term, index)) return false;
    this.commitTo(index);
    return true;
  }

  hasNextCommitted(): boolean {
    if (this.#applyingPaused || this.unstable.snapshot !== undefined) return false;
    return this.applying < this.committed;
  }

  /**
   * Returns the next committed entries to apply, durable or not. The result respects the size limit for entries being applied, but
   * has at least one entry.
   */
  nextCommitted(): readonly Entry[] {
    if (!this.hasNextCommitted()) return [];
    const room = this.#maxApplyingBytes - this.#applyingBytes;
    return this.slice(this.applying + 1, this.committed + 1, room);
  }

  acceptApplying(index: number, sizeBytes: number): void {
    this.applying = index;
    this.#applyingBytes += sizeBytes;
    // Pause if committed entries remain, because that means the next entry would exceed the size limit.
    this.#applyingPaused = this.#applyingBytes >= this.#maxApplyingBytes || index < this.committed;
  }

  appliedTo(index: number, sizeBytes: number): void {
    if (index > this.committed || index < this.applied) {
      broken(this.#id, `applied index ${index} is outside the range ${this.applied}..${this.committed}`);
    }
    this.applied = index;
    if (this.applying < index) this.applying = index;
    this.#applyingBytes = Math.max(0, this.#applyingBytes - sizeBytes);
    this.#applyingPaused = this.#applyingBytes >= this.#maxApplyingBytes;
  }

  /** Returns the entries from `low` on, up to `maxBytes` but at least one if any exist. Throws CompactedError. */
  entriesFrom(low: number, maxBytes: number): readonly Entry[] {
    const end = this.lastIndex + 1;
    return low >= end ? [] : this.slice(low, end, maxBytes);
  }

  /** Returns the entries in [low, high), up to `maxBytes` but at least one unless the range is empty. Throws CompactedError. */
  slice(low: number, high: number, maxBytes: number): readonly Entry[] {
    if (low >= high) return [];
    if (low < this.firstIndex) throw new CompactedError(low);
    const offset = this.unstable.offset;
    if (low >= offset) {
      const only = high === low + 1 ? this.unstable.at(low) : undefined;
      return only === undefined ? limited(this.unstable.slice(low, high), maxBytes) : [only];
    }
    const cut = Math.min(high, offset);
    const stable = this.#storage.entries(low, cut, maxBytes);
    if (high <= offset || stable.length < cut - low) return stable;
    const room = maxBytes - entriesSizeBytes(stable);
    if (room <= 0) return stable;
    const rest = limited(this.unstable.slice(offset, high), room);
    if (rest.length === 1 && entrySizeBytes(rest[0]!) > room) return stable;
    return [...stable, ...rest];
  }

  /** Whether any entry in [low, high) is a membership change. Reads the whole range. */
  hasConfChange(low: number, high: number): boolean {
    for (let at = low; at < high;) {
      const page = this.slice(at, high, this.#maxApplyingBytes);
      if (page.length === 0) throw new UnavailableError(`entry ${at}`);
      if (page.some((entry) => entry.type !== 'normal')) return true;
      at += page.length;
    }
    return false;
  }

  /** The latest snapshot; undefined when none is available now. */
  snapshot(): Snapshot | undefined {
    if (this.unstable.snapshot !== undefined) return this.unstable.snapshot;
    try {
      return this.#storage.snapshot();
    } catch (error) {
      if (error instanceof UnavailableError) return undefined;
      throw error;
    }
  }

  restore(snapshot: Snapshot): void {
    this.committed = snapshot.metadata.index;
    this.unstable.restore(snapshot);
  }
}
