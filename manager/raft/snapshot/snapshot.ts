/**
 * Snapshots, which replace the log up to an index: written to files, read from them, and split into chunks for
 * sending.
 *
 * A snapshot's file is complete or absent, sealed, and has a checksum. The state in it is not interpreted here.
 */
import { crc32 } from 'node:zlib';
import { pack, unpack } from 'msgpackr';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import type { Clock, Log } from '../../../proto/runtime/runtime.ts';
import { allocateShared, isShared } from '../../event-loop/shared-memory.ts';
import { runInSlices, stepsUntil } from '../../event-loop/time-slicing.ts';
import type { Snapshot, SnapshotMetadata } from '../core/types.ts';
import type { Disk } from '../log/disk.ts';
import type { SnapshotMark } from '../log/log-record.ts';
import { headArrival, type PartialBuffer } from '../log/sealed-file-reader.ts';
import { type Sealer, sealOverheadBytes } from '../log/sealer.ts';
import { damageRecoverySteps } from '../log/segment.ts';
import type { StateMachine } from '../raft-node.ts';

/** A snapshot file's first bytes; the digit is its format. */
export const snapshotMagic = Buffer.from('SHOALSN1', 'latin1');
const headBytes = snapshotMagic.length + 4;
/** The number of bytes that are encrypted or decrypted at a time, which takes less than a millisecond. */
const sealedBytes = 2 ** 20;
const namePattern = /^snapshot-(\d{16})-\d+$/;

/** The file name of the snapshot that `mark` names. */
export function snapshotName(mark: SnapshotMark): string {
  return `snapshot-${String(mark.index).padStart(16, '0')}-${mark.term}`;
}

/**
 * Writes the snapshot's file. A large snapshot is sealed in a worker thread, and a small snapshot in time slices of the event
 * loop. A restart uses the snapshot only once its mark is in the log.
 */
export async function saveSnapshot(
  disk: Disk,
  sealer: Sealer,
  snapshot: Snapshot,
  clock: Clock,
): Promise<void> {
  const name = snapshotName(snapshot.metadata);
  const metadata = pack(snapshot.metadata);
  const length = Buffer.allocUnsafe(4);
  length.writeUInt32LE(metadata.length, 0);
  const first = Buffer.concat([length, metadata]);
  if (disk.replaceSealed !== undefined && isShared(snapshot.data)) {
    await disk.replaceSealed(name, {
      magic: snapshotMagic,
      plain: [first, snapshot.data],
      parameters: sealer.sealingParameters(name),
    });
    return;
  }
  const sealed: Uint8Array[] = [];
  let checksum = 0;
  const seal = function* (): Generator<void, void> {
    const sealing = sealer.begin(name);
    const add = (bytes: Uint8Array): void => {
      checksum = crc32(bytes, checksum);
      sealed.push(bytes);
    };
    add(sealing.head);
    add(sealing.update(first));
    for (const { data } of splitIntoChunks(snapshot.data, sealedBytes)) {
      add(sealing.update(data));
      yield;
    }
    add(sealing.final());
  };
  await runInSlices(clock, seal());
  const head = Buffer.alloc(headBytes);
  head.set(snapshotMagic);
  head.writeUInt32LE(checksum, snapshotMagic.length);
  await disk.replace(name, [head, ...sealed]);
}

/** Restores a snapshot whose data may still be arriving; see StateMachine.restoreSteps. */
export type RestoreSnapshot = (snapshot: Snapshot, arrivedBytes: () => number) => Promise<void>;

/**
 * Restores and returns the newest intact snapshot among `marks` (newest last), or undefined when `marks` is empty. A damaged snapshot is skipped with a
 * warning. This is safe, because the log keeps all entries after the previous snapshot. `restore` may be called for a damaged snapshot, but never
 * receives all of its data. Throws 'corrupted' when no snapshot is intact, and rethrows errors of `restore` for an intact snapshot.
 */
export async function loadSnapshot(
  disk: Disk,
  sealer: Sealer,
  marks: readonly SnapshotMark[],
  log: Log,
  clock: Clock,
  restore: RestoreSnapshot = async () => {},
): Promise<Snapshot | undefined> {
  const failures: string[] = [];
  for (const mark of [...marks].reverse()) {
    const file = snapshotName(mark);
    const loaded = await loadOne(disk, sealer, file, clock, restore).catch((error: unknown) => ({ error }));
    if ('snapshot' in loaded) {
      await loaded.restored;
      return loaded.snapshot;
    }
    const problem = messageOf(loaded.error);
    failures.push(`${file}: ${problem}`);
    log.warn({ file, problem }, 'a snapshot is damaged; trying the previous snapshot');
  }
  if (failures.length === 0) return undefined;
  throw new ShoalError(
    'corrupted',
    `no snapshot of the Raft log is intact (${failures.join('; ')}). ${damageRecoverySteps}`,
  );
}

