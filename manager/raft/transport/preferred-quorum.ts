/**
 * Chooses the voters that get the leader's appends at once. A majority is enough for a commit. The other voters get several
 * entries together, which saves messages, flushes and responses.
 *
 * In: the core's status; each voter's response time; entries that were not committed in time. Out: the slowest voters, whose
 * appends may be delayed. Pure.
 */
import type { CoreStatus, MemberId } from '../core/types.ts';

const none: ReadonlySet<MemberId> = new Set();
/** The weight of the newest sample in the moving average of the response time. */
const newestWeight = 1 / 8;
/** Cap on a measured response time, because a member may have been offline. It is also the penalty for each response that is overdue. */
const maxResponseMs = 1_000;
/**
 * A non-preferred voter becomes preferred only if it is faster by this factor. Its appends were delayed and batched, so its response times are not
 * directly comparable.
 */
const switchFactor = 1.5;

export class PreferredQuorum {
  /** The recent response time of each voter. */
  readonly #responseMs = new Map<MemberId, number>();
  #preferred: ReadonlySet<MemberId> = none;

  /** `durationMs` is the time from sending entries to `member` until its confirmation. */
  responded(member: MemberId, durationMs: number): void {
    const responseMs = Math.min(durationMs, maxResponseMs);
    const knownMs = this.#responseMs.get(member) ?? responseMs;
    this.#responseMs.set(member, knownMs + (responseMs - knownMs) * newestWeight);
  }

  /**
   * Returns the voters that are not needed for a majority. Empty while a voter is missing, the membership changes, or leadership
   * is being transferred.
   */
  deferrable({ id, configuration, progress, leadTransferee }: CoreStatus): ReadonlySet<MemberId> {
    const { voters, votersOutgoing } = configuration;
    if (leadTransferee !== 0 || votersOutgoing.length > 0 || !voters.includes(id)) return none;
    const able = voters.filter((voter) => voter !== id && progress.get(voter)?.state === 'replicate');
    const needed = voters.length >> 1;
    if (able.length <= needed) return none;
    const costMs = (voter: MemberId) =>
      this.#expectedMs(voter) * (this.#preferred.has(voter) ? 1 : switchFactor);
    able.sort((a, b) => costMs(a) - costMs(b));
    this.#preferred = new Set(able.slice(0, needed));
    return new Set(able.slice(needed));
  }

  /**
   * Call this when entry `index` was not committed in time. Preferred voters that still lack the entry lose their preference for
   * a while.
   */
  overdue(status: CoreStatus, index: number): void {
    const waiting = this.deferrable(status);
    for (const voter of status.configuration.voters) {
      const holdsIt = (status.progress.get(voter)?.match ?? 0) >= index;
      if (voter === status.id || waiting.has(voter) || holdsIt) continue;
      this.#responseMs.set(voter, this.#expectedMs(voter) + maxResponseMs);
      this.#preferred = none;
    }
  }

  #expectedMs(voter: MemberId): number {
    return this.#responseMs.get(voter) ?? maxResponseMs;
  }
}
