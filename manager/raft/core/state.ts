/**
 * Holds a member's state and outgoing messages, and resets it to the follower role. The decisions are in leader.ts, election.ts
 * and follower.ts.
 */
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { broken } from './errors.ts';
import { RaftLog } from './log.ts';
import { type Membership, nobody, restoreMembership } from './membership.ts';
import type { InflightLimits } from './progress.ts';
import { ReadIndexQueue } from './read-index.ts';
import type { CoreConfig, HardState, MemberId, Message, ReadState, RoleName } from './types.ts';

function checkConfig(config: CoreConfig): void {
  const insist = (holds: boolean, what: string): void => {
    if (!holds) throw new ShoalError('invalid-argument', `raft configuration: ${what}`);
  };
  insist(Number.isSafeInteger(config.id) && config.id > 0, 'id must be a positive integer');
  insist(config.heartbeatTicks > 0, 'heartbeatTicks must be positive');
  insist(config.electionTicks > config.heartbeatTicks, 'electionTicks must be more than heartbeatTicks');
  insist(config.maxInflightMessages > 0, 'maxInflightMessages must be positive');
  insist(
    config.maxInflightBytes === 0 || config.maxInflightBytes >= config.maxSizePerMessageBytes,
    'maxInflightBytes must not be less than maxSizePerMessageBytes',
  );
  insist(
    config.readOnly === 'safe' || config.checkQuorum,
    'lease-based reads need checkQuorum, without which there is no lease',
  );
}

export class CoreState {
  readonly config: CoreConfig;
  readonly id: MemberId;
  readonly limits: InflightLimits;
  readonly maxUncommittedBytes: number;
  readonly log: RaftLog;

  term = 0;
  vote: MemberId = 0;
  lead: MemberId = 0;
  role: RoleName = 'follower';
  membership: Membership = nobody;
  votes = new Map<MemberId, boolean>();

  /** Ticks since the last message from the leader, or on the leader since the last quorum check. */
  electionElapsed = 0;
  heartbeatElapsed = 0;
  randomizedElectionTicks = 0;

  /** The member to which this leader is transferring leadership, or 0. Proposals are refused during a transfer. */
  leadTransferee: MemberId = 0;
  /** On the leader: the index of the last membership change that may be unapplied. No other change is accepted until it is applied. */
  pendingConfIndex = 0;
  /** The leader's estimate of the payload bytes that are appended but not applied yet. It may be too low. */
  uncommittedBytes = 0;
  reads: ReadIndexQueue;
  /** Reads that the leader received before its first commit in this term. */
  earlyReads: Message[] = [];

  /** A MsgSnap that this follower deferred, because it arrived while entries were being applied. */
  waitingSnapshot: Message | undefined;

  /** Messages that can be sent at once. */
  messages: Message[] = [];
  /** Messages that are sent only once all earlier writes are durable. Some are addressed to this member itself. */
  messagesAfterAppend: Message[] = [];
  readStates: ReadState[] = [];

  constructor(config: CoreConfig) {
    checkConfig(config);
    this.config = config;
    this.id = config.id;
    this.limits = {
      messages: config.maxInflightMessages,
      bytes: config.maxInflightBytes || Number.POSITIVE_INFINITY,
    };
    this.maxUncommittedBytes = config.maxUncommittedEntriesSizeBytes || Number.POSITIVE_INFINITY;
    const maxApplyingBytes = config.maxCommittedSizePerReadyBytes || config.maxSizePerMessageBytes;
    this.log = new RaftLog(config.id, config.storage, maxApplyingBytes);
    this.reads = new ReadIndexQueue();
    const { hardState, confState } = config.storage.initialState();
    this.membership = restoreMembership(confState, this.log.lastIndex, this.limits);
    this.#load(hardState, config.applied);
    if (config.applied > 0) this.log.appliedTo(config.applied, 0);
    this.becomeFollower(this.term, 0);
  }

  /** Loads the hard state. Entries in a snapshot or already applied count as committed, even if its commit index is lower. */
  #load({ term, vote, commit }: HardState, applied: number): void {
    const committed = Math.max(commit, applied, this.log.committed);
    const last = this.log.lastIndex;
    if (committed > last)
      broken(this.id, `entry ${committed} was committed but the stored log ends at ${last}`);
    this.log.committed = committed;
    this.term = term;
    this.vote = vote;
  }

  get isSingleVoter(): boolean {
    const { voters, votersOutgoing } = this.membership.configuration;
    return voters.length === 1 && votersOutgoing.length === 0;
  }

  /** Whether this member may campaign: a voter that is not restoring a snapshot. */
  get promotable(): boolean {
    const own = this.membership.progress.get(this.id);
    return own !== undefined && !own.isLearner && this.log.unstable.snapshot === undefined;
  }

  get pastElectionTimeout(): boolean {
    return this.electionElapsed >= this.randomizedElectionTicks;
  }

  becomeFollower(term: number, lead: MemberId): void {
    this.reset(term);
    this.lead = lead;
    this.role = 'follower';
  }

  /** Resets the state of the previous role and term. */
  reset(term: number): void {
    if (this.term !== term) {
      this.term = term;
      this.vote = 0;
    }
    this.lead = 0;
    this.electionElapsed = 0;
    this.heartbeatElapsed = 0;
    const ticks = this.config.electionTicks;
    this.randomizedElectionTicks = ticks + Math.floor(this.config.random() * ticks);
    this.leadTransferee = 0;
    this.votes.clear();
    const last = this.log.lastIndex;
    for (const [member, progress] of this.membership.progress) {
      progress.restart(member === this.id ? last : 0, last + 1);
    }
    this.pendingConfIndex = 0;
    this.uncommittedBytes = 0;
    this.reads = new ReadIndexQueue();
    this.earlyReads = [];
  }
}
