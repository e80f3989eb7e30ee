/** A table and its indexes for up to a million objects. Growing, listing and copying them never blocks the event loop. Pure. */
import { HashIndex, hashOf } from '../event-loop/hash-index.ts';
import { ShardedMap } from '../event-loop/sharded-map.ts';

/**
 * The number of objects in a page. Pages are small, because a page is copied when it changes during a read, and stays in memory as long as any of its
 * objects exists.
 */
export const pageObjects = 64;

/** Objects in order, with their ids. */
export interface Batch<T> {
  readonly ids: readonly string[];
  readonly objects: readonly T[];
}

/** Objects in encoded form, and the function that decodes them. */
export interface EncodedBatch<T> {
  readonly encoded: Uint8Array;
  readonly read: (encoded: Uint8Array) => Batch<T>;
}

/** Objects with successive row numbers. */
class Page<T> {
  readonly number: number;
  size = 0;
  /** The copy-on-write reader for the page's current contents. */
  reader: PageReader<T> | undefined;
  /** The encoded form of the present objects, if it is known. */
  encoded: Uint8Array | undefined;
  #slots: (T | undefined)[] = [];
  #ids: string[] = [];
  /** The function that decodes the page's objects. This field is cleared when any object is first accessed. */
  #read: EncodedBatch<T>['read'] | undefined;

  constructor(number: number) {
    this.number = number;
  }

  /** Sets the page's initial objects. Encoded objects are decoded at the first access. */
  fill({ ids, objects }: Batch<T>, encodedBatch: EncodedBatch<T> | undefined): void {
    this.size = ids.length;
    this.encoded = encodedBatch?.encoded;
    this.#read = encodedBatch?.read;
    if (encodedBatch !== undefined) return;
    this.#slots = [...objects];
    this.#ids = [...ids];
  }

