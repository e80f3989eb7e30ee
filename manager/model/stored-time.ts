/**
 * Computes waits that start at a stored time. If an earlier leader's clock was ahead, the stored time would make the wait too long. These functions
 * limit a wait to its intended duration. Pure.
 */

/** The leader's current time. Both fields are in ms since the epoch. */
export interface Present {
  readonly now: number;
  /** The time since which the leader's clock has not jumped; undefined if unknown. */
  readonly steadySince?: number | undefined;
}

/** Returns the start time of a wait. A stored time in the future is replaced by `steadySince`. */
export function beganAt(storedMs: number, { now, steadySince = now }: Present): number {
  return storedMs > now ? steadySince : storedMs;
}

/** Whether a stored time is within `durationMs` of now. Future times count too, because machines' clocks differ. */
export function isRecent(storedMs: number, durationMs: number, now: number): boolean {
  return Math.abs(now - storedMs) < durationMs;
}

/** Returns when a wait of `durationMs` ends, given its stored end time `storedMs`. */
export function endsAt(storedMs: number, durationMs: number, present: Present): number {
  return beganAt(storedMs - durationMs, present) + durationMs;
}

/** Converts ms since the epoch to RFC 3339. */
export function timestamp(atMs: number): string {
  return new Date(atMs).toISOString();
}
