/**
 * Reads and decrypts a large sealed file in a worker thread. The event loop can use the first part meanwhile, so a starting
 * manager restores objects while the file is still being read. The file is read block by block, because a whole copy would double
 * the memory.
 *
 * The last block is reported only once the whole file is authenticated, so a caller that needs all bytes never uses a damaged
 * file.
 */
import { closeSync, fstatSync, openSync, readSync } from 'node:fs';
import { stat } from 'node:fs/promises';
import { isMainThread, parentPort, workerData } from 'node:worker_threads';
import { crc32 } from 'node:zlib';
import type { Clock } from '../../../proto/runtime/runtime.ts';
import { allocateShared, isShared } from '../../event-loop/shared-memory.ts';
import { runInSlices, stepsUntil } from '../../event-loop/time-slicing.ts';
import { runInWorker } from '../../event-loop/worker-thread.ts';
import { beginOpening, type OpeningParameters, sealOverheadBytes, sealTagBytes } from './sealer.ts';

/** The block size is chosen to fit into a processor's cache. One block's memory is reused for the whole file. */
const blockBytes = 2 ** 16;
const checksumBytes = 4;
const jobName = 'shoal-opened-file';
const heapMegabytes = 32;

/** A buffer that another thread may still be filling. */
export interface PartialBuffer {
  readonly bytes: Buffer;
  /** Returns how many leading bytes have arrived. Throws when the rest will never arrive. */
  readonly arrivedBytes: () => number;
  /**
   * Resolves when all bytes have arrived and are authenticated; rejects with an Error that says what is damaged.
   */
  readonly whole: Promise<void>;
}

/** Parameters for opening a file written by writeSealedInWorker. The file has a magic number, a checksum and one sealed text. */
export interface OpeningJob {
  readonly magic: Uint8Array;
  readonly parameters: OpeningParameters;
}

interface Job {
  readonly name: typeof jobName;
  readonly path: string;
  readonly opening: OpeningJob;
  readonly plain: Uint8Array;
  /** How many blocks of `plain` have arrived. */
  readonly progress: Int32Array;
}

/** Returns undefined when the file is so small that reading it in this thread is as quick. */
export async function readSealedInWorker(
  path: string,
  opening: OpeningJob,
): Promise<PartialBuffer | undefined> {
  const { size } = await stat(path);
  const plainBytes = size - opening.magic.length - checksumBytes - sealOverheadBytes;
  if (plainBytes < blockBytes) return undefined;
  const bytes = allocateShared(plainBytes);
  if (!isShared(bytes)) return undefined;
  const progress = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT));
  const job: Job = { name: jobName, path, opening, plain: bytes, progress };
  let failed: Error | undefined;
  const whole = runInWorker<void>(import.meta.url, job, heapMegabytes).catch((error: unknown) => {
    failed = error as Error;
    throw error;
  });
  const arrivedBytes = (): number => {
    if (failed !== undefined) throw failed;
    return Math.min(bytes.length, Atomics.load(progress, 0) * blockBytes);
  };
  return { bytes, arrivedBytes, whole };
}

/** Resolves when the head of `data` has arrived. The head is a 4-byte length followed by that many bytes. */
export function headArrival(clock: Clock, data: Buffer, arrivedBytes: () => number): Promise<void> {
  const hasArrived = (): boolean => arrivedBytes() >= 4 && arrivedBytes() >= 4 + data.readUInt32LE(0);
  return runInSlices(clock, stepsUntil(hasArrived));
}

function openFile({ path, opening, plain, progress }: Job): void {
  const handle = openSync(path, 'r');
  try {
    const { magic, parameters } = opening;
    const textAt = magic.length + checksumBytes;
    const headBytes = sealOverheadBytes - sealTagBytes;
    const head = readAt(handle, Buffer.alloc(textAt + headBytes), 0);
    if (!head.subarray(0, magic.length).equals(magic)) throw new Error('byte 0: not a snapshot file');
    const tag = readAt(handle, Buffer.alloc(sealTagBytes), fstatSync(handle).size - sealTagBytes);
    let checksum = crc32(head.subarray(textAt));
    const decipher = beginOpening(parameters, head.subarray(textAt), tag);
    const block = Buffer.alloc(blockBytes);
    for (let at = 0; at < plain.length; at += blockBytes) {
      const sealed = block.subarray(0, Math.min(blockBytes, plain.length - at));
      readAt(handle, sealed, textAt + headBytes + at);
      checksum = crc32(sealed, checksum);
      plain.set(decipher.update(sealed), at);
      if (at + blockBytes < plain.length) Atomics.add(progress, 0, 1);
    }
    if (crc32(tag, checksum) !== head.readUInt32LE(magic.length)) {
      throw new Error(`byte ${textAt}: the checksum does not match`);
    }
    decipher.final();
    Atomics.add(progress, 0, 1);
  } finally {
    closeSync(handle);
  }
}

function readAt(handle: number, into: Buffer, position: number): Buffer {
  for (let read = 0; read < into.length;) {
    const bytes = readSync(handle, into, read, into.length - read, position + read);
    if (bytes === 0) throw new Error(`byte ${position + read}: the file ends`);
    read += bytes;
  }
  return into;
}

// An error ends the thread, and runInWorker rejects with it.
const input = workerData as Job | null;
if (!isMainThread && input?.name === jobName) {
  openFile(input);
  parentPort?.postMessage(undefined);
}
