/**
 * The connection to one other member: a long-lived link for messages and forwarded requests. Snapshots are sent separately over
 * gRPC.
 *
 * In: messages. Out: frames, as fast as the other side accepts them. When too many are queued, messages are dropped and the
 * member is reported as unreachable; the consensus core resends what matters. The link reconnects automatically with a short
 * backoff.
 */
import { type NodeIdentity, openLink } from '../../../proto/rpc/grpc.ts';
import type { Link } from '../../../proto/rpc/link.ts';
import { versionsOnly } from '../../../proto/rpc/link-version.ts';
import { backoffMs } from '../../../proto/runtime/backoff.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import type { ClockAndLog, Timer } from '../../../proto/runtime/runtime.ts';
import type { Message } from '../core/types.ts';
import { incompatible, type Release, releaseOf } from '../member-errors.ts';
import type { Member, ProposalResult, RaftNode } from '../raft-node.ts';
import { sendSnapshot } from '../snapshot/snapshot-sender.ts';
import { ForwardedRequests } from './forwarded-requests.ts';
import { decodeFrame, type ForwardedKind, groupsThatFit, sizeOfMessage } from './frame.ts';

const firstBackoffMs = 100;
const longestBackoffMs = 1_000;
const maxQueuedBytes = 32 * 2 ** 20;
const snapshotTimeoutMs = 600_000;
/** How long a closing link may take to deliver its last frames. */
const lingerMs = 5_000;

/** An encoded frame, or messages that will be encoded in the link's protocol version when they are sent. */
type Payload = Buffer | readonly Message[];

type Connection =
  | { readonly kind: 'waiting'; readonly timer: Timer }
  | { readonly kind: 'open'; readonly link: Link; isEstablished: boolean; isFull: boolean }
  | { readonly kind: 'closed' };

/** A release, with a function that encodes messages for each protocol version. */
export interface ReleaseEncoder extends Release {
  readonly encode: (messages: readonly Message[], linkVersion: number) => Buffer;
}

export interface PeerOptions extends ClockAndLog {
  readonly member: Member;
  readonly clusterId: string;
  readonly release: ReleaseEncoder;
  readonly identity: NodeIdentity;
  readonly timeoutFactor?: () => number;
  /** Returns the node that gets received messages and reports; undefined while it is being created. */
  readonly node: () => RaftNode | undefined;
}

export class Peer {
  readonly #options: PeerOptions;
  #connection: Connection;
  #failures = 0;
  #queue: Payload[] = [];
  #queuedBytes = 0;
  readonly #requests: ForwardedRequests;
  #isSendingSnapshot = false;
  #wasReported = false;
  /** Why the two managers can't talk to each other. */
  #incompatibility: string | undefined;
  /** The link that is closing, which may still deliver its last frames. */
  #lingering: { readonly link: Link; readonly timer: Timer } | undefined;

