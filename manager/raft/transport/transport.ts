/**
 * The RaftTransport over links: one link to each other member, for messages and forwarded requests.
 *
 * Received messages, unreachable members and the results of sent snapshots are reported to this member's node.
 * Messages may be lost, and are never repeated.
 */
import type { NodeIdentity } from '../../../proto/rpc/grpc.ts';
import type { Link } from '../../../proto/rpc/link.ts';
import { linkVersions } from '../../../proto/rpc/link-version.ts';
import type { ClockAndLog } from '../../../proto/runtime/runtime.ts';
import { packageVersion } from '../../../proto/runtime/version.ts';
import type { MemberId, Message } from '../core/types.ts';
import type { Member, ProposalResult, RaftNode, RaftTransport } from '../raft-node.ts';
import type { ForwardedKind } from './frame.ts';
import { encodeMessages } from './message-codec.ts';
import { Peer, type ReleaseEncoder, unreachableLeader } from './peer.ts';

/** The running release, with its protocol versions and message encoder. */
export const ownRelease: ReleaseEncoder = { version: packageVersion(), linkVersions, encode: encodeMessages };

export interface PeersOptions extends ClockAndLog {
  readonly clusterId: string;
  /** Defaults to ownRelease. */
  readonly release?: ReleaseEncoder | undefined;
  /** Returns this node's present certificate; called for each new connection. */
  readonly identity: () => NodeIdentity;
  /** Returns the factor by which a link's timeouts are lengthened; see LinkTiming. */
  readonly timeoutFactor?: () => number;
}

/** Connects to no member before setMembers is called. */
export class Peers implements RaftTransport {
  readonly #options: PeersOptions;
  readonly #release: ReleaseEncoder;
  readonly #peers = new Map<MemberId, Peer>();
  readonly #inbound = new Map<MemberId, Link>();
  #node: RaftNode | undefined;

  constructor(options: PeersOptions) {
    this.#options = options;
    this.#release = options.release ?? ownRelease;
  }

  /** Sets the node that receives messages; to be called once, right after createRaftNode. */
  attach(node: RaftNode): void {
    this.#node = node;
  }

  setMembers(members: readonly Member[]): void {
    const current = new Map(members.map((member) => [member.raftId, member]));
    for (const [raftId, peer] of this.#peers) {
      if (current.get(raftId)?.address === peer.member.address) continue;
      this.#peers.delete(raftId);
      peer.close();
    }
    for (const member of members) {
      if (!this.#peers.has(member.raftId)) this.#peers.set(member.raftId, this.#connect(member));
    }
  }

  send(to: Member, messages: readonly Message[]): void {
    const peer = this.#peers.get(to.raftId);
    if (peer !== undefined) {
      peer.send(messages);
      return;
    }
    // A member that is missing from the local directory gets its responses over the link that it opened.
    const sendable = messages.filter(({ type }) => type !== 'MsgSnap');
    const inbound = this.#inbound.get(to.raftId);
    if (sendable.length > 0) inbound?.write(this.#release.encode(sendable, inbound.version!));
    if (sendable.length < messages.length) this.#node?.reportSnapshot(to.raftId, false);
  }

  isConnected(member: Member): boolean {
    return this.#peers.get(member.raftId)?.isConnected === true;
  }

  linkVersion(member: Member): number | undefined {
    return this.#peers.get(member.raftId)?.linkVersion;
  }

  incompatibility(member: Member): string | undefined {
    return this.#peers.get(member.raftId)?.incompatibility;
  }

  forwardProposal(leader: Member, data: Uint8Array): Promise<ProposalResult> {
    return this.#forward(leader, 'propose', data);
  }

  async forwardReadIndex(leader: Member): Promise<number> {
    const { index } = await this.#forward(leader, 'read-index', new Uint8Array(0));
    return index;
  }

  async #forward(leader: Member, kind: ForwardedKind, data: Uint8Array): Promise<ProposalResult> {
    const peer = this.#peers.get(leader.raftId);
    if (peer === undefined) throw unreachableLeader(leader);
    return peer.forward(kind, data);
  }

  /** The server side calls this when member `from` opens `link`. That link carries our responses if we have no connection to the member. */
  opened(from: MemberId, link: Link): void {
    this.#inbound.set(from, link);
  }

  closed(link: Link): void {
    for (const [from, known] of this.#inbound) if (known === link) this.#inbound.delete(from);
  }

  /** Reconnects to all members with the present certificate, after it was renewed or the roots changed. */
  reconnect(): void {
    const members = [...this.#peers.values()].map(({ member }) => member);
    this.close();
    this.setMembers(members);
  }

  close(): void {
    for (const peer of this.#peers.values()) peer.close();
    this.#peers.clear();
  }

  #connect(member: Member): Peer {
    const identity = this.#options.identity();
    return new Peer({ ...this.#options, member, identity, release: this.#release, node: () => this.#node });
  }
}
