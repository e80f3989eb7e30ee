/**
 * The Disk on a real file system: one flat directory of files that only their owner can read.
 *
 * Bytes survive a power cut once the promise of their write has resolved. Appends use a handle opened with O_DSYNC, so write and
 * flush are one call. That call runs inline while the disk is fast (flush-policy.ts), and otherwise in the thread pool.
 *
 * O_DIRECT would save a fifth of a flush's CPU time, but is safe only if every flush uses it. Other flushes of the same file go
 * through the page cache, and an old cached page could overwrite acknowledged entries.
 */
import { constants, writeSync } from 'node:fs';
import { type FileHandle, mkdir, open, readdir, readFile, rm, stat } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { flushDirectory, replaceFile, temporarySuffix } from '../../../proto/runtime/durable-file.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { Clock } from '../../../proto/runtime/runtime.ts';
import type { AppendFile, Disk } from './disk.ts';
import { FlushPolicy } from './flush-policy.ts';
import { readSealedInWorker } from './sealed-file-reader.ts';
import { writeSealedInWorker } from './sealed-file-writer.ts';

const ownerOnly = 0o600;
const paddingBytes = 2 ** 20;
/** Larger writes are slow on any disk, so they always use the thread pool. */
const largestInlineBytes = 256 * 1024;
/**
 * Writing or removing a file of this size causes extra disk writes later: at the next journal commit (every 5 s on ext4), and when freed space is
 * discarded. In measurements, those writes delayed log flushes by 60 ms.
 */
const largeFileBytes = 2 ** 25;
const journalMs = 7_000;
const zeros = Buffer.alloc(paddingBytes);

/**
 * Opens the directory `folder`, which is created when it is missing, and removes temporary files that a crashed
 * process left behind. `clock` measures the disk's speed. Methods throw ShoalError 'disk-full' when there is no
 * space, and Node's own errors otherwise.
 */
export async function openDisk(folder: string, clock: Clock): Promise<Disk> {
  const state: DiskState = { clock, flushPolicy: new FlushPolicy(), filesInProgress: 0, settledAtMs: 0 };
  await withDiskFullError(folder, () => mkdir(folder, { recursive: true, mode: 0o700 }));
  for (const name of await readdir(folder)) {
    if (name.endsWith(temporarySuffix)) await rm(join(folder, name), { force: true });
  }
  const replaceWith = (name: string, bytes: number, write: (path: string) => Promise<void>) => {
    const path = join(folder, name);
    return withFlushesInPool(state, bytes, () => withDiskFullError(path, () => write(path)));
  };
  return {
    async list() {
      const found = await readdir(folder, { withFileTypes: true });
      return found
        .filter((entry) => entry.isFile() && !entry.name.endsWith(temporarySuffix))
        .map((entry) => entry.name)
        .sort();
    },
    read: (name) => readFile(join(folder, name)),
    create: (name) => openForAppending(join(folder, name), undefined, state),
    reopen: (name, keepBytes) => openForAppending(join(folder, name), keepBytes, state),
    replace: (name, data) => replaceWith(name, lengthOf(data), (path) => replaceFile(path, data)),
    replaceSealed: (name, file) =>
      replaceWith(name, lengthOf(file.plain), (path) => writeSealedInWorker(path, file)),
    readSealed: (name, job) => readSealedInWorker(join(folder, name), job),
    async remove(name) {
      const path = join(folder, name);
      const bytes = await stat(path).then(
        ({ size }) => size,
        () => 0,
      );
      await withFlushesInPool(state, bytes, () => rm(path, { force: true }));
    },
  };
}

/** State shared by all files of one disk. */
interface DiskState {
  readonly clock: Clock;
  readonly flushPolicy: FlushPolicy;
  /** How many files other than the log are being written or removed. */
  filesInProgress: number;
  /** The monotonic time after which the last large write or removal no longer slows down flushes. */
  settledAtMs: number;
}

/**
 * Runs `work`, which writes or removes a file of `bytes` bytes. This can delay log flushes by 50 ms or more, so flushes use the thread pool until it is
 * done.
 */
async function withFlushesInPool(state: DiskState, bytes: number, work: () => Promise<void>): Promise<void> {
  state.filesInProgress += 1;
  try {
    await work();
  } finally {
    state.filesInProgress -= 1;
    if (bytes >= largeFileBytes) state.settledAtMs = state.clock.monotonicMs() + journalMs;
  }
}

function lengthOf(data: Uint8Array | readonly Uint8Array[]): number {
  return data instanceof Uint8Array ? data.length : data.reduce((sum, { length }) => sum + length, 0);
}

