/** The leader's side of one agent's session. */
import type { SessionMessage__Output as WireSession } from '../../proto/generated/docker/swarmkit/v1/SessionMessage.ts';
import type { NodeId } from '../../proto/objects/ids.ts';
import type { Sink } from '../../proto/rpc/grpc-stream.ts';
import type { AssignmentStream } from './assignment-stream.ts';
import type { Coalescer } from './coalescer.ts';
import type { SessionClaims } from './liveness/session-claims.ts';

/** A calling agent, from its certificate and connection. */
export interface Agent {
  readonly nodeId: NodeId;
  /** The role in its certificate. */
  readonly role: 'manager' | 'worker';
  /** The address of its side of the connection, without the port. */
  readonly address: string;
}

export interface Connection {
  readonly nodeId: NodeId;
  readonly sessionId: string;
  readonly sink: Sink<WireSession>;
  readonly coalescer: Coalescer;
  readonly claims: SessionClaims;
  /** The agent closed its session stream, or is about to. Its node is down if it does not reconnect in time. */
  hasLeft: boolean;
  /** The content of the session message has changed since the last one was created. */
  isStale: boolean;
  assignments: AssignmentStream | undefined;
}
