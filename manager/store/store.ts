/**
 * The replicated objects of the cluster, in memory.
 *
 * In: committed log entries, in order (apply), or a snapshot of all of them (restore). Out: reads by id, by index
 * and of whole tables; watches of commits. Deterministic: equal entries produce equal stores on every manager. It
 * reads no clock and does no I/O.
 */

import type { AuditRecord } from '../../proto/objects/access.ts';
import { messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { presentForm } from '../migrations/old-objects.ts';
import { type ApplyResult, decodeEntry, type Entry } from '../model/change.ts';
import { featureVersionOf } from '../model/feature-version.ts';
import type { ClusterEvent, Commit, StoreEvent } from '../model/store-event.ts';
import {
  type AnyObject,
  type IdOf,
  type Kind,
  kinds,
  type ObjectOf,
  type TableIndex,
  tables,
} from '../model/tables.ts';
import type { ClaimsView, View } from '../model/view.ts';
import { AuditLog } from './audit-log.ts';
import { clusterEvents, EventLog } from './event-log.ts';
import { Claims } from './exclusive-claims.ts';
import {
  type Batch,
  type EncodedBatch,
  HashedIndex,
  ListedIndex,
  type ObjectIndex,
  ObjectTable,
} from './object-table.ts';
import { readObjects, SnapshotChunks, type SnapshotPart, snapshotParts } from './snapshot-format.ts';
import { Transaction } from './transaction.ts';
import { type WatchQueue, watchCommits } from './watch-queue.ts';

/** The string cache is cleared at this size, because a large Map moves all its entries when it grows. */
const maxStrings = 2 ** 13;

interface TableData<T> {
  readonly objects: ObjectTable<T>;
  readonly indexes: Readonly<Record<string, ObjectIndex<T>>>;
}

type Tables = Readonly<Record<Kind, TableData<AnyObject>>>;

export class Store implements View {
  #data = emptyTables();
  #lastIndex = 0;
  #eventLog = new EventLog();
  #auditLog = new AuditLog();
  #claims = new Claims();
  readonly #listeners = new Set<(commit: Commit) => void>();
  /**
   * The tables being restored. This field exists so that an object refers to them, and not only the running generator. V8 marks data incrementally if an
   * object refers to it, but in a single pause if only a running function refers to it. With a million objects, that pause takes a quarter of a second.
   */
  #restoring: RestoredTables | undefined;

  get index(): number {
    return this.#lastIndex;
  }

  get<K extends Kind>(kind: K, id: IdOf<K> | undefined): ObjectOf[K] | undefined {
    return id === undefined ? undefined : this.#table(kind).objects.get(id);
  }

  list<K extends Kind>(kind: K): ObjectOf[K][] {
    return this.#table(kind).objects.list();
  }

  count(kind: Kind): number {
    return this.#table(kind).objects.size;
  }

  find<K extends Kind>(kind: K, index: string, key: string): ObjectOf[K][] {
    const entries = this.#table(kind).indexes[index];
    if (!entries) throw new ShoalError('internal', `the store has no index "${index}" on ${kind}`);
    return entries.find(key);
  }

  cluster(): ObjectOf['cluster'] | undefined {
    return this.#table('cluster').objects.values().next().value as ObjectOf['cluster'] | undefined;
  }

  get claims(): ClaimsView {
    return this.#claims;
  }

  /**
   * Applies the bytes of one committed entry (encodeEntry). A refused entry changes nothing. Malformed bytes are refused too,
   * because they are already in the log and throwing would permanently stop every manager at that entry.
   */
  apply(index: number, data: Uint8Array): ApplyResult {
    let entry: Entry;
    try {
      entry = decodeEntry(data);
    } catch (error) {
      this.#lastIndex = index;
      return malformed(error);
    }
    return this.applyEntry(index, entry);
  }

  applyEntry(index: number, entry: Entry): ApplyResult {
    this.#lastIndex = index;
    let transaction: Transaction;
    let changes: readonly (readonly IndexChange[])[];
    try {
      transaction = new Transaction(this, index, entry.now);
      for (const change of entry.changes) {
        const refusal = transaction.add(change);
        if (refusal) return refusal;
      }
      const conflict = this.conflictOf(transaction);
      if (conflict) return conflict;
      // Computes the index changes before modifying anything, because this is the last step that can throw for a malformed
      // object.
      changes = transaction.events.map(indexChangesOf);
      if (entry.audit) this.#auditLog.add(entry.audit);
    } catch (error) {
      return malformed(error);
    }
    for (let at = 0; at < transaction.events.length; at += 1) {
      const { kind, op, object } = transaction.events[at]!;
      if (op === 'remove') removeObject(this.#data[kind], object.ID, changes[at]!);
      else putObject(this.#data[kind], object, changes[at]!);
    }
    for (const { kind, before, after } of transaction.effects())
      this.#claims.note(kind, before, after, entry.now);
    if (transaction.events.length > 0) {
      const swarmEvents = clusterEvents(index, entry.now, transaction.events);
      this.#eventLog.add(swarmEvents);
      this.#notify({ kind: 'changed', index, now: entry.now, events: transaction.events, swarmEvents });
    }
    return { ok: true };
  }

  /** Returns a refusal if the entry would give two objects the same claim. */
  protected conflictOf(transaction: Transaction): ApplyResult | undefined {
    return transaction.conflict((claim) => this.#claims.holder(claim));
  }

  /** The last events for clients, in the order in which they happened; see keptEvents. */
  recentEvents(): readonly ClusterEvent[] {
    return this.#eventLog.list();
  }

  /** The last records of the audit log, the oldest first; see keptAuditRecords. */
  auditRecords(): readonly AuditRecord[] {
    return this.#auditLog.list();
  }

  /** The whole store as bytes. */
  snapshot(): Uint8Array {
    return Buffer.concat([...this.snapshotPieces()]);
  }

  /** Works like snapshot(), but in pieces. They show the state at the time of the call, even if entries are applied meanwhile. */
  snapshotPieces(): SnapshotChunks {
    return new SnapshotChunks(
      this.#lastIndex,
      featureVersionOf(this),
      (kind) => this.#data[kind].objects.snapshot(),
      this.recentEvents(),
      this.#claims.memory(),
      this.#auditLog.memory(),
    );
  }

  /** Replaces the store's contents with a snapshot whose last entry is `index`. */
  restore(index: number, data: Uint8Array): void {
    for (const _ of this.restoreSteps(index, data));
  }

  /**
   * Works like restore(), in steps of about a millisecond. The store shows its old state until the last step, and keeps that
   * state when a step throws ShoalError 'corrupted' or the caller stops. See StateMachine for `arrivedBytes`.
   */
  *restoreSteps(index: number, data: Uint8Array, arrivedBytes?: () => number): Generator<void, void> {
    const restored: RestoredTables = {
      data: emptyTables(),
      claims: new Claims(),
      eventLog: new EventLog(),
      auditLog: new AuditLog(),
      strings: new StringInterner(),
    };
    this.#restoring = restored;
    try {
      for (const part of snapshotParts(data, arrivedBytes)) {
        if (part !== undefined) addPart(restored, part);
        yield;
      }
    } finally {
      if (this.#restoring === restored) this.#restoring = undefined;
    }
    this.#data = restored.data;
    this.#claims = restored.claims;
    this.#eventLog = restored.eventLog;
    this.#auditLog = restored.auditLog;
    this.#lastIndex = index;
    this.#notify({ kind: 'restored', index });
  }

  /**
   * Decodes all objects of the restored snapshot that are still encoded, in steps of less than a millisecond. Call this before iterating over all
   * objects.
   */
  *readSteps(): Generator<void, void> {
    for (const kind of kinds) yield* this.#data[kind].objects.readSteps();
  }

  /** Calls `listener` synchronously with each commit. Returns a function that unsubscribes. */
  onCommit(listener: (commit: Commit) => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /** Returns a bounded queue of future commits, for readers that may be slow. */
  watch(limit?: number): WatchQueue {
    return watchCommits(this, limit);
  }

  #notify(commit: Commit): void {
    for (const listener of [...this.#listeners]) listener(commit);
  }

  #table<K extends Kind>(kind: K): TableData<ObjectOf[K]> {
    return this.#data[kind] as unknown as TableData<ObjectOf[K]>;
  }
}

/** Tables that are being filled from a snapshot and are not visible to readers yet. */
interface RestoredTables {
  readonly data: Tables;
  readonly claims: Claims;
  readonly eventLog: EventLog;
  readonly auditLog: AuditLog;
  readonly strings: StringInterner;
}

/** Adds a part of a snapshot. Throws ShoalError 'corrupted' when it does not match the parts before it. */
function addPart(into: RestoredTables, part: SnapshotPart): void {
  try {
    if (part.part === 'rest') {
      into.eventLog.add(part.events);
      into.claims.restore(part.claims);
      into.auditLog.restore(part.audit);
      return;
    }
    const { kind, objects, encoded } = part;
    const table = into.data[kind];
    const encodedBatch = encoded && { encoded, read: readerOf(kind, into.strings) };
    const batch = batchOf(kind, objects, into.strings);
    const first = table.objects.addBatch(batch, encodedBatch);
    for (const [at, object] of batch.objects.entries()) {
      addToIndexes(table, first + at, object, indexesOf[kind]);
      into.claims.note(kind, undefined, object, 0);
    }
  } catch (cause) {
    throw new ShoalError('corrupted', `the snapshot is inconsistent: ${messageOf(cause)}`, { cause });
  }
}

/** How an event changes one index: the object's keys before and after the event. */
interface IndexChange {
  readonly index: string;
  readonly before: readonly string[];
  readonly after: readonly string[];
}

interface NamedIndex extends TableIndex<AnyObject> {
  readonly name: string;
}

/** The indexes of each kind. */
const indexesOf = Object.fromEntries(
  kinds.map((kind) => [
    kind,
    Object.entries(tables[kind].indexes).map(([name, index]) => ({ name, ...index })),
  ]),
) as unknown as Record<Kind, readonly NamedIndex[]>;

const noKeys: readonly string[] = [];

/** Returns how an event changes the indexes. Indexes whose fields did not change are omitted. */
function indexChangesOf({ kind, op, object, previous }: StoreEvent): IndexChange[] {
  const changes: IndexChange[] = [];
  for (const index of indexesOf[kind]) {
    if (previous && op !== 'remove' && isUnaffected(index, object, previous)) continue;
    const before = previous ? index.keysOf(previous) : noKeys;
    const after = op === 'remove' ? noKeys : index.keysOf(object);
    if (!isSameList(before, after)) changes.push({ index: index.name, before, after });
  }
  return changes;
}

function isUnaffected({ reads }: NamedIndex, object: AnyObject, previous: AnyObject): boolean {
  for (const field of reads) if (object[field] !== previous[field]) return false;
  return true;
}

function isSameList(one: readonly string[], other: readonly string[]): boolean {
  return one.length === other.length && one.every((item, at) => item === other[at]);
}

function putObject(table: TableData<AnyObject>, object: AnyObject, changes: readonly IndexChange[]): void {
  const row = table.objects.set(object.ID, object);
  for (const { index, before, after } of changes) {
    const entries = table.indexes[index]!;
    for (const key of before) if (!after.includes(key)) entries.delete(key, row);
    for (const key of after) entries.add(key, row);
  }
}

function batchOf(kind: Kind, stored: readonly AnyObject[], strings: StringInterner): Batch<AnyObject> {
  const objects = stored.map((object) => presentForm(kind, object));
  for (const object of objects) strings.share(kind, object);
  return { ids: objects.map(({ ID }) => ID), objects };
}

/**
 * Returns the function that decodes a page's objects at the first access. It is created here so that its closure keeps no objects
 * in memory.
 */
function readerOf(kind: Kind, strings: StringInterner): EncodedBatch<AnyObject>['read'] {
  return (encoded) => batchOf(kind, readObjects(encoded), strings);
}

/** Adds a new object to the indexes. This is a fast path for adding a million objects in a row. */
function addToIndexes(
  table: TableData<AnyObject>,
  row: number,
  object: AnyObject,
  indexes: readonly NamedIndex[],
): void {
  for (const { name, keysOf } of indexes) {
    const entries = table.indexes[name]!;
    for (const key of keysOf(object)) entries.add(key, row);
  }
}

function removeObject(table: TableData<AnyObject>, id: string, changes: readonly IndexChange[]): void {
  const row = table.objects.row(id);
  if (row === undefined) return;
  table.objects.delete(id);
  for (const { index, before } of changes) {
    for (const key of before) table.indexes[index]!.delete(key, row);
  }
}

function malformed(error: unknown): ApplyResult {
  return { ok: false, code: 'invalid-argument', message: `the entry is malformed: ${messageOf(error)}` };
}

function emptyTables(): Tables {
  const tablesOf = kinds.map((kind) => {
    const objects = new ObjectTable<AnyObject>();
    const indexes = Object.fromEntries(
      indexesOf[kind].map(({ name, keysOf, isHashed }) => [
        name,
        isHashed ? new HashedIndex(objects, keysOf) : new ListedIndex(objects),
      ]),
    );
    return [kind, { objects, indexes }] as const;
  });
  return Object.fromEntries(tablesOf) as unknown as Tables;
}

/**
 * Keeps one copy of strings that many objects share. Each task read from a snapshot has its own copy of the ids of its service,
 * revision, node and networks. These copies make up a sixth of a large store, and the garbage collector visits them repeatedly.
 */
class StringInterner {
  readonly #known = new Map<string, string>();

  /** Replaces the strings of `object` with their shared copies. The object must not be in use yet. */
  share(kind: Kind, object: AnyObject): void {
    // The two times are equal in objects that were never changed, so they can share one string.
    if (object.UpdatedAt === object.CreatedAt) object.UpdatedAt = object.CreatedAt;
    if (kind === 'task') this.#shareTask(object as ObjectOf['task']);
  }

  #shareTask(task: ObjectOf['task']): void {
    task.ServiceID = this.#intern(task.ServiceID);
    task.RevisionID = this.#intern(task.RevisionID);
    if (task.NodeID !== undefined) task.NodeID = this.#intern(task.NodeID);
    for (const attachment of task.NetworksAttachments ?? []) {
      attachment.NetworkID = this.#intern(attachment.NetworkID);
    }
  }

  #intern<T extends string>(text: T): T {
    const known = this.#known.get(text);
    if (known !== undefined) return known as T;
    if (this.#known.size >= maxStrings) this.#known.clear();
    this.#known.set(text, text);
    return text;
  }
}
