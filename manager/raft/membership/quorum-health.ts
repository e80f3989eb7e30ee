/** Decides whether the group has a reachable quorum, and creates the errors that explain a lost quorum to users. Pure. */
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { ConfState, MemberId } from '../core/types.ts';
import type { Member } from '../raft-node.ts';
import type { Directory } from './member-directory.ts';

/** How many of `count` voters make a majority. */
export function quorumSize(count: number): number {
  return Math.floor(count / 2) + 1;
}

export interface QuorumView {
  readonly self: MemberId;
  readonly confState: ConfState;
  readonly directory: Directory;
  readonly isReachable: (member: Member) => boolean;
  /** Explains why a member's release is incompatible; see RaftTransport. */
  readonly incompatibility?: (member: Member) => string | undefined;
  /** The hostname of a node; undefined when it is not known. */
  readonly hostnameOf: (nodeId: string) => string | undefined;
  /** Whether autolock is on, so that a manager must be unlocked after it starts. */
  readonly isAutolocked: boolean;
}

/** Returns the error for a request that timed out, with the most likely reason. */
export function overdueError(view: QuorumView, leader: Member | undefined, timeoutMs: number): ShoalError {
  const { voters } = view.confState;
  const reachable = reachableOf(view, voters).length;
  if (leader === undefined || reachable < quorumSize(voters.length)) return noQuorumError(view);
  return new ShoalError(
    'timeout',
    `the managers did not answer within ${timeoutMs / 1000} s, though a majority is reachable (leader ${leader.address}): they are overloaded, or are electing a leader; try again`,
  );
}

/** Returns the error for a group that has no leader, or whose leader can't reach a majority. */
function noQuorumError(view: QuorumView): ShoalError {
  const { voters } = view.confState;
  if (voters.length === 0) {
    return new ShoalError(
      'no-quorum',
      'no leader among the managers: this manager has not been added to the cluster yet',
    );
  }
  const missing = voters.filter((raftId) => !isReachable(view, raftId));
  const reachable = voters.length - missing.length;
  const unreachable = missing.map((raftId) => nameOf(view, raftId)).join(', ');
  const which = missing.length === 0 ? '' : ` (no answer from ${unreachable})`;
  const needed = quorumSize(voters.length);
  const toDo = incompatibilities(view, missing) || recoverySteps(view, missing.length, needed - reachable);
  return new ShoalError(
    'no-quorum',
    `no leader among the managers: ${reachable} of ${voters.length} reachable${which}; the cluster needs ${needed}${toDo}`,
  );
}

/** Describes the managers in `missing` that are running but incompatible with this manager. Returns an empty string when there are none. */
function incompatibilities(view: QuorumView, missing: readonly MemberId[]): string {
  const lines = missing.flatMap((raftId) => {
    const member = view.directory.members.get(raftId);
    const why = member && view.incompatibility?.(member);
    return why === undefined ? [] : [`${nameOf(view, raftId)} is up, but ${why}`];
  });
  return lines.map((line) => `; ${line}`).join('');
}

/** Returns the recovery instructions. `missing` is the number of unresponsive managers, and `lacking` is how many more the quorum needs. */
function recoverySteps({ isAutolocked }: QuorumView, missing: number, lacking: number): string {
  if (lacking <= 0) return ', and is electing a leader: try again';
  const what = missing === 1 ? 'it' : `${lacking === 1 ? 'one' : lacking} of them`;
  // Mention unlocking, because a manager that waits to be unlocked looks like a stopped manager.
  const start = isAutolocked
    ? `start ${what} again and unlock it there ("shoal swarm unlock")`
    : `start ${what} again`;
  const lost = missing === 1 ? 'it is' : 'they are';
  // Warns the user, because an unreachable manager that is still running would continue as a second cluster.
  return `: ${start}. First run "shoal info" on ${missing === 1 ? 'its host' : 'their hosts'}: a manager that answers there is alive, so repair its connection to this manager (network, firewall, version of shoald). Only if ${lost} permanently lost, continue with this manager alone by running "shoal swarm init --force-new-cluster"`;
}

/** Throws 'failed-precondition' when the group would have no reachable quorum without `removed`. */
export function refuseQuorumLoss(view: QuorumView, removed: MemberId): void {
  const { voters } = view.confState;
  if (!voters.includes(removed)) return;
  const name = nameOf(view, removed);
  const remaining = voters.filter((raftId) => raftId !== removed);
  if (remaining.length === 0) {
    throw new ShoalError(
      'failed-precondition',
      `manager ${name} is the last manager: without it the cluster's state would be lost; to remove the cluster, run "shoal swarm leave --force" on that node`,
    );
  }
  const reachable = reachableOf(view, remaining).length;
  if (reachable >= quorumSize(remaining.length)) return;
  throw new ShoalError(
    'failed-precondition',
    `removing manager ${name} would leave ${reachable} of ${remaining.length} managers reachable: the cluster could not elect a leader and would accept no more changes; add or repair managers first, or use --force`,
  );
}

export function reachableOf(view: QuorumView, members: readonly MemberId[]): readonly MemberId[] {
  return members.filter((raftId) => isReachable(view, raftId));
}

function isReachable(view: QuorumView, raftId: MemberId): boolean {
  if (raftId === view.self) return true;
  const member = view.directory.members.get(raftId);
  return member !== undefined && view.isReachable(member);
}

function nameOf(view: QuorumView, raftId: MemberId): string {
  const member = view.directory.members.get(raftId);
  if (member === undefined) return `member ${raftId}`;
  return `${view.hostnameOf(member.nodeId) ?? member.nodeId} at ${member.address}`;
}
