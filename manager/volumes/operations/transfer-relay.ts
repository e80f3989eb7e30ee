/**
 * Connects the two ends of a transfer on a manager, because workers listen on no port. In: nodes' connections, and the
 * API's imports and exports. Out: their bytes, with backpressure. Only the nodes of a running operation are accepted,
 * and their connections are closed when the operation ends.
 */

import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { serveConnection, writeLine } from '../../../proto/bulk/connection.ts';
import { forward } from '../../../proto/bulk/forward.ts';
import type { VolumeOperation } from '../../../proto/objects/volume.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { Clock } from '../../../proto/runtime/runtime.ts';
import type { CopyOperation } from '../../../proto/volumes/operations.ts';
import type { WatchedView } from '../../model/component-options.ts';
import { volumesOfOperation } from '../../model/volumes/operations.ts';

export interface TransferRelayOptions {
  readonly store: WatchedView;
  readonly readBarrier: () => Promise<void>;
  readonly clock: Clock;
}

export class TransferRelay {
  readonly #options: TransferRelayOptions;
  /** The connections that wait for their peers, by operation id. An operation has only one transfer at a time. */
  readonly #waiting = new Map<
    string,
    { readonly id: string; readonly nodeId: string; readonly socket: Duplex }
  >();
  /** The import and export requests to this manager's API that wait for a node, by operation id. */
  readonly #clients = new Map<string, (socket: Duplex) => void>();

  constructor(options: TransferRelayOptions) {
    this.#options = options;
  }

  /** Serves a connection. `nodeOf` returns the node that its certificate names, or throws. */
  accept(socket: Socket, nodeOf: () => string): Promise<void> {
    return serveConnection(socket, this.#options.clock, nodeOf, async (hello, nodeId) => {
      const operation = await this.#operationFor(String(hello.operation), nodeId);
      if (socket.destroyed) return;
      this.#closeWith(operation.ID, socket);
      const [one, other] = nodesOf(operation);
      if (other === undefined) return this.#passToClient(operation.ID, socket);
      // If one node sends and receives, only the ports tell its two ends apart.
      this.#pair(operation.ID, String(hello.id), one === other ? `${socket.remotePort}` : nodeId, socket);
    });
  }

  /** Calls `connected` once with the node's connection for an import or export. Returns a function that cancels the wait. */
  expect(operationId: string, connected: (socket: Duplex) => void): () => void {
    this.#clients.set(operationId, connected);
    return () => void this.#clients.delete(operationId);
  }

  async #operationFor(id: string, nodeId: string): Promise<VolumeOperation> {
    const { store, readBarrier } = this.#options;
    if (volumesOfOperation(store, id).length === 0) {
      await readBarrier().catch((cause: unknown) => {
        throw new ShoalError('unavailable', 'the manager that relays the data has no leader', { cause });
      });
    }
    const operation = volumesOfOperation(store, id)[0]?.Operation;
    if (operation && nodesOf(operation).includes(nodeId)) return operation;
    throw new ShoalError(
      'permission-denied',
      `node ${nodeId} is not part of a running transfer with this id`,
    );
  }

  #closeWith(operationId: string, socket: Duplex): void {
    const { store } = this.#options;
    const stop = store.onCommit(() => {
      if (volumesOfOperation(store, operationId).length > 0) return;
      stop();
      socket.destroy();
    });
    socket.on('close', stop);
  }

  #pair(operationId: string, id: string, nodeId: string, socket: Duplex): void {
    const other = this.#waiting.get(operationId);
    if (other?.id !== id || other.nodeId === nodeId || other.socket.destroyed) {
      other?.socket.destroy();
      this.#waiting.set(operationId, { id, nodeId, socket });
      socket.on('close', () => {
        if (this.#waiting.get(operationId)?.socket === socket) this.#waiting.delete(operationId);
      });
      return;
    }
    this.#waiting.delete(operationId);
    for (const end of [socket, other.socket]) writeLine(end, {});
    forward(socket, other.socket, this.#options.clock);
    forward(other.socket, socket, this.#options.clock);
  }

  #passToClient(operationId: string, socket: Duplex): void {
    const connected = this.#clients.get(operationId);
    if (!connected)
      throw new ShoalError('failed-precondition', 'the transfer was interrupted: start it again');
    this.#clients.delete(operationId);
    writeLine(socket, {});
    connected(socket);
  }
}

function nodesOf(operation: VolumeOperation & { Source?: string; Target?: string }): (string | undefined)[] {
  const { Kind, Source, Target } = operation;
  if (Kind === 'move' || Kind === 'conversion') return [Source, Target];
  if (Kind === 'copy') return [(operation as CopyOperation).From.NodeID, Target];
  return Kind === 'import' ? [Target] : Kind === 'export' ? [Source] : [];
}
