/**
 * The interface of the consensus layer: RaftNode, and what it needs from outside (state machine, transport).
 *
 * Committed entries reach the state machine in order. The consensus layer never interprets an entry's data.
 */
import type { MemberId, Message } from './core/types.ts';

/** A manager in the group. `address` is host:port of its cluster port. */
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
   * The same bytes in pieces, each a few milliseconds' work at most. They show the state at the time of the call,
   * whatever is applied before the last piece is taken. Absent when snapshot() is quick.
   */
  snapshotPieces?(): StatePieces;
  /** Replaces the whole state; `index` is the last one it contains. */
  restore(index: number, data: Uint8Array): void;
  /**
   * The same in steps, each a few milliseconds' work at most; the old state stays visible until the last step.
   * Absent when restore() is quick. `arrivedBytes`: how much of `data` is present while the rest is still being
   * read; a step that needs more does nothing. Absent: all of it is present.
   */
  restoreSteps?(index: number, data: Uint8Array, arrivedBytes?: () => number): Iterator<unknown>;
}

/** A state as of one moment, in pieces. */
export interface StatePieces extends Iterable<Uint8Array> {
  /**
   * `state` holds all pieces one after the other and stays in memory, so the next snapshot may refer to its bytes
   * instead of encoding them again.
   */
  keptIn?(state: Uint8Array): void;
}

/** Sends to other members: may lose messages, never blocks. The receiving side passes them to RaftNode.receive. */
export interface RaftTransport {
  send(to: Member, messages: readonly Message[]): void;
  /** Sets the members to keep connections to; called on every membership change. */
  setMembers(members: readonly Member[]): void;
  /**
   * Forwards a proposal to the leader; resolves with the entry's index and the state machine's result there.
   * Rejects with what proposeAsLeader threw there, or with 'unavailable'; details.outcome is 'not-appended' when
   * the proposal certainly never reached the leader.
   */
  forwardProposal(leader: Member, data: Uint8Array): Promise<ProposalResult>;
  /** Requests a read index from the leader. */
  forwardReadIndex(leader: Member): Promise<number>;
  /** Whether `member` is connected now; absent when the transport cannot tell. */
  isConnected?(member: Member): boolean;
  /** The protocol version of the connection to `member`; undefined while there is none. */
  linkVersion?(member: Member): number | undefined;
  /**
   * Why `member` can't be connected to until one of the two managers is upgraded; undefined when there is no such
   * reason.
   */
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
  /** See RaftTransport. */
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
 * - `member`: a member, with that Raft id if one is given.
 * - `removed`: that Raft id was this node's, and was removed from the group.
 * - `former`: the node was a member under another Raft id and is none now: it was removed for good, or is joining
 *   again.
 * - `impostor`: the Raft id belongs to another node.
 * - `unknown`: the directory has no entry for it, perhaps because this member lacks the newest log entries.
 */
export type Standing = 'member' | 'removed' | 'former' | 'impostor' | 'unknown';

/** How to start a member: as the first of a new group, as a joining member, or from its disk. */
export type RaftStart =
  | {
      readonly kind: 'bootstrap';
      readonly self: Member;
      /**
       * The new group continues from the state of another one: the index and term to start at, and that group's
       * members.
       */
      readonly after?: { readonly index: number; readonly term: number; readonly members: readonly Member[] };
    }
  | { readonly kind: 'join'; readonly self: Member; readonly members: readonly Member[] }
  | { readonly kind: 'restart' }
  /** Recovers from a lost quorum: this member's disk becomes the state of a new group with this member alone. */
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
  /** See Standing. */
  standing(nodeId: string, raftId?: MemberId): Standing;
  /** Messages for a new connection of node `nodeId` that notify it of the removal of members it once was. */
  removalNotices(nodeId: string): readonly Message[];
  /** Takes a message from another member. */
  receive(message: Message): void;
  /** From the transport: messages sent to the member recently are probably lost. */
  reportUnreachable(raftId: MemberId): void;
  /** From the transport: the member's process has ended, as its port no longer accepts connections. */
  reportGone(raftId: MemberId): void;
  /** From the transport: a snapshot (MsgSnap) reached the member, or did not. */
  reportSnapshot(raftId: MemberId, ok: boolean): void;
  /**
   * Handles a forwarded proposal. Throws 'not-leader' with details.leader on a follower; details.outcome is
   * 'not-appended' when the proposal may safely be repeated.
   */
  proposeAsLeader(data: Uint8Array): Promise<ProposalResult>;
  readIndexAsLeader(): Promise<number>;
  /**
   * Calls `listener` with the status on every change of leader, role, term or members. Returns a function that ends
   * this.
   */
  onChange(listener: (status: RaftStatus) => void): () => void;
  /** Stops the member and closes the log, without transferring leadership. */
  stop(): Promise<void>;
}
