/**
 * A map for a million entries, built from many small maps. A single Map moves all its entries when it doubles, which blocks the
 * event loop for a quarter of a second at that size. Pure.
 */

/** Up to this many entries, a single Map can be resized quickly enough. */
const plainEntries = 2 ** 12;
const shardCount = 64;
/** Only the end of a key is hashed, because ids and numbered names differ there. */
const hashedCharacters = 8;

/** The order of the entries is unspecified. */
export class ShardedMap<V> {
  #plain: Map<string, V> | undefined = new Map();
  #shards: readonly Map<string, V>[] = [];

  get(key: string): V | undefined {
    return this.#mapOf(key).get(key);
  }

  /** Returns whether the key is new, which is faster than a separate lookup. */
  set(key: string, value: V): boolean {
    const map = this.#mapOf(key);
    const { size } = map;
    map.set(key, value);
    const isNew = map.size > size;
    if (map === this.#plain && map.size > plainEntries) this.#split(map);
    return isNew;
  }

  delete(key: string): boolean {
    return this.#mapOf(key).delete(key);
  }

  /** Returns the number of entries in each shard. */
  shardSizes(): number[] {
    return (this.#plain ? [this.#plain] : this.#shards).map(({ size }) => size);
  }

  #mapOf(key: string): Map<string, V> {
    return this.#plain ?? this.#shards[shardOf(key)]!;
  }

  #split(plain: Map<string, V>): void {
    this.#shards = Array.from({ length: shardCount }, () => new Map<string, V>());
    this.#plain = undefined;
    for (const [key, value] of plain) this.#mapOf(key).set(key, value);
  }
}

function shardOf(key: string): number {
  let hash = 0;
  for (let at = Math.max(0, key.length - hashedCharacters); at < key.length; at += 1) {
    hash = (Math.imul(hash, 31) + key.charCodeAt(at)) | 0;
  }
  return (hash ^ (hash >>> 6) ^ (hash >>> 12)) & (shardCount - 1);
}
