/** Schedules the times at which keys must be reconciled again, with a binary heap and a map of each key's current time. */
import TinyQueue from 'tinyqueue';

export interface WakeKey {
  /** Index of the reconciler in the loop's list. */
  readonly reconciler: number;
  readonly key: string;
}

interface Entry extends WakeKey {
  /** The wake-up time, in ms since the epoch. */
  readonly at: number;
}

export class WakeQueue {
  /** Entries that are not in `#current` are obsolete. They are dropped when they reach the top. */
  readonly #heap = new TinyQueue<Entry>([], (one, other) => one.at - other.at);
  readonly #current = new Map<string, Entry>();

  /** Sets a key's wake-up time; `undefined` cancels the wake-up. */
  set(reconciler: number, key: string, at: number | undefined): void {
    const name = nameOf({ reconciler, key });
    if (at === undefined) {
      this.#current.delete(name);
      return;
    }
    if (this.#current.get(name)?.at === at) return;
    const entry = { reconciler, key, at };
    this.#current.set(name, entry);
    this.#heap.push(entry);
  }

  /** Returns the earliest wake-up time, or undefined when the queue is empty. */
  earliest(): number | undefined {
    for (let top = this.#heap.peek(); top; top = this.#heap.peek()) {
      if (this.#current.get(nameOf(top)) === top) return top.at;
      this.#heap.pop();
    }
    return undefined;
  }

  /** Removes and returns the keys whose time is `now` or earlier. */
  takeDue(now: number): WakeKey[] {
    const due: WakeKey[] = [];
    for (let at = this.earliest(); at !== undefined && at <= now; at = this.earliest()) {
      const entry = this.#heap.pop()!;
      this.#current.delete(nameOf(entry));
      due.push(entry);
    }
    return due;
  }
}

function nameOf({ reconciler, key }: WakeKey): string {
  return `${reconciler} ${key}`;
}
