/**
 * Keeps the log short by replacing old entries with a snapshot after a certain number of entries or bytes.
 *
 * In: the applied index. Out, in this order: a snapshot file (written in the background), the snapshot's mark for the log, and the removal of old
 * segments and snapshots. A failed snapshot (for example on a full disk) is retried later, and the log keeps growing meanwhile.
 *
 * After a change of the data key, a snapshot replaces all files, because whoever had an old key could read the new unlock key in them.
 */
import pLimit from 'p-limit';
import { messageOf } from '../../../proto/runtime/errors.ts';
import { BufferAssembler } from '../../event-loop/time-slicing.ts';
import type { ConfState, Snapshot } from '../core/types.ts';
import { switchDataKey, withoutDataKeys } from '../log/key-file.ts';
import type { SnapshotMark } from '../log/log-record.ts';
import type { Sealer } from '../log/sealer.ts';
import type { StableLog } from '../log/stable-log.ts';
import type { Wal } from '../log/wal.ts';
import type { RaftSettings } from '../settings.ts';
import { removeOlderSnapshots, saveSnapshot } from './snapshot.ts';

/** The newest snapshot is kept, plus a fallback in case it is damaged. */
const leastKeptSnapshots = 2;
/** A failed snapshot is retried after this fraction of the usual number of entries. */
const retryShare = 0.1;
/** Up to this state size, snapshots are created as often as configured. For a larger state they are created less often. */
const smallStateBytes = 32 * 2 ** 20;
const longestSpacing = 10;
/**
 * Once the log exceeds both this size and the state's size, a snapshot is created regardless of the number of entries. The log is
 * kept in memory too, and entries can differ in size by a factor of a thousand.
 */
const leastLogBytes = 32 * 2 ** 20;

/** The wait before another attempt to replace the files of old keys. */
const replacementRetryMs = 10_000;

/** An attempt to replace all files that old data keys have sealed. */
interface Replacement {
  /** Any snapshot with at least this index is sealed with a later key. */
  readonly index: number;
  readonly oldKeys: readonly number[];
  readonly areOldSegmentsGone: () => boolean;
}

/** The state and the members at `index`. The pieces show that state even when they are read later. */
export interface StateInPieces {
  readonly index: number;
  readonly confState: ConfState;
  readonly pieces: Iterable<Uint8Array>;
  /** Reports that `data` holds all pieces and stays in memory; see StatePieces. */
  readonly keptIn: (data: Uint8Array) => void;
}

export interface CompactionOptions extends RaftSettings {
  readonly sealer: Sealer;
  readonly storage: StableLog;
  readonly wal: Wal;
  readonly marks: readonly SnapshotMark[];
  /** Called when a snapshot's file is durable and its mark may be written to the log. */
  readonly ready: () => void;
}

export class Compaction {
  readonly #options: CompactionOptions;
  #marks: readonly SnapshotMark[];
  /** The index at which counting for the next snapshot starts. That snapshot is due after `#spacing` times the configured number of entries. */
  #lastIndex: number;
  #spacing = 1;
  /** The size of the entries applied since the last snapshot was begun. */
  #logBytes = 0;
  #isSaving = false;
  /** Whether creating the snapshot that is being saved took longer than a time slice. If so, another attempt would be just as slow. */
  #isSlow = false;
  #saving: Promise<void> = Promise.resolve();
  readonly #cleaning = pLimit(1);
  #pendingMark: SnapshotMark | undefined;
  #replacement: Replacement | undefined;
  #nextReplacementMs = Number.NEGATIVE_INFINITY;

  constructor(options: CompactionOptions) {
    this.#options = options;
    this.#marks = options.marks;
    this.#lastIndex = options.marks.at(-1)?.index ?? 0;
  }

