/**
 * The leader's part in exec sessions: it tells a node's agent which manager to connect to. In: agents' listening
 * streams, requests of managers. Out: a dispatch to the agent, or the reason why that is impossible. The command
 * itself does not pass through the leader.
 */
import type { ExecRequest } from '../../proto/generated/shoal/v1/ExecRequest.ts';
import type { NodeId } from '../../proto/objects/ids.ts';
import { engineIdLabel } from '../../proto/objects/node-labels.ts';
import type { Sink, StreamHandle } from '../../proto/rpc/grpc-stream.ts';
import { leaderOnly, ShoalError } from '../../proto/runtime/errors.ts';
import type { View } from '../model/view.ts';

/** Tells a node's agent to connect to the manager at `address` (host:port) for the exec session `execId`. */
export interface ExecDispatch {
  readonly execId: string;
  readonly nodeId: NodeId;
  readonly address: string;
}

export class ExecDispatcher {
  readonly #store: View;
  readonly #listeners = new Map<NodeId, Sink<ExecRequest>>();

  constructor(store: View) {
    this.#store = store;
  }

  /** Ends every stream. */
  stop(leaderAddress?: string): void {
    for (const sink of this.#listeners.values()) sink.end(notLeader(leaderAddress));
    this.#listeners.clear();
  }

  /** Opens a node's listening stream, which replaces an earlier one. */
  listen(nodeId: NodeId, sink: Sink<ExecRequest>): StreamHandle {
    this.#listeners.get(nodeId)?.end(new ShoalError('conflict', 'the node opened a newer stream'));
    this.#listeners.set(nodeId, sink);
    return {
      close: () => {
        if (this.#listeners.get(nodeId) === sink) this.#listeners.delete(nodeId);
      },
    };
  }

  /**
   * Notifies the node's agent. Throws 'not-found', 'not-supported', 'failed-precondition' or 'unavailable' with the
   * reason when that is impossible.
   */
  dispatch({ execId, nodeId, address }: ExecDispatch): void {
    const listener = this.#listeners.get(nodeId);
    if (listener === undefined) throw this.#unavailableReason(nodeId);
    void listener.send({ exec_id: execId, address }).catch(() => undefined);
  }

  #unavailableReason(nodeId: NodeId): ShoalError {
    const node = this.#store.get('node', nodeId);
    if (node === undefined) return new ShoalError('not-found', `node ${nodeId} not found`);
    const name = node.Description.Hostname || nodeId;
    if (node.Description.Engine.Labels[engineIdLabel] === undefined)
      return new ShoalError(
        'not-supported',
        `node ${name} is a stock Docker Engine, which does not support task exec: use docker exec on that node`,
      );
    if (node.Status.State !== 'ready')
      return new ShoalError(
        'failed-precondition',
        `node ${name} is ${node.Status.State}: commands can't reach its tasks`,
      );
    return new ShoalError(
      'unavailable',
      `the agent of node ${name} is not connected for commands at the moment: try again`,
    );
  }
}

export const notLeader = (leader: string | undefined) => leaderOnly('agents are reached', leader);