  constructor(options: PeerOptions) {
    this.#options = options;
    this.#requests = new ForwardedRequests({
      clock: options.clock,
      address: options.member.address,
      write: (frame) => this.#write(frame),
    });
    this.#connection = this.#open();
  }

  get member(): Member {
    return this.#options.member;
  }

  /** Why no connection is possible until one of the two managers is upgraded; undefined when no incompatibility is known. */
  get incompatibility(): string | undefined {
    return this.#incompatibility;
  }

  /** Whether the other side has accepted the present link. */
  get isConnected(): boolean {
    return this.#connection.kind === 'open' && this.#connection.isEstablished;
  }

  /** The current link's protocol version; undefined until the other side accepts a link. */
  get linkVersion(): number | undefined {
    const connection = this.#connection;
    return connection.kind === 'open' && connection.isEstablished ? connection.link.version : undefined;
  }

  send(messages: readonly Message[]): void {
    const version = this.linkVersion;
    // The link's version becomes unsupported when the cluster's feature version rises after the link was opened.
    if (version !== undefined && !this.#options.release.linkVersions.includes(version)) {
      if (this.#connection.kind === 'open') this.#connection.link.destroy();
      return;
    }
    let frames = messages;
    if (messages.some(({ type }) => type === 'MsgSnap')) {
      frames = messages.filter(({ type }) => type !== 'MsgSnap');
      for (const message of messages) if (message.type === 'MsgSnap') this.#sendSnapshot(message);
    }
    for (const group of groupsThatFit(frames, sizeOfMessage)) this.#write(group);
  }

  /**
   * Forwards a request to the leader. Throws 'unavailable'; details.outcome says whether the leader may have
   * received it.
   */
  async forward(kind: ForwardedKind, data: Uint8Array): Promise<ProposalResult> {
    // Only a request that was never sent is certain to have no effect.
    if (!this.isConnected) throw unreachableLeader(this.member);
    return this.#requests.send(kind, data);
  }

  /** Closes the connection; frames written before are still delivered if the other side accepts them. */
  close(): void {
    this.#requests.flush();
    const connection = this.#connection;
    this.#connection = { kind: 'closed' };
    const { clock } = this.#options;
    if (connection.kind === 'waiting') connection.timer.cancel();
    if (connection.kind !== 'open') return;
    // Keep the link open briefly, because the leader still answers requests in progress before it closes its side.
    const { link } = connection;
    this.#lingering = { link, timer: clock.after(lingerMs, () => link.destroy()) };
    link.end();
  }

  #write(payload: Payload): void {
    const connection = this.#connection;
    if (connection.kind === 'open' && !connection.isFull) {
      const { link } = connection;
      const frame = isFrame(payload) ? payload : this.#options.release.encode(payload, link.version!);
      if (!link.write(frame)) connection.isFull = true;
      return;
    }
    const sizeBytes = connection.kind === 'open' ? sizeOf(payload) : 0;
    if (connection.kind !== 'open' || this.#queuedBytes + sizeBytes > maxQueuedBytes) {
      this.#options.node()?.reportUnreachable(this.member.raftId);
      return;
    }
    this.#queue.push(payload);
    this.#queuedBytes += sizeBytes;
  }

  #drained(link: Link): void {
    const connection = this.#connection;
    if (connection.kind !== 'open' || connection.link !== link || link.version === versionsOnly) return;
    connection.isFull = false;
    const queue = this.#queue;
    this.#queue = [];
    this.#queuedBytes = 0;
    for (const payload of queue) this.#write(payload);
  }

  #open(): Connection {
    const { identity, clock, timeoutFactor, release, log, member, node } = this.#options;
    const link = openLink(member.address, {
      identity,
      roots: identity.rootsPem,
      serverName: 'swarm-manager',
      clock,
      timeoutFactor,
      versions: release.linkVersions,
    });
    // The link accepts nothing before both sides have agreed on a version.
    const connection: Connection = { kind: 'open', link, isEstablished: false, isFull: true };
    let closeReason: ShoalError | undefined;
    link.start({
      opened: () => {
        // Without a common protocol version, the other side sends only its list of supported versions.
        if (link.version === versionsOnly) return;
        connection.isEstablished = true;
        this.#failures = 0;
        this.#wasReported = false;
        this.#incompatibility = undefined;
      },
      drained: () => this.#drained(link),
      frame: (bytes) => {
        try {
          closeReason = this.#handleFrame(bytes) ?? closeReason;
        } catch (error) {
          log.warn(
            { manager: member.address, problem: messageOf(error) },
            'cannot read a message of another manager',
          );
        }
      },
      closed: (problem, end) => {
        if (end === 'not-listening') node()?.reportGone(member.raftId);
        // Uses the longest backoff, because an immediate retry would be refused again.
        if (closeReason !== undefined || end === 'no-common-version') {
          this.#failures = Infinity;
          connection.isEstablished = false;
        }
        this.#checkCompatibility(closeReason && releaseOf(closeReason));
        this.#linkClosed(link, closeReason?.message ?? problem);
      },
    });
    return connection;
  }

  /** Handles a received frame; returns the reason if the other side is closing the connection. */
  #handleFrame(bytes: Buffer): ShoalError | undefined {
    const frame = decodeFrame(bytes);
    if (frame.kind === 'messages')
      for (const message of frame.messages) this.#options.node()?.receive(message);
    if (frame.kind === 'responses') this.#requests.handleResponses(frame.responses);
    return frame.kind === 'refusal' ? frame.error : undefined;
  }

  /** Records, and logs once, that the connection ended because the two releases have no common protocol version. */
  #checkCompatibility(other: Release | undefined): void {
    const { log, member, release } = this.#options;
    const before = this.#incompatibility;
    this.#incompatibility = other && incompatible(release, other);
    if (this.#incompatibility === undefined || this.#incompatibility === before) return;
    log.error(
      { manager: member.address, problem: this.#incompatibility },
      'this manager and another manager can’t talk to each other',
    );
    this.#wasReported = true;
  }

  #linkClosed(link: Link, problem: string): void {
    if (this.#lingering?.link === link) {
      this.#lingering.timer.cancel();
      this.#requests.connectionLost();
    }
    if (this.#connection.kind !== 'open' || this.#connection.link !== link) return;
    const { clock, log, member, node } = this.#options;
    const wasEstablished = this.#connection.isEstablished;
    this.#queue = [];
    this.#queuedBytes = 0;
    // Reconnect at once the first time, to find out whether the process has exited or only the connection broke.
    const waitMs = wasEstablished ? 0 : backoffMs(this.#failures++, firstBackoffMs, longestBackoffMs);
    const timer = clock.after(waitMs, () => {
      this.#connection = this.#open();
    });
    this.#connection = { kind: 'waiting', timer };
    // Logs once per lost connection, not once per attempt.
    if (!this.#wasReported)
      log.warn({ manager: member.address, problem }, 'the connection to a manager is lost');
    this.#wasReported = true;
    this.#requests.connectionLost();
    node()?.reportUnreachable(member.raftId);
  }

  #sendSnapshot(message: Message): void {
    const linkVersion = this.#connection.kind === 'open' ? this.#connection.link.version : undefined;
    if (this.#isSendingSnapshot) return;
    const { identity, clock, clusterId, log, member, node, release } = this.#options;
    // Report a failure, so that the core sends the snapshot again later.
    if (linkVersion === undefined) {
      node()?.reportSnapshot(member.raftId, false);
      return;
    }
    this.#isSendingSnapshot = true;
    const offer = {
      clusterId,
      announcement: release.encode([message], linkVersion),
      data: message.snapshot?.data ?? new Uint8Array(0),
      deadline: clock.now() + snapshotTimeoutMs,
    };
    const ended = (problem?: string): void => {
      this.#isSendingSnapshot = false;
      if (problem !== undefined)
        log.warn({ manager: member.address, problem }, 'cannot send a snapshot to another manager');
      node()?.reportSnapshot(member.raftId, problem === undefined);
    };
    sendSnapshot({ address: member.address, identity }, offer).then(
      () => ended(),
      (error: unknown) => ended(messageOf(error)),
    );
  }
}

function isFrame(payload: Payload): payload is Buffer {
  return payload instanceof Buffer;
}

function sizeOf(payload: Payload): number {
  if (isFrame(payload)) return payload.length;
  return payload.reduce((sum, message) => sum + sizeOfMessage(message), 0);
}

/** Returns the error for a request that could not be sent to the leader. */
export function unreachableLeader(leader: Member): ShoalError {
  return new ShoalError('unavailable', `the leader at ${leader.address} cannot be reached`, {
    details: { outcome: 'not-appended' },
  });
}
