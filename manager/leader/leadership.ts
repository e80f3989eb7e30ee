/** Starts the leader's components when this manager is elected and has caught up, and stops them when it is replaced. */
import { messageOf } from '../../proto/runtime/errors.ts';
import { delay } from '../../proto/runtime/runtime.ts';
import { runInSlices } from '../event-loop/time-slicing.ts';
import { isMigrated, upgradeStep } from '../migrations/upgrade-step.ts';
import type { RaftStatus } from '../raft/raft-node.ts';
import { Leader, type LeaderOptions } from './leader.ts';

const leadRetryMs = 200;

export class Leadership {
  readonly #options: LeaderOptions;
  #leader: Leader | undefined;
  /** The term for which the leader's components are about to start. */
  #startingTerm: number | undefined;
  #stopped = false;

  constructor(options: LeaderOptions) {
    this.#options = options;
  }

  /** The leader's components; undefined while another manager leads. */
  get leader(): Leader | undefined {
    return this.#leader;
  }

  onRaft(status: RaftStatus): void {
    if (status.role !== 'leader') this.#stopLeading();
    else if (!this.#leader) void this.#startLeading(status.term);
  }

  stop(): void {
    this.#stopped = true;
    this.#stopLeading();
  }

  #leadsIn(term: number): boolean {
    const status = this.#options.raft.status();
    return !this.#stopped && status.role === 'leader' && status.term === term;
  }

  /**
   * Waits until everything acknowledged before `term` is applied here, and converts a state of an old release. Returns whether this manager still leads in
   * that term.
   */
  async #catchUpToLead(term: number): Promise<boolean> {
    const { raft, store, propose, clock, log } = this.#options;
    while (this.#leadsIn(term)) {
      try {
        await raft.readBarrier();
        while (!isMigrated(store)) await propose(upgradeStep(store, []));
        return this.#leadsIn(term);
      } catch (error) {
        if (!this.#leadsIn(term)) return false;
        // A long log or a slow disk can make catching up slow. No other manager takes over meanwhile, because this leader is still active.
        const { appliedIndex, lastIndex } = raft.status();
        const fields = { term, appliedIndex, lastIndex, error: messageOf(error) };
        log.warn(
          fields,
          'this manager is the leader, but has not applied its log yet; it schedules no tasks until then',
        );
        await delay(clock, leadRetryMs);
      }
    }
    return false;
  }

  /** Starts the leader's components once this manager has applied all acknowledged entries. */
  async #startLeading(term: number): Promise<void> {
    if (this.#startingTerm === term) return;
    this.#startingTerm = term;
    const { store, clock, log } = this.#options;
    const hasCaughtUp = await this.#catchUpToLead(term);
    // Decode the objects in time slices first. The components read all objects at once, and decoding a million objects in one step would block the event
    // loop.
    if (hasCaughtUp) await runInSlices(clock, store.readSteps(), () => !this.#leadsIn(term));
    if (this.#startingTerm === term) this.#startingTerm = undefined;
    if (this.#leader || !hasCaughtUp || !this.#leadsIn(term)) return;
    this.#leader = new Leader(this.#options);
    this.#leader.start();
    log.info({ term }, 'this manager leads the cluster');
  }

  #stopLeading(): void {
    const leader = this.#leader;
    if (!leader) return;
    this.#leader = undefined;
    leader.stop(this.#stopped ? undefined : this.#options.raft.status().leader?.address);
    this.#options.log.info({}, 'this manager no longer leads the cluster');
  }
}
