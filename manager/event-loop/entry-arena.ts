/**
 * Memory for the entries of the log. An entry arrives as a part of a larger buffer, such as Node's pool or what a socket
 * read, and would keep all of that buffer until the next snapshot. So entries are copied next to each other.
 *
 * Large entries go into shared memory, which V8 does not count, as with snapshots (shared-memory.ts).
 * For each 64 MB more of the memory that it counts, V8 marks its whole heap. Until that is done, each new buffer
 * takes 5 ms and more, and one change needs several. The deployment of some thousand tasks is an entry of that
 * size. Unused memory is freed by V8's next marking, which the objects that these entries change cause anyway.
 */
const largeBlockBytes = 2 ** 22;
const smallBlockBytes = 2 ** 16;
const minLargeBytes = 2 ** 13;

export class EntryArena {
  readonly #copySmall = copier(() => Buffer.allocUnsafeSlow(smallBlockBytes));
  readonly #copyLarge = copier((bytes) =>
    Buffer.from(new SharedArrayBuffer(Math.max(largeBlockBytes, bytes))),
  );

  /** Returns the same entries, with their data copied here. A block is freed when none of its entries is in use. */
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
