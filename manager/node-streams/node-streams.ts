/**
 * Tracks the open streams from one leader component to nodes, at most one per node. In: the streams that agents open and close. Out: each node's current
 * stream. A stream is closed when it is replaced or when the leader's term ends.
 */
import type { NodeId } from '../../proto/objects/ids.ts';
import type { Sink, StreamHandle } from '../../proto/rpc/grpc-stream.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';

/** A component extends this interface with its per-stream state. */
export interface NodeStream<Message> {
  readonly nodeId: NodeId;
  readonly sink: Sink<Message>;
}

export class NodeStreams<Message, Stream extends NodeStream<Message> = NodeStream<Message>> {
  readonly #streams = new Map<NodeId, Stream>();
  readonly #onClose: ((stream: Stream) => void) | undefined;

  /** `onClose` is called once for each stream, whichever side closed it. */
  constructor(onClose?: (stream: Stream) => void) {
    this.#onClose = onClose;
  }

  get byNode(): ReadonlyMap<NodeId, Stream> {
    return this.#streams;
  }

  /** Replaces the node's earlier stream, whose connection may have failed without being detected. */
  open(stream: Stream): StreamHandle {
    if (this.#streams.has(stream.nodeId))
      this.close(stream.nodeId, new ShoalError('conflict', 'the node opened a newer stream'));
    this.#streams.set(stream.nodeId, stream);
    return {
      close: () => {
        if (this.isOpen(stream)) this.remove(stream);
      },
    };
  }

  isOpen(stream: Stream): boolean {
    return this.#streams.get(stream.nodeId) === stream;
  }

  /** Sends a small message without backpressure. Returns false when the node has no stream. */
  notify(nodeId: NodeId, message: Message): boolean {
    const sink = this.#streams.get(nodeId)?.sink;
    sink?.send(message).catch(() => undefined);
    return sink !== undefined;
  }

  notifyAll(message: Message): void {
    for (const nodeId of this.#streams.keys()) this.notify(nodeId, message);
  }

  /** Ends the node's stream, with the status of `error` when one is given. */
  close(nodeId: NodeId, error?: ShoalError): void {
    const stream = this.#streams.get(nodeId);
    if (stream === undefined) return;
    this.remove(stream);
    stream.sink.end(error);
  }

  stop(error?: ShoalError): void {
    for (const nodeId of [...this.#streams.keys()]) this.close(nodeId, error);
  }

  protected remove(stream: Stream): void {
    this.#streams.delete(stream.nodeId);
    this.#onClose?.(stream);
  }
}
