/** Watches the node's session with the managers. A node whose link keeps failing looks well between the failures. */
import type { Clock, Timer } from '../../proto/runtime/runtime.ts';
import { roundMs, type SelfTest } from './test-runner.ts';

const lookEveryMs = 1_000;
/** An election takes less time. */
const shortestGapMs = 4_000;
const flapping = { gaps: 3, withinMs: 120_000 };

export class SessionGaps {
  readonly #clock: Clock;
  readonly #hasSession: () => boolean;
  /** The looks in a row that have found no session. They are counted, so that a pause of this process is no gap. */
  #misses = 0;
  #hasHadSession = false;
  /** The times at which the last gaps ended. */
  #endsMs: number[] = [];
  #timer: Timer | undefined;

  readonly test: SelfTest = {
    id: 'link',
    everyMs: roundMs,
    run: async () => {
      const oldestMs = this.#endsMs.at(-flapping.gaps) ?? Number.NEGATIVE_INFINITY;
      const isFlapping = this.#clock.monotonicMs() - oldestMs < flapping.withinMs;
      return isFlapping ? { test: 'link', subject: '', detail: '' } : undefined;
    },
  };

  constructor(clock: Clock, hasSession: () => boolean) {
    this.#clock = clock;
    this.#hasSession = hasSession;
  }

  /** How long the node has had no session. */
  get currentGapMs(): number {
    return this.#misses * lookEveryMs;
  }

  start(): void {
    this.#timer = this.#clock.after(lookEveryMs, () => {
      this.#look();
      this.start();
    });
  }

  stop(): void {
    this.#timer?.cancel();
  }

  #look(): void {
    if (!this.#hasSession()) {
      this.#misses += 1;
      return;
    }
    if (this.#hasHadSession && this.currentGapMs >= shortestGapMs)
      this.#endsMs = [...this.#endsMs, this.#clock.monotonicMs()].slice(-flapping.gaps);
    this.#misses = 0;
    this.#hasHadSession = true;
  }
}
