/** The leader's side of one agent's session. */
import type { SessionMessage__Output as WireSession } from '../../proto/generated/docker/swarmkit/v1/SessionMessage.ts';
import type { NodeId } from '../../proto/objects/ids.ts';
import type { Sink } from '../../proto/rpc/grpc-stream.ts';
import type { AssignmentStream } from './assignment-stream.ts';
import type { Coalescer } from './coalescer.ts';
import type { SessionClaims } from './liveness/session-claims.ts';

/** The identity of a calling agent, taken from its certificate and connection. */
export interface Agent {
  readonly nodeId: NodeId;
  /** The role in the agent's certificate. */
  readonly role: 'manager' | 'worker';
  /** The agent's source address, without the port. */
  readonly address: string;
}

export interface Connection {
  readonly nodeId: NodeId;
  readonly sessionId: string;
  readonly sink: Sink<WireSession>;
  readonly coalescer: Coalescer;
  readonly claims: SessionClaims;
  /** Whether the agent has closed its session stream or is about to. Its node is marked as down unless it reconnects in time. */
  hasLeft: boolean;
  /** Whether the session message is outdated and must be built again. */
  isStale: boolean;
  assignments?: AssignmentStream | undefined;
}
