/** Lets readers watch the store's commits, even if those readers are slow. */
import { ShoalError } from '../../proto/runtime/errors.ts';
import type { Commit } from '../model/store-event.ts';

/**
 * A bounded queue of commits that is read with `for await`. A reader that falls more than `limit` behind gets a ShoalError
 * 'unavailable', and must list the objects again before it resumes.
 */
export class WatchQueue implements AsyncIterable<Commit> {
  readonly #limit: number;
  readonly #onClose: () => void;
  #waiting: Commit[] = [];
  #wake: (() => void) | undefined;
  #state: 'open' | 'overrun' | 'closed' = 'open';

  constructor(limit: number, onClose: () => void) {
    this.#limit = limit;
    this.#onClose = onClose;
  }

  push(commit: Commit): void {
    if (this.#state !== 'open') return;
    if (this.#waiting.length >= this.#limit) {
      this.#waiting = [];
      this.#state = 'overrun';
      this.#onClose();
    } else this.#waiting.push(commit);
    this.#wake?.();
  }

  close(): void {
    if (this.#state === 'open') this.#onClose();
    this.#state = 'closed';
    this.#wake?.();
  }

  async *[Symbol.asyncIterator](): AsyncIterator<Commit> {
    try {
      for (;;) {
        const commit = this.#waiting.shift();
        if (commit) yield commit;
        else if (this.#state === 'overrun') throw new ShoalError('unavailable', overrunMessage(this.#limit));
        else if (this.#state === 'closed') return;
        else {
          await new Promise<void>((resolve) => {
            this.#wake = resolve;
          });
        }
      }
    } finally {
      this.close();
    }
  }
}

/** Returns a queue of all future commits of `source`. */
export function watchCommits(
  source: { onCommit(listener: (commit: Commit) => void): () => void },
  limit = 10_000,
): WatchQueue {
  const queue = new WatchQueue(limit, () => stop());
  const stop = source.onCommit((commit) => queue.push(commit));
  return queue;
}

function overrunMessage(limit: number): string {
  return `this watch fell more than ${limit} changes behind and was closed; list again and watch from there`;
}
