/** A store that reports every applied entry to an observer for checking. */
import type { ApplyResult } from '../../../manager/model/change.ts';
import type { StoreEvent } from '../../../manager/model/store-event.ts';
import { Store } from '../../../manager/store/store.ts';
import type { Transaction } from '../../../manager/store/transaction.ts';

export interface StoreObserver {
  applied(
    machine: string,
    store: Store,
    index: number,
    data: Uint8Array,
    result: ApplyResult,
    events: readonly StoreEvent[],
  ): void;
  restored(machine: string, store: Store, index: number): void;
}

export class WatchedStore extends Store {
  readonly #machine: string;
  readonly #observer: StoreObserver;
  #events: readonly StoreEvent[] = [];

  readonly #isBlind: boolean;
  readonly #onApplied: (index: number, changes: number) => void;

  /** With `isBlind`, the store accepts two objects that claim the same unique value, such as an address. */
  constructor(
    machine: string,
    observer: StoreObserver,
    isBlind: boolean,
    onApplied: (index: number, changes: number) => void,
  ) {
    super();
    this.#isBlind = isBlind;
    this.#onApplied = onApplied;
    this.#machine = machine;
    this.#observer = observer;
    this.onCommit((commit) => {
      this.#events = commit.kind === 'changed' ? commit.events : [];
    });
  }

  override apply(index: number, data: Uint8Array): ApplyResult {
    this.#events = [];
    const result = super.apply(index, data);
    this.#observer.applied(this.#machine, this, index, data, result, this.#events);
    this.#onApplied(index, this.#events.length);
    return result;
  }

  protected override conflictOf(draft: Transaction): ApplyResult | undefined {
    return this.#isBlind ? undefined : super.conflictOf(draft);
  }

  override *restoreSteps(index: number, data: Uint8Array): Generator<void, void> {
    yield* super.restoreSteps(index, data);
    this.#observer.restored(this.#machine, this, index);
  }
}
