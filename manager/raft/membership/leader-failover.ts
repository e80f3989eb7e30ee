/**
 * Starts elections without waiting for the election timeout: when the leader's process has exited, and to transfer leadership.
 *
 * In: the transport's reports that a member's port refuses connections; the followers' progress. Out: early campaigns; the voter
 * to transfer leadership to. A live leader is not replaced, because voters that still hear from it refuse the pre-vote.
 */
import type { Clock } from '../../../proto/runtime/runtime.ts';
import type { MemberId } from '../core/types.ts';
import type { Member, RaftStatus } from '../raft-node.ts';
import type { ReadyLoop } from '../ready-loop.ts';

/** Returns the voter that campaigns first when the leader's process exits, which makes it the most likely next leader. */
export function likelySuccessor({
  members,
  leader,
}: Pick<RaftStatus, 'members' | 'leader'>): Member | undefined {
  const others = members.filter(
    ({ raftId, isLearner, isActive }) => raftId !== leader?.raftId && isActive && !isLearner,
  );
  return others.sort((a, b) => a.raftId - b.raftId)[0];
}

export class LeaderFailover {
  readonly #loop: ReadyLoop;
  readonly #self: MemberId;
  readonly #clock: Clock;
  readonly #tickMs: number;
  /** The leader whose process was reported to have exited; 0 for none. */
  #gone: MemberId = 0;

  constructor(loop: ReadyLoop, self: MemberId, clock: Clock, tickMs: number) {
    this.#loop = loop;
    this.#self = self;
    this.#clock = clock;
    this.#tickMs = tickMs;
  }

  /**
   * Handles the exit of member `raftId`'s process. If that member was the leader, the core forgets it, and the voters campaign half a tick apart to
   * avoid a split vote. If the exit is reported again while there is no leader, the voters campaign again, because some voters may not have noticed the
   * exit in the first round.
   */
  memberGone(raftId: MemberId): void {
    const { lead } = this.#loop;
    if (lead !== 0) this.#gone = 0;
    if (lead !== raftId && (lead !== 0 || this.#gone !== raftId)) return;
    this.#gone = raftId;
    this.#loop.report((core) => core.forgetLeader());
    const { voters } = this.#loop.confState;
    const position = voters.filter((voter) => voter !== raftId).indexOf(this.#self);
    if (position < 0) return;
    this.#clock.after((position * this.#tickMs) / 2, () => {
      const isWaiting = this.#loop.lead === 0 && !this.#loop.isStopped;
      if (isWaiting && this.#gone === raftId) this.#loop.report((core) => core.campaign());
    });
  }

  /** Returns the reachable voter with the longest log. Works only on the leader. */
  transferTarget(isReachable: (member: Member) => boolean): MemberId | undefined {
    let best: { readonly raftId: MemberId; readonly match: number } | undefined;
    for (const [raftId, { match, isLearner }] of this.#loop.core.status().progress) {
      const member = this.#loop.directory.members.get(raftId);
      if (raftId === this.#self || isLearner || member === undefined) continue;
      if (isReachable(member) && (best === undefined || match > best.match)) best = { raftId, match };
    }
    return best?.raftId;
  }
}
