/**
 * Decides whether a flush runs inline, blocking the event loop, or in the thread pool. The pool's overhead is larger than a fast flush, and several
 * times larger on busy processors. But an inline flush to a slow disk blocks all other work.
 *
 * In: the duration of each flush. Out: how to run the next flush. Pure.
 *
 * Always using the pool makes followers 15 % faster when they share processors with the leader, but 10 % slower on separate processors, as in
 * production.
 */

/**
 * A flush that takes longer than this counts as slow. One slow flush means little, because the operating system may have
 * suspended the process.
 */
const quickMs = 1;
/**
 * Flushes move to the pool once slow flushes outnumber fast flushes by this many. Switching after a single flush of 5 or 10 ms would make the median
 * write 10 to 20 % slower for one client.
 */
const maxExcess = 32;
/** A single flush that takes this long moves flushing to the thread pool. */
const verySlowMs = 250;
/** How many flushes use the pool before an inline flush is tried again. The number doubles each time inline flushes are still slow. */
const minPoolFlushes = 16;
const maxPoolFlushes = 8_192;
/** After this many fast flushes, the delay before retrying inline flushes is reset to its minimum. */
const resetAfter = 1_000;

export class FlushPolicy {
  /** The number of recent slow flushes minus the number of fast flushes. */
  #excess = 0;
  #poolFlushes = minPoolFlushes;
  /** How many more flushes use the pool before an inline flush is tried. */
  #poolFlushesLeft = minPoolFlushes;
  #quickFlushes = 0;

  /** Whether the next flush is done inline. */
  get isInline(): boolean {
    return this.#poolFlushesLeft === 0;
  }

  /** Records the duration of an inline flush. */
  flushedInline(durationMs: number): void {
    if (durationMs <= quickMs) {
      this.#excess = Math.max(0, this.#excess - 1);
      this.#quickFlushes += 1;
      if (this.#quickFlushes >= resetAfter) this.#poolFlushes = minPoolFlushes;
      return;
    }
    this.#excess += 1;
    if (this.#excess < maxExcess && durationMs < verySlowMs) return;
    this.#excess = 0;
    this.#quickFlushes = 0;
    this.#poolFlushesLeft = this.#poolFlushes;
    this.#poolFlushes = Math.min(2 * this.#poolFlushes, maxPoolFlushes);
  }

  /** Records the duration of a flush in the pool, including the delay until this thread handled its completion. */
  flushedInPool(durationMs: number): void {
    if (durationMs >= verySlowMs) this.#poolFlushesLeft = Math.max(this.#poolFlushesLeft, this.#poolFlushes);
    else if (this.#poolFlushesLeft > 0) this.#poolFlushesLeft -= 1;
  }
}
