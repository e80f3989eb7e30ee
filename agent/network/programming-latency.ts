/**
 * Measures how far a node's kernel lags behind the managers. In: the times at which each update arrives and is programmed. Out:
 * how long each update took, and the age of the oldest update that is not programmed yet.
 */
import type { Clock } from '../../proto/runtime/runtime.ts';

/** The maximum number of pending updates to track. Further updates get the arrival time of the last tracked update. */
const maxWaiting = 1_000;

export class ProgrammingLatency {
  readonly #clock: Clock;
  readonly #onProgrammed: (tookMs: number) => void;
  #waiting: { readonly revision: number; readonly atMs: number }[] = [];

  /** `onProgrammed` is called with the time from each update's arrival until it was programmed. */
  constructor(clock: Clock, onProgrammed: (tookMs: number) => void) {
    this.#clock = clock;
    this.#onProgrammed = onProgrammed;
  }

  /** A complete update replaces all earlier updates. */
  received(revision: string, isComplete: boolean): void {
    if (isComplete) this.#waiting = [];
    if (this.#waiting.length < maxWaiting) {
      this.#waiting.push({ revision: Number(revision), atMs: this.#clock.monotonicMs() });
    }
  }

  /** Records that everything up to `revision` is programmed. */
  programmed(revision: string): void {
    const now = this.#clock.monotonicMs();
    while (this.#waiting.length > 0 && this.#waiting[0]!.revision <= Number(revision)) {
      this.#onProgrammed(now - this.#waiting.shift()!.atMs);
    }
  }

  /** Returns the age of the oldest update that is not programmed yet, or 0 if there is none. */
  lagMs(): number {
    const [oldest] = this.#waiting;
    return oldest === undefined ? 0 : this.#clock.monotonicMs() - oldest.atMs;
  }
}
