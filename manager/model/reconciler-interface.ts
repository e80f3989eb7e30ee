/**
 * The interface between the leader's reconcile loop and the reconcilers, which plan changes with pure functions.
 */
import type { NewId } from '../../proto/objects/ids.ts';
import type { Change } from './change.ts';
import type { StoreEvent } from './store-event.ts';
import type { View } from './view.ts';

export type { NewId };

/**
 * A reconciler's changes, and the time (ms since the epoch) at which it must be called again even if nothing
 * changes.
 */
export interface Reconciliation {
  readonly changes: readonly Change[];
  readonly wakeAt?: number;
  /**
   * Returns the next batch when the changes don't fit into one proposal. It is called with the current time (ms since the epoch) once this batch is
   * stored. If this batch is refused, `rest` is not called and the key is reconciled again.
   */
  readonly rest?: (now: number) => Reconciliation;
}

/**
 * Brings stored objects to their desired state. A reconciler divides its objects into parts, and identifies each part by a key. A
 * reconciler that always handles everything has a single constant key.
 */
export interface Reconciler {
  readonly name: string;
  /** Returns the keys that an event may affect. `view` already contains the event's change. */
  keysFor(event: StoreEvent, view: View): readonly string[];
  /** Returns all keys. Called when the loop starts, and after a snapshot was restored. */
  allKeys(view: View): readonly string[];
  /** Filters out keys whose objects another key in `keys` already covers. By default, all keys are kept. */
  distinct?(keys: ReadonlySet<string>): Iterable<string>;
  /**
   * Must be pure: the same view, key and time give the same changes. Once the changes are applied, it must return no more changes. `steadySince` (ms
   * since the epoch) is the time since which the leader's clock has not jumped; if it is absent, the clock has never jumped.
   */
  reconcile(view: View, key: string, now: number, newId: NewId, steadySince?: number): Reconciliation;
}

/** A result without changes and without a wake-up time. */
export const nothing: Reconciliation = { changes: [] };

/** The earlier of two times, either of which may be absent. */
export function earlier(left: number | undefined, right: number | undefined): number | undefined {
  if (left === undefined || right === undefined) return left ?? right;
  return Math.min(left, right);
}

export function reconciliation(changes: readonly Change[], wakeAt: number | undefined): Reconciliation {
  return wakeAt === undefined ? { changes } : { changes, wakeAt };
}
