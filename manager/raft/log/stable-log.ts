/**
 * The stable log in memory. Its snapshots contain all present members: a member ignores a snapshot whose members
 * don't include it, so one from before it joined would never initialize it.
 *
 * When the members changed after the last snapshot, a new one is created: at once if that is quick, in the
 * background otherwise.
 */
import { EntryArena } from '../../event-loop/entry-arena.ts';
import { UnavailableError } from '../core/log.ts';
import { MemoryStorage } from '../core/memory-storage.ts';
import type { ConfState, Entry, Snapshot } from '../core/types.ts';

/** A snapshot's data at `index`, with the members at that index. */
export interface StateAtIndex {
  readonly index: number;
  readonly confState: ConfState;
  readonly data: Uint8Array;
}

export class StableLog extends MemoryStorage {
  readonly #arena = new EntryArena();
  #membersIndex = 0;
  #createNew: () => Snapshot | undefined = () => undefined;

  /** Sets the function that creates new snapshots; it returns undefined when none is available now. */
  setSource(createNew: () => Snapshot | undefined): void {
    this.#createNew = createNew;
  }

  /** The entry at `index` changed the members. */
  membersChanged(index: number): void {
    this.#membersIndex = index;
  }

  override append(entries: readonly Entry[]): void {
    super.append(this.#arena.copy(entries));
  }

  /** The size of the last snapshot. */
  get snapshotBytes(): number {
    return super.snapshot().data.length;
  }

  /** Throws UnavailableError when no snapshot with the present members is available now. */
  override snapshot(): Snapshot {
    const last = super.snapshot();
    if (this.#membersIndex <= last.metadata.index) return last;
    const now = this.#createNew();
    if (now === undefined) throw new UnavailableError('a snapshot with the present members');
    return now;
  }

  /** Stores `now` as the last snapshot, unless the stored one is as new. */
  snapshotOf(now: StateAtIndex): Snapshot {
    const last = super.snapshot();
    if (now.index <= last.metadata.index) return last;
    return this.createSnapshot(now.index, now.confState, now.data);
  }
}
