/**
 * Defines the object changes that are stored in the Raft log. Each entry is a list of changes, applied in order and atomically, with the same result on
 * every manager.
 */

import { Packr } from 'msgpackr';
import type { AuditRecord } from '../../proto/objects/access.ts';
import type { RevisionId, TaskId } from '../../proto/objects/ids.ts';
import type { Meta, Task } from '../../proto/objects/objects.ts';
import { type DesiredState, mayFollow } from '../../proto/objects/task-state.ts';
import type { IdOf, Kind, ObjectOf } from './tables.ts';

/**
 * The operations:
 *
 * - `create`: the id must be new and, if the table requires it, the name too. The store sets version and times.
 * - `update`: replaces an object. It is refused when Version.Index differs from the stored version.
 * - `merge`: replaces top-level fields regardless of the object's version, for writers that each own a field (the dispatcher owns
 * a task's Status, an orchestrator its DesiredState). It does nothing when the object is gone, and never moves a task's Status or
 * DesiredState backwards. With `whileServes`, it also does nothing if the named task has stopped running or lost its node, so
 * that the last running task is never stopped in favour of a task that has just failed. With `whileRevision`, it does nothing if
 * the task's service has another revision by then. Only managers with feature version 2 know `whileRevision`.
 * - `remove`: does nothing when the object is gone.
 */
export type ChangeOf<K extends Kind> =
  | { readonly op: 'create'; readonly kind: K; readonly object: ObjectOf[K] }
  | { readonly op: 'update'; readonly kind: K; readonly object: ObjectOf[K] }
  | {
      readonly op: 'merge';
      readonly kind: K;
      readonly id: IdOf<K>;
      readonly fields: Partial<ObjectOf[K]>;
      readonly whileServes?: TaskId;
      readonly whileRevision?: RevisionId;
      /** The reason to record in the task's history. */
      readonly because?: string;
    }
  | { readonly op: 'remove'; readonly kind: K; readonly id: IdOf<K> };

export type Change = { [K in Kind]: ChangeOf<K> }[Kind];

/** One log entry. `now` is the proposer's clock, in ms since the epoch; it becomes CreatedAt and UpdatedAt. */
export interface Entry {
  readonly now: number;
  readonly changes: readonly Change[];
  /** Records that are added to the audit log if the changes are applied. */
  readonly audit?: readonly AuditRecord[];
}

/**
 * Commits changes through Raft and resolves with the entry's index once this manager has applied it. Rejects with
 * the ShoalError of a refused entry (out-of-sequence, already-exists, no-quorum, …).
 */
export type Propose = (changes: readonly Change[]) => Promise<number>;

/** This instance decodes entries with and without msgpackr's records. */
const packr = new Packr({ useRecords: false, moreTypes: false });
/** Writes repeated field names and shared values only once per entry, which is faster for entries with many changes. */
const recordPackr = new Packr({ useRecords: true, moreTypes: false, structuredClone: true });
const manyChanges = 256;

/** Encodes a log entry as msgpack. Long entries use msgpackr's records. */
export function encodeEntry(entry: Entry): Uint8Array {
  return entry.changes?.length >= manyChanges ? recordPackr.pack(entry) : packr.pack(entry);
}

/**
 * Decodes the output of encodeEntry. Everything round-trips except the key `__proto__`, which msgpackr reads as `__proto_`. The
 * API and compose files refuse that key, and nothing depends on it in agents' reports.
 */
export function decodeEntry(data: Uint8Array): Entry {
  return packr.unpack(data) as Entry;
}

/** A new object's metadata; the store sets version and times when the creation is applied. */
export function newMeta<I>(id: I): Meta<I> {
  return { ID: id, Version: { Index: 0 }, CreatedAt: '', UpdatedAt: '' };
}

/** Sets private fields of a task. Uses `update`, not `merge`: the store writes times into the same field, which a merge could revert. */
export function markTask(task: Task, marks: Task['Private']): Change {
  return { op: 'update', kind: 'task', object: { ...task, Private: { ...task.Private, ...marks } } };
}

const desiredStateRank: Record<DesiredState, number> = {
  ready: 0,
  running: 1,
  complete: 1,
  shutdown: 2,
  remove: 3,
};

/** Whether a task's desired state may change from `from` to `to`. The state only ever moves towards shutdown. */
export function mayBecomeDesired(from: DesiredState, to: DesiredState): boolean {
  return desiredStateRank[to] >= desiredStateRank[from];
}

/** Returns the fields of a merge on a task, without the fields that would move its state backwards. */
export function monotonicTaskFields(
  task: ObjectOf['task'],
  fields: Partial<ObjectOf['task']>,
): Partial<ObjectOf['task']> {
  const { Status, DesiredState } = fields;
  const isLate = Status !== undefined && !mayFollow(task.Status, Status);
  const isUndone = DesiredState !== undefined && !mayBecomeDesired(task.DesiredState, DesiredState);
  if (!isLate && !isUndone) return fields;
  const kept = { ...fields };
  if (isLate) delete kept.Status;
  if (isUndone) delete kept.DesiredState;
  return kept;
}

/** The result of applying an entry, the same on every manager. */
export type ApplyResult =
  | { readonly ok: true }
  | {
      readonly ok: false;
      readonly code:
        | 'out-of-sequence'
        | 'taken'
        | 'already-exists'
        | 'not-found'
        | 'in-use'
        | 'invalid-argument';
      readonly message: string;
    };
