/**
 * Allocates shared memory for large snapshots, which worker threads can read without a copy.
 *
 * V8 marks its whole heap for each additional 64 MB of ordinary buffers, which blocks the event loop once there are a million
 * objects. Shared memory is not counted, but for the same reason nothing makes V8 collect unused snapshots. So this module
 * triggers a marking when too much shared memory remains uncollected.
 */
const minSharedBytes = 2 ** 22;
/** Allowed memory use, as a multiple of the largest buffer. It covers the previous snapshot and the smaller buffer that it grew from. */
const maxLeftOverFactor = 2.5;
const alwaysAllowedBytes = 2 ** 28;
/** Allocating an ordinary buffer of this size makes V8 start marking its heap. */
const triggerBytes = 2 ** 27;

/**
 * The sizes of all buffers that have not been collected yet. Weak references would not do: reading them keeps the buffers alive
 * for one more collection.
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
