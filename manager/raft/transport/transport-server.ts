/**
 * The server side of the transport: accepts links and snapshots of other managers on the cluster's port.
 *
 * Only certificates with the role manager in this cluster are accepted. Messages go to the node; forwarded requests
 * are answered with the leader's responses.
 */
import type { handleClientStreamingCall } from '@grpc/grpc-js';
import { pack } from 'msgpackr';
import type { SnapshotChunk__Output } from '../../../proto/generated/shoal/v1/SnapshotChunk.ts';
import type { SnapshotResult } from '../../../proto/generated/shoal/v1/SnapshotResult.ts';
import { type AuthenticatedCall, requireRole } from '../../../proto/rpc/caller-identity.ts';
import type { RpcServer } from '../../../proto/rpc/grpc-server.ts';
import { toGrpcStatus, unaryHandler } from '../../../proto/rpc/grpc-status.ts';
import type { Link } from '../../../proto/rpc/link.ts';
import { versionsOnly } from '../../../proto/rpc/link-version.ts';
import { asShoalError, assertNever, ShoalError } from '../../../proto/runtime/errors.ts';
import type { Clock } from '../../../proto/runtime/runtime.ts';
import type { MemberId } from '../core/types.ts';
import { noCommonVersion } from '../member-errors.ts';
import type { ProposalResult, RaftNode } from '../raft-node.ts';
import { ChunkAssembly } from '../snapshot/snapshot.ts';
import {
  decodeFrame,
  encodeRefusal,
  encodeResponses,
  type ForwardedRequest,
  type ForwardedResponse,
} from './frame.ts';
import { withSnapshotData } from './message-codec.ts';
import type { ReleaseEncoder } from './peer.ts';
import { ownRelease, type Peers } from './transport.ts';

const maxSnapshotBytes = 2 ** 31;

export interface RaftServicesOptions {
  readonly clusterId: string;
  readonly clock: Clock;
  /** Defaults to ownRelease. */
  readonly release?: ReleaseEncoder | undefined;
  /** Whether a node may have joined or rejoined in a log entry that this member has not applied yet. Defaults to false. */
  readonly mayReEnrol?: (call: AuthenticatedCall, nodeId: string) => boolean;
  /** Whether the node lost the role manager before it became a member. Defaults to false. */
  readonly wasDismissed?: (nodeId: string) => boolean;
}

/** Accepts links on the cluster's port, and registers the gRPC services shoal.v1.Raft and shoal.v1.Forward. */
export function registerRaftServices(
  server: RpcServer,
  node: RaftNode,
  peers: Peers,
  options: RaftServicesOptions,
): void {
  server.acceptLinks(linkHandler(node, peers, options), options.clock);
  server.addService('Raft', { InstallSnapshot: snapshotHandler(node, options) });
  server.addService('Forward', {
    Propose: unaryHandler(async (request, call) => {
      requireMember(requireManager(call, options.clusterId), node);
      const { index, result } = await node.proposeAsLeader(request.data ?? new Uint8Array(0));
      return { index: String(index), result: pack(result) };
    }),
    ReadIndex: unaryHandler(async (_request, call) => {
      requireMember(requireManager(call, options.clusterId), node);
      return { index: String(await node.readIndexAsLeader()) };
    }),
  });
}

/** Handles requests forwarded by one other manager. Responses that are ready at the same time share a frame. */
class RequestHandler {
  readonly #node: RaftNode;
  readonly #link: Link;
  readonly #nodeId: string;
  #unsent: ForwardedResponse[] = [];
  #pending = 0;
  #isEnding = false;

  constructor(node: RaftNode, link: Link, nodeId: string) {
    this.#node = node;
    this.#link = link;
    this.#nodeId = nodeId;
  }

  /** Closes the link as soon as all requests are answered. */
  endLink(): void {
    this.#isEnding = true;
    if (this.#pending === 0 && this.#unsent.length === 0) this.#link.end();
  }

  handle({ id, kind, data }: ForwardedRequest): void {
    this.#pending += 1;
    this.#resultOf(kind, data).then(
      ({ index, result }) => this.#send({ id, index, result }),
      (error: unknown) => this.#send({ id, error: asShoalError(error) }),
    );
  }

