/**
 * Holds the few objects of a rollout, and offers the same view as a store. It has no indexes, so states are cheap to create and can share unchanged
 * objects. Entries are applied by the store's own Transaction.
 */
import type { Change } from '../../../manager/model/change.ts';
import type { StoreEvent } from '../../../manager/model/store-event.ts';
import { type IdOf, indexOf, type Kind, type ObjectOf } from '../../../manager/model/tables.ts';
import type { ClaimsView, View } from '../../../manager/model/view.ts';
import { Claims } from '../../../manager/store/exclusive-claims.ts';
import { Transaction } from '../../../manager/store/transaction.ts';

type Lists = { readonly [K in Kind]?: readonly ObjectOf[K][] };

export class Objects implements View {
  readonly index: number;
  readonly claims: ClaimsView = noClaims;
  readonly #lists: Lists;

  constructor(lists: Lists, index = 0) {
    this.#lists = lists;
    this.index = index;
  }

  get<K extends Kind>(kind: K, id: IdOf<K> | undefined): ObjectOf[K] | undefined {
    return this.#all(kind).find((object) => object.ID === id);
  }

  list<K extends Kind>(kind: K): ObjectOf[K][] {
    return [...this.#all(kind)];
  }

  count(kind: Kind): number {
    return this.#all(kind).length;
  }

  find<K extends Kind>(kind: K, index: string, key: string): ObjectOf[K][] {
    const { keysOf } = indexOf(kind, index)!;
    return this.#all(kind).filter((object) => keysOf(object).includes(key));
  }

  cluster(): ObjectOf['cluster'] | undefined {
    return this.#all('cluster')[0];
  }

  /** Returns the objects after an entry, and its events; undefined when the entry is refused. */
  apply(
    changes: readonly Change[],
    now: number,
  ): { objects: Objects; events: readonly StoreEvent[] } | undefined {
    const index = this.index + 1;
    const draft = new Transaction(this, index, now);
    for (const change of changes) if (draft.add(change)) return undefined;
    const lists: Record<string, unknown[]> = {};
    for (const { kind, op, object } of draft.events) {
      lists[kind] ??= [...this.#all(kind)];
      const at = (lists[kind] as { ID: string }[]).findIndex((one) => one.ID === object.ID);
      if (op === 'remove') lists[kind].splice(at, 1);
      else if (at < 0) lists[kind].push(object);
      else lists[kind][at] = object;
    }
    return { objects: new Objects({ ...this.#lists, ...lists }, index), events: draft.events };
  }

  #all<K extends Kind>(kind: K): readonly ObjectOf[K][] {
    return (this.#lists[kind] ?? []) as readonly ObjectOf[K][];
  }
}

const noClaims: ClaimsView = new Claims();
