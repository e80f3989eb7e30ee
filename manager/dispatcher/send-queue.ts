/**
 * Limits the total rate of messages to agents. A large service is scheduled in many batches. A node that waits in this queue gets
 * the tasks of several batches in one message, and reports on them together.
 */
import type { Clock, Timer } from '../../proto/runtime/runtime.ts';

const intervalMs = 25;
const sendsPerInterval = 25;

export class SendQueue {
  readonly #clock: Clock;
  readonly #waiting: (() => void)[] = [];
  #intervalEndMs = Number.NEGATIVE_INFINITY;
  #sendsLeft = 0;
  #timer: Timer | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Calls `send` after the current turn of the event loop, or later if other messages are queued. */
  add(send: () => void): void {
    this.#waiting.push(send);
    if (this.#timer === undefined) this.#sendSome();
  }

  clear(): void {
    this.#waiting.length = 0;
    this.#timer?.cancel();
    this.#timer = undefined;
  }

  #sendSome(): void {
    const nowMs = this.#clock.monotonicMs();
    if (nowMs >= this.#intervalEndMs) {
      this.#intervalEndMs = nowMs + intervalMs;
      this.#sendsLeft = sendsPerInterval;
    }
    const due = this.#waiting.splice(0, this.#sendsLeft);
    this.#sendsLeft -= due.length;
    for (const send of due) void Promise.resolve().then(send);
    this.#timer =
      this.#waiting.length > 0
        ? this.#clock.after(this.#intervalEndMs - nowMs, () => this.#sendSome())
        : undefined;
  }
}
