/** Reads logs for the API, and returns the lines as an async iterable. They come from the leader's broker, which may be remote. */
import type { LogMessage__Output as WireLine } from '../../proto/generated/docker/swarmkit/v1/LogMessage.ts';
import type { SubscribeLogsMessage__Output as WireLines } from '../../proto/generated/docker/swarmkit/v1/SubscribeLogsMessage.ts';
import type { SubscribeLogsRequest__Output as WireLogRequest } from '../../proto/generated/docker/swarmkit/v1/SubscribeLogsRequest.ts';
import type { Sink, StreamHandle } from '../../proto/rpc/grpc-stream.ts';
import { isShoalError } from '../../proto/runtime/errors.ts';
import { type Clock, delay } from '../../proto/runtime/runtime.ts';
import { LogCursor, type LogEntry } from './log-cursor.ts';
import {
  type LogOptions,
  noticeAttribute,
  splitLines,
  streamOf,
  textOfTime,
  wireLogOptions,
} from './message-conversion.ts';

/** Starts a subscription: LogBroker.subscribe, or subscribeThrough with a channel to the leader. */
export type OpenLogs = (request: WireLogRequest, sink: Sink<WireLines>) => StreamHandle;

/** Which lines to read, and whether to follow. */
export interface LogQuery extends LogOptions {
  readonly serviceIds: readonly string[];
  readonly taskIds: readonly string[];
}

/** How long a reader tries to find the leader. A reader with `follow` tries without a limit. */
const retryTimeoutMs = 10_000;
const retryEveryMs = 250;

/**
 * Yields the lines of `query`, with backpressure. Ends when the nodes have sent everything or `signal` aborts. Throws Docker's
 * error at the end if lines of some nodes are missing. When the leader changes, reading continues through the new leader without
 * losing or repeating a line.
 */
export async function* readLogs(
  open: OpenLogs,
  query: LogQuery,
  signal: AbortSignal,
  clock: Clock,
): AsyncGenerator<LogEntry, void, undefined> {
  const progress = new LogCursor(clock.now());
  let request = wireRequest(query);
  let interruptedAt: number | undefined;
  while (!signal.aborted) {
    try {
      for await (const lines of readSubscription(open, request, signal, () => progress.onIdle(clock.now()))) {
        interruptedAt = undefined;
        for (const line of lines) {
          const isNotice = line.attributes[noticeAttribute] !== undefined;
          if (isNotice || progress.take(line, query.tail !== undefined)) yield line;
        }
      }
      return;
    } catch (error) {
      const now = clock.monotonicMs();
      interruptedAt ??= now;
      const isLate = !query.follow && now - interruptedAt > retryTimeoutMs;
      if (signal.aborted) return;
      if (isLate || !isInterruption(error)) throw error;
    }
    await delay(clock, retryEveryMs);
    const sinceMs = progress.resume();
    request = wireRequest(query.follow && sinceMs !== undefined ? resumedQuery(query, sinceMs) : query);
  }
}

/** Whether the error reports an interrupted connection rather than missing lines. */
function isInterruption(error: unknown): boolean {
  return isShoalError(error) && error.retriable && error.details.incomplete === undefined;
}

function resumedQuery({ tail: _, ...query }: LogQuery, sinceMs: number): LogQuery {
  return { ...query, sinceMs: Math.max(sinceMs, query.sinceMs ?? 0) };
}

async function* readSubscription(
  open: OpenLogs,
  request: WireLogRequest,
  signal: AbortSignal,
  onIdle: () => void,
): AsyncGenerator<LogEntry[], void, undefined> {
  const queue = new MessageQueue(onIdle);
  const handle = open(request, queue);
  const abort = () => queue.end();
  signal.addEventListener('abort', abort);
  try {
    for (let lines = await queue.take(); lines; lines = await queue.take()) {
      for (const message of lines.messages ?? []) yield entriesOf(message);
    }
  } finally {
    signal.removeEventListener('abort', abort);
    queue.drop();
    handle.close();
  }
}

function wireRequest(query: LogQuery): WireLogRequest {
  return {
    selector: { service_ids: [...query.serviceIds], task_ids: [...query.taskIds] },
    options: wireLogOptions(query),
  };
}

function entriesOf(message: WireLine): LogEntry[] {
  const { context, attrs = [] } = message;
  const attributes = Object.fromEntries(attrs.map(({ key = '', value = '' }) => [key, value]));
  return splitLines(message).map((line) => ({
    kind: 'line',
    stream: streamOf(line),
    timestamp: textOfTime(line.timestamp),
    nodeId: context?.node_id ?? '',
    serviceId: context?.service_id ?? '',
    taskId: context?.task_id ?? '',
    attributes,
    data: line.data ?? new Uint8Array(),
  }));
}

/** Passes messages to the reader. Each sender waits until its message has been received. */
class MessageQueue implements Sink<WireLines> {
  readonly #waiting: { message: WireLines; taken: () => void }[] = [];
  #ended: { error: unknown } | undefined;
  #wake: (() => void) | undefined;
  #isWaiting = false;
  readonly #onIdle: () => void;

  /** Calls `onIdle` when no message is waiting. */
  constructor(onIdle: () => void) {
    this.#onIdle = onIdle;
  }

  send(message: WireLines): Promise<void> {
    if (this.#ended) return Promise.resolve();
    return new Promise((resolve) => {
      this.#waiting.push({ message, taken: resolve });
      this.#wake?.();
    });
  }

  end(error?: unknown): void {
    if (this.#ended === undefined && this.#waiting.length === 0) this.#onIdle();
    this.#ended ??= { error };
    this.#wake?.();
  }

  /** Releases all waiting senders after the reader has stopped. */
  drop(): void {
    this.end();
    for (const { taken } of this.#waiting.splice(0)) taken();
  }

  /** The next message; undefined at the end. Throws the error with which the stream ended. */
  async take(): Promise<WireLines | undefined> {
    for (;;) {
      const next = this.#waiting.shift();
      if (next) {
        // The reader was waiting, so it had received all earlier messages.
        if (this.#isWaiting) this.#onIdle();
        this.#isWaiting = false;
        next.taken();
        return next.message;
      }
      if (this.#ended) {
        if (this.#ended.error !== undefined) throw this.#ended.error;
        return undefined;
      }
      this.#onIdle();
      this.#isWaiting = true;
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
    }
  }
}
