/**
 * gRPC bindings of the dispatcher on the cluster's port. They check the caller's role and take the node's id from its
 * certificate only. On a follower they return the leader's address. They have no state.
 */
import * as grpc from '@grpc/grpc-js';
import type { SessionHeartbeat } from '../../proto/generated/shoal/v1/SessionHeartbeat.ts';
import type { SessionHeartbeatResponse } from '../../proto/generated/shoal/v1/SessionHeartbeatResponse.ts';
import { asId, type NetworkId, type NodeId } from '../../proto/objects/ids.ts';
import {
  type AuthenticatedCall,
  peerCertificateDigest,
  type RequireCaller,
  requireRole,
} from '../../proto/rpc/caller-identity.ts';
import type { RpcServer } from '../../proto/rpc/grpc-server.ts';
import {
  failStream,
  heartbeatStreamHeader,
  managerHeader,
  streamHandler,
  successorHeader,
  unaryHandler,
} from '../../proto/rpc/grpc-status.ts';
import { closeWith, duplexHandler, streamSink } from '../../proto/rpc/grpc-stream.ts';
import { packageVersion } from '../../proto/runtime/version.ts';
import { splitHostPort } from '../../proto/syntax/host-port.ts';
import type { Agent } from './connection.ts';
import type { Dispatcher } from './dispatcher.ts';
import type { KeepaliveWatch } from './liveness/keepalive-monitor.ts';
import { type ManagerPeer, wireLeader } from './messages/node-messages.ts';
import type { NodeRestarts } from './node-restarts.ts';
import { noQuorum, notLeader } from './session-errors.ts';

/** What the gRPC bindings need to know about the leader. */
export interface Leadership {
  /** This manager's dispatcher; undefined while it is not the leader. */
  dispatcher(): Dispatcher | undefined;
  /** The leader as far as this manager knows; `address` is host:port. */
  leader(): ManagerPeer | undefined;
  /** All managers, including the leader. */
  managers(): readonly ManagerPeer[];
  /** Whether this manager has been without a leader for longer than an election takes. */
  hasLostQuorum?(): boolean;
  /** The most likely next leader. */
  successor?(): ManagerPeer | undefined;
  /** Throws if the caller's certificate may open no session. */
  checkCertificate?(call: AuthenticatedCall, nodeId: NodeId): void;
  /** Called when a node has opened a session, with the digest of its certificate. */
  onSession?(nodeId: NodeId, certificateDigest: string): void;
}

/** Registers docker.swarmkit.v1.Dispatcher and shoal.v1.Heartbeats for callers that `requireCaller` accepts. */
export function registerDispatcher(
  server: RpcServer,
  leadership: Leadership,
  requireCaller: RequireCaller = requireRole,
): void {
  const agentOf = (call: Call): Agent => callingAgent(call, requireCaller);
  server.addService('Dispatcher', {
    Session: streamHandler(async (call) => {
      const agent = agentOf(call);
      call.sendMetadata(shoalMetadata(leadership.successor?.()));
      const dispatcher = leadership.dispatcher();
      if (dispatcher === undefined) {
        sendManagers(call, leadership);
        throw notLeader(leadership.leader()?.address);
      }
      leadership.checkCertificate?.(call, agent.nodeId);
      const certificateDigest = peerCertificateDigest(call) ?? '';
      closeWith(call, await dispatcher.session(agent, call.request, streamSink(call)));
      leadership.onSession?.(agent.nodeId, certificateDigest);
    }),
    Heartbeat: unaryHandler((request, call) => {
      const { nodeId } = agentOf(call);
      return requireDispatcher(leadership).heartbeat(nodeId, request.session_id ?? '');
    }),
    UpdateTaskStatus: unaryHandler(async (request, call) => {
      const { nodeId } = agentOf(call);
      await requireDispatcher(leadership).updateTaskStatus(
        nodeId,
        request.session_id ?? '',
        request.updates ?? [],
      );
      return {};
    }),
    Assignments: streamHandler((call) => {
      const { nodeId } = agentOf(call);
      const sessionId = call.request.session_id ?? '';
      closeWith(call, requireDispatcher(leadership).assignments(nodeId, sessionId, streamSink(call)));
    }),
  });
  server.addService('Heartbeats', {
    Exchange: (call: HeartbeatCall) => answerHeartbeats(call, leadership, requireCaller),
  });
}

type HeartbeatCall = grpc.ServerDuplexStream<SessionHeartbeat, SessionHeartbeatResponse>;

