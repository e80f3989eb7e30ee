/**
 * Provides the memory for log entries. An entry arrives as part of a larger buffer, such as Node's pool or a socket read, and would keep that whole
 * buffer alive until the next snapshot. So entries are copied into contiguous blocks.
 *
 * Large entries, such as the deployment of a few thousand tasks, go into shared memory, as snapshots do (shared-memory.ts). V8's garbage collector marks
 * the whole heap for each additional 64 MB of buffers, but does not count shared memory. During marking, allocating a buffer takes 5 ms or more, and one
 * change needs several buffers. The next marking frees unused shared memory. Applying these entries changes enough objects to trigger that marking.
 */
const largeBlockBytes = 2 ** 22;
const smallBlockBytes = 2 ** 16;
const minLargeBytes = 2 ** 13;

export class EntryArena {
  readonly #copySmall = copier(() => Buffer.allocUnsafeSlow(smallBlockBytes));
  readonly #copyLarge = copier((bytes) =>
    Buffer.from(new SharedArrayBuffer(Math.max(largeBlockBytes, bytes))),
  );

  /** Returns the same entries with their data copied into the arena. A block is freed when none of its entries is in use. */
  copy<E extends { readonly data: Uint8Array }>(entries: readonly E[]): readonly E[] {
    return entries.map((entry) => {
      const copy = entry.data.length < minLargeBytes ? this.#copySmall : this.#copyLarge;
      return entry.data.length === 0 ? entry : { ...entry, data: copy(entry.data) };
    });
  }
}

function copier(newBlock: (minBytes: number) => Buffer): (data: Uint8Array) => Uint8Array {
  let block: Buffer | undefined;
  let filledBytes = 0;
  return (data) => {
    if (block === undefined || filledBytes + data.length > block.length) {
      block = newBlock(data.length);
      filledBytes = 0;
    }
    const copy = block.subarray(filledBytes, filledBytes + data.length);
    copy.set(data);
    filledBytes += data.length;
    return copy;
  };
}
