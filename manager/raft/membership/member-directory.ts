/**
 * Node ids and addresses of the members, by Raft id. The directory is replicated in the context of each membership
 * change and at the start of each snapshot, so all members agree on it.
 *
 * Removed members stay in it: a Raft id is never used again, and a removed member that still sends messages must be
 * notified. Pure.
 */
import { pack, unpack } from 'msgpackr';
import type { ConfChangeV2, ConfState, MemberId } from '../core/types.ts';
import type { Member, Standing } from '../raft-node.ts';

/** The current and the removed members, by Raft id. */
export interface Directory {
  readonly members: ReadonlyMap<MemberId, Member>;
  readonly removed: ReadonlyMap<MemberId, Member>;
}

/** The context of a membership change: the added member, and a request id that identifies the waiting caller. */
export interface ChangeContext {
  readonly request: string;
  readonly member?: Member;
}

/** Builds a directory of `members` that lists no removed members. */
export function buildDirectory(members: readonly Member[]): Directory {
  return { members: new Map(members.map((member) => [member.raftId, member])), removed: new Map() };
}

export function encodeContext(context: ChangeContext): Uint8Array {
  return pack(context);
}

/** Decodes a membership change's context. Returns undefined for the empty context of changes that the core proposes itself. */
export function decodeContext(data: Uint8Array): ChangeContext | undefined {
  return data.length === 0 ? undefined : (unpack(data) as ChangeContext);
}

/**
 * Returns the directory after `change`. `before` and `after` list the voters before and after the change. They are needed for a joint change, where a
 * leaving voter keeps its vote and address until the joint configuration ends. Without them, leaving members are removed at once.
 */
export function changeDirectory(
  directory: Directory,
  change: ConfChangeV2,
  before?: ConfState,
  after?: ConfState,
): Directory {
  const added = decodeContext(change.context)?.member;
  const members = new Map(directory.members);
  const removed = new Map(directory.removed);
  const isStillVoting = (raftId: MemberId) => after?.votersOutgoing.includes(raftId) === true;
  const remove = (raftId: MemberId): void => {
    const known = members.get(raftId);
    members.delete(raftId);
    if (known !== undefined) removed.set(raftId, known);
  };
  for (const { type, member: raftId } of change.changes) {
    if (type !== 'remove') {
      if (added !== undefined && added.raftId === raftId) members.set(raftId, added);
    } else if (!isStillVoting(raftId)) remove(raftId);
  }
  const { voters = [], learners = [], votersOutgoing = [], learnersNext = [] } = after ?? {};
  const inGroup = new Set([...voters, ...learners, ...votersOutgoing, ...learnersNext]);
  for (const raftId of before?.votersOutgoing ?? []) if (!inGroup.has(raftId)) remove(raftId);
  return { members, removed };
}

/** Returns a node's Standing. A node gets a new Raft id each time it rejoins, so it may have several removed ids. */
export function standingOf(
  directory: Directory,
  nodeId: string,
  raftId: MemberId | undefined,
  hearsKnownLeader = false,
): Standing {
  const { members, removed } = directory;
  const isNode = (member: Member | undefined) => member?.nodeId === nodeId;
  const byNumber = raftId === undefined ? undefined : (members.get(raftId) ?? removed.get(raftId));
  if (raftId !== undefined && byNumber !== undefined) {
    if (!isNode(byNumber)) return 'impostor';
    return members.has(raftId) ? 'member' : 'removed';
  }
  if ([...members.values()].some(isNode)) return raftId === undefined ? 'member' : 'unknown';
  if ([...removed.values()].some(isNode)) return 'former';
  return hearsKnownLeader ? 'stranger' : 'unknown';
}

/** Returns a directory with `self` as the only member. All other members are marked as removed. */
export function onlyMember(directory: Directory, self: Member): Directory {
  const removed = new Map([...directory.removed, ...directory.members]);
  removed.delete(self.raftId);
  return { members: new Map([[self.raftId, self]]), removed };
}

/** Encodes a snapshot's data, which is the member directory followed by the state machine's state. */
export function encodeSnapshotData(directory: Directory, state: Uint8Array): Uint8Array {
  return Buffer.concat([...snapshotDataPieces(directory, [state])]);
}

/** Works like encodeSnapshotData, but takes and yields pieces. */
export function* snapshotDataPieces(
  directory: Directory,
  state: Iterable<Uint8Array>,
): Generator<Uint8Array, void> {
  const head = pack({ members: [...directory.members.values()], removed: [...directory.removed.values()] });
  const length = Buffer.allocUnsafe(4);
  length.writeUInt32LE(head.length, 0);
  yield Buffer.concat([length, head]);
  yield* state;
}

/** Reverses encodeSnapshotData; throws on anything else. */
export function decodeSnapshotData(data: Uint8Array): {
  readonly directory: Directory;
  readonly state: Uint8Array;
} {
  const bytes = Buffer.from(data.buffer, data.byteOffset, data.length);
  const end = 4 + bytes.readUInt32LE(0);
  const head = unpack(bytes.subarray(4, end)) as { members: Member[]; removed: Member[] };
  const removed = new Map(head.removed.map((member) => [member.raftId, member]));
  return { directory: { ...buildDirectory(head.members), removed }, state: bytes.subarray(end) };
}
