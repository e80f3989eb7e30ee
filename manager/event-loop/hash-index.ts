/**
 * An index from hashes to row numbers, designed for a million objects. Keys are not stored, so the caller checks whether a
 * matching row has the key. A Map of strings would take several times the memory, cause a cache miss with each comparison, and be
 * scanned repeatedly by the garbage collector.
 *
 * Don't use it for keys that users choose freely: many keys with the same hash would make each search slow. Pure.
 */

/** Up to this many entries, a single table can be resized quickly enough. */
const plainEntries = 2 ** 14;
const shardCount = 64;
const shardShift = 26;
const firstSlots = 16;

/** A 32-bit hash of the whole key (FNV-1a with a final mix). */
export function hashOf(key: string): number {
  let hash = 0x811c9dc5;
  for (let at = 0; at < key.length; at += 1) hash = Math.imul(hash ^ key.charCodeAt(at), 0x01000193);
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return hash ^ (hash >>> 16);
}

/** A hash table with linear probing: an entry is in the slot of its hash, or in the next free slot. */
class Shard {
  size = 0;
  #hashes = new Int32Array(firstSlots);
  /** The row number plus one; 0 for a free slot. Row numbers may exceed 32 bits. */
  #rows = new Float64Array(firstSlots);
  #mask = firstSlots - 1;

  add(hash: number, row: number): void {
    // Keeps the table at most half full, so that probing stays short.
    if (2 * this.size > this.#mask) this.#grow();
    let slot = hash & this.#mask;
    while (this.#rows[slot] !== 0) slot = (slot + 1) & this.#mask;
    this.#hashes[slot] = hash;
    this.#rows[slot] = row + 1;
    this.size += 1;
  }

  /** Returns the first row with this hash that `matches` accepts, or -1. */
  find(hash: number, matches: (row: number) => boolean): number {
    for (let slot = hash & this.#mask; this.#rows[slot] !== 0; slot = (slot + 1) & this.#mask) {
      if (this.#hashes[slot] !== hash) continue;
      const row = this.#rows[slot]! - 1;
      if (matches(row)) return row;
    }
    return -1;
  }

  delete(hash: number, row: number): boolean {
    let slot = hash & this.#mask;
    while (this.#hashes[slot] !== hash || this.#rows[slot] !== row + 1) {
      if (this.#rows[slot] === 0) return false;
      slot = (slot + 1) & this.#mask;
    }
    this.#close(slot);
    this.size -= 1;
    return true;
  }

  /** Closes the gap at a freed slot by moving up the later entries that probing would otherwise miss. */
  #close(slot: number): void {
    let gap = slot;
    for (let next = (gap + 1) & this.#mask; this.#rows[next] !== 0; next = (next + 1) & this.#mask) {
      const home = this.#hashes[next]! & this.#mask;
      if (((next - home) & this.#mask) < ((next - gap) & this.#mask)) continue;
      this.#hashes[gap] = this.#hashes[next]!;
      this.#rows[gap] = this.#rows[next]!;
      gap = next;
    }
    this.#rows[gap] = 0;
  }

  #grow(): void {
    const [hashes, rows] = [this.#hashes, this.#rows];
    this.#hashes = new Int32Array(2 * hashes.length);
    this.#rows = new Float64Array(2 * hashes.length);
    this.#mask = 2 * hashes.length - 1;
    this.size = 0;
    for (let slot = 0; slot < hashes.length; slot += 1) {
      if (rows[slot] !== 0) this.add(hashes[slot]!, rows[slot]! - 1);
    }
  }

  /** Calls `act` with each entry, in unspecified order. */
  forEach(act: (hash: number, row: number) => void): void {
    for (let slot = 0; slot <= this.#mask; slot += 1) {
      if (this.#rows[slot] !== 0) act(this.#hashes[slot]!, this.#rows[slot]! - 1);
    }
  }
}

/** An index for any number of entries, split into many small tables. A hash may have several row numbers. */
export class HashIndex {
  #plain: Shard | undefined = new Shard();
  #shards: readonly Shard[] = [];

  add(hash: number, row: number): void {
    const shard = this.#shardOf(hash);
    shard.add(hash, row);
    if (shard === this.#plain && shard.size > plainEntries) this.#split(shard);
  }

  /** Returns the first row with this hash that `matches` accepts, or -1. */
  find(hash: number, matches: (row: number) => boolean): number {
    return this.#shardOf(hash).find(hash, matches);
  }

  /** Returns whether the entry existed. If there are duplicates, only one is removed. */
  delete(hash: number, row: number): boolean {
    return this.#shardOf(hash).delete(hash, row);
  }

  #shardOf(hash: number): Shard {
    return this.#plain ?? this.#shards[hash >>> shardShift]!;
  }

  #split(plain: Shard): void {
    this.#shards = Array.from({ length: shardCount }, () => new Shard());
    this.#plain = undefined;
    plain.forEach((hash, row) => {
      this.#shardOf(hash).add(hash, row);
    });
  }
}
