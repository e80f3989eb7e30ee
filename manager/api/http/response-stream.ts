/**
 * All handlers use this file to stream and end a response. In: a handler's function that produces the chunks. Out: the response, with backpressure, and
 * a signal that tells the handler to release its resources. A client may disconnect at any time, even while its request still waits for the leader, so
 * handlers must not listen for `close` themselves.
 */

import { once } from 'node:events';
import type { ServerResponse } from 'node:http';
import type { Duplex } from 'node:stream';
import { textFor } from '../../../proto/api/client-header.ts';

/** Serializing this many objects takes a few milliseconds. */
const batchSize = 250;

export interface ResponseStream {
  /** Aborts when the client has disconnected or the response has ended. The signal may be aborted from the start. */
  readonly signal: AbortSignal;
  /** Calls `release` when `signal` aborts, or at once if it is already aborted. */
  onEnd(release: () => void): void;
  /** Sends the headers. An error that is thrown before this call becomes an ordinary error response. */
  begin(contentType: string): void;
  /** A string is JSON; users' output is sent as bytes. Resolves when the client is ready for more. Throws when `signal` has aborted, which ends the caller's loop. */
  send(piece: string | Uint8Array): Promise<void>;
}

/** Calls `action` once when a response or a hijacked connection is closed, or at once if it is closed already. */
export function whenClosed(exchange: ServerResponse | Duplex, action: () => void): void {
  // A pipelined response that still waits for its turn receives no event when its connection closes.
  const parts = 'req' in exchange && !exchange.socket ? [exchange, exchange.req.socket] : [exchange];
  const closed = (): void => {
    for (const part of parts) part.off('close', closed);
    action();
  };
  if (parts.some((part) => part.destroyed)) action();
  else for (const part of parts) part.on('close', closed);
}

export function whenAborted(signal: AbortSignal, action: () => void): void {
  if (signal.aborted) action();
  else signal.addEventListener('abort', action);
}

/**
 * Ends the response when `produce` returns. Errors of `produce` are rethrown unless the client has disconnected. If an error occurs after `begin`, the
 * API's error handler closes the connection, so that the client can tell that the response is incomplete.
 */
export async function streamResponse(
  response: ServerResponse,
  produce: (stream: ResponseStream) => Promise<void>,
): Promise<void> {
  const ended = new AbortController();
  const { signal } = ended;
  whenClosed(response, () => ended.abort());
  try {
    await produce({
      signal,
      onEnd: (release) => whenAborted(signal, release),
      begin: (contentType) => response.setHeader('Content-Type', contentType).flushHeaders(),
      async send(piece) {
        signal.throwIfAborted();
        const sent = typeof piece === 'string' ? textFor(response.req.headers, piece) : piece;
        if (!response.write(sent)) await once(response, 'drain', { signal });
      },
    });
    response.end();
  } catch (error) {
    if (!signal.aborted) throw error;
  } finally {
    ended.abort();
  }
}

/** Sends `items` as a JSON array, in batches so that a list of all tasks does not block the event loop. */
export async function streamList<T>(
  response: ServerResponse,
  items: readonly T[],
  toJson = (item: T) => JSON.stringify(item),
): Promise<void> {
  if (items.length <= batchSize) {
    const text = textFor(response.req.headers, `[${items.map(toJson).join(',')}]\n`);
    response.setHeader('Content-Type', 'application/json');
    response.setHeader('Content-Length', Buffer.byteLength(text)).end(text);
    return;
  }
  await streamResponse(response, async ({ begin, send }) => {
    begin('application/json');
    for (let start = 0; start < items.length; start += batchSize) {
      const batch = items.slice(start, start + batchSize).map(toJson);
      await send(`${start === 0 ? '[' : ','}${batch.join(',')}`);
    }
    await send(']\n');
  });
}

/** Returns the content type of a container's output. Terminal output is raw; other output is sent in frames. */
export function outputType(isRaw: boolean): string {
  return `application/vnd.docker.${isRaw ? 'raw' : 'multiplexed'}-stream`;
}
