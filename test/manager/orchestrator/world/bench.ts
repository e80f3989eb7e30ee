/** Runs the reconcile loop with a store in virtual time, for tests with their own reconcilers. */
import { ReconcileLoop } from '../../../../manager/leader/reconcile-loop.ts';
import type { Change, Propose } from '../../../../manager/model/change.ts';
import type { Reconciler } from '../../../../manager/model/reconciler-interface.ts';
import { Store } from '../../../../manager/store/store.ts';
import { type ErrorCode, ShoalError } from '../../../../proto/runtime/errors.ts';
import { type Clock, silentLog } from '../../../../proto/runtime/runtime.ts';
import { VirtualClock } from '../../../simulation/effects/clock.ts';

export const random = {
  next: 0,
  bytes(count: number): Uint8Array {
    this.next += 1;
    return Uint8Array.from({ length: count }, (_, at) => (this.next >> (8 * (at % 4))) & 255);
  },
  float: () => 0.5,
};

/** A store that records its proposals and applies each after `latencyMs`. */
export class Bench {
  readonly clock = new VirtualClock();
  readonly store = new Store();
  readonly proposed: (readonly Change[])[] = [];
  readonly refusals: ErrorCode[] = [];
  underWay = 0;
  mostUnderWay = 0;
  #index = 0;
  readonly #latencyMs: number;

  constructor(latencyMs = 1) {
    this.#latencyMs = latencyMs;
  }

  apply(changes: readonly Change[]): void {
    this.#index += 1;
    const result = this.store.applyEntry(this.#index, { now: this.clock.now(), changes });
    if (!result.ok) throw new ShoalError(result.code, result.message);
  }

  propose: Propose = async (changes) => {
    this.underWay += 1;
    this.mostUnderWay = Math.max(this.mostUnderWay, this.underWay);
    this.proposed.push(changes);
    await new Promise<void>((resolve) => this.clock.after(this.#latencyMs, resolve));
    this.underWay -= 1;
    const refusal = this.refusals.shift();
    if (refusal) throw new ShoalError(refusal, 'refused by the test');
    this.apply(changes);
    return this.#index;
  };

  settle = async (): Promise<void> => {};

  loop(
    list: readonly Reconciler[],
    finish?: ConstructorParameters<typeof ReconcileLoop>[0]['finish'],
    clock: Clock = this.clock,
  ): ReconcileLoop {
    const { store, propose } = this;
    const settle = () => this.settle();
    const options = { store, propose, clock, random, log: silentLog, reconcilers: list, settle };
    return new ReconcileLoop(finish ? { ...options, finish } : options);
  }
}
