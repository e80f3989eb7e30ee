/**
 * Requests forwarded to the leader over its connection, and their responses. Requests made at the same time share a
 * frame.
 *
 * Each request ends with its response, or with an error that says whether the leader may have received it. Requests
 * are never repeated.
 */
import type { ShoalError } from '../../../proto/runtime/errors.ts';
import type { Clock, Timer } from '../../../proto/runtime/runtime.ts';
import { unknownOutcome } from '../proposals.ts';
import type { ProposalResult } from '../raft-node.ts';
import {
  encodeRequests,
  type ForwardedKind,
  type ForwardedRequest,
  type ForwardedResponse,
  groupsThatFit,
} from './frame.ts';

const timeoutMs = 10_000;

interface Pending {
  readonly timer: Timer;
  readonly resolve: (response: ProposalResult) => void;
  readonly reject: (error: ShoalError) => void;
}

export interface ForwardedRequestsOptions {
  readonly clock: Clock;
  /** The leader's address, for the error. */
  readonly address: string;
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

  send(kind: ForwardedKind, data: Uint8Array): Promise<ProposalResult> {
    this.#lastId += 1;
    const id = this.#lastId;
    if (this.#unsent.length === 0) queueMicrotask(() => this.flush());
    this.#unsent.push({ id, kind, data });
    return new Promise((resolve, reject) => {
      const timer = this.#options.clock.after(timeoutMs, () => this.#fail(id, 'in time'));
      this.#pending.set(id, { timer, resolve, reject });
    });
  }

  handleResponses(responses: readonly ForwardedResponse[]): void {
    for (const response of responses) {
      const pending = this.#take(response.id);
      if ('error' in response) pending?.reject(response.error);
      else pending?.resolve(response);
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
    this.#take(id)?.reject(unknownOutcome(`the leader at ${this.#options.address} did not answer ${when}`));
  }

  #take(id: number): Pending | undefined {
    const pending = this.#pending.get(id);
    this.#pending.delete(id);
    pending?.timer.cancel();
    return pending;
  }
}
