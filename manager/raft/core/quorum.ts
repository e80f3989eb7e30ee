/**
 * Computes majorities for simple and joint configurations. In a joint configuration (Raft dissertation, 4.3) a decision needs a
 * majority of both halves; an empty half agrees with everything.
 */
import type { MemberId } from './types.ts';

export type VoteResult = 'pending' | 'lost' | 'won';

/** Returns the highest index that a member has acknowledged, or undefined when it has not responded. */
export type AckedIndex = (member: MemberId) => number | undefined;

/** Returns the highest index that a majority of `voters` has acknowledged, or Infinity when there are no voters. */
export function majorityCommitted(voters: readonly MemberId[], acked: AckedIndex): number {
  const count = voters.length;
  if (count === 0) return Number.POSITIVE_INFINITY;
  if (count === 1) return acked(voters[0]!) ?? 0;
  // Uses insertion sort, highest first, which is fastest for so few members.
  const sorted = new Array<number>(count);
  for (let i = 0; i < count; i++) {
    const index = acked(voters[i]!) ?? 0;
    let at = i;
    while (at > 0 && sorted[at - 1]! < index) {
      sorted[at] = sorted[at - 1]!;
      at--;
    }
    sorted[at] = index;
  }
  return sorted[count >> 1]!;
}

/** Returns the highest index committed in both halves of a joint configuration, or Infinity when both are empty. */
export function jointCommitted(
  incoming: readonly MemberId[],
  outgoing: readonly MemberId[],
  acked: AckedIndex,
): number {
  const index = majorityCommitted(incoming, acked);
  return outgoing.length === 0 ? index : Math.min(index, majorityCommitted(outgoing, acked));
}

/** Returns the result of an election among `voters`. `votes` may include learners' votes. An election without voters is won. */
export function majorityVote(voters: readonly MemberId[], votes: ReadonlyMap<MemberId, boolean>): VoteResult {
  const needed = (voters.length >> 1) + 1;
  let granted = 0;
  let missing = 0;
  for (const voter of voters) {
    const vote = votes.get(voter);
    if (vote === undefined) missing++;
    else if (vote) granted++;
  }
  if (voters.length === 0 || granted >= needed) return 'won';
  return granted + missing >= needed ? 'pending' : 'lost';
}

/** Returns the result of an election in a joint configuration, which needs a majority in both halves. */
export function jointVote(
  incoming: readonly MemberId[],
  outgoing: readonly MemberId[],
  votes: ReadonlyMap<MemberId, boolean>,
): VoteResult {
  const first = majorityVote(incoming, votes);
  const second = majorityVote(outgoing, votes);
  if (first === second) return first;
  return first === 'lost' || second === 'lost' ? 'lost' : 'pending';
}
