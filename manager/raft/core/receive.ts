/** Handles the messages that a member receives from the leader of its term. */
import { restoreMembership } from './membership.ts';
import type { CoreState } from './state.ts';
import type { Message, Snapshot } from './types.ts';

/** Responds to the leader once all earlier entries are durable. */
function respond(core: CoreState, to: number, index: number): void {
  core.messagesAfterAppend.push({ type: 'MsgAppResp', to, from: core.id, term: core.term, index });
}

export function handleAppend(core: CoreState, message: Message): void {
  const { log } = core;
  const index = message.index ?? 0;
  if (index < log.committed) {
    respond(core, message.from, log.committed);
    return;
  }
  const logTerm = message.logTerm ?? 0;
  const last = log.tryAppend(logTerm, index, message.entries ?? [], message.commit ?? 0);
  if (last !== undefined) {
    respond(core, message.from, last);
    return;
  }
  // Suggest the last index at which the logs may agree, so that the leader can skip whole terms instead of single entries.
  const hint = log.findConflictByTerm(Math.min(index, log.lastIndex), logTerm);
  core.messagesAfterAppend.push({
    type: 'MsgAppResp',
    to: message.from,
    from: core.id,
    term: core.term,
    logTerm: hint.term,
    index,
    reject: true,
    rejectHint: hint.index,
  });
}

export function handleHeartbeat(core: CoreState, message: Message): void {
  core.log.commitTo(message.commit ?? 0);
  const { context } = message;
  core.messages.push({
    type: 'MsgHeartbeatResp',
    to: message.from,
    from: core.id,
    term: core.term,
    ...(context === undefined ? {} : { context }),
  });
}

/** Defers a snapshot while committed entries are being applied, because both may change the membership (see step.ts). */
export function handleSnapshot(core: CoreState, message: Message): void {
  if (core.log.applied < core.log.applying) {
    core.waitingSnapshot = message;
    return;
  }
  const restored = message.snapshot !== undefined && restore(core, message.snapshot);
  respond(core, message.from, restored ? core.log.lastIndex : core.log.committed);
}

/**
 * Replaces the log and the membership from a snapshot; returns false for an old snapshot. Unlike etcd's raft, it accepts a
 * snapshot that lacks this member, because the entry that adds the member may follow the snapshot.
 */
function restore(core: CoreState, snapshot: Snapshot): boolean {
  const { index, term, confState } = snapshot.metadata;
  if (index <= core.log.committed) return false;
  if (core.log.matches(term, index)) {
    core.log.commitTo(index);
    return false;
  }
  core.log.restore(snapshot);
  core.membership = restoreMembership(confState, core.log.lastIndex, core.limits);
  return true;
}
