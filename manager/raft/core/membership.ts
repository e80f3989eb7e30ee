/**
 * Membership changes: one voter at a time, or several through a joint configuration that is entered and left by log
 * entries (Raft dissertation, 4.3; the rules are those of etcd's confchange). Every function returns a new
 * membership and leaves the old one unchanged.
 */
import { assertNever } from '../../../proto/runtime/errors.ts';
import { ConfChangeError } from './errors.ts';
import { type InflightLimits, Inflights, Progress } from './progress.ts';
import type { ConfChangeSingle, ConfChangeV2, ConfState, MemberId } from './types.ts';

/** `progress` has all members, in ascending order of id. The lists in `configuration` are sorted too. */
export interface Membership {
  readonly configuration: ConfState;
  readonly progress: ReadonlyMap<MemberId, Progress>;
}

export interface MembershipContext {
  readonly current: Membership;
  /** The leader's last log index, from which a new member is probed. */
  readonly lastIndex: number;
  readonly limits: InflightLimits;
}

interface Draft {
  readonly voters: Set<MemberId>;
  readonly outgoing: Set<MemberId>;
  readonly learners: Set<MemberId>;
  readonly learnersNext: Set<MemberId>;
  autoLeave: boolean;
  readonly progress: Map<MemberId, Progress>;
}

export const nobody: Membership = {
  configuration: { voters: [], votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false },
  progress: new Map(),
};

export function isJoint(configuration: ConfState): boolean {
  return configuration.votersOutgoing.length > 0;
}

/** Whether the change does nothing but exit a joint configuration. */
function leavesJoint(change: ConfChangeV2): boolean {
  return change.transition === 'auto' && change.changes.length === 0;
}

/** The membership after `change`; throws ConfChangeError. */
export function changeMembership(context: MembershipContext, change: ConfChangeV2): Membership {
  if (leavesJoint(change)) return leaveJoint(context);
  if (change.transition === 'auto' && change.changes.length === 1) {
    return simpleChange(context, change.changes);
  }
  return enterJoint(context, change.changes, change.transition !== 'explicit');
}

/** Enters a joint configuration of the current voters and the voters that result from `changes`. */
export function enterJoint(
  context: MembershipContext,
  changes: readonly ConfChangeSingle[],
  autoLeave: boolean,
): Membership {
  const { configuration } = context.current;
  if (isJoint(configuration)) {
    throw new ConfChangeError('already-joint', 'a membership change is in progress; wait until it is done');
  }
  if (configuration.voters.length === 0) {
    throw new ConfChangeError('no-voters-yet', 'a group without voters cannot enter a joint configuration');
  }
  const draft = draftOf(context.current);
  for (const voter of configuration.voters) draft.outgoing.add(voter);
  applyChanges(context, draft, changes);
  draft.autoLeave = autoLeave;
  return sealed(draft);
}

/** Exits the joint configuration, and turns the voters that were waiting for demotion into learners. */
export function leaveJoint(context: MembershipContext): Membership {
  if (!isJoint(context.current.configuration)) {
    throw new ConfChangeError('not-joint', 'no joint membership change is in progress');
  }
  const draft = draftOf(context.current);
  for (const member of draft.learnersNext) {
    draft.learners.add(member);
    draft.progress.get(member)!.isLearner = true;
  }
  draft.learnersNext.clear();
  for (const member of draft.outgoing) {
    if (!draft.voters.has(member) && !draft.learners.has(member)) draft.progress.delete(member);
  }
  draft.outgoing.clear();
  draft.autoLeave = false;
  return sealed(draft);
}

/** Applies changes without a joint configuration. They may affect any number of learners, but at most one voter. */
export function simpleChange(context: MembershipContext, changes: readonly ConfChangeSingle[]): Membership {
  const { configuration } = context.current;
  if (isJoint(configuration)) {
    throw new ConfChangeError('simple-while-joint', 'a joint membership change is in progress');
  }
  const draft = draftOf(context.current);
  applyChanges(context, draft, changes);
  const removed = configuration.voters.filter((member) => !draft.voters.has(member)).length;
  const added = draft.voters.size - (configuration.voters.length - removed);
  if (added + removed > 1) {
    throw new ConfChangeError('several-voters', 'more than one voter would change outside of a joint change');
  }
  return sealed(draft);
}

/** Rebuilds the membership from a snapshot or after a restart. Throws ConfChangeError when `state` is not valid. */
export function restoreMembership(state: ConfState, lastIndex: number, limits: InflightLimits): Membership {
  const draft: Draft = {
    voters: new Set(state.voters),
    outgoing: new Set(state.votersOutgoing),
    learners: new Set(state.learners),
    learnersNext: new Set(state.learnersNext),
    autoLeave: state.autoLeave,
    progress: new Map(),
  };
  for (const member of [...draft.voters, ...draft.outgoing, ...draft.learners]) {
    const learner = draft.learners.has(member);
    draft.progress.set(member, newcomer({ current: nobody, lastIndex, limits }, learner));
  }
  if (draft.voters.size === 0 && draft.progress.size > 0) throw noVotersLeft();
  return sealed(draft);
}

