/**
 * Runs long work in short slices, so that the event loop handles other events in between. Creating or restoring a large snapshot
 * takes seconds.
 *
 * In: an iterator with short steps. Out: the same work, done with pauses. With a simulated clock, which does not advance during
 * the work, everything runs in one slice.
 */
import { type Clock, delay } from '../../proto/runtime/runtime.ts';
import { allocateShared } from './shared-memory.ts';

/**
 * Slices are short to limit stalls. With a million objects, the longest stall is about 10 ms longer with 5 ms slices than with slices of 1 to 3 ms. The
 * difference is larger on a busy machine.
 */
const sliceMs = 1;
const copiedBytes = 2 ** 20;
const minBufferBytes = 2 ** 16;
const firstSliceBytes = 2 ** 22;
/** A full buffer of at least this size is not grown by copying. Writing continues in an additional buffer. */
const maxCopiedBufferBytes = 2 ** 26;
/** The share of extra memory allocated beyond the expected size. */
const spareShare = 1 / 16;

/** Runs steps for one slice; returns whether the work is done. */
function runSlice(clock: Clock, steps: Iterator<unknown>): boolean {
  const endMs = clock.monotonicMs() + sliceMs;
  do {
    if (steps.next().done === true) return true;
  } while (clock.monotonicMs() < endMs);
  return false;
}

/** Runs all steps, unless `isCancelled` returns true after a pause. There is no pause when one slice is enough. */
export async function runInSlices(
  clock: Clock,
  steps: Iterator<unknown>,
  isCancelled: () => boolean = () => false,
): Promise<void> {
  while (!runSlice(clock, steps)) {
    await pause(clock);
    if (isCancelled()) return;
  }
}

/** Waits only until the event loop has handled pending events. With even the shortest timer, pauses would take a quarter of the time. */
export function pause(clock: Clock): Promise<void> {
  if (clock.soon === undefined) return delay(clock, 0);
  return new Promise((resolve) => clock.soon?.(resolve));
}

/** Yields until `isDone` returns true. */
export function* stepsUntil(isDone: () => boolean): Generator<void, void> {
  while (!isDone()) yield;
}

/**
 * Concatenates pieces of bytes in time slices. Each piece is copied into the result buffer at once. Keeping all pieces until the
 * end would need hundreds of megabytes more, and make V8 mark its heap repeatedly.
 */
export class BufferAssembler {
  readonly #clock: Clock;
  readonly #steps: Iterator<unknown>;
  readonly #expectedBytes: number;
  #buffer = allocateShared(minBufferBytes);
  /** How much of the buffer is filled. */
  #filledBytes = 0;
  /** The buffers that were filled before the current buffer. */
  #full: Uint8Array[] = [];
  #whole: Uint8Array | undefined;

  /** `expectedBytes` is the approximate total size, if known. */
  constructor(clock: Clock, pieces: Iterable<Uint8Array>, expectedBytes = 0) {
    this.#clock = clock;
    this.#steps = this.#assemble(pieces);
    this.#expectedBytes = Math.ceil(expectedBytes * (1 + spareShare));
  }

  /** Runs one slice. Returns the joined bytes once they are complete. */
  runOneSlice(): Uint8Array | undefined {
    return runSlice(this.#clock, this.#steps) ? this.#whole : undefined;
  }

  async whole(): Promise<Uint8Array> {
    if (this.#whole === undefined) await runInSlices(this.#clock, this.#steps);
    return this.#whole!;
  }

  *#assemble(pieces: Iterable<Uint8Array>): Generator<void, void> {
    for (const piece of pieces) {
      const end = this.#filledBytes + piece.length;
      if (end > this.#buffer.length) {
        if (this.#buffer.length < maxCopiedBufferBytes) yield* this.#moveTo(this.#nextBufferBytes(end));
        else this.#startNextBuffer(piece.length);
      }
      for (let at = 0; at < piece.length; at += copiedBytes) {
        this.#buffer.set(piece.subarray(at, at + copiedBytes), this.#filledBytes + at);
        yield;
      }
      this.#filledBytes += piece.length;
    }
    // The result is long-lived, so an oversized buffer is replaced by a smaller copy.
    const isMuchMore = this.#filledBytes < this.#buffer.length * (1 - 2 * spareShare);
    if (this.#full.length > 0) yield* this.#join();
    else if (isMuchMore) yield* this.#moveTo(this.#filledBytes);
    this.#whole = this.#buffer.subarray(0, this.#filledBytes);
  }

  /**
   * Returns the size of the next buffer. The full expected size is allocated only after the first slice, so that a job that is cancelled early uses
   * little memory.
   */
  #nextBufferBytes(bytes: number): number {
    const expectedBytes = bytes > firstSliceBytes ? this.#expectedBytes : 0;
    return Math.max(bytes, 2 * this.#buffer.length, expectedBytes);
  }

  /** Continues in an additional buffer. Growing one buffer by doubling would create as much garbage as the size of the result. */
  #startNextBuffer(minBytes: number): void {
    this.#full.push(this.#buffer.subarray(0, this.#filledBytes));
    this.#buffer = allocateShared(Math.max(maxCopiedBufferBytes, minBytes), lengthOf(this.#full));
    this.#filledBytes = 0;
  }

  *#join(): Generator<void, void> {
    const parts = [...this.#full, this.#buffer.subarray(0, this.#filledBytes)];
    this.#full = [];
    const whole = allocateShared(lengthOf(parts), lengthOf(parts));
    let filledBytes = 0;
    for (const part of parts) {
      yield* copySteps(part, whole, filledBytes);
      filledBytes += part.length;
    }
    this.#buffer = whole;
    this.#filledBytes = filledBytes;
  }

  /** Copies the content to a new buffer of `bufferBytes` bytes, and continues there. */
  *#moveTo(bufferBytes: number): Generator<void, void> {
    const buffer = allocateShared(bufferBytes);
    yield* copySteps(this.#buffer.subarray(0, this.#filledBytes), buffer, 0);
    this.#buffer = buffer;
  }
}

function lengthOf(parts: readonly Uint8Array[]): number {
  return parts.reduce((sum, { length }) => sum + length, 0);
}

function* copySteps(from: Uint8Array, to: Uint8Array, toByte: number): Generator<void, void> {
  for (let at = 0; at < from.length; at += copiedBytes) {
    to.set(from.subarray(at, at + copiedBytes), toByte + at);
    yield;
  }
}
