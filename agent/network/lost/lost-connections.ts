/**
 * Decides when the connections of lost addresses are ended. In: the managers' list of those addresses. Out: one call of `end` for the addresses that are
 * new in the list, repeated until it succeeds. The list is used only while a manager keeps it current, because addresses are reused.
 */
import type { LostAddress } from '../../../proto/generated/shoal/v1/LostAddress.ts';
import { backoffMs } from '../../../proto/runtime/backoff.ts';
import { messageOf } from '../../../proto/runtime/errors.ts';
import type { ClockAndLog, Timer } from '../../../proto/runtime/runtime.ts';
import { SharedRequest } from '../../../proto/runtime/shared-request.ts';

const firstRetryMs = 1_000;
const longestRetryMs = 30_000;

export class LostConnections {
  readonly #runtime: ClockAndLog;
  readonly #end: (lost: readonly LostAddress[]) => Promise<void>;
  readonly #request = new SharedRequest(() => this.#endPending());
  /** The listed addresses, and whether their connections have been ended. */
  #listed = new Map<string, { readonly lost: LostAddress; isDone: boolean }>();
  #failures = 0;
  #retry: Timer | undefined;

  constructor(runtime: ClockAndLog, end: (lost: readonly LostAddress[]) => Promise<void>) {
    this.#runtime = runtime;
    this.#end = end;
  }

  /** Replaces the list. Pass an empty list when no manager is connected. */
  follow(list: readonly LostAddress[]): void {
    this.#listed = new Map(
      list.map((lost) => {
        const key = `${lost.network_id} ${lost.address} ${lost.task_id}`;
        return [key, this.#listed.get(key) ?? { lost, isDone: false }];
      }),
    );
    this.#retry?.cancel();
    if (list.length > 0) void this.#request.get();
  }

  async #endPending(): Promise<void> {
    const { clock, log } = this.#runtime;
    const pending = [...this.#listed.values()].filter(({ isDone }) => !isDone);
    if (pending.length === 0) return;
    try {
      await this.#end(pending.map(({ lost }) => lost));
      for (const one of pending) one.isDone = true;
      this.#failures = 0;
    } catch (error) {
      if (this.#failures === 0)
        log.warn({ reason: messageOf(error) }, 'connections to lost tasks could not be ended; trying again');
      const waitMs = backoffMs(this.#failures++, firstRetryMs, longestRetryMs);
      this.#retry?.cancel();
      if (this.#listed.size > 0) this.#retry = clock.after(waitMs, () => void this.#request.get());
    }
  }
}
