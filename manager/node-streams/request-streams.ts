/**
 * Streams to nodes that also carry requests. In: requests, and the nodes' replies. Out: each request's response, or an error when
 * the stream ends, the request times out or the caller cancels it.
 */
import type { NodeId } from '../../proto/objects/ids.ts';
import type { StreamHandle } from '../../proto/rpc/grpc-stream.ts';
import { type ErrorCode, ShoalError } from '../../proto/runtime/errors.ts';
import { type Clock, untilAborted, within } from '../../proto/runtime/runtime.ts';
import { type NodeStream, NodeStreams } from './node-streams.ts';

export interface RequestStreamsOptions<Message, Stream> {
  readonly clock: Clock;
  /** Names a node in error messages, such as `node alpha`. */
  readonly describe: (nodeId: NodeId) => string;
  /** The message that tells a node to abandon a request, if the protocol has one. */
  readonly cancellation?: (id: number) => Message;
  readonly onClose?: (stream: Stream) => void;
}

export interface RequestOptions<Progress> {
  /** Cancels the request, which rejects with the signal's reason. */
  readonly signal?: AbortSignal | undefined;
  /** If this callback throws, the request rejects with that error. */
  readonly onProgress?: ((progress: Progress) => void) | undefined;
  /** After this time, the request is cancelled and rejects with 'timeout'. When absent, a request may last as long as its stream. */
  readonly timeoutMs?: number | undefined;
}

interface Pending<Reply> extends Pick<RequestOptions<Reply>, 'onProgress'> {
  resolve(response: Reply): void;
  reject(error: unknown): void;
}

/** Creates an error whose message already names the node, unlike the errors that a node reports. */
export function errorAbout(nodeId: NodeId, code: ErrorCode, message: string): ShoalError {
  return new ShoalError(code, message, { details: { node: nodeId } });
}

export class RequestStreams<
  Message,
  Reply extends object,
  Stream extends NodeStream<Message> = NodeStream<Message>,
> extends NodeStreams<Message, Stream> {
  readonly #options: RequestStreamsOptions<Message, Stream>;
  readonly #pending = new WeakMap<Stream, Map<number, Pending<Reply>>>();
  readonly #waiting = new Map<() => void, NodeId>();
  #lastId = 0;

  constructor(options: RequestStreamsOptions<Message, Stream>) {
    super(options.onClose);
    this.#options = options;
  }

  override open(stream: Stream): StreamHandle {
    const handle = super.open(stream);
    for (const [wake, nodeId] of this.#waiting) if (nodeId === stream.nodeId) wake();
    return handle;
  }

  override stop(error?: ShoalError): void {
    super.stop(error);
    for (const wake of this.#waiting.keys()) wake();
  }

  /** Waits at most `waitMs` for the node's next stream, because a node is ready a moment before it opens its streams. */
  async awaitOpen(nodeId: NodeId, waitMs: number): Promise<void> {
    const { promise: opened, resolve: wake } = Promise.withResolvers<void>();
    this.#waiting.set(wake, nodeId);
    await within(this.#options.clock, waitMs, opened);
    this.#waiting.delete(wake);
  }

  countRequests(stream: Stream): number {
    return this.#pending.get(stream)?.size ?? 0;
  }

  /** Sends `message` with a new id. Rejects with 'unavailable' when the node has no stream, or when the stream ends. */
  async request(
    nodeId: NodeId,
    message: (id: number) => Message,
    { signal, onProgress, timeoutMs }: RequestOptions<Reply>,
  ): Promise<Reply> {
    const { clock, describe, cancellation } = this.#options;
    signal?.throwIfAborted();
    const stream = this.byNode.get(nodeId);
    if (!stream)
      throw errorAbout(nodeId, 'unavailable', `${describe(nodeId)} is not connected to the leader`);
    const id = ++this.#lastId;
    const pending = this.#pending.get(stream) ?? new Map<number, Pending<Reply>>();
    this.#pending.set(stream, pending);
    const responded = new Promise<Reply>((resolve, reject) =>
      pending.set(id, { resolve, reject, onProgress }),
    );
    let response: Reply | undefined;
    try {
      this.notify(nodeId, message(id));
      const wanted = untilAborted(responded, signal);
      response = await (timeoutMs === undefined ? wanted : within(clock, timeoutMs, wanted));
    } finally {
      pending.delete(id);
      if (!response && cancellation && this.isOpen(stream)) this.notify(nodeId, cancellation(id));
    }
    if (response) return response;
    throw errorAbout(nodeId, 'timeout', `${describe(nodeId)} did not answer within ${timeoutMs! / 1000} s`);
  }

  /** A reply is ignored unless its request is open on the same stream, so a node can't answer for another node. */
  onResponse(stream: Stream, id: number, response: Reply): void {
    this.#pending.get(stream)?.get(id)?.resolve(response);
  }

  onProgress(stream: Stream, id: number, progress: Reply): void {
    const pending = this.#pending.get(stream)?.get(id);
    try {
      pending?.onProgress?.(progress);
    } catch (error) {
      pending?.reject(error);
    }
  }

  protected override remove(stream: Stream): void {
    super.remove(stream);
    for (const { reject } of this.#pending.get(stream)?.values() ?? []) {
      const node = this.#options.describe(stream.nodeId);
      reject(errorAbout(stream.nodeId, 'unavailable', `the connection between ${node} and the leader ended`));
    }
  }
}
