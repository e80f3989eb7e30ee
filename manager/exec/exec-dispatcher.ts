/**
 * The leader's part in exec sessions, which is to tell a node's agent which manager to connect to. In: agents' listening streams, and managers'
 * requests. Out: a message to the agent, or the reason why it can't be sent. The command's data does not pass through the leader.
 */
import type { ExecRequest } from '../../proto/generated/shoal/v1/ExecRequest.ts';
import type { NodeId } from '../../proto/objects/ids.ts';
import { nodeName, runsShoald } from '../../proto/objects/node.ts';
import type { Sink, StreamHandle } from '../../proto/rpc/grpc-stream.ts';
import { type ErrorCode, leaderOnly, ShoalError } from '../../proto/runtime/errors.ts';
import type { View } from '../model/view.ts';
import { NodeStreams } from '../node-streams/node-streams.ts';

/** Tells a node's agent to connect to the manager at `address` (host:port) for the exec session `execId`. */
export interface ExecDispatch {
  readonly execId: string;
  readonly nodeId: NodeId;
  readonly address: string;
}

export class ExecDispatcher {
  readonly #store: View;
  readonly #listeners = new NodeStreams<ExecRequest>();

  constructor(store: View) {
    this.#store = store;
  }

  /** Ends every stream. */
  stop(leaderAddress?: string): void {
    this.#listeners.stop(notLeader(leaderAddress));
  }

  /** Opens a node's listening stream, which replaces any earlier stream of that node. */
  listen(nodeId: NodeId, sink: Sink<ExecRequest>): StreamHandle {
    return this.#listeners.open({ nodeId, sink });
  }

  /** Notifies the node's agent. On failure, throws 'not-found', 'not-supported', 'failed-precondition' or 'unavailable'. */
  dispatch({ execId, nodeId, address }: ExecDispatch): void {
    if (!this.#listeners.notify(nodeId, { exec_id: execId, address })) throw this.#unavailableReason(nodeId);
  }

  #unavailableReason(nodeId: NodeId): ShoalError {
    const node = this.#store.get('node', nodeId);
    if (node === undefined) return new ShoalError('not-found', `node ${nodeId} not found`);
    const refusal = (code: ErrorCode, reason: string) =>
      new ShoalError(code, `can't run commands on node ${nodeName(node)}: ${reason}`);
    if (!runsShoald(node))
      return refusal('not-supported', 'it is a stock Docker Engine; use docker exec on that node');
    if (node.Status.State !== 'ready') return refusal('failed-precondition', `it is ${node.Status.State}`);
    return refusal('unavailable', 'its agent is not connected; try again');
  }
}

export const notLeader = (leader: string | undefined) => leaderOnly('agents are reached', leader);
