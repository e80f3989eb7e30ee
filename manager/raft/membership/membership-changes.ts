/**
 * Queues membership changes on the leader and proposes them one at a time.
 *
 * In: requests, appended entries, applied changes, ticks. Out: proposals to the core, and each request's result.
 * Learners that have caught up are promoted here.
 */
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { decodeConfChange } from '../core/core.ts';
import type { ConfChangeV2, Entry, MemberId } from '../core/types.ts';
import type { Member } from '../raft-node.ts';
import { type ChangeContext, type Directory, decodeContext, encodeContext } from './member-directory.ts';
import type { Promotion } from './promotion.ts';

/** What MembershipChanges needs from its member. */
export interface MembershipHost {
  isLeader(): boolean;
  nowMs(): number;
  newRequest(): string;
  /** Throws when the core can't accept the change now; then nothing was appended. */
  propose(change: ConfChangeV2): void;
  /** Learners that may be promoted. */
  learnersCaughtUp(): readonly MemberId[];
  /** Decides how a learner that has caught up is promoted. */
  promotion(learner: MemberId): Promotion;
  transferLeadership(): Promise<void>;
  overdue(): ShoalError;
}

/** Creates the change when it reaches the head of the queue. Throws to refuse it, and returns undefined when there is nothing to change. */
export type MakeChange = (request: string) => ConfChangeV2 | undefined;

interface Job {
  readonly request: string;
  readonly make: MakeChange;
  readonly deadlineMs: number;
  readonly resolve: () => void;
  readonly reject: (error: unknown) => void;
}

export class MembershipChanges {
  readonly #host: MembershipHost;
  readonly #timeoutMs: number;
  readonly #queue: Job[] = [];
  #current: { readonly job: Job; isInLog: boolean } | undefined;
  readonly #promoting = new Set<MemberId>();
  #isTransferring = false;

  constructor(host: MembershipHost, timeoutMs: number) {
    this.#host = host;
    this.#timeoutMs = timeoutMs;
  }

  /** Resolves when the change is applied. Rejects with what `make` threw, or when leadership was lost. */
  request(make: MakeChange): Promise<void> {
    return new Promise((resolve, reject) => {
      const deadlineMs = this.#host.nowMs() + this.#timeoutMs;
      this.#queue.push({ request: this.#host.newRequest(), make, deadlineMs, resolve, reject });
      this.#proposeNext();
    });
  }

  /**
   * Call this when `entries` were added to the log. While an older change is unapplied, the core replaces a new change with an empty entry. The new
   * change is then proposed again.
   */
  appended(entries: readonly Entry[]): void {
    const current = this.#current;
    if (current === undefined || current.isInLog || entries.length === 0) return;
    current.isInLog = entries.some(
      (entry) => entry.type === 'conf-change-v2' && requestOf(entry) === current.job.request,
    );
    if (current.isInLog) return;
    this.#current = undefined;
    this.#queue.unshift(current.job);
  }

  /** Call this when a change was applied, or refused by the core with `error`. The outcome is the same on every member. */
  applied(context: ChangeContext | undefined, error?: unknown): void {
    const job = this.#current?.job;
    if (job === undefined || context?.request !== job.request) return;
    this.#current = undefined;
    if (error === undefined) job.resolve();
    else job.reject(error);
    this.#proposeNext();
  }

  /** To be called on every tick of the leader. */
  tick(): void {
    const nowMs = this.#host.nowMs();
    const current = this.#current;
    if (current !== undefined && current.job.deadlineMs <= nowMs) {
      this.#current = undefined;
      current.job.reject(this.#host.overdue());
    }
    while (this.#queue[0] !== undefined && this.#queue[0].deadlineMs <= nowMs) {
      this.#queue.shift()?.reject(this.#host.overdue());
    }
    this.#proposeNext();
    if (this.#current === undefined) this.#promote();
  }

  failAll(error: () => ShoalError): void {
    const jobs = this.#queue.splice(0);
    if (this.#current !== undefined) jobs.unshift(this.#current.job);
    this.#current = undefined;
    this.#promoting.clear();
    for (const job of jobs) job.reject(error());
  }

  #proposeNext(): void {
    while (this.#current === undefined && this.#host.isLeader()) {
      const job = this.#queue.shift();
      if (job === undefined) return;
      let change: ConfChangeV2 | undefined;
      try {
        change = job.make(job.request);
      } catch (error) {
        job.reject(error);
        continue;
      }
      if (change === undefined) {
        job.resolve();
        continue;
      }
      try {
        this.#host.propose(change);
      } catch {
        // Leadership is being transferred, or too many entries are uncommitted: the next tick tries again.
        this.#queue.unshift(job);
        return;
      }
      this.#current = { job, isInLog: false };
    }
  }

  #promote(): void {
    for (const learner of this.#host.learnersCaughtUp()) {
      if (this.#promoting.has(learner)) continue;
      this.#promoting.add(learner);
      const done = () => this.#promoting.delete(learner);
      const make: MakeChange = (request) => {
        // The learner may have been removed while the request was queued.
        if (!this.#host.learnersCaughtUp().includes(learner)) return undefined;
        const promotion = this.#host.promotion(learner);
        if (promotion.kind === 'transfer') this.#transferLeadership();
        if (promotion.kind === 'transfer' || promotion.kind === 'wait') return undefined;
        const changes: ConfChangeV2['changes'] = [
          { type: 'add-voter', member: learner },
          ...(promotion.kind === 'swap' ? [{ type: 'remove' as const, member: promotion.leaving }] : []),
        ];
        return { transition: 'auto', changes, context: encodeContext({ request }) };
      };
      this.request(make).then(done, done);
    }
  }

  /** The next tick tries again if the transfer fails. */
  #transferLeadership(): void {
    if (this.#isTransferring) return;
    this.#isTransferring = true;
    const done = () => {
      this.#isTransferring = false;
    };
    this.#host.transferLeadership().then(done, done);
  }
}

function requestOf(entry: Entry): string | undefined {
  return decodeContext(decodeConfChange(entry.data).context)?.request;
}

/** Returns the change that adds `member` as a learner or updates an existing member's address. Throws for a removed raftId. */
export function planAddition(directory: Directory, member: Member, request: string): ConfChangeV2 {
  const { members, removed } = directory;
  if (removed.has(member.raftId)) {
    throw new ShoalError('failed-precondition', `Raft id ${member.raftId} was removed and can't be reused`);
  }
  const type = members.has(member.raftId) ? 'update' : 'add-learner';
  const changes = [{ type, member: member.raftId }] as const;
  return { transition: 'auto', changes, context: encodeContext({ request, member }) };
}

/** Returns the change that removes the manager on node `nodeId`. Throws 'not-found'. */
export function planRemoval(
  directory: Directory,
  nodeId: string,
  request: string,
): { readonly change: ConfChangeV2; readonly raftId: MemberId } {
  const member = [...directory.members.values()].find((known) => known.nodeId === nodeId);
  if (member === undefined) throw new ShoalError('not-found', `no manager with node id ${nodeId}`);
  const { raftId } = member;
  const changes = [{ type: 'remove', member: raftId }] as const;
  return { change: { transition: 'auto', changes, context: encodeContext({ request }) }, raftId };
}
