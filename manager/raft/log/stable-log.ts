/**
 * The stable log in memory. Its snapshots list all current members, so that a new member finds itself in its first snapshot.
 *
 * When the members changed after the last snapshot, a new snapshot is created: at once if that is fast, and otherwise in the
 * background.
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

  /** Records that the entry at `index` changed the members. */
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

  /** Stores the state `now` as the last snapshot, unless the stored snapshot is at least as new. */
  snapshotOf(now: StateAtIndex): Snapshot {
    const last = super.snapshot();
    if (now.index <= last.metadata.index) return last;
    return this.createSnapshot(now.index, now.confState, now.data);
  }
}
