/**
 * Keeps a member whose disk went back in time from undoing committed entries. Such a member has forgotten entries that it acknowledged, and votes.
 *
 * In: each message that the member receives or sends. Out: whether the core gets the message, or the member must join again under a new Raft id.
 *
 * A restored disk looks like any other, so the evidence comes from the other members:
 * - A leader may remember more than the log has. The member then ignores that leader. It gives up its log only if the leader keeps its quorum
 *   without it, because joining needs that quorum. Otherwise the next leader remembers nothing, and repairs the log as that of any slow follower.
 * - Without a leader, a member that has just started waits to hear the other voters, and votes only for the newest log among them.
 */
import type { Core } from '../core/core.ts';
import type { MemberId, Message } from '../core/types.ts';
import type { RaftSettings } from '../settings.ts';

export type Verdict = 'accept' | 'ignore' | 'join-again';

/** In election timeouts. A voter without a leader campaigns within two, so every voter that runs has been heard by then. */
const hearingTimeouts = 2.5;
/** In election timeouts. If the member with the newest log hasn't won by then, it can't win, and must not block the others. */
const preferenceTimeouts = 10;
/** In election timeouts. A leader without a quorum steps down within two. */
const quorumProofTimeouts = 3;

interface LogEnd {
  readonly term: number;
  readonly index: number;
}

/** A leader that contradicts this member's log. */
interface IgnoredLeader {
  readonly term: number;
  readonly sinceMs: number;
  commit: number;
  heartbeats: number;
}

export class OlderLogGuard {
  readonly #settings: RaftSettings;
  readonly #core: Core;
  readonly #otherVoters: () => readonly MemberId[];
  /** The latest term in which this member may have acknowledged entries, as far as it remembers. */
  #acknowledgedTerm: number;
  #ignored: IgnoredLeader | undefined;
  /** Set from a restart until the first leader is known. */
  #start: { readonly atMs: number; readonly heard: Set<MemberId>; newest: LogEnd } | undefined;

  constructor(settings: RaftSettings, core: Core, otherVoters: () => readonly MemberId[]) {
    this.#settings = settings;
    this.#core = core;
    this.#otherVoters = otherVoters;
    this.#acknowledgedTerm = core.term;
    if (settings.start.kind === 'restart')
      this.#start = { atMs: settings.clock.monotonicMs(), heard: new Set(), newest: { term: 0, index: 0 } };
  }

  sent({ type, term, index, reject }: Message): void {
    if (type === 'MsgAppResp' && index && !reject) this.#acknowledgedTerm = term;
    if (type === 'MsgHeartbeat') this.#start = undefined;
  }

  judge(message: Message): Verdict {
    const { log } = this.#core;
    switch (message.type) {
      case 'MsgApp':
      case 'MsgHeartbeat':
      case 'MsgSnap':
      case 'MsgTimeoutNow':
        return message.term < this.#core.term ? 'accept' : this.#judgeLeader(message);
      case 'MsgPreVote':
      case 'MsgVote': {
        const candidate = { term: message.logTerm ?? 0, index: message.index ?? 0 };
        const mayWin = this.#mayWin(message, candidate);
        // The core refuses a candidate whose log is older than its own.
        return mayWin || !log.isUpToDate(candidate.term, candidate.index) ? 'accept' : 'ignore';
      }
      case 'MsgPreVoteResp': {
        const own = { term: log.lastTerm, index: log.lastIndex };
        return message.reject || this.#mayWin(message, own) ? 'accept' : 'ignore';
      }
      default:
        return 'accept';
    }
  }

  #judgeLeader(message: Message): Verdict {
    const { term, type, commit = 0 } = message;
    if (term > (this.#ignored?.term ?? 0) && this.#contradictsLog(message))
      this.#ignored = { term, sinceMs: this.#settings.clock.monotonicMs(), commit, heartbeats: 0 };
    const ignored = this.#ignored;
    if (!ignored || term > ignored.term) {
      this.#start = undefined;
      return 'accept';
    }
    ignored.commit = Math.max(ignored.commit, commit);
    if (term === ignored.term && type === 'MsgHeartbeat') ignored.heartbeats += 1;
    // Time alone would be fooled by a leader that was paused, and the count alone by the heartbeats that reads cause.
    const hasQuorum =
      ignored.heartbeats >= quorumProofTimeouts * this.#settings.electionTicks &&
      this.#timeoutsSince(ignored.sinceMs) >= quorumProofTimeouts * this.#settings.timeoutFactor();
    return hasQuorum ? 'join-again' : 'ignore';
  }

  #contradictsLog({ type, term, commit = 0, index = 0, logTerm = 0, entries = [] }: Message): boolean {
    const { log } = this.#core;
    // A heartbeat commits only entries that its receiver has acknowledged to that leader.
    if (type === 'MsgHeartbeat')
      return commit > log.lastIndex || (commit > 0 && term > this.#acknowledgedTerm);
    if (type !== 'MsgApp' || index > log.committed) return false;
    // If most members went back in time and have elected a leader, it is this member's committed entries that differ.
    const last = entries.findLast((entry) => entry.index <= log.committed) ?? { index, term: logTerm };
    const ownTerm = log.term(last.index);
    return ownTerm === undefined ? last.term > log.term(log.committed)! : last.term !== ownTerm;
  }

  /** Notes the message's sender, and returns whether this member may help a candidate with this log to win the message's term. */
  #mayWin({ from, term }: Message, candidate: LogEnd): boolean {
    const start = this.#start;
    start?.heard.add(from);
    if (start && isOlder(start.newest, candidate)) start.newest = candidate;
    const ignored = this.#ignored;
    if (ignored && term <= ignored.term) return false;
    if (ignored && candidate.term <= ignored.term && candidate.index < ignored.commit) return false;
    if (!start) return true;
    const waited = this.#timeoutsSince(start.atMs);
    if (waited < hearingTimeouts && !this.#otherVoters().every((voter) => start.heard.has(voter)))
      return false;
    return waited >= preferenceTimeouts || !isOlder(candidate, start.newest);
  }

  #timeoutsSince(sinceMs: number): number {
    const { clock, electionTicks, tickMs } = this.#settings;
    return (clock.monotonicMs() - sinceMs) / (electionTicks * tickMs);
  }
}

function isOlder(log: LogEnd, other: LogEnd): boolean {
  return log.term < other.term || (log.term === other.term && log.index < other.index);
}
