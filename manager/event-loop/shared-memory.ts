/**
 * Allocates shared memory for large snapshots, which worker threads can read without a copy.
 *
 * V8's garbage collector marks the whole heap for each additional 64 MB of ordinary buffers. With a million objects, that blocks the event loop. Shared
 * memory does not count towards this limit, so unused snapshots never trigger a collection either. This module therefore triggers a collection when too
 * much shared memory is uncollected.
 */
const minSharedBytes = 2 ** 22;
/**
 * The limit for uncollected memory, as a multiple of the largest buffer. It allows for the previous snapshot and that snapshot's earlier, smaller
 * buffer.
 */
const maxLeftOverFactor = 2.5;
const alwaysAllowedBytes = 2 ** 28;
/** Allocating an ordinary buffer of this size makes V8 start marking its heap. */
const triggerBytes = 2 ** 27;

/**
 * The sizes of all buffers that have not been collected yet. Weak references are unsuitable, because reading them keeps the buffers alive for one more
 * collection.
 */
const sharedBytes: number[] = [];
const collected = new FinalizationRegistry<number>((bytes) => {
  sharedBytes.splice(sharedBytes.indexOf(bytes), 1);
});

/** Allocates `bytes` uninitialized bytes. `inUseBytes` is the shared memory that the caller already holds and still needs. */
export function allocateShared(bytes: number, inUseBytes = 0): Buffer {
  if (bytes < minSharedBytes) return Buffer.allocUnsafe(bytes);
  // This buffer only triggers V8's heap marking. It is never used, so it takes no memory.
  if (isTooMuchLeftOver(bytes, inUseBytes)) void new ArrayBuffer(triggerBytes);
  const memory = new SharedArrayBuffer(bytes);
  sharedBytes.push(bytes);
  collected.register(memory, bytes);
  return Buffer.from(memory);
}

/** Whether other threads can read `data` without a copy. */
export function isShared(data: Uint8Array): boolean {
  return data.buffer instanceof SharedArrayBuffer;
}

function isTooMuchLeftOver(requestedBytes: number, inUseBytes: number): boolean {
  const allBytes = sharedBytes.reduce((sum, bytes) => sum + bytes, 0) - inUseBytes;
  const largestBytes = Math.max(requestedBytes, ...sharedBytes);
  return allBytes > Math.max(alwaysAllowedBytes, maxLeftOverFactor * largestBytes);
}