/** Checks the caller only once per stream. A node that is removed later loses its session, and each heartbeat checks the session. */
function answerHeartbeats(call: HeartbeatCall, leadership: Leadership, requireCaller: RequireCaller): void {
  let nodeId: NodeId;
  let keepalives: KeepaliveWatch;
  try {
    ({ nodeId } = callingAgent(call, requireCaller));
    keepalives = requireDispatcher(leadership).keepalives.watch(nodeId);
  } catch (error) {
    failStream(call, error);
    return;
  }
  call.on('data', ({ session_id = '', kind }: SessionHeartbeat) => {
    if (kind === 'KEEPALIVE') return keepalives.onKeepalive();
    if (kind === 'CLOSING') return keepalives.onClosing();
    if (call.writableEnded) return;
    try {
      const dispatcher = requireDispatcher(leadership);
      const { period } = dispatcher.heartbeat(nodeId, session_id);
      const period_ms = Number(period?.seconds ?? 0) * 1000 + (period?.nanos ?? 0) / 1e6;
      const keepalive_ms = keepalives.onHeartbeat(session_id, period_ms);
      // Responses must not pile up for an agent that does not read them.
      if (!call.write({ period_ms, keepalive_ms, timeout_factor: dispatcher.timeoutFactor })) call.pause();
    } catch (error) {
      failStream(call, error);
    }
  });
  closeWith(call, keepalives);
  call.on('drain', () => call.resume());
  call.on('end', () => call.end());
}

/** Registers shoal.v1.Endpoints for the data planes of Shoal's agents. */
export function registerEndpoints(
  server: RpcServer,
  leadership: Leadership,
  requireCaller: RequireCaller = requireRole,
): void {
  server.addService('Endpoints', {
    Watch: duplexHandler((call) => {
      const { nodeId } = callingAgent(call, requireCaller);
      return requireDispatcher(leadership).watchEndpoints(nodeId, streamSink(call));
    }),
  });
}

/** Registers shoal.v1.Restart, which Shoal's agents use to announce a shutdown. `restarts` throws on a follower. */
export function registerRestart(
  server: RpcServer,
  restarts: () => NodeRestarts,
  requireCaller: RequireCaller = requireRole,
): void {
  server.addService('Restart', {
    Announce: unaryHandler(async ({ session_id = '', host_stops = false, leaves = false }, call) => {
      const { nodeId } = callingAgent(call, requireCaller);
      return { grace_ms: await restarts().announce(nodeId, session_id, host_stops, leaves) };
    }),
  });
}

/** Registers shoal.v1.DataPlanes, which the other managers use to query the leader. */
export function registerDataPlanes(
  server: RpcServer,
  leadership: Leadership,
  requireCaller: RequireCaller = requireRole,
): void {
  server.addService('DataPlanes', {
    Programmed: unaryHandler((request, call) => {
      requireCaller(call, 'manager');
      return requireDispatcher(leadership).endpoints.programmed(asId<NetworkId>(request.network_id ?? ''));
    }),
    Ask: unaryHandler((request, call) => {
      requireCaller(call, 'manager');
      const { node_id, question } = request;
      return requireDispatcher(leadership).endpoints.query(asId<NodeId>(node_id ?? ''), question ?? {});
    }),
  });
}

/** These headers tell Shoal's agents that the manager is a Shoal manager, not a Docker Swarm manager, and which features it has. */
function shoalMetadata(successor: ManagerPeer | undefined): grpc.Metadata {
  const head = new grpc.Metadata();
  head.set(managerHeader, packageVersion());
  head.set(heartbeatStreamHeader, '1');
  if (successor) head.set(successorHeader, Buffer.from(successor.address));
  return head;
}

function requireDispatcher(leadership: Leadership): Dispatcher {
  const dispatcher = leadership.dispatcher();
  if (dispatcher) return dispatcher;
  throw leadership.hasLostQuorum?.() ? noQuorum() : notLeader(leadership.leader()?.address);
}

type Call = Parameters<typeof requireRole>[0] & { getPeer(): string };

function callingAgent(call: Call, requireCaller: RequireCaller): Agent {
  const { nodeId, role } = requireCaller(call, 'worker', 'manager');
  return { nodeId: asId<NodeId>(nodeId), role, address: splitHostPort(call.getPeer()).host };
}

/**
 * Sends a stock engine the list of managers before the error. The engine can't read Shoal's metadata, and may know only this manager's address. The
 * message replaces the engine's whole list, so it includes all managers in case the leader has just failed. The leader has the highest weight.
 */
function sendManagers(call: grpc.ServerWritableStream<unknown, object>, leadership: Leadership): void {
  const leader = leadership.leader();
  if (leader === undefined) return;
  call.write({ managers: wireLeader(leader, leadership.managers()) });
}
