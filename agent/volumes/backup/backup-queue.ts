/** Lets the backups of a node take turns. Volumes often have the same schedule, and one at a time needs less space and keeps the pauses short. */
import pLimit from 'p-limit';
import { type Clock, within } from '../../../proto/runtime/runtime.ts';

/** A backup whose directory is on a share that hangs may never end, so the next one starts beside it after this time. */
const longestTurnMs = 30 * 60_000;

export class BackupQueue {
  readonly #clock: Clock;
  readonly #limit = pLimit(1);

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  get isBusy(): boolean {
    return this.#limit.activeCount > 0;
  }

  run<T>(work: () => Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      this.#limit(() => within(this.#clock, longestTurnMs, work().then(resolve, reject))).catch(reject);
    });
  }
}
