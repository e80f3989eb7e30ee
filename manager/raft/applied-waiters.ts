/**
 * Tracks callers that wait until an index is applied. The owner's calls settle the
 * promises; there are no timers here.
 */
import type { ShoalError } from '../../proto/runtime/errors.ts';

interface Waiter {
  readonly index: number;
  readonly deadlineMs: number;
  readonly resolve: () => void;
  readonly reject: (error: ShoalError) => void;
}

export class AppliedWaiters {
  #waiters: Waiter[] = [];
  #applied: number;
  readonly #refuse: () => void;

  /** `refuse` must throw once the member has stopped. Otherwise a new waiter would wait forever. */
  constructor(applied: number, refuse: () => void) {
    this.#applied = applied;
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
    for (const waiter of this.#take(({ index }) => index <= applied)) waiter.resolve();
  }

  expire(nowMs: number, error: () => ShoalError): void {
    for (const waiter of this.#take(({ deadlineMs }) => deadlineMs <= nowMs)) waiter.reject(error());
  }

  failAll(error: () => ShoalError): void {
    for (const waiter of this.#waiters.splice(0)) waiter.reject(error());
  }

  #take(isDue: (waiter: Waiter) => boolean): Waiter[] {
    const due = this.#waiters.filter(isDue);
    if (due.length > 0) this.#waiters = this.#waiters.filter((waiter) => !isDue(waiter));
    return due;
  }
}
