/**
 * Requests forwarded to the leader over its connection, and their responses. Requests made at the same time share a
 * frame.
 *
 * Each request ends with its response, or with an error that says whether the leader may have received it. Requests
 * are never repeated.
 */
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { Clock, Timer } from '../../../proto/runtime/runtime.ts';
import {
  encodeRequests,
  type ForwardedKind,
  type ForwardedRequest,
  type ForwardedResponse,
  groupsThatFit,
} from './frame.ts';

export interface ForwardedResult {
  readonly index: number;
  readonly result: unknown;
}

interface Pending {
  readonly timer: Timer;
  readonly resolve: (response: ForwardedResult) => void;
  readonly reject: (error: ShoalError) => void;
}

export interface ForwardedRequestsOptions {
  readonly clock: Clock;
  /** The leader's address, for the error. */
  readonly address: string;
  readonly timeoutMs: number;
  readonly write: (frame: Buffer) => void;
}

export class ForwardedRequests {
  readonly #options: ForwardedRequestsOptions;
  readonly #pending = new Map<number, Pending>();
  #unsent: ForwardedRequest[] = [];
  #lastId = 0;

  constructor(options: ForwardedRequestsOptions) {
    this.#options = options;
  }

  send(kind: ForwardedKind, data: Uint8Array): Promise<ForwardedResult> {
    this.#lastId += 1;
    const id = this.#lastId;
    if (this.#unsent.length === 0) queueMicrotask(() => this.flush());
    this.#unsent.push({ id, kind, data });
    return new Promise((resolve, reject) => {
      const timer = this.#options.clock.after(this.#options.timeoutMs, () => this.#fail(id, 'in time'));
      this.#pending.set(id, { timer, resolve, reject });
    });
  }

  handleResponses(responses: readonly ForwardedResponse[]): void {
    for (const response of responses) {
      const pending = this.#pending.get(response.id);
      if (pending === undefined) continue;
      this.#pending.delete(response.id);
      pending.timer.cancel();
      if ('error' in response) pending.reject(response.error);
      else pending.resolve(response);
    }
  }

  /** Fails all pending requests, because their responses were lost with the connection. */
  connectionLost(): void {
    for (const id of [...this.#pending.keys()]) this.#fail(id, 'before the connection broke');
  }

  /** Sends the requests made so far without waiting for more. */
  flush(): void {
    const requests = this.#unsent;
    this.#unsent = [];
    for (const group of groupsThatFit(requests, ({ data }) => data.length + 32)) {
      this.#options.write(encodeRequests(group));
    }
  }

  #fail(id: number, when: string): void {
    const pending = this.#pending.get(id);
    if (pending === undefined) return;
    this.#pending.delete(id);
    pending.timer.cancel();
    pending.reject(
      new ShoalError(
        'unavailable',
        `the leader at ${this.#options.address} did not answer ${when}; whether the change was made is unknown: check it before you repeat it`,
        { details: { outcome: 'unknown' } },
      ),
    );
  }
}