/** Throws when the file is damaged. The result's `restored` is the promise that `restore` returned. */
async function loadOne(
  disk: Disk,
  sealer: Sealer,
  file: string,
  clock: Clock,
  restore: RestoreSnapshot,
): Promise<{ readonly snapshot: Snapshot; readonly restored: Promise<void> }> {
  const job = { magic: snapshotMagic, parameters: sealer.openingParameters(file) };
  const { bytes, arrivedBytes, whole } =
    (await disk.readSealed?.(file, job)) ?? (await readSnapshot(sealer, file, await disk.read(file), clock));
  // The promise is awaited below. Until then, its rejection must not count as unhandled.
  whole.catch(() => {});
  await headArrival(clock, bytes, arrivedBytes);
  const end = 4 + bytes.readUInt32LE(0);
  const metadata = unpack(bytes.subarray(4, end)) as SnapshotMetadata;
  const snapshot = { metadata, data: bytes.subarray(end) };
  const restored = restore(snapshot, () => arrivedBytes() - end);
  restored.catch(() => {});
  await whole;
  return { snapshot, restored };
}

/** Removes snapshot files older than `oldest`. */
export async function removeOlderSnapshots(disk: Disk, oldest: SnapshotMark): Promise<void> {
  for (const name of await disk.list()) {
    const match = namePattern.exec(name);
    if (match !== null && Number(match[1]) < oldest.index) await disk.remove(name);
  }
}

async function readSnapshot(
  sealer: Sealer,
  name: string,
  file: Uint8Array,
  clock: Clock,
): Promise<PartialBuffer> {
  const bytes = Buffer.from(file.buffer, file.byteOffset, file.length);
  if (bytes.length < headBytes || !bytes.subarray(0, snapshotMagic.length).equals(snapshotMagic)) {
    throw new Error('byte 0: not a snapshot file');
  }
  const sealed = bytes.subarray(headBytes);
  const plain = allocateShared(Math.max(0, sealed.length - sealOverheadBytes));
  const open = function* (): Generator<void, void> {
    let checksum = 0;
    for (const { data } of splitIntoChunks(sealed, sealedBytes)) {
      checksum = crc32(data, checksum);
      yield;
    }
    if (checksum !== bytes.readUInt32LE(snapshotMagic.length)) {
      throw new Error(`byte ${headBytes}: the checksum does not match`);
    }
    let at = 0;
    for (const piece of sealer.openInPieces(sealed, name, sealedBytes)) {
      plain.set(piece, at);
      at += piece.length;
      yield;
    }
  };
  await runInSlices(clock, open());
  return { bytes: plain, arrivedBytes: () => plain.length, whole: Promise.resolve() };
}

/** Splits `data` into chunks of at most `chunkBytes`. Yields at least one chunk, which may be empty. */
export function* splitIntoChunks(
  data: Uint8Array,
  chunkBytes: number,
): Generator<{ readonly offset: number; readonly data: Uint8Array }> {
  let offset = 0;
  do {
    yield { offset, data: data.subarray(offset, offset + chunkBytes) };
    offset += chunkBytes;
  } while (offset < data.length);
}

/** Joins received chunks; throws on gaps, repetitions and more data than announced. */
export class ChunkAssembly {
  readonly #totalBytes: number;
  /**
   * Memory for the whole snapshot, allocated with the first chunk: joining hundreds of megabytes at the end would
   * block the event loop.
   */
  #bytes: Buffer | undefined;
  #receivedBytes = 0;

  constructor(totalBytes: number) {
    this.#totalBytes = totalBytes;
  }

  /** Throws 'invalid-argument' when the chunk does not directly follow the previous chunk. */
  add(offset: number, data: Uint8Array): void {
    if (offset !== this.#receivedBytes || offset + data.length > this.#totalBytes) {
      throw new ShoalError(
        'invalid-argument',
        `a chunk of a snapshot came out of order: offset ${offset} after ${this.#receivedBytes} of ${this.#totalBytes} bytes`,
      );
    }
    this.#bytes ??= allocateShared(this.#totalBytes);
    this.#bytes.set(data, offset);
    this.#receivedBytes += data.length;
  }

  /** The whole snapshot; undefined while chunks are missing. */
  whole(): Uint8Array | undefined {
    return this.#receivedBytes === this.#totalBytes ? (this.#bytes ?? Buffer.alloc(0)) : undefined;
  }
}

/**
 * Restores the state machine from a snapshot, in time slices if the state machine supports that. If `state` is still being read,
 * `arrivedBytes` returns how much of it has arrived.
 */
export async function restoreInSlices(
  clock: Clock,
  stateMachine: StateMachine,
  index: number,
  state: Uint8Array,
  isCancelled?: () => boolean,
  arrivedBytes?: () => number,
): Promise<void> {
  const steps = stateMachine.restoreSteps?.(index, state, arrivedBytes);
  if (steps !== undefined) return runInSlices(clock, steps, isCancelled);
  if (arrivedBytes !== undefined)
    await runInSlices(
      clock,
      stepsUntil(() => arrivedBytes() === state.length),
    );
  stateMachine.restore(index, state);
}