/** Keeps the first `keepBytes` of an existing file. Without `keepBytes`, creates an empty file. */
function openForAppending(
  path: string,
  keepBytes: number | undefined,
  state: DiskState,
): Promise<AppendFile> {
  const creation = keepBytes === undefined ? constants.O_CREAT | constants.O_TRUNC : 0;
  return withDiskFullError(path, async () => {
    const handle = await open(path, creation | constants.O_WRONLY | constants.O_DSYNC, ownerOnly);
    try {
      if (keepBytes === undefined) await flushDirectory(dirname(path));
      else await handle.truncate(keepBytes).then(() => handle.sync());
    } catch (error) {
      await handle.close();
      throw error;
    }
    return new PaddedFile(handle, path, keepBytes ?? 0, state);
  });
}

/**
 * A file that is preallocated with zeros in the background. Writes into allocated space don't change the file size, and persisting a new size would
 * double the cost of a flush. The zeros are truncated on close, but remain after a crash.
 */
class PaddedFile implements AppendFile {
  readonly #handle: FileHandle;
  readonly #path: string;
  readonly #state: DiskState;
  #endBytes: number;
  #paddedBytes: number;
  #padding: Promise<void> | undefined;
  #canPad = true;

  constructor(handle: FileHandle, path: string, endBytes: number, state: DiskState) {
    this.#handle = handle;
    this.#path = path;
    this.#state = state;
    this.#endBytes = endBytes;
    this.#paddedBytes = endBytes;
  }

  append(data: Uint8Array): Promise<void> | undefined {
    // When the file grows, and while zeros are written, a flush also waits for the file system's journal.
    const isInline =
      this.#state.flushPolicy.isInline &&
      this.#state.filesInProgress === 0 &&
      this.#state.clock.monotonicMs() >= this.#state.settledAtMs &&
      this.#padding === undefined &&
      this.#endBytes + data.length <= this.#paddedBytes &&
      data.length <= largestInlineBytes;
    return isInline ? this.#appendInline(data) : this.#appendInPool(data);
  }

  #appendInline(data: Uint8Array): Promise<void> | undefined {
    const { clock, flushPolicy } = this.#state;
    const beganMs = clock.monotonicMs();
    try {
      for (let written = 0; written < data.length;) {
        const bytes = writeSync(this.#handle.fd, data, written, data.length - written, this.#endBytes);
        written += bytes;
        this.#endBytes += bytes;
      }
    } catch (error) {
      return Promise.reject(describeDiskFull(this.#path, error));
    }
    flushPolicy.flushedInline(clock.monotonicMs() - beganMs);
    this.#padAhead();
    return undefined;
  }

  async #appendInPool(data: Uint8Array): Promise<void> {
    // Wait for padding in progress, so that its zeros don't overwrite this data.
    if (this.#padding !== undefined && this.#endBytes + data.length > this.#paddedBytes) await this.#padding;
    const { clock, flushPolicy } = this.#state;
    const beganMs = clock.monotonicMs();
    await withDiskFullError(this.#path, async () => {
      let written = 0;
      while (written < data.length) {
        const { bytesWritten } = await this.#handle.write(
          data,
          written,
          data.length - written,
          this.#endBytes,
        );
        written += bytesWritten;
        this.#endBytes += bytesWritten;
      }
    });
    flushPolicy.flushedInPool(clock.monotonicMs() - beganMs);
    this.#padAhead();
  }

  #padAhead(): void {
    if (this.#padding !== undefined || !this.#canPad) return;
    if (this.#endBytes + paddingBytes / 2 <= this.#paddedBytes) return;
    this.#padding = this.#pad(Math.max(this.#paddedBytes, this.#endBytes));
  }

  async close(): Promise<void> {
    await this.#padding;
    // Truncating is not needed for correctness, because readers ignore the zeros.
    await this.#handle.truncate(this.#endBytes).catch(() => {});
    await this.#handle.close();
  }

  async #pad(from: number): Promise<void> {
    this.#paddedBytes = from;
    try {
      await this.#handle.write(zeros, 0, paddingBytes, from);
      this.#paddedBytes = from + paddingBytes;
    } catch {
      // If the disk has no space for padding, the file grows with each write instead.
      this.#canPad = false;
    } finally {
      this.#padding = undefined;
    }
  }
}

async function withDiskFullError<T>(path: string, action: () => Promise<T>): Promise<T> {
  try {
    return await action();
  } catch (error) {
    throw describeDiskFull(path, error);
  }
}

/** Converts an out-of-space error to a ShoalError 'disk-full' that says what is full. Returns other errors unchanged. */
function describeDiskFull(path: string, error: unknown): unknown {
  const code = (error as NodeJS.ErrnoException).code;
  if (code !== 'ENOSPC' && code !== 'EDQUOT') return error;
  const what = code === 'ENOSPC' ? 'no space is left on its file system' : 'the disk quota is used up';
  return new ShoalError(
    'disk-full',
    `cannot write ${path}: ${what}; free some space there (this manager then continues by itself)`,
    { cause: error, details: { path } },
  );
}
