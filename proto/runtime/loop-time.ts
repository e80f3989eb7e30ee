/**
 * Measures the time in which this process could receive data, so that timeouts don't blame a peer for this process's own pauses. While the event loop is
 * busy, data stays unread, so each such pause counts as half a second at most. The loop has therefore read its sockets several times before a timeout.
 *
 * In: the clock, and whether connections wait to be accepted. Out: the loop's lateness, and a time in milliseconds that runs at normal speed while the
 * loop is on time.
 */
import type { Clock, Timer } from './runtime.ts';

const measureMs = 250;
/** The weight of the newest measurement in the average lateness. */
const newestWeight = 0.2;
const longestPauseMs = 500;
/** The limit of one measurement, so that a single long turn does not dominate the average. */
const maxLateMs = 1_000;
/** Above this average lateness the process counts as overloaded. Its peers may then have timed out and be reconnecting. */
const behindMs = 100;
/**
 * While the process is overloaded, time runs slower by this factor. Silent peers are then probably alive, but a dead peer must
 * still be detected eventually.
 */
const slowdown = 10;

export class LoopTime {
  readonly #clock: Clock;
  readonly #isBehind: () => boolean;
  #measuredMs: number;
  #countedMs = 0;
  #timer: Timer | undefined;
  #latenessMs = 0;

  /** `isBehind` returns whether connections are waiting to be accepted. */
  constructor(clock: Clock, isBehind: () => boolean = () => false) {
    this.#clock = clock;
    this.#isBehind = isBehind;
    this.#measuredMs = clock.monotonicMs();
  }

  start(): void {
    const dueMs = this.#clock.monotonicMs() + measureMs;
    this.#timer = this.#clock.after(measureMs, () => {
      const lateMs = Math.min(Math.max(0, this.#clock.monotonicMs() - dueMs), maxLateMs);
      this.#latenessMs += (lateMs - this.#latenessMs) * newestWeight;
      this.ms();
      this.start();
    });
  }

  stop(): void {
    this.#timer?.cancel();
  }

  /** The average delay of recent timers. */
  get latenessMs(): number {
    return this.#latenessMs;
  }

  ms(): number {
    const nowMs = this.#clock.monotonicMs();
    const elapsedMs = Math.min(nowMs - this.#measuredMs, longestPauseMs);
    this.#measuredMs = nowMs;
    const isBehind = this.#latenessMs > behindMs || this.#isBehind();
    this.#countedMs += isBehind ? elapsedMs / slowdown : elapsedMs;
    return this.#countedMs;
  }
}
