/**
 * Tracks this member's proposals until they are applied.
 *
 * In: proposals, committed entries, the loss of leadership. Out: each proposal's result, or an error that says whether the change may still be
 * committed. A proposal is identified by an id in the first bytes of its entry. This module never retries a proposal.
 */
import { isShoalError, ShoalError } from '../../proto/runtime/errors.ts';
import type { Clock, Random } from '../../proto/runtime/runtime.ts';
import type { Entry } from './core/types.ts';
import type { ProposalResult } from './raft-node.ts';

/** A proposal's id is a random prefix of this size plus a counter. The prefix distinguishes this process from earlier runs. */
const incarnationBytes = 8;
const idBytes = incarnationBytes + 4;

/** The part of a normal entry's data that goes to the state machine. */
export function payloadOf(data: Uint8Array): Uint8Array {
  return data.subarray(idBytes);
}

/** Returns the data of a normal entry for which no proposal waits. */
export function withoutProposal(payload: Uint8Array): Uint8Array {
  return Buffer.concat([Buffer.alloc(idBytes), payload]);
}

interface Pending {
  readonly startedMs: number;
  deadlineMs: number;
  /** The entry's index; 0 until the entry is being written to the disk. */
  index: number;
  readonly resolve: (result: ProposalResult) => void;
  readonly reject: (error: ShoalError) => void;
}

export interface PendingOptions {
  readonly clock: Clock;
  readonly random: Random;
  readonly proposalTimeoutMs: number;
  /** Receives the time from proposing an entry to applying it. */
  readonly onCommit?: ((latencyMs: number) => void) | undefined;
}

/** Pending proposals by id, in the order in which they were made. */
export class PendingProposals {
  readonly #options: PendingOptions;
  readonly #incarnation: Buffer;
  readonly #pending = new Map<number, Pending>();
  #counter = 0;

  constructor(options: PendingOptions) {
    this.#options = options;
    this.#incarnation = Buffer.from(options.random.bytes(incarnationBytes));
  }

  /**
   * Calls `propose` with the id and `data`, and resolves when that entry is applied. If `propose` throws, nothing was appended and the error is
   * rethrown.
   */
  start(data: Uint8Array, propose: (data: Uint8Array) => void): Promise<ProposalResult> {
    this.#counter = (this.#counter + 1) >>> 0;
    const id = this.#counter;
    const bytes = Buffer.allocUnsafe(idBytes + data.length);
    bytes.set(this.#incarnation, 0);
    bytes.writeUInt32LE(id, incarnationBytes);
    bytes.set(data, idBytes);
    propose(bytes);
    const startedMs = this.#options.clock.monotonicMs();
    return new Promise((resolve, reject) => {
      const deadlineMs = startedMs + this.#options.proposalTimeoutMs;
      this.#pending.set(id, { startedMs, deadlineMs, index: 0, resolve, reject });
    });
  }

  /** Records the index of each pending proposal among `entries`, which were just added to this member's log. */
  appended(entries: readonly Entry[]): void {
    if (this.#pending.size === 0) return;
    for (const entry of entries) {
      const pending = this.#pending.get(this.#idOf(entry));
      if (pending !== undefined) pending.index = entry.index;
    }
  }

  /** Call this when a normal entry was applied. Resolves the entry's pending proposal, if there is one. */
  applied(entry: Entry, result: unknown): void {
    if (this.#pending.size === 0) return;
    const id = this.#idOf(entry);
    const pending = this.#pending.get(id);
    if (pending === undefined) return;
    this.#pending.delete(id);
    this.#options.onCommit?.(this.#options.clock.monotonicMs() - pending.startedMs);
    pending.resolve({ index: entry.index, result });
  }

  /** Call this when a snapshot replaced the log up to `index`. The outcome of proposals up to that index is then unknown. */
  skipped(index: number): void {
    for (const [id, pending] of this.#pending) {
      if (pending.index === 0 || pending.index > index) continue;
      this.#pending.delete(id);
      pending.reject(unknownOutcome('the leader changed before the change was confirmed'));
    }
  }

  /**
   * Call this when every entry up to `index` was applied. A proposal up to that index that is still pending was overwritten by
   * another leader's entry, and can never be committed.
   */
  settled(index: number): void {
    for (const [id, pending] of this.#pending) {
      if (pending.index === 0) continue;
      // Proposals are stored in the order of their indexes.
      if (pending.index > index) return;
      this.#pending.delete(id);
      pending.reject(
        new ShoalError('unavailable', 'the leader changed before the change was committed; it was not made', {
          details: { outcome: 'not-appended' },
        }),
      );
    }
  }

  /** Limits all deadlines to `graceMs` from now. Call this after a leader change, which soon commits or discards the pending proposals. */
  shortenDeadlines(graceMs: number): void {
    const deadlineMs = this.#options.clock.monotonicMs() + graceMs;
    for (const pending of this.#pending.values()) {
      pending.deadlineMs = Math.min(pending.deadlineMs, deadlineMs);
    }
  }

  /** Rejects the proposals whose deadline has passed. */
  expire(why: () => string): void {
    if (this.#pending.size === 0) return;
    const nowMs = this.#options.clock.monotonicMs();
    for (const [id, pending] of this.#pending) {
      if (pending.deadlineMs > nowMs) continue;
      this.#pending.delete(id);
      pending.reject(unknownOutcome(why()));
    }
  }

  failAll(error: () => ShoalError): void {
    const all = [...this.#pending.values()];
    this.#pending.clear();
    for (const pending of all) pending.reject(error());
  }

  /** Returns the id of an entry that this process proposed, or 0 for any other entry. 0 is never a valid id. */
  #idOf(entry: Entry): number {
    const { data } = entry;
    if (entry.type !== 'normal' || data.length < idBytes) return 0;
    for (let at = 0; at < incarnationBytes; at += 1) {
      if (data[at] !== this.#incarnation[at]) return 0;
    }
    const view = Buffer.from(data.buffer, data.byteOffset, data.length);
    return view.readUInt32LE(incarnationBytes);
  }
}

/** The error for a change that may have been committed, or may still be. */
export function unknownOutcome(why: string): ShoalError {
  return new ShoalError(
    'unavailable',
    `${why}; whether the change was made is unknown: check it before you repeat it`,
    { details: { outcome: 'unknown' } },
  );
}

/** Whether `error` guarantees that a proposal was not appended, so that it may be repeated. */
export function isSafeToRepeat(error: unknown): boolean {
  if (isShoalError(error, 'not-leader')) return true;
  return isShoalError(error) && error.details.outcome === 'not-appended';
}
