/**
 * The leader's read indexes. A read that waits until such an index is applied sees every write acknowledged before
 * the read began.
 *
 * Callers that come at the same time share one request to the core. The request is repeated when the core does not
 * answer, as its heartbeats may have been lost. Every caller gets an index or an error.
 */
import type { ShoalError } from '../../proto/runtime/errors.ts';
import { SharedRequest } from '../../proto/runtime/shared-request.ts';
import type { ReadState } from './core/types.ts';

const repeatTicks = 3;

interface PendingRead {
  readonly context: Buffer;
  ticks: number;
  readonly resolve: (index: number) => void;
  readonly reject: (error: ShoalError) => void;
}

export class LinearizableReads {
  readonly #ask: (context: Uint8Array) => void;
  readonly #maxTicks: number;
  readonly #shared = new SharedRequest(() => this.#start());
  #counter = 0;
  #pending: PendingRead | undefined;

  /**
   * `ask` sends a read-index request to the core, and throws when this member is not the leader. A request fails after `maxTicks`
   * without an answer.
   */
  constructor(ask: (context: Uint8Array) => void, maxTicks: number) {
    this.#ask = ask;
    this.#maxTicks = maxTicks;
  }

  get(): Promise<number> {
    return this.#shared.get();
  }

  answered(states: readonly ReadState[]): void {
    const pending = this.#pending;
    if (pending === undefined) return;
    const state = states.find(({ context }) => pending.context.equals(context));
    if (state === undefined) return;
    this.#pending = undefined;
    pending.resolve(state.index);
  }

  tick(overdue: () => ShoalError): void {
    const pending = this.#pending;
    if (pending === undefined) return;
    pending.ticks += 1;
    if (pending.ticks > this.#maxTicks) this.failAll(overdue);
    else if (pending.ticks % repeatTicks === 0) this.#ask(pending.context);
  }

  failAll(error: () => ShoalError): void {
    const pending = this.#pending;
    this.#pending = undefined;
    pending?.reject(error());
  }

  async #start(): Promise<number> {
    this.#counter += 1;
    const context = Buffer.alloc(8);
    context.writeDoubleLE(this.#counter, 0);
    this.#ask(context);
    return new Promise((resolve, reject) => {
      this.#pending = { context, ticks: 0, resolve, reject };
    });
  }
}