  /** The objects by position, with undefined in place of removed objects. */
  get slots(): (T | undefined)[] {
    if (this.#read !== undefined) this.read();
    return this.#slots;
  }

  get ids(): string[] {
    if (this.#read !== undefined) this.read();
    return this.#ids;
  }

  /** Decodes the objects if that was not done yet. */
  read(): void {
    const found = this.#read?.(this.encoded!);
    if (found === undefined) return;
    this.#read = undefined;
    this.#slots = [...found.objects];
    this.#ids = [...found.ids];
  }

  listed(): readonly T[] {
    return this.slots.filter((object) => object !== undefined);
  }

  /** Call this before each change, so that readers of the current state get a copy. */
  beforeChange(): void {
    this.reader?.keep();
    this.reader = undefined;
    this.encoded = undefined;
  }
}

/** An ordered list of objects that is unaffected by later changes. */
export interface PageSnapshot<T> {
  readonly size: number;
  /** The encoded form of the objects, if it is known. */
  readonly encoded: Uint8Array | undefined;
  values(): readonly T[];
  /** Stores the objects' encoded form, which is kept until any of the objects changes. */
  keepEncoded(encoded: Uint8Array): void;
}

/** A copy-on-write view of a page. It shares the page's objects until the page changes. */
class PageReader<T> implements PageSnapshot<T> {
  readonly size: number;
  #page: Page<T> | undefined;
  #kept: readonly T[] = [];

  constructor(page: Page<T>) {
    this.size = page.size;
    this.#page = page;
  }

  get encoded(): Uint8Array | undefined {
    return this.#page?.encoded;
  }

  keepEncoded(encoded: Uint8Array): void {
    if (this.#page !== undefined) this.#page.encoded = encoded;
  }

  keep(): void {
    this.#kept = this.values();
    this.#page = undefined;
  }

  /** Returns a list instead of an iterator, because the page may change while it is read. */
  values(): readonly T[] {
    return this.#page?.listed() ?? this.#kept;
  }
}

/**
 * Stores objects by id, in insertion order. Each object has a row number, which it keeps when it is replaced. Later objects have higher numbers. Indexes
 * hold row numbers instead of references, because references from old to new objects slow down each of V8's garbage collections.
 */
export class ObjectTable<T> {
  /** Row numbers by id. Managers choose the ids, so users can't provoke hash collisions. */
  readonly #rows = new HashIndex();
  /** Pages in order, from number #firstPage on; empty pages are removed. */
  #pages: (Page<T> | undefined)[] = [];
  #firstPage = 0;
  #size = 0;

  get size(): number {
    return this.#size;
  }

  get(id: string): T | undefined {
    const row = this.#rowOf(hashOf(id), id);
    return row < 0 ? undefined : this.at(row);
  }

  row(id: string): number | undefined {
    const row = this.#rowOf(hashOf(id), id);
    return row < 0 ? undefined : row;
  }

  at(row: number): T | undefined {
    return this.#pageOf(row)?.slots[row % pageObjects];
  }

  /** Adds or replaces an object; returns its row number. */
  set(id: string, object: T): number {
    const hash = hashOf(id);
    const known = this.#rowOf(hash, id);
    if (known < 0) return this.#append(hash, id, object);
    const page = this.#pageOf(known)!;
    page.beforeChange();
    page.slots[known % pageObjects] = object;
    return known;
  }

  /**
   * Adds a batch of new objects in consecutive rows, and returns the first row number. Throws when an id already exists. `encodedBatch` is the encoded
   * form of exactly these objects. If it is given, the objects are decoded only at the first access. This saves garbage collection work when a starting
   * manager loads a million objects.
   */
  addBatch(batch: Batch<T>, encodedBatch?: EncodedBatch<T>): number {
    const first = this.#nextPage * pageObjects;
    const isOnePage = batch.ids.length <= pageObjects;
    for (let from = 0; from < batch.ids.length; from += pageObjects) {
      const page = new Page<T>(this.#nextPage);
      this.#pages.push(page);
      page.fill(isOnePage ? batch : pageOf(batch, from), isOnePage ? encodedBatch : undefined);
      this.#size += page.size;
    }
    for (const [at, id] of batch.ids.entries()) {
      const hash = hashOf(id);
      if (this.#rowOf(hash, id) >= 0) throw new Error(`${id} is there twice`);
      this.#rows.add(hash, first + at);
    }
    return first;
  }

  /** Decodes all objects that are still encoded, a few in each step. */
  *readSteps(): Generator<void, void> {
    for (const page of this.#pages) {
      page?.read();
      yield;
    }
  }

  delete(id: string): void {
    const hash = hashOf(id);
    const row = this.#rowOf(hash, id);
    if (row < 0) return;
    const page = this.#pageOf(row)!;
    page.beforeChange();
    page.slots[row % pageObjects] = undefined;
    page.ids[row % pageObjects] = '';
    page.size -= 1;
    this.#rows.delete(hash, row);
    this.#size -= 1;
    if (page.size === 0) this.#drop(page);
  }

  /** The objects in order. The iterator becomes invalid with the next change. */
  *values(): Generator<T, void> {
    for (const page of this.#pages) {
      if (page === undefined) continue;
      for (const object of page.slots) if (object !== undefined) yield object;
    }
  }

  list(): T[] {
    const all: T[] = [];
    for (const page of this.#pages) {
      if (page === undefined) continue;
      for (const object of page.slots) if (object !== undefined) all.push(object);
    }
    return all;
  }

  /** Returns the current objects in order, unaffected by later changes. This is fast for a table of any size. */
  snapshot(): readonly PageSnapshot<T>[] {
    const runs: PageSnapshot<T>[] = [];
    for (const page of this.#pages) {
      if (page === undefined) continue;
      page.reader ??= new PageReader(page);
      runs.push(page.reader);
    }
    return runs;
  }

  #pageOf(row: number): Page<T> | undefined {
    return this.#pages[Math.floor(row / pageObjects) - this.#firstPage];
  }

  #rowOf(hash: number, id: string): number {
    return this.#rows.find(hash, (row) => this.#pageOf(row)!.ids[row % pageObjects] === id);
  }

  #append(hash: number, id: string, object: T): number {
    const page = this.#openPage();
    page.beforeChange();
    const row = page.number * pageObjects + page.slots.length;
    page.slots.push(object);
    page.ids.push(id);
    this.#rows.add(hash, row);
    page.size += 1;
    this.#size += 1;
    return row;
  }

  /** The page for the next new object. */
  #openPage(): Page<T> {
    const last = this.#pages[this.#pages.length - 1];
    if (last !== undefined && last.slots.length < pageObjects) return last;
    const next = new Page<T>(this.#nextPage);
    this.#pages.push(next);
    return next;
  }

  get #nextPage(): number {
    return this.#firstPage + this.#pages.length;
  }

  /** Removes an empty page, whose number is not used again. */
  #drop({ number }: Page<T>): void {
    this.#pages[number - this.#firstPage] = undefined;
    const first = this.#pages.findIndex((page) => page !== undefined);
    const gone = first < 0 ? this.#pages.length : first;
    // Truncates only occasionally, because truncating copies the whole remaining list.
    if (gone <= this.#pages.length / 2) return;
    this.#pages = this.#pages.slice(gone);
    this.#firstPage += gone;
  }
}

/** Returns the part of a batch that fills one page, starting at `from`. */
function pageOf<T>({ ids, objects }: Batch<T>, from: number): Batch<T> {
  return { ids: ids.slice(from, from + pageObjects), objects: objects.slice(from, from + pageObjects) };
}

/** The position of `row` in the sorted list `rows`, or the position to insert it at. */
function positionOf(rows: readonly number[], row: number): number {
  let [low, high] = [0, rows.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (rows[middle]! < row) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** Up to this length, inserting into the middle of a list is fast. */
const maxListLength = 512;

/** A sorted set of row numbers. */
export class Selection {
  /** Non-empty sorted lists. Each list has higher numbers than the previous list. */
  readonly #lists: number[][] = [];
  /** The last list and the highest row number are cached, because most new rows are appended. */
  #tail: number[] = [];
  #lastRow = -1;

  get isEmpty(): boolean {
    return this.#lists.length === 0;
  }

  add(row: number): void {
    if (row > this.#lastRow) {
      this.#append(row);
      return;
    }
    const at = this.#listOf(row);
    const list = this.#lists[at]!;
    const position = positionOf(list, row);
    if (list[position] === row) return;
    list.splice(position, 0, row);
    if (list.length > 2 * maxListLength) this.#lists.splice(at + 1, 0, list.splice(maxListLength));
    this.#noteTail();
  }

  delete(row: number): void {
    const at = this.#listOf(row);
    const list = this.#lists[at];
    if (list === undefined) return;
    const position = positionOf(list, row);
    if (list[position] !== row) return;
    list.splice(position, 1);
    if (list.length === 0) this.#lists.splice(at, 1);
    this.#noteTail();
  }

  objectsOf<T>(objects: ObjectTable<T>): T[] {
    const found: T[] = [];
    for (const list of this.#lists) for (const row of list) found.push(objects.at(row)!);
    return found;
  }

  #append(row: number): void {
    if (this.#lists.length === 0 || this.#tail.length >= maxListLength) {
      this.#tail = [];
      this.#lists.push(this.#tail);
    }
    this.#tail.push(row);
    this.#lastRow = row;
  }

  #noteTail(): void {
    this.#tail = this.#lists[this.#lists.length - 1] ?? [];
    this.#lastRow = this.#tail[this.#tail.length - 1] ?? -1;
  }

  /** The index of the list that has the row number, or would have it. */
  #listOf(row: number): number {
    let [low, high] = [0, this.#lists.length];
    while (high - low > 1) {
      const middle = (low + high) >> 1;
      if (this.#lists[middle]![0]! <= row) low = middle;
      else high = middle;
    }
    return low;
  }
}

/** An index from keys to objects. An object whose keys stay the same needs no update. */
export interface ObjectIndex<T> {
  /** The objects with the key, in order of their row numbers. */
  find(key: string): T[];
  add(key: string, row: number): void;
  delete(key: string, row: number): void;
}

/**
 * An index for keys that are mostly unique and not chosen by users. It stores only hashes, and recomputes an object's keys with
 * `keysOf` for comparison.
 */
export class HashedIndex<T> implements ObjectIndex<T> {
  readonly #objects: ObjectTable<T>;
  readonly #keysOf: (object: T) => readonly string[];
  readonly #rows = new HashIndex();

  constructor(objects: ObjectTable<T>, keysOf: (object: T) => readonly string[]) {
    this.#objects = objects;
    this.#keysOf = keysOf;
  }

  find(key: string): T[] {
    const rows: number[] = [];
    this.#rows.find(hashOf(key), (row) => {
      if (this.#keysOf(this.#objects.at(row)!).includes(key)) rows.push(row);
      return false;
    });
    return rows.sort((one, other) => one - other).map((row) => this.#objects.at(row)!);
  }

  add(key: string, row: number): void {
    const hash = hashOf(key);
    if (this.#rows.find(hash, (known) => known === row) < 0) this.#rows.add(hash, row);
  }

  delete(key: string, row: number): void {
    this.#rows.delete(hashOf(key), row);
  }
}

/** An index for any keys, which many objects may share. */
export class ListedIndex<T> implements ObjectIndex<T> {
  readonly #objects: ObjectTable<T>;
  /** The rows of each key. Many keys have only one object, and store a plain row number instead of a Selection. */
  readonly #rows = new ShardedMap<number | Selection>();
  /** The most recently added key is cached, because successive objects often share a key. */
  #lastKey: string | undefined;
  #lastSelection: Selection | undefined;

  constructor(objects: ObjectTable<T>) {
    this.#objects = objects;
  }

  find(key: string): T[] {
    const found = this.#rows.get(key);
    if (found === undefined) return [];
    return typeof found === 'number' ? [this.#objects.at(found)!] : found.objectsOf(this.#objects);
  }

  add(key: string, row: number): void {
    if (key === this.#lastKey && this.#lastSelection !== undefined) {
      this.#lastSelection.add(row);
      return;
    }
    const found = this.#rows.get(key);
    if (found === undefined || found === row) {
      this.#rows.set(key, row);
      return;
    }
    let selection = found;
    if (typeof selection === 'number') {
      const first = selection;
      selection = new Selection();
      selection.add(first);
      this.#rows.set(key, selection);
    }
    selection.add(row);
    this.#lastKey = key;
    this.#lastSelection = selection;
  }

  delete(key: string, row: number): void {
    const found = this.#rows.get(key);
    if (found instanceof Selection) found.delete(row);
    if (found !== row && !(found instanceof Selection && found.isEmpty)) return;
    this.#rows.delete(key);
    if (key === this.#lastKey) this.#lastKey = undefined;
  }
}
