/**
 * Tracks which other members are reachable, and which learners have caught up.
 *
 * In: the loop's state, the sender of each received message, ticks. Out: reachability, promotable learners, and messages for the
 * caller to send.
 */
import type { MemberId, Message } from '../core/types.ts';
import type { Member, MemberStatus } from '../raft-node.ts';
import type { ReadyLoop } from '../ready-loop.ts';
import type { RaftSettings } from '../settings.ts';
import type { QuorumView } from './quorum-health.ts';

/** A learner is promoted when it lags by at most this many entries. It gets the missing entries before its first vote. */
const promotionLagEntries = 64;

export class MemberActivity {
  readonly #settings: RaftSettings;
  readonly #self: MemberId;
  readonly #loop: ReadyLoop;
  readonly #lastHeardMs = new Map<MemberId, number>();
  #silentTicks = 0;

  constructor(settings: RaftSettings, self: MemberId, loop: ReadyLoop) {
    this.#settings = settings;
    this.#self = self;
    this.#loop = loop;
  }

  heard(from: MemberId): void {
    if (from === this.#loop.lead) this.#silentTicks = 0;
    this.#lastHeardMs.set(from, this.#settings.clock.monotonicMs());
  }

  get isOnlyVoter(): boolean {
    const { voters, votersOutgoing } = this.#loop.confState;
    return voters.length === 1 && voters[0] === this.#self && votersOutgoing.length === 0;
  }

  hasHeardAllSince(sinceMs: number): boolean {
    return this.others().every(({ raftId }) => (this.#lastHeardMs.get(raftId) ?? -Infinity) >= sinceMs);
  }

  /** Whether there is no leader, or no message has come from the leader for twice the election timeout. */
  get isLeaderSilent(): boolean {
    return this.#loop.lead === 0 || this.#silentTicks >= 2 * this.#settings.electionTicks;
  }

  /** Whether the leader is in the directory and is not silent. This member then needs no unknown member to catch up. */
  get hearsKnownLeader(): boolean {
    return !this.isLeaderSilent && this.#loop.directory.members.has(this.#loop.lead);
  }

  /**
   * Returns the messages that a learner sends to all members while its leader is silent. Call this on every tick. A learner never
   * campaigns, so it would not otherwise find out that it was removed while disconnected.
   */
  removalProbes(): readonly Message[] {
    const { role, term, confState, lead } = this.#loop;
    if (lead === this.#self) this.#silentTicks = 0;
    this.#silentTicks += 1;
    const isLearner = role === 'follower' && !confState.voters.includes(this.#self);
    if (!isLearner || term === 0 || this.#silentTicks % (2 * this.#settings.electionTicks) !== 0) return [];
    return this.others().map(({ raftId }) => ({
      type: 'MsgHeartbeatResp',
      from: this.#self,
      to: raftId,
      term,
    }));
  }

  /**
   * The leader hears from every active member once per heartbeat. Followers rarely exchange messages, so a follower treats any connected member as
   * reachable.
   */
  isReachable(member: Member): boolean {
    if (member.raftId === this.#self) return true;
    const { clock, electionTicks, tickMs, timeoutFactor, transport } = this.#settings;
    const heardMs = this.#lastHeardMs.get(member.raftId);
    const limitMs = 2 * electionTicks * tickMs * timeoutFactor();
    if (heardMs !== undefined && clock.monotonicMs() - heardMs < limitMs) return true;
    return this.#loop.role !== 'leader' && transport.isConnected?.(member) === true;
  }

  /** Returns a member's reachability as RaftStatus reports it. */
  reachabilityOf(member: Member): Pick<MemberStatus, 'isActive' | 'incompatibility' | 'linkVersion'> {
    const { transport } = this.#settings;
    return {
      isActive: this.isReachable(member),
      incompatibility: transport.incompatibility?.(member),
      linkVersion: transport.linkVersion?.(member),
    };
  }

  quorumView(): QuorumView {
    const { confState, directory } = this.#loop;
    return {
      self: this.#self,
      confState,
      directory,
      isReachable: (member) => this.isReachable(member),
      incompatibility: (member) => this.#settings.transport.incompatibility?.(member),
      hostnameOf: (nodeId) => this.#settings.hostnameOf?.(nodeId) || undefined,
      isAutolocked: this.#settings.isAutolocked?.() ?? false,
    };
  }

  others(): readonly Member[] {
    const { members } = this.#loop.directory;
    return [...members.values()].filter(({ raftId }) => raftId !== this.#self);
  }

  /** Returns the learners that may be promoted. Works only on the leader. */
  learnersCaughtUp(): readonly MemberId[] {
    const { confState, applied, directory, core } = this.#loop;
    if (confState.learners.length === 0) return [];
    const { progress } = core.status();
    return confState.learners.filter((raftId) => {
      const member = directory.members.get(raftId);
      const known = progress.get(raftId);
      if (member === undefined || known === undefined || !this.isReachable(member)) return false;
      return known.state === 'replicate' && known.match + promotionLagEntries >= applied;
    });
  }
}