function noVotersLeft(): ConfChangeError {
  return new ConfChangeError('removes-all-voters', 'the group would be left without voters');
}

function draftOf(membership: Membership): Draft {
  const { configuration } = membership;
  const progress = new Map<MemberId, Progress>();
  for (const [member, known] of membership.progress) progress.set(member, known.copy());
  return {
    voters: new Set(configuration.voters),
    outgoing: new Set(configuration.votersOutgoing),
    learners: new Set(configuration.learners),
    learnersNext: new Set(configuration.learnersNext),
    autoLeave: configuration.autoLeave,
    progress,
  };
}

function applyChanges(context: MembershipContext, draft: Draft, changes: readonly ConfChangeSingle[]): void {
  for (const { type, member } of changes) {
    // A caller cancels a change that is already in the log by setting its member to 0.
    if (member === 0) continue;
    switch (type) {
      case 'add-voter':
        makeVoter(context, draft, member);
        break;
      case 'add-learner':
        makeLearner(context, draft, member);
        break;
      case 'remove':
        remove(draft, member);
        break;
      case 'update':
        break;
      default:
        assertNever(type);
    }
  }
  if (draft.voters.size === 0) throw noVotersLeft();
}

function makeVoter(context: MembershipContext, draft: Draft, member: MemberId): void {
  const progress = draft.progress.get(member);
  if (progress === undefined) draft.progress.set(member, newcomer(context, false));
  else progress.isLearner = false;
  draft.learners.delete(member);
  draft.learnersNext.delete(member);
  draft.voters.add(member);
}

function makeLearner(context: MembershipContext, draft: Draft, member: MemberId): void {
  const progress = draft.progress.get(member);
  if (progress === undefined) {
    draft.progress.set(member, newcomer(context, true));
    draft.learners.add(member);
    return;
  }
  if (progress.isLearner) return;
  remove(draft, member);
  draft.progress.set(member, progress);
  // A voter of the outgoing configuration keeps its vote, and becomes a learner only when the joint configuration ends.
  if (draft.outgoing.has(member)) {
    draft.learnersNext.add(member);
  } else {
    progress.isLearner = true;
    draft.learners.add(member);
  }
}

function remove(draft: Draft, member: MemberId): void {
  draft.voters.delete(member);
  draft.learners.delete(member);
  draft.learnersNext.delete(member);
  if (!draft.outgoing.has(member)) draft.progress.delete(member);
}

/** A new member counts as active, so that the quorum check does not fail before its first message. */
function newcomer(context: MembershipContext, isLearner: boolean): Progress {
  return new Progress(Math.max(context.lastIndex, 1), isLearner, new Inflights(context.limits), true);
}

function ascending(members: Iterable<MemberId>): readonly MemberId[] {
  return [...members].sort((a, b) => a - b);
}

function sealed(draft: Draft): Membership {
  checkInvariants(draft);
  const progress = new Map<MemberId, Progress>();
  for (const member of ascending(draft.progress.keys())) progress.set(member, draft.progress.get(member)!);
  return {
    configuration: {
      voters: ascending(draft.voters),
      votersOutgoing: ascending(draft.outgoing),
      learners: ascending(draft.learners),
      learnersNext: ascending(draft.learnersNext),
      autoLeave: draft.autoLeave,
    },
    progress,
  };
}

function checkInvariants(draft: Draft): void {
  const insist = (holds: boolean, what: string): void => {
    if (!holds) throw new ConfChangeError('inconsistent', `the membership is inconsistent: ${what}`);
  };
  for (const set of [draft.voters, draft.outgoing, draft.learners, draft.learnersNext]) {
    for (const member of set) insist(draft.progress.has(member), `member ${member} is not tracked`);
  }
  for (const member of draft.learnersNext) {
    insist(draft.outgoing.has(member), `member ${member} is in learnersNext but is not an outgoing voter`);
    insist(
      !draft.progress.get(member)!.isLearner,
      `member ${member} is in learnersNext but is already a learner`,
    );
  }
  for (const member of draft.learners) {
    insist(
      !draft.outgoing.has(member) && !draft.voters.has(member),
      `member ${member} is both a learner and a voter`,
    );
    insist(
      draft.progress.get(member)!.isLearner,
      `learner ${member} is not marked as a learner in its progress`,
    );
  }
  if (draft.outgoing.size === 0) {
    insist(draft.learnersNext.size === 0, 'learnersNext must be empty outside of a joint configuration');
    insist(!draft.autoLeave, 'autoLeave must be false outside of a joint configuration');
  }
}
