/**
 * The interface of the consensus layer: RaftNode, and what it needs from outside (state machine, transport).
 *
 * Committed entries reach the state machine in order. The consensus layer never interprets an entry's data.
 */
import type { MemberId, Message } from './core/types.ts';

/** A manager in the Raft group. `address` is the host:port on which it listens for other nodes. */
export interface Member {
  readonly raftId: MemberId;
  readonly nodeId: string;
  readonly address: string;
}

/** The replicated state machine. Its methods are deterministic and synchronous. */
export interface StateMachine {
  /** Applies one committed proposal. The return value becomes the proposal's result. */
  apply(index: number, data: Uint8Array): unknown;
  /** The whole state as of the last applied index. */
  snapshot(): Uint8Array;
  /**
   * Returns the bytes of snapshot() in pieces, each produced within a few milliseconds. The pieces reflect the state at the time
   * of the call, even if entries are applied meanwhile. Absent when snapshot() is fast.
   */
  snapshotPieces?(): StatePieces;
  /** Replaces the whole state. `index` is the last log index that `data` contains. */
  restore(index: number, data: Uint8Array): void;
  /**
   * Works like restore(), in steps of at most a few milliseconds. The old state stays visible until the last step. Absent when
   * restore() is fast. If `data` is still being read, `arrivedBytes` returns how much is available, and a step that needs more
   * does nothing.
   */
  restoreSteps?(index: number, data: Uint8Array, arrivedBytes?: () => number): Iterator<unknown>;
}

/** A consistent snapshot of the state, in pieces. */
export interface StatePieces extends Iterable<Uint8Array> {
  /**
   * Tells the state machine that `state` holds all pieces concatenated and stays in memory. The next snapshot may then reuse these bytes instead of
   * encoding the objects again.
   */
  keptIn?(state: Uint8Array): void;
}

/** Sends to other members: may lose messages, never blocks. The receiving side passes them to RaftNode.receive. */
export interface RaftTransport {
  send(to: Member, messages: readonly Message[]): void;
  /** Sets the members to keep connections to; called on every membership change. */
  setMembers(members: readonly Member[]): void;
  /**
   * Forwards a proposal to the leader, and resolves with the entry's index and the result from the leader's state machine.
   * Rejects with the error of the leader's proposeAsLeader, or with 'unavailable'. details.outcome is 'not-appended' when the
   * proposal certainly never reached the leader.
   */
  forwardProposal(leader: Member, data: Uint8Array): Promise<ProposalResult>;
  /** Requests a read index from the leader. */
  forwardReadIndex(leader: Member): Promise<number>;
  /** Whether `member` is connected now; absent when the transport cannot tell. */
  isConnected?(member: Member): boolean;
  /** The protocol version of the connection to `member`; undefined while there is none. */
  linkVersion?(member: Member): number | undefined;
  /** Explains why no connection to `member` is possible until one of the two managers is upgraded; undefined when they are compatible. */
  incompatibility?(member: Member): string | undefined;
}

export interface ProposalResult {
  readonly index: number;
  /** The return value of StateMachine.apply; between managers it is msgpack-encoded. */
  readonly result: unknown;
}

export type RaftRole = 'follower' | 'candidate' | 'leader' | 'learner' | 'removed';

export interface MemberStatus extends Member {
  readonly isLearner: boolean;
  readonly isActive: boolean;
  /** Why the member's release is incompatible; see RaftTransport. */
  readonly incompatibility?: string | undefined;
  readonly linkVersion?: number | undefined;
}

export interface RaftStatus {
  readonly raftId: MemberId;
  readonly role: RaftRole;
  readonly term: number;
  readonly commitIndex: number;
  readonly appliedIndex: number;
  readonly lastIndex: number;
  readonly leader: Member | undefined;
  readonly members: readonly MemberStatus[];
}

/**
 * What a member's directory says about a node, or about a node together with a Raft id:
 *
 * - `member`: the node is a member, with that Raft id if an id is given.
 * - `removed`: that Raft id belonged to this node, and was removed from the group.
 * - `former`: the node was a member under another Raft id. It was removed for good, or is joining again.
 * - `impostor`: the Raft id belongs to another node.
 * - `stranger`: the directory doesn't list the node, although this member leads or hears a leader that it knows.
 * - `unknown`: the directory doesn't list the node, perhaps because this member lacks the newest log entries.
 */
export type Standing = 'member' | 'removed' | 'former' | 'impostor' | 'stranger' | 'unknown';

/** How to start a member: as the first of a new group, as a joining member, or from its disk. */
export type RaftStart =
  | {
      readonly kind: 'bootstrap';
      readonly self: Member;
      /** Set when the new group continues from another group's state: the index and term to start at, and the old group's members. */
      readonly after?: { readonly index: number; readonly term: number; readonly members: readonly Member[] };
    }
  | { readonly kind: 'join'; readonly self: Member; readonly members: readonly Member[] }
  | { readonly kind: 'restart' }
  /** Recovers from a lost quorum by starting a new group from this member's disk, with this member as the only voter. */
  | { readonly kind: 'force-new-cluster'; readonly self: Member };

/**
 * A running member. Errors: 'no-quorum' (no leader within the time limit), 'timeout' (there is a leader, but it did
 * not respond in time), 'disk-full', 'unavailable' (details.outcome 'unknown': the change may have been made),
 * 'not-a-manager' (removed), 'internal' (this member has failed).
 */
export interface RaftNode {
  /** Proposes `data` through the leader; resolves once it is applied on THIS member. */
  propose(data: Uint8Array): Promise<ProposalResult>;
  /** Resolves when this member has applied everything acknowledged before the call (linearizable read). */
  readBarrier(): Promise<void>;
  /**
   * Only on the leader: adds a learner, which is promoted when it has caught up. Resolves once it is added. For an
   * existing raftId only the address changes.
   */
  addMember(member: Member): Promise<void>;
  /** Removes a member. Throws 'failed-precondition' when the group would lose its quorum, unless `force` is set. */
  removeMember(nodeId: string, options?: { readonly force?: boolean }): Promise<void>;
  /** Transfers leadership to the voter with the longest log; resolves when this member no longer leads. */
  transferLeadership(): Promise<void>;
  status(): RaftStatus;
  /** Returns whether a node is, or was, a member of the group; see Standing. */
  standing(nodeId: string, raftId?: MemberId): Standing;
  /** Returns a removal notice for each former Raft id of node `nodeId`, to be sent when that node connects. */
  removalNotices(nodeId: string): readonly Message[];
  /** Handles a message from another member. */
  receive(message: Message): void;
  /** The transport calls this when recent messages to the member were probably lost. */
  reportUnreachable(raftId: MemberId): void;
  /** The transport calls this when the member's port refuses connections, which means that its process has exited. */
  reportGone(raftId: MemberId): void;
  /** The transport calls this to report whether a snapshot (MsgSnap) reached the member. */
  reportSnapshot(raftId: MemberId, ok: boolean): void;
  /**
   * Handles a forwarded proposal. Throws 'not-leader' with details.leader on a follower; details.outcome is
   * 'not-appended' when the proposal may safely be repeated.
   */
  proposeAsLeader(data: Uint8Array): Promise<ProposalResult>;
  readIndexAsLeader(): Promise<number>;
  /** Calls `listener` with the status on every change of leader, role, term or members. Returns a function that unsubscribes. */
  onChange(listener: (status: RaftStatus) => void): () => void;
  /** Stops the member and closes the log, without transferring leadership. */
  stop(): Promise<void>;
}