  #policy(): { snapshotEntries: number; keepEntries: number; keptSnapshots: number } {
    const { compactionPolicy, snapshotEntries, keepEntries } = this.#options;
    const policy = compactionPolicy?.() ?? {};
    return {
      snapshotEntries: policy.snapshotEntries ?? snapshotEntries,
      keepEntries: policy.keepEntries ?? keepEntries,
      keptSnapshots: Math.max(leastKeptSnapshots, 1 + (policy.keepSnapshots ?? 0)),
    };
  }

  get #nextIndex(): number {
    return this.#lastIndex + Math.ceil(this.#policy().snapshotEntries * this.#spacing);
  }

  /** The mark of a saved snapshot that is not in the log yet. */
  get pendingMark(): SnapshotMark | undefined {
    return this.#pendingMark;
  }

  /** Records that an entry with `bytes` bytes of data was applied. */
  applied(bytes: number): void {
    this.#logBytes += bytes;
  }

  /** Whether a snapshot should replace the files of old data keys now. It must cover all entries, or their segment would have to stay. */
  isReplacementDue(applied: number): boolean {
    const { dataKeys, storage, clock } = this.#options;
    if (dataKeys.keys.size === 1 || this.#isSaving || this.#pendingMark !== undefined) return false;
    return applied > 0 && applied === storage.lastIndex() && clock.monotonicMs() >= this.#nextReplacementMs;
  }

  /** Starts a snapshot when one is due. The entries up to `applied` are in the log in memory, and no write is in progress. */
  consider(applied: number, stateNow: () => StateInPieces): void {
    const isLarge = this.#logBytes >= Math.max(leastLogBytes, this.#options.storage.snapshotBytes);
    if (this.isReplacementDue(applied)) this.#beginReplacement(applied);
    else if (applied < this.#nextIndex && !isLarge) return;
    if (this.#isSaving || this.#pendingMark !== undefined) return;
    const now = stateNow();
    this.#start(now, this.#assemblerFor(now));
  }

  #beginReplacement(index: number): void {
    const { dataKeys, wal, clock } = this.#options;
    const oldKeys = [...dataKeys.keys.keys()].filter((number) => number !== dataKeys.current);
    this.#replacement = { index, oldKeys, areOldSegmentsGone: wal.endSegment() };
    this.#nextReplacementMs = clock.monotonicMs() + replacementRetryMs;
  }

  /**
   * Returns a snapshot of the current state if it can be created within a time slice. Otherwise creates the snapshot in the
   * background and returns undefined. The core asks again whenever a new member needs an entry.
   */
  snapshotSoon(stateNow: () => StateInPieces): Snapshot | undefined {
    if (this.#isSlow) return undefined;
    const now = stateNow();
    const assembler = this.#assemblerFor(now);
    const data = assembler.runOneSlice();
    if (data !== undefined) return this.#keep(now, data);
    if (!this.#isSaving && this.#pendingMark === undefined) this.#start(now, assembler);
    return undefined;
  }

  #assemblerFor({ pieces }: StateInPieces): BufferAssembler {
    const { clock, storage } = this.#options;
    return new BufferAssembler(clock, pieces, storage.snapshotBytes);
  }

  /** Stores the snapshot, unless a newer snapshot came from the leader meanwhile. Returns the newest snapshot. */
  #keep(now: StateInPieces, data: Uint8Array): Snapshot {
    const snapshot = this.#options.storage.snapshotOf({ ...now, data });
    if (snapshot.data === data) now.keptIn(data);
    return snapshot;
  }

  #start(now: StateInPieces, assembler: BufferAssembler): void {
    this.#lastIndex = now.index;
    this.#logBytes = 0;
    this.#spacing = 1;
    this.#isSaving = true;
    this.#saving = this.#save(now, assembler);
  }

  /** Removes the data that only older snapshots needed. Call this once `mark` is in the log. */
  marked(mark: SnapshotMark): void {
    if (this.#pendingMark !== undefined && this.#pendingMark.index <= mark.index)
      this.#pendingMark = undefined;
    const { snapshotEntries, keepEntries, keptSnapshots } = this.#policy();
    this.#marks = [...this.#marks.filter(({ index }) => index !== mark.index), mark].slice(-keptSnapshots);
    if (mark.index + snapshotEntries > this.#nextIndex) {
      this.#lastIndex = mark.index;
      this.#spacing = 1;
    }
    const { storage } = this.#options;
    const compactTo = mark.index - keepEntries;
    if (compactTo >= storage.firstIndex()) storage.compact(compactTo);
    const replacement = this.#replacement;
    const isReplacing = replacement !== undefined && mark.index >= replacement.index;
    if (isReplacing) {
      this.#marks = [mark];
      this.#replacement = undefined;
    }
    void this.#cleaning(() => this.#clean(isReplacing ? replacement : undefined));
  }

  /** Resolves when nothing is being written or removed. */
  async idle(): Promise<void> {
    await this.#saving;
    await this.#cleaning(() => {});
  }

  async #clean(replacement: Replacement | undefined): Promise<void> {
    const { wal, disk, dataKeys, log } = this.#options;
    // Keep all entries after the older snapshot, which is the fallback if the newer snapshot is damaged.
    const [oldest, newest] = this.#marks;
    if (oldest === undefined || (newest === undefined && !replacement)) return;
    try {
      await wal.removeUpTo(oldest.index);
      await removeOlderSnapshots(disk, oldest);
      if (!replacement?.areOldSegmentsGone()) return;
      switchDataKey(dataKeys, withoutDataKeys(dataKeys, replacement.oldKeys));
      this.#nextReplacementMs = Number.NEGATIVE_INFINITY;
    } catch (error) {
      log.warn({ problem: messageOf(error) }, 'cannot remove old parts of the Raft log; trying again later');
    }
  }

  async #save(now: StateInPieces, assembler: BufferAssembler): Promise<void> {
    const { disk, sealer, clock, log, ready } = this.#options;
    const { index } = now;
    try {
      let data = assembler.runOneSlice();
      this.#isSlow = data === undefined;
      data ??= await assembler.whole();
      const snapshot = this.#keep(now, data);
      const { term } = snapshot.metadata;
      // A newer snapshot came from the leader meanwhile and is saved already.
      if (snapshot.metadata.index !== index) return;
      this.#lastIndex = index;
      this.#spacing = spacingFor(data.length);
      await saveSnapshot(disk, sealer, snapshot, clock);
      // A newer snapshot may have come from the leader meanwhile. A replacement may repeat the last mark, which begins its new segment.
      const lastMarked = this.#marks.at(-1)?.index ?? 0;
      if (index > lastMarked || (index === lastMarked && this.#replacement))
        this.#pendingMark = { index, term };
      log.info({ index, bytes: snapshot.data.length }, 'snapshot of the cluster state written');
    } catch (error) {
      this.#lastIndex = index;
      this.#spacing = retryShare;
      log.warn({ index, problem: messageOf(error) }, 'cannot write a snapshot of the cluster state');
    } finally {
      this.#isSaving = false;
      this.#isSlow = false;
    }
    ready();
  }
}

/** Returns the factor that stretches the interval between snapshots, so that a large state is written less often. */
function spacingFor(sizeBytes: number): number {
  return Math.min(longestSpacing, Math.max(1, Math.ceil(sizeBytes / smallStateBytes)));
}
