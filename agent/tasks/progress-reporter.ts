/**
 * Reports the steps of a task that take long; several may run at once. In: steps as promises. Out:
 * descriptions of those that take longer than `reportAfterMs`, whenever that list changes.
 */
import type { Clock } from '../../proto/runtime/runtime.ts';

/** A step is reported when it takes longer than this; the pull of an image that is present takes less. */
const reportAfterMs = 500;

export class ProgressReporter {
  readonly #clock: Clock;
  readonly #report: (description: string) => void;
  readonly #longSteps = new Set<string>();

  /** `report` is called with the steps that take long, the newest last. */
  constructor(clock: Clock, report: (description: string) => void) {
    this.#clock = clock;
    this.#report = report;
  }

  /** Reports `description` while `work` takes long; returns its result. */
  async during<T>(description: string, work: Promise<T>): Promise<T> {
    const timer = this.#clock.after(reportAfterMs, () => {
      this.#longSteps.add(description);
      this.#reportAll();
    });
    try {
      return await work;
    } finally {
      timer.cancel();
      // The last description stays until there is another one: the next step is quick or is reported itself.
      if (this.#longSteps.delete(description) && this.#longSteps.size > 0) this.#reportAll();
    }
  }

  /** Reports why a step waits, in place of the steps. */
  report(description: string): void {
    this.#report(description);
  }

  #reportAll(): void {
    this.#report([...this.#longSteps].join('; '));
  }
}
