/** Interfaces for server streams with backpressure. Code that uses them runs over gRPC and in a simulator. */
import type { EventEmitter } from 'node:events';
import type { handleBidiStreamingCall, ServerDuplexStream } from '@grpc/grpc-js';
import type { ShoalError } from '../runtime/errors.ts';
import { waitForDrain } from './backpressure.ts';
import { failStream } from './grpc-status.ts';

/** The server's side of a server-streaming or bidirectional call. */
type Writable<Message> = EventEmitter & {
  readonly cancelled: boolean;
  readonly closed: boolean;
  write(message: Message): boolean;
  end(): unknown;
};

/** The sending side of a stream. */
export interface Sink<Message> {
  /** Sends a message. Resolves when the transport can accept another message or has closed. */
  send(message: Message): Promise<void>;
  /** Ends the stream, with the status of `error` when one is given. */
  end(error?: ShoalError): void;
}

/** The transport calls `close` when the other side ended the stream. Closing twice is harmless. */
export interface StreamHandle {
  close(): void;
}

/** A stream on which the client sends messages too. The transport calls `report` with each of them. */
export interface DuplexHandle<Message> extends StreamHandle {
  report(message: Message): void;
}

/** Creates a handler for a bidirectional stream. If `open` throws, the stream ends with that error's status. */
export function duplexHandler<Request, Response>(
  open: (call: ServerDuplexStream<Request, Response>) => DuplexHandle<Request>,
): handleBidiStreamingCall<Request, Response> {
  return (call) => {
    try {
      const handle = open(call);
      call.on('data', (message) => handle.report(message));
      call.on('end', () => call.end());
      closeWith(call, handle);
    } catch (error) {
      failStream(call, error);
    }
  };
}

/** Wraps a gRPC server stream as a Sink. The Sink waits while the buffer is full, so that messages for a slow reader don't pile up in memory. */
export function streamSink<Message>(call: Writable<Message>): Sink<Message> {
  let hasEnded = false;
  call.once('close', () => {
    hasEnded = true;
  });
  return {
    async send(message) {
      if (hasEnded || call.cancelled || call.write(message)) return;
      await waitForDrain(call);
    },
    end(error?: ShoalError) {
      if (hasEnded) return;
      hasEnded = true;
      if (error === undefined) call.end();
      else failStream(call, error);
    },
  };
}

/** Calls handle.close when the other side ends the stream, or has already ended it. */
export function closeWith(call: Writable<never>, handle: StreamHandle): void {
  if (call.cancelled || call.closed) handle.close();
  else {
    call.once('cancelled', () => handle.close());
    call.once('close', () => handle.close());
  }
}
