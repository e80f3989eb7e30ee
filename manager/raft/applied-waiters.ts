/**
 * Tracks callers that wait until an index is applied. The owner's calls settle the
 * promises; there are no timers here.
 */
import type { ShoalError } from '../../proto/runtime/errors.ts';
import type { Snapshot } from './core/types.ts';

interface Waiter {
  readonly index: number;
  readonly deadlineMs: number;
  readonly resolve: () => void;
  readonly reject: (error: ShoalError) => void;
}

/** Callers that wait until an index is applied. */
export class AppliedWaiters {
  #waiters: Waiter[] = [];
  #applied: number;
  readonly #refuse: () => void;

  /**
   * The index of the snapshot in `storage` counts as applied. `refuse` must throw once the member has stopped. Otherwise a new waiter would wait
   * forever.
   */
  constructor(storage: { snapshot(): Snapshot }, refuse: () => void) {
    this.#applied = storage.snapshot().metadata.index;
    this.#refuse = refuse;
  }

  /** Resolves once `index` is applied; `expire` rejects it after `deadlineMs` (monotonic). */
  async wait(index: number, deadlineMs: number): Promise<void> {
    if (index <= this.#applied) return;
    this.#refuse();
    return new Promise((resolve, reject) => {
      this.#waiters.push({ index, deadlineMs, resolve, reject });
    });
  }

  reached(applied: number): void {
    this.#applied = applied;
    this.#release(
      (waiter) => waiter.index <= applied,
      (waiter) => waiter.resolve(),
    );
  }

  expire(nowMs: number, error: () => ShoalError): void {
    this.#release(
      (waiter) => waiter.deadlineMs <= nowMs,
      (waiter) => waiter.reject(error()),
    );
  }

  failAll(error: () => ShoalError): void {
    this.#release(
      () => true,
      (waiter) => waiter.reject(error()),
    );
  }

  #release(isDue: (waiter: Waiter) => boolean, settle: (waiter: Waiter) => void): void {
    if (this.#waiters.length === 0) return;
    const due = this.#waiters.filter(isDue);
    if (due.length === 0) return;
    this.#waiters = this.#waiters.filter((waiter) => !isDue(waiter));
    for (const waiter of due) settle(waiter);
  }
}