  async #resultOf(kind: ForwardedRequest['kind'], data: Uint8Array): Promise<ProposalResult> {
    requireMember(this.#nodeId, this.#node);
    if (kind === 'propose') return this.#node.proposeAsLeader(data);
    return { index: await this.#node.readIndexAsLeader(), result: undefined };
  }

  #send(response: ForwardedResponse): void {
    this.#pending -= 1;
    if (this.#unsent.length === 0) queueMicrotask(() => this.#flush());
    this.#unsent.push(response);
  }

  #flush(): void {
    const responses = this.#unsent;
    this.#unsent = [];
    this.#link.write(encodeResponses(responses));
    if (this.#isEnding) this.endLink();
  }
}

/** Returns the id of the calling node. Throws unless the node has a manager certificate of this cluster. */
function requireManager(call: AuthenticatedCall, clusterId: string): string {
  const identity = requireRole(call, 'manager');
  if (identity.clusterId === clusterId) return identity.nodeId;
  throw new ShoalError('permission-denied', `node ${identity.nodeId} belongs to another cluster`);
}

/** Only members may forward requests to the leader. Only the leader knows for certain who is a member. */
function requireMember(nodeId: string, node: RaftNode): void {
  if (node.status().role !== 'leader' || node.standing(nodeId) === 'member') return;
  throw notMember(nodeId);
}

/**
 * Throws unless the node may send messages as member `from`. Members may, and so may removed members, which then get a removal notice. Unknown members
 * are accepted too, because this member may have been away while they joined and elected one of them.
 */
function requireSender(
  call: AuthenticatedCall,
  nodeId: string,
  node: RaftNode,
  from: MemberId,
  { mayReEnrol, wasDismissed }: RaftServicesOptions,
): void {
  const standing = node.standing(nodeId, from);
  switch (standing) {
    case 'member':
    case 'removed':
      return;
    case 'unknown':
      if (!wasDismissed?.(nodeId) || mayReEnrol?.(call, nodeId)) return;
      throw notMember(nodeId);
    case 'stranger':
    case 'former':
      if (mayReEnrol?.(call, nodeId) === true) return;
      throw notMember(nodeId);
    case 'impostor':
      throw new ShoalError('permission-denied', `node ${nodeId} may not send messages as member ${from}`);
    default:
      assertNever(standing);
  }
}

function notMember(nodeId: string): ShoalError {
  return new ShoalError(
    'permission-denied',
    `node ${nodeId} has a manager certificate, but is not currently a manager of this cluster`,
  );
}

function linkHandler(node: RaftNode, peers: Peers, options: RaftServicesOptions) {
  const release = options.release ?? ownRelease;
  return (link: Link, call: AuthenticatedCall): void => {
    const closeWith = (error: unknown): void => {
      link.write(encodeRefusal(error));
      link.end();
    };
    let nodeId: string;
    try {
      // The caller is checked once per link, because reading a connection's certificate costs more than handling a message.
      nodeId = requireManager(call, options.clusterId);
      if (link.version === versionsOnly) throw noCommonVersion(release);
    } catch (error) {
      link.start({ frame: () => {}, closed: () => {} });
      closeWith(error);
      return;
    }
    let isKnown = false;
    let isRefused = false;
    const requestHandler = new RequestHandler(node, link, nodeId);
    link.start({
      frame: (bytes) => {
        if (isRefused) return;
        try {
          // The cluster's feature version may have risen since the link was opened.
          if (!release.linkVersions.includes(link.version!)) throw noCommonVersion(release);
          const frame = decodeFrame(bytes);
          if (frame.kind === 'requests') for (const request of frame.requests) requestHandler.handle(request);
          if (frame.kind !== 'messages') return;
          for (const message of frame.messages) {
            requireSender(call, nodeId, node, message.from, options);
            if (!isKnown) peers.opened(message.from, link);
            isKnown = true;
            node.receive(message);
          }
        } catch (error) {
          isRefused = true;
          closeWith(error);
        }
      },
      ended: () => requestHandler.endLink(),
      closed: () => peers.closed(link),
    });
    const notices = node.removalNotices(nodeId);
    if (notices.length > 0) link.write(release.encode(notices, link.version!));
  };
}

function snapshotHandler(
  node: RaftNode,
  options: RaftServicesOptions,
): handleClientStreamingCall<SnapshotChunk__Output, SnapshotResult> {
  return (call, callback) => {
    let announced: ReturnType<typeof announcementOf> | undefined;
    let isOver = false;
    const refuse = (error: unknown) => {
      if (isOver) return;
      isOver = true;
      callback(toGrpcStatus(error));
    };
    let nodeId: string;
    try {
      nodeId = requireManager(call, options.clusterId);
    } catch (error) {
      refuse(error);
      return;
    }
    call.on('data', (chunk) => {
      if (isOver) return;
      try {
        if (announced === undefined) {
          announced = announcementOf(chunk);
          requireSender(call, nodeId, node, announced.message.from, options);
        }
        announced.assembly.add(Number(chunk.offset ?? 0), chunk.data ?? new Uint8Array(0));
      } catch (error) {
        refuse(error);
      }
    });
    call.on('error', () => {
      isOver = true;
    });
    call.on('end', () => {
      if (isOver) return;
      const whole = announced?.assembly.whole();
      if (announced === undefined || whole === undefined) {
        refuse(new ShoalError('invalid-argument', 'the snapshot ended before it was complete'));
        return;
      }
      isOver = true;
      node.receive(withSnapshotData(announced.message, whole));
      callback(null, { received_bytes: String(whole.length) });
    });
  };
}

function announcementOf(chunk: SnapshotChunk__Output) {
  const frame = decodeFrame(chunk.message ?? new Uint8Array(0));
  const message = frame.kind === 'messages' ? frame.messages[0] : undefined;
  const totalBytes = Number(chunk.total_bytes ?? 0);
  if (message?.type !== 'MsgSnap' || !(totalBytes <= maxSnapshotBytes)) {
    throw new ShoalError('invalid-argument', 'the first chunk does not declare a valid snapshot size');
  }
  return { message, assembly: new ChunkAssembly(totalBytes) };
}
