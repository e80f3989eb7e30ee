/**
 * Reports a task's slow steps, several of which may run at once. In: steps as promises. Out: descriptions of the steps that take
 * longer than `reportAfterMs`, whenever that list changes.
 */
import type { Clock } from '../../proto/runtime/runtime.ts';

/** A step is reported when it takes longer than this. Pulling an image that is already present takes less. */
const reportAfterMs = 500;

export class ProgressReporter {
  /** Reports why a step is waiting, instead of the list of slow steps. */
  readonly report: (description: string) => void;
  readonly #clock: Clock;
  readonly #longSteps = new Set<string>();

  /** `report` is called with a description of the slow steps, oldest first. */
  constructor(clock: Clock, report: (description: string) => void) {
    this.#clock = clock;
    this.report = report;
  }

  /** Reports `description` if `work` is slow, and returns the result of `work`. */
  async during<T>(description: string, work: Promise<T>): Promise<T> {
    const timer = this.#clock.after(reportAfterMs, () => {
      this.#longSteps.add(description);
      this.#reportAll();
    });
    try {
      return await work;
    } finally {
      timer.cancel();
      // Keep the last description when no slow step is left. The next step either is quick or reports its own description.
      if (this.#longSteps.delete(description) && this.#longSteps.size > 0) this.#reportAll();
    }
  }

  #reportAll(): void {
    this.report([...this.#longSteps].join('; '));
  }
}
