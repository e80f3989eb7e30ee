/** Defines the events and the violation reporting that the checks of jobs, schedules and scaling share. */
import type { StoreEvent } from '../../../manager/model/store-event.ts';
import type { Store } from '../../../manager/store/store.ts';
import type { InvariantName } from '../invariants/invariants.ts';

export interface InvariantContext {
  violate(invariant: InvariantName, what: string): void;
  /** Virtual time. */
  readonly nowMs: () => number;
  /** How many times a manager has become leader. */
  readonly leaders: () => number;
  /** Whether any clock has been wrong so far. */
  readonly isSkewed: () => boolean;
}

/** A store event, captured when the first manager applies its log entry. `store` already contains the whole entry. */
export interface AppliedEvent {
  readonly store: Store;
  readonly event: StoreEvent;
  /** The proposer's clock when it proposed the entry. */
  readonly entryNow: number;
}
