/**
 * gRPC bindings for exec sessions on the cluster's port. A follower also uses this file to ask the leader to notify an agent. The bindings check roles
 * and have no state.
 */
import * as grpc from '@grpc/grpc-js';
import type { ExecOrder } from '../../proto/generated/shoal/v1/ExecOrder.ts';
import type { ExecReport__Output as ExecReport } from '../../proto/generated/shoal/v1/ExecReport.ts';
import { asId, type NodeId } from '../../proto/objects/ids.ts';
import { type RequireCaller, requireRole } from '../../proto/rpc/caller-identity.ts';
import type { NodeIdentity } from '../../proto/rpc/grpc.ts';
import type { RpcServer } from '../../proto/rpc/grpc-server.ts';
import { failStream, streamHandler, unaryHandler } from '../../proto/rpc/grpc-status.ts';
import { closeWith, streamSink } from '../../proto/rpc/grpc-stream.ts';
import { withManagerChannel } from '../../proto/rpc/manager-channel.ts';
import { isShoalError } from '../../proto/runtime/errors.ts';
import { type Clock, delay } from '../../proto/runtime/runtime.ts';
import { type ExecDispatch, type ExecDispatcher, notLeader } from './exec-dispatcher.ts';
import type { ExecSessions } from './exec-sessions.ts';

const callTimeoutMs = 5_000;
/** How long to retry: long enough to elect a new leader and for agents to connect to that leader. */
const retryForMs = 8_000;
const retryEveryMs = 250;

/** The part of the leadership that the bindings need. */
export interface ExecLeadership {
  /** Returns the leader's components, or undefined while this manager is not the leader. */
  leading(): { readonly execDispatcher: ExecDispatcher } | undefined;
  /** The leader as far as this manager knows; `address` is host:port. */
  leaderMember(): { readonly address: string } | undefined;
}

/** Registers shoal.v1.Exec for callers that `requireCaller` accepts. */
export function registerExec(
  server: RpcServer,
  leadership: ExecLeadership,
  sessions: ExecSessions,
  requireCaller: RequireCaller = requireRole,
): void {
  const dispatcher = (): ExecDispatcher => {
    const current = leadership.leading()?.execDispatcher;
    if (current === undefined) throw notLeader(leadership.leaderMember()?.address);
    return current;
  };
  server.addService('Exec', {
    Listen: streamHandler((call) => {
      const { nodeId } = requireCaller(call, 'worker', 'manager');
      // Headers are sent at once, so that the agent knows that the stream is open before the first dispatch.
      call.sendMetadata(new grpc.Metadata());
      closeWith(call, dispatcher().listen(asId<NodeId>(nodeId), streamSink(call)));
    }),
    Summon: unaryHandler((request, call) => {
      requireCaller(call, 'manager');
      dispatcher().dispatch({
        execId: request.exec_id ?? '',
        nodeId: asId<NodeId>(request.node_id ?? ''),
        address: request.address ?? '',
      });
      return {};
    }),
    Carry: (call: grpc.ServerDuplexStream<ExecReport, ExecOrder>) => {
      const serve = async (): Promise<void> => {
        const { nodeId } = requireCaller(call, 'worker', 'manager');
        await sessions.serveAgent(asId<NodeId>(nodeId), call, streamSink(call));
      };
      serve().catch((error: unknown) => failStream(call, error));
    },
  });
}

/**
 * Notifies the agent through the leader. Retries for a while when there is no leader, or when the agent has not
 * connected to it yet.
 */
export async function dispatchThroughLeader(
  leadership: ExecLeadership,
  identity: () => NodeIdentity,
  clock: Clock,
  dispatch: ExecDispatch,
): Promise<void> {
  const end = clock.monotonicMs() + retryForMs;
  for (;;) {
    try {
      const dispatcher = leadership.leading()?.execDispatcher;
      if (dispatcher) return dispatcher.dispatch(dispatch);
      const leader = leadership.leaderMember();
      if (!leader) throw notLeader(undefined);
      const request = { exec_id: dispatch.execId, node_id: dispatch.nodeId, address: dispatch.address };
      await withManagerChannel(leader.address, identity(), (channel) =>
        channel.call('Exec', 'Summon', request, { deadline: clock.now() + callTimeoutMs }),
      );
      return;
    } catch (error) {
      if (!isShoalError(error) || !error.retriable || clock.monotonicMs() > end) throw error;
    }
    await delay(clock, retryEveryMs);
  }
}
