/**
 * Detects jumps of the leader's wall clock. Stored times come from the clocks of earlier leaders, and any clock may be reset. So decisions that need a
 * period to have really elapsed count only the time since the last jump.
 */

/** Smaller differences are not jumps. They come from NTP's gradual corrections, or from the delay between reading the two clocks. */
const steppedMs = 500;

export class ClockStepDetector {
  #offsetMs: number;
  #sinceMs: number;

  /** Takes the current values of the wall clock and the monotonic clock. */
  constructor(now: number, monotonicMs: number) {
    this.#offsetMs = now - monotonicMs;
    this.#sinceMs = now;
  }

  /** The time of the clock's last jump, or of the detector's start, in ms since the epoch. */
  get since(): number {
    return this.#sinceMs;
  }

  /** Compares the wall clock with the monotonic clock, and returns `since`. */
  update(now: number, monotonicMs: number): number {
    const offsetMs = now - monotonicMs;
    if (Math.abs(offsetMs - this.#offsetMs) > steppedMs) this.#sinceMs = now;
    this.#offsetMs = offsetMs;
    return this.#sinceMs;
  }
}
