/**
 * Creates and recognizes the notices that tell a member of its removal. The group no longer sends its log to a removed member, so
 * any member that gets a message from it responds with a notice. A notice is a MsgForgetLeader with a special context; the core
 * never sends this message type to other members.
 */
import type { MemberId, Message } from '../core/types.ts';
import type { Directory } from './member-directory.ts';

const mark = Buffer.from('removed', 'latin1');

/** Notifies member `to` that the group has removed it. */
export function removalNotice(from: MemberId, to: MemberId, term: number): Message {
  return { type: 'MsgForgetLeader', from, to, term, context: mark };
}

/**
 * Returns a notice for each former Raft id of node `nodeId`, to be sent when that node connects. Without it, a removed learner that lags behind would
 * never be notified, because it sends no messages. A member with a different Raft id ignores the notices.
 */
export function removalNotices(
  { removed }: Directory,
  nodeId: string,
  from: MemberId,
  term: number,
): Message[] {
  const former = [...removed.values()].filter((member) => member.nodeId === nodeId);
  return former.map(({ raftId }) => removalNotice(from, raftId, term));
}

export function isRemovalNotice(message: Message): boolean {
  return message.type === 'MsgForgetLeader' && message.context !== undefined && mark.equals(message.context);
}
