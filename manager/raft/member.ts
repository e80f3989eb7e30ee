/**
 * One member of the Raft group: the RaftNode that the rest of the manager uses.
 *
 * In: proposals, reads and membership changes from this manager; messages and forwarded requests from others. Out:
 * their results. Its ReadyLoop applies the log to the state machine. Requests are forwarded to the leader when this
 * member is a follower; a proposal that may have been appended is never repeated.
 */
import { isShoalError, messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import type { Timer } from '../../proto/runtime/runtime.ts';
import { SharedRequest } from '../../proto/runtime/shared-request.ts';
import { AppliedWaiters } from './applied-waiters.ts';
import type { Core } from './core/core.ts';
import type { ConfChangeV2, MemberId, Message } from './core/types.ts';
import { LinearizableReads } from './linearizable-reads.ts';
import type { Sealer } from './log/sealer.ts';
import {
  diskFullError,
  noTransferTarget,
  notAppliedYet,
  notLeader,
  outdatedLog,
  shuttingDown,
  stoppedError,
  tooLarge,
  withUnknownOutcome,
} from './member-errors.ts';
import { LeaderFailover } from './membership/leader-failover.ts';
import { MemberActivity } from './membership/member-activity.ts';
import { type Directory, decodeContext, standingOf } from './membership/member-directory.ts';
import {
  MembershipChanges,
  type MembershipHost,
  planAddition,
  planRemoval,
} from './membership/membership-changes.ts';
import { decidePromotion } from './membership/promotion.ts';
import { overdueError, refuseQuorumLoss } from './membership/quorum-health.ts';
import { isRemovalNotice, removalNotice, removalNotices } from './membership/removal-notice.ts';
import { isSafeToRepeat, PendingProposals, unknownOutcome } from './proposals.ts';
import type { Member, ProposalResult, RaftNode, RaftRole, RaftStatus, Standing } from './raft-node.ts';
import { type LoopEvents, ReadyLoop } from './ready-loop.ts';
import type { Recovered } from './recovery.ts';
import type { RaftSettings } from './settings.ts';
import { StatusListeners } from './status-listeners.ts';
import { startTicker } from './ticker.ts';

const maxProposalBytes = 16 * 2 ** 20;

/** Create instances with createRaftNode. */
export class RaftMember implements RaftNode {
  readonly #settings: RaftSettings;
  readonly #self: Member;
  readonly #recovered: Recovered;
  readonly #loop: ReadyLoop;
  readonly #pending: PendingProposals;
  readonly #waiters: AppliedWaiters;
  readonly #changes: MembershipChanges;
  readonly #reads: LinearizableReads;
  readonly #barrier: SharedRequest<void>;
  readonly #forwardedReads: SharedRequest<number>;
  readonly #activity: MemberActivity;
  readonly #failover: LeaderFailover;
  readonly #listeners = new StatusListeners();
  /** Callbacks of requests that wait for any change, such as a new leader or role. Each callback is called once. */
  readonly #waiting: (() => void)[] = [];
  #ledTerm = 0;
  /** The number of forwarded proposals that have no response yet. */
  #forwarded = 0;
  #isRemoved = false;
  #isStopped = false;
  #failure: unknown;
  #ticker: Timer | undefined;

  constructor(settings: RaftSettings, recovered: Recovered, core: Core, sealer: Sealer) {
    this.#settings = settings;
    this.#self = recovered.self;
    this.#recovered = recovered;
    const { clock, proposalTimeoutMs, electionTicks } = settings;
    this.#pending = new PendingProposals(settings);
    const applied = recovered.storage.snapshot().metadata.index;
    this.#waiters = new AppliedWaiters(applied, () => this.#refuseWhenUnable());
    this.#changes = new MembershipChanges(this.#membershipHost(), proposalTimeoutMs);
    this.#reads = new LinearizableReads((context) => {
      this.#refuseUnlessLeading();
      core.readIndex(context);
      this.#loop.wake();
    }, electionTicks);
    this.#barrier = new SharedRequest(() => this.#readOnce());
    this.#forwardedReads = new SharedRequest(() => this.#leaderReadIndex());
    this.#loop = new ReadyLoop({
      ...settings,
      core,
      recovered,
      sealer,
      send: (to, messages) => this.#send(to, messages),
      isAwaited: () => this.#forwarded > 0,
      events: this.#loopEvents(),
    });
    this.#activity = new MemberActivity(settings, this.#self.raftId, this.#loop);
    this.#failover = new LeaderFailover(this.#loop, this.#self.raftId, clock, settings.tickMs);
  }

  begin(): void {
    this.#settings.transport.setMembers(this.#activity.others());
    // A sole voter campaigns at once, without waiting for the election timeout.
    if (this.#activity.isOnlyVoter) this.#loop.core.campaign();
    this.#loop.wake();
    this.#ticker = startTicker(this.#settings, {
      tick: (count) => this.#tick(count),
      lastIndex: () => this.#recovered.storage.lastIndex(),
      tickFactor: () => (this.#loop.lead === 0 ? 1 : this.#settings.timeoutFactor()),
      isFollowedSince: (sinceMs) => this.#isLeading && this.#activity.hasHeardAllSince(sinceMs),
    });
  }

  async propose(data: Uint8Array): Promise<ProposalResult> {
    if (data.length > maxProposalBytes) throw tooLarge(data.length, maxProposalBytes);
    const deadlineMs = this.#deadlineMs();
    for (;;) {
      this.#refuseWhenUnable();
      const leader = this.#leader();
      try {
        if (this.#isLeading) return await this.#propose(data);
        if (leader !== undefined) return await this.#forward(leader, data, deadlineMs);
      } catch (error) {
        if (!isSafeToRepeat(error)) throw error;
        // If a leader is known, throw its error, which is more informative than "no leader".
        if (this.#settings.clock.monotonicMs() >= deadlineMs && leader !== undefined) throw error;
      }
      await this.#waitForChange(deadlineMs);
    }
  }

  async #forward(leader: Member, data: Uint8Array, deadlineMs: number): Promise<ProposalResult> {
    const result = await this.#settings.transport.forwardProposal(leader, data);
    try {
      await this.#waiters.wait(result.index, deadlineMs);
    } catch (cause) {
      throw notAppliedYet(result.index, cause);
    }
    return result;
  }

  async proposeAsLeader(data: Uint8Array): Promise<ProposalResult> {
    this.#forwarded += 1;
    try {
      return await this.#propose(data);
    } finally {
      this.#forwarded -= 1;
    }
  }

  #propose(data: Uint8Array): Promise<ProposalResult> {
    try {
      this.#refuseUnlessLeading();
      if (data.length > maxProposalBytes) throw tooLarge(data.length, maxProposalBytes);
      return this.#pending.start(data, (bytes) => {
        try {
          this.#loop.core.propose(bytes);
        } catch (error) {
          // The core appends the whole proposal or nothing.
          throw new ShoalError('unavailable', messageOf(error), { details: { outcome: 'not-appended' } });
        }
        this.#loop.wake();
      });
    } catch (error) {
      return Promise.reject(error);
    }
  }

  readBarrier(): Promise<void> {
    return this.#barrier.get();
  }

  async #readOnce(): Promise<void> {
    const deadlineMs = this.#deadlineMs();
    for (;;) {
      this.#refuseWhenUnable();
      try {
        const index = await (this.#isLeading ? this.#reads.get() : this.#forwardedReads.get());
        return await this.#waiters.wait(index, deadlineMs);
      } catch (error) {
        // A read changes nothing, so it may be repeated until the deadline.
        if (!isShoalError(error) || !error.retriable) throw error;
      }
      await this.#waitForChange(deadlineMs);
    }
  }

  /** Requests the leader's read index. Gives up once that member is no longer the leader, because a hung leader never answers. */
  async #leaderReadIndex(): Promise<number> {
    const leader = this.#leader();
    if (leader === undefined) throw this.#notLeader();
    const readIndex = this.#settings.transport.forwardReadIndex(leader);
    const settled = readIndex.then(
      () => true,
      () => true,
    );
    while (this.#leader()?.raftId === leader.raftId) {
      this.#refuseWhenUnable();
      const change = new Promise<false>((resolve) => this.#waiting.push(() => resolve(false)));
      if (await Promise.race([settled, change])) return readIndex;
    }
    throw this.#notLeader();
  }

  readIndexAsLeader(): Promise<number> {
    return this.#reads.get();
  }

  async addMember(member: Member): Promise<void> {
    this.#refuseUnlessLeading();
    await this.#changes.request((request) => planAddition(this.#loop.directory, member, request));
  }

  async removeMember(nodeId: string, options: { readonly force?: boolean } = {}): Promise<void> {
    this.#refuseUnlessLeading();
    await this.#changes.request((request) => {
      const { change, raftId } = planRemoval(this.#loop.directory, nodeId, request);
      if (options.force !== true) refuseQuorumLoss(this.#activity.quorumView(), raftId);
      return change;
    });
  }

  async transferLeadership(): Promise<void> {
    if (!this.#isLeading) return;
    const to = this.#transferTarget();
    if (to === undefined) throw noTransferTarget();
    this.#loop.core.transferLeader(to);
    this.#loop.wake();
    const { electionTicks, tickMs, clock } = this.#settings;
    const deadlineMs = clock.monotonicMs() + 2 * electionTicks * tickMs;
    while (this.#isLeading && !this.#isStopped) {
      if (clock.monotonicMs() >= deadlineMs) {
        throw new ShoalError(
          'timeout',
          'no other manager took over the leadership in time; this manager is still the leader',
        );
      }
      await this.#waitForChange(deadlineMs);
    }
  }

  status(): RaftStatus {
    const { confState, directory, term, commit, applied } = this.#loop;
    const learners = new Set([...confState.learners, ...confState.learnersNext]);
    return {
      raftId: this.#self.raftId,
      role: this.#role(),
      term,
      commitIndex: Math.max(commit, applied),
      appliedIndex: applied,
      lastIndex: this.#recovered.storage.lastIndex(),
      leader: this.#leader(),
      members: [...directory.members.values()]
        .sort((left, right) => left.raftId - right.raftId)
        .map((member) => ({
          ...member,
          isLearner: learners.has(member.raftId),
          ...this.#activity.reachabilityOf(member),
        })),
    };
  }

  standing(nodeId: string, raftId?: MemberId): Standing {
    return standingOf(this.#loop.directory, nodeId, raftId, this.#activity.hearsKnownLeader);
  }

  removalNotices(nodeId: string): readonly Message[] {
    return removalNotices(this.#loop.directory, nodeId, this.#self.raftId, this.#loop.term);
  }

  receive(message: Message): void {
    if (this.#isStopped || this.#isRemoved || message.to !== this.#self.raftId) return;
    const removed = this.#loop.directory.removed.get(message.from);
    if (removed !== undefined) {
      this.#notifyOfRemoval(removed);
      return;
    }
    if (isRemovalNotice(message)) {
      // Ignore a removal notice while the leader is active, because it may come from a group split off with force-new-cluster.
      if (this.#activity.isLeaderSilent || this.#loop.lead === message.from) this.#markRemoved();
      return;
    }
    this.#activity.heard(message.from);
    // A member with a full disk can't make anything durable. It drops messages, and looks slow to the other members.
    if (this.#loop.blocked !== undefined) return;
    this.#loop.step(message);
  }

  reportUnreachable(raftId: MemberId): void {
    this.#loop.report((core) => core.reportUnreachable(raftId));
  }

  reportGone(raftId: MemberId): void {
    this.#failover.memberGone(raftId);
  }

  reportSnapshot(raftId: MemberId, ok: boolean): void {
    // Report even while the disk is full, because the core sends nothing more to the snapshot's receiver until it gets this report.
    this.#loop.report((core) => core.reportSnapshot(raftId, ok));
  }

  onChange(listener: (status: RaftStatus) => void): () => void {
    return this.#listeners.add(listener);
  }

  async stop(): Promise<void> {
    if (!this.#isStopped) {
      this.#isStopped = true;
      this.#ticker?.cancel();
      this.#failAll(() => withUnknownOutcome(shuttingDown()));
      this.#wakeWaiting();
    }
    await this.#loop.stop();
  }

  #tick(count: number): void {
    if (this.#isStopped || this.#isRemoved) return;
    if (this.#loop.blocked === undefined) this.#loop.tick(count);
    for (const message of this.#activity.removalProbes()) this.#send(message.to, [message]);
    const overdue = () => this.#overdue();
    this.#pending.expire(() => overdue().message);
    this.#waiters.expire(this.#settings.clock.monotonicMs(), overdue);
    if (this.#isLeading) {
      this.#changes.tick();
      this.#reads.tick(overdue);
    }
    this.#wakeWaiting();
  }

  /** Resolves after the next change or tick; throws when the deadline has passed or this member has stopped. */
  async #waitForChange(deadlineMs: number): Promise<void> {
    if (this.#settings.clock.monotonicMs() >= deadlineMs) throw this.#overdue();
    this.#refuseWhenUnable();
    await new Promise<void>((resolve) => {
      this.#waiting.push(resolve);
    });
  }

  #wakeWaiting(): void {
    for (const resolve of this.#waiting.splice(0)) resolve();
  }

  #loopEvents(): LoopEvents {
    return {
      appended: (entries) => {
        this.#pending.appended(entries);
        this.#changes.appended(entries);
      },
      applied: (entry, result) => this.#pending.applied(entry, result),
      membershipChanged: (change, before, error) => this.#changeApplied(change, before, error),
      progressed: (bySnapshot) => {
        const { applied } = this.#loop;
        if (bySnapshot) {
          this.#pending.skipped(applied);
          this.#membersChanged();
        } else {
          this.#pending.settled(applied);
        }
        this.#waiters.reached(applied);
      },
      readStates: (states) => this.#reads.answered(states),
      stateChanged: () => this.#stateChanged(),
      blocked: (error) => this.#blocked(error),
      outdated: () => this.#markRemoved(outdatedLog),
      failed: (error) => {
        this.#failure = error;
        this.#ticker?.cancel();
        this.#failAll(() => withUnknownOutcome(stoppedError(this.#isRemoved, this.#failure)));
        this.#stateChanged();
        this.#settings.onFailure?.(error);
      },
    };
  }

  #changeApplied(change: ConfChangeV2, before: Directory, error: unknown): void {
    this.#changes.applied(decodeContext(change.context), error);
    if (error !== undefined) return;
    for (const [raftId, removed] of this.#loop.directory.removed) {
      if (!before.members.has(raftId) || raftId === this.#self.raftId) continue;
      // Notify the removed member, because it gets no more log entries and may never see its removal committed.
      if (this.#isLeading) this.#notifyOfRemoval(removed);
    }
    this.#membersChanged();
  }

  #notifyOfRemoval(removed: Member): void {
    const notice = removalNotice(this.#self.raftId, removed.raftId, this.#loop.term);
    this.#settings.transport.send(removed, [notice]);
  }

  #membersChanged(): void {
    this.#settings.transport.setMembers(this.#activity.others());
    if (this.#loop.directory.removed.has(this.#self.raftId)) this.#markRemoved();
    else this.#stateChanged();
  }

  #stateChanged(): void {
    const { role, term } = this.#loop;
    if (this.#ledTerm !== 0 && (role !== 'leader' || term !== this.#ledTerm)) {
      this.#ledTerm = 0;
      // Within one election, a new leader either commits or discards the pending proposals.
      this.#pending.shortenDeadlines(2 * this.#settings.electionTicks * this.#settings.tickMs);
      this.#changes.failAll(() => unknownOutcome('the leader changed before a membership change finished'));
      this.#reads.failAll(() => this.#notLeader());
    }
    if (role === 'leader') this.#ledTerm = term;
    this.#wakeWaiting();
    this.#listeners.notify(() => this.status());
  }

  #blocked(error: ShoalError | undefined): void {
    if (error !== undefined) {
      this.#failAll(() => withUnknownOutcome(error));
      const to = this.#loop.role === 'leader' ? this.#transferTarget() : undefined;
      const { term } = this.#loop;
      if (to !== undefined) this.#send(to, [{ type: 'MsgTimeoutNow', to, from: this.#self.raftId, term }]);
    }
    this.#wakeWaiting();
    this.#listeners.notify(() => this.status());
  }

  #markRemoved(reason = 'this manager was removed from the cluster by the other managers'): void {
    if (this.#isRemoved) return;
    this.#isRemoved = true;
    this.#ticker?.cancel();
    this.#settings.log.warn({}, reason);
    this.#failAll(() => withUnknownOutcome(stoppedError(this.#isRemoved, this.#failure)));
    this.#settings.transport.setMembers([]);
    this.#wakeWaiting();
    this.#listeners.notify(() => this.status());
    this.#loop.stop().catch((error: unknown) => {
      this.#settings.log.warn({ problem: messageOf(error) }, 'cannot close the Raft log');
    });
  }

  #failAll(error: () => ShoalError): void {
    this.#pending.failAll(error);
    this.#waiters.failAll(error);
    this.#changes.failAll(error);
    this.#reads.failAll(error);
  }

  /** The errors thrown here tell the caller that nothing was appended. */
  #refuseWhenUnable(): void {
    const { blocked } = this.#loop;
    if (this.#isStopped || this.#isRemoved || this.#failure !== undefined)
      throw stoppedError(this.#isRemoved, this.#failure);
    if (blocked !== undefined) throw diskFullError(blocked);
  }

  #refuseUnlessLeading(): void {
    this.#refuseWhenUnable();
    if (!this.#isLeading) throw this.#notLeader();
  }

  #notLeader(): ShoalError {
    return notLeader(this.#leader());
  }

  #overdue(): ShoalError {
    return overdueError(this.#activity.quorumView(), this.#leader(), this.#settings.proposalTimeoutMs);
  }

  #deadlineMs(): number {
    return this.#settings.clock.monotonicMs() + this.#settings.proposalTimeoutMs;
  }

  get #isLeading(): boolean {
    const { role, blocked, isStopped } = this.#loop;
    return role === 'leader' && blocked === undefined && !isStopped && !this.#isStopped && !this.#isRemoved;
  }

  #leader(): Member | undefined {
    const { lead, directory } = this.#loop;
    if (lead === this.#self.raftId && !this.#isLeading) return undefined;
    return this.#isRemoved ? undefined : directory.members.get(lead);
  }

  #role(): RaftRole {
    const { role, confState } = this.#loop;
    if (this.#isRemoved) return 'removed';
    const { voters, votersOutgoing } = confState;
    if (![...voters, ...votersOutgoing].includes(this.#self.raftId)) return 'learner';
    if (role === 'pre-candidate') return 'candidate';
    return role === 'leader' && !this.#isLeading ? 'follower' : role;
  }

  #transferTarget(): MemberId | undefined {
    return this.#failover.transferTarget((member) => this.#activity.isReachable(member));
  }

  #membershipHost(): MembershipHost {
    return {
      isLeader: () => this.#isLeading,
      nowMs: () => this.#settings.clock.monotonicMs(),
      newRequest: () => Buffer.from(this.#settings.random.bytes(8)).toString('hex'),
      propose: (change) => {
        this.#loop.core.proposeConfChange(change);
        this.#loop.wake();
      },
      learnersCaughtUp: () => this.#activity.learnersCaughtUp(),
      promotion: (learner) => {
        const view = this.#activity.quorumView();
        const nodeId = view.directory.members.get(learner)?.nodeId;
        return decidePromotion(view, learner, nodeId && this.#settings.replacedBy?.(nodeId));
      },
      transferLeadership: () => this.transferLeadership(),
      overdue: () => this.#overdue(),
    };
  }

  #send(to: MemberId, messages: readonly Message[]): void {
    // A joining member has no member directory yet. The transport then responds on the link that the request came from.
    const member = this.#loop.directory.members.get(to) ?? { raftId: to, nodeId: '', address: '' };
    this.#settings.transport.send(member, messages);
  }
}
