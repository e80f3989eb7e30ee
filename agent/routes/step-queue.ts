/** Runs operations on HAProxy or keepalived one at a time, and holds the timer for the next periodic operation. */
import pLimit from 'p-limit';
import type { Clock, Timer } from '../../proto/runtime/runtime.ts';

export class StepQueue {
  readonly #clock: Clock;
  readonly #inTurn = pLimit(1);
  #waiting: Promise<void> | undefined;
  #timer: Timer | undefined;
  #isStopped = false;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  get isStopped(): boolean {
    return this.#isStopped;
  }

  add(step: () => Promise<void>): Promise<void> {
    return this.#inTurn(step);
  }

  /** Like `add`, but all calls that arrive before the step begins share a single run. */
  addOnce(step: () => Promise<void>): Promise<void> {
    this.#waiting ??= this.add(() => {
      this.#waiting = undefined;
      return step();
    });
    return this.#waiting;
  }

  setTimer(delayMs: number, action: () => void): void {
    this.#timer = this.#clock.after(delayMs, action);
  }

  cancelTimer(): void {
    this.#timer?.cancel();
  }

  /** Resolves when all queued steps have finished. Steps can check `isStopped` to finish early. */
  stop(): Promise<void> {
    this.#isStopped = true;
    this.cancelTimer();
    return this.#inTurn(() => {});
  }
}
