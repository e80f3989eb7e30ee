/** The events of a log entry: changes of objects, and the Docker events that clients get. */
import type { Labels } from '../../proto/objects/objects.ts';
import type { Kind, ObjectOf } from './tables.ts';

/** The change of one object. `object` is the state after the change, or the last state for a removal. */
export type StoreEvent = {
  [K in Kind]: {
    readonly kind: K;
    readonly op: 'create' | 'update' | 'remove';
    readonly object: ObjectOf[K];
    /** The object's state before the change; absent for a creation. */
    readonly previous?: ObjectOf[K];
  };
}[Kind];

/** The result of one log entry. The kind 'restored' means that a snapshot was restored, so anything may have changed. */
export type Commit =
  | {
      readonly kind: 'changed';
      readonly index: number;
      readonly now: number;
      readonly events: readonly StoreEvent[];
      /** The events for clients. */
      readonly swarmEvents: readonly ClusterEvent[];
    }
  | { readonly kind: 'restored'; readonly index: number };

export interface ClusterEvent {
  /** Raft index of the entry; events of one entry share it. */
  readonly index: number;
  /** When the entry was proposed; ms since the epoch. */
  readonly timeMs: number;
  readonly type: Kind;
  readonly action: 'create' | 'update' | 'remove';
  readonly id: string;
  /** The object's name, and `field.old` and `field.new` for important changes. */
  readonly attributes: Readonly<Record<string, string>>;
  /** The object's labels. They are used only for filters and are not sent to clients. */
  readonly labels: Labels;
}
