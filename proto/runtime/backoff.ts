/** Exponential back-off: the wait doubles after each failure, up to a limit. Pure. */

/** Returns the next delay in ms, given that there have been `count` earlier delays. */
export function backoffMs(count: number, firstMs: number, longestMs: number): number {
  return Math.min(firstMs * 2 ** count, longestMs);
}
