/**
 * Seals and writes a large file in a worker thread. On the event loop, sealing hundreds of megabytes would create the same amount of garbage even in
 * time slices, and garbage collection would block all other work.
 *
 * In: the content, in shared memory, and the sealing parameters. Out: the complete and durable new file, or an error that leaves the old file in place.
 * The data key stays in this process's memory.
 */
import { fdatasyncSync, writeSync } from 'node:fs';
import { isMainThread, parentPort, workerData } from 'node:worker_threads';
import { crc32 } from 'node:zlib';
import { replaceFile } from '../../../proto/runtime/durable-file.ts';
import { lowerThreadPriority, runInWorker } from '../../event-loop/worker-thread.ts';
import { beginSealing, type SealingParameters } from './sealer.ts';

const sealedBytes = 2 ** 20;
/** The number of bytes per flush. It is limited because the log's own flushes wait while the disk is busy. */
const flushedBytes = 2 ** 23;
const checksumBytes = 4;
const jobName = 'shoal-sealed-file';
/** A small heap is enough, because the content is in shared memory. */
const heapMegabytes = 32;

/** A file that consists of a magic number, a checksum of the rest, and `plain` as one sealed text. */
export interface SealedFile {
  readonly magic: Uint8Array;
  /** The content. Large pieces are in shared memory; small pieces are copied to the thread. */
  readonly plain: readonly Uint8Array[];
  readonly parameters: SealingParameters;
}

interface Job {
  readonly name: typeof jobName;
  readonly path: string;
  readonly file: SealedFile;
}

/** Replaces the file `path` with `file`. Rejects with the file system's errors. */
export async function writeSealedInWorker(path: string, file: SealedFile): Promise<void> {
  const job: Job = { name: jobName, path, file };
  await runInWorker(import.meta.url, job, heapMegabytes);
}

function writeAll(handle: number, { magic, plain, parameters }: SealedFile): void {
  let at = magic.length + checksumBytes;
  let checksum = 0;
  let unflushedBytes = 0;
  const add = (bytes: Uint8Array): void => {
    checksum = crc32(bytes, checksum);
    writeAt(handle, bytes, at);
    at += bytes.length;
    unflushedBytes += bytes.length;
    if (unflushedBytes < flushedBytes) return;
    fdatasyncSync(handle);
    unflushedBytes = 0;
  };
  const sealing = beginSealing(parameters);
  add(sealing.head);
  for (const text of plain) {
    for (let from = 0; from < text.length; from += sealedBytes) {
      add(sealing.update(text.subarray(from, from + sealedBytes)));
    }
  }
  add(sealing.final());
  const head = Buffer.alloc(magic.length + checksumBytes);
  head.set(magic);
  head.writeUInt32LE(checksum, magic.length);
  writeAt(handle, head, 0);
}

function writeAt(handle: number, bytes: Uint8Array, position: number): void {
  for (let written = 0; written < bytes.length;) {
    written += writeSync(handle, bytes, written, bytes.length - written, position + written);
  }
}

// An error ends the thread, and runInWorker rejects with it.
const input = workerData as Job | null;
if (!isMainThread && input?.name === jobName) {
  lowerThreadPriority();
  void replaceFile(input.path, ({ fd }) => writeAll(fd, input.file)).then(() =>
    parentPort?.postMessage('written'),
  );
}
