/** Handles every incoming message: first by the rules about terms (Raft paper, 5.1), then by the rules of the member's role. */
import { assertNever } from '../../../proto/runtime/errors.ts';
import { handleVoteRequest, isTransfer, stepCandidate } from './election.ts';
import { stepFollower } from './follower.ts';
import { leaveJointWhenApplied, reduceUncommitted, stepLeader } from './leader.ts';
import { entriesSizeBytes, payloadSizeBytes } from './log.ts';
import type { CoreState } from './state.ts';
import type { Entry, Message, Snapshot } from './types.ts';

/** Describes a write to storage that the member began in `term`. */
export interface Written {
  readonly term: number;
  /** The log's last entry when the write began; undefined if all entries were already durable. */
  readonly stable: { readonly term: number; readonly index: number } | undefined;
  readonly snapshot: Snapshot | undefined;
}

/** Records that a write has become durable. */
export function written(state: CoreState, { term, stable, snapshot }: Written): void {
  // Ignore a write from an earlier term. Its entries may have been replaced and then restored, so they match the log while a pending write is about to
  // overwrite them. A write in the current term will report the entries again.
  if (stable !== undefined && term === state.term) state.log.unstable.stableTo(stable.term, stable.index);
  if (snapshot === undefined) return;
  state.log.unstable.stableSnapshot(snapshot.metadata.index);
  appliedTo(state, snapshot.metadata.index, 0);
}

/** Records that the caller has applied the committed entries that it received. */
export function applied(state: CoreState, entries: readonly Entry[]): void {
  const last = entries.at(-1);
  if (last === undefined) return;
  appliedTo(state, last.index, entriesSizeBytes(entries));
  reduceUncommitted(state, payloadSizeBytes(entries));
  const snapshot = state.waitingSnapshot;
  if (snapshot === undefined || state.log.applied < state.log.applying) return;
  state.waitingSnapshot = undefined;
  step(state, snapshot);
}

function appliedTo(state: CoreState, index: number, sizeBytes: number): void {
  state.log.appliedTo(Math.max(index, state.log.applied), sizeBytes);
  leaveJointWhenApplied(state);
}

/** Handles a message from another member or from this member. Throws ProposalDropped. */
export function step(state: CoreState, message: Message): void {
  if (message.term > state.term) {
    if (!meetLaterTerm(state, message)) return;
  } else if (message.term !== 0 && message.term < state.term) {
    answerEarlierTerm(state, message);
    return;
  }
  if (message.type === 'MsgVote' || message.type === 'MsgPreVote') handleVoteRequest(state, message);
  else stepRole(state, message);
}

/** Handles a message without a term. */
export function stepRole(state: CoreState, message: Message): void {
  switch (state.role) {
    case 'leader':
      stepLeader(state, message);
      return;
    case 'follower':
      stepFollower(state, message);
      return;
    case 'candidate':
    case 'pre-candidate':
      stepCandidate(state, message);
      return;
    default:
      assertNever(state.role);
  }
}

/** Adopts a message's later term if the message proves that this term has begun. Returns whether to go on handling the message. */
function meetLaterTerm(state: CoreState, message: Message): boolean {
  const { type } = message;
  if (type === 'MsgVote' || type === 'MsgPreVote') {
    // Refuse votes during the leader's lease, which lasts one election timeout from its last message (Raft dissertation, 4.2.3).
    const inLease =
      state.config.checkQuorum && state.lead !== 0 && state.electionElapsed < state.config.electionTicks;
    if (inLease && !isTransfer(message)) return false;
  }
  // Pre-votes carry a future term that may never begin. Only a rejected pre-vote carries a term that has begun.
  if (type === 'MsgPreVote' || (type === 'MsgPreVoteResp' && message.reject !== true)) return true;
  const isLeaders = type === 'MsgApp' || type === 'MsgHeartbeat' || type === 'MsgSnap';
  state.becomeFollower(message.term, isLeaders ? message.from : 0);
  return true;
}

/** Sends the current term to a leader or pre-candidate of an earlier term, which would be stuck without a response. */
function answerEarlierTerm(state: CoreState, message: Message): void {
  const { type, from: to } = message;
  const { checkQuorum, preVote } = state.config;
  if ((checkQuorum || preVote) && (type === 'MsgHeartbeat' || type === 'MsgApp')) {
    // This member may have a higher term than the leader after a lost election. Without this response, it would ignore the leader forever.
    state.messagesAfterAppend.push({ type: 'MsgAppResp', to, from: state.id, term: state.term });
  } else if (type === 'MsgPreVote') {
    state.messagesAfterAppend.push({
      type: 'MsgPreVoteResp',
      to,
      from: state.id,
      term: state.term,
      reject: true,
    });
  }
}
