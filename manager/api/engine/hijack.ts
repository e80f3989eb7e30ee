/**
 * Hijacked connections: attach, exec, BuildKit's session. In: a client's connection and the bytes already read from
 * it. Out: a byte stream between client and engine. A client that closes its sending side still receives the rest,
 * since a program that reads its input to the end produces output after it. Only the head of the engine's response is
 * parsed: an engine that responds with HTTP has refused to hijack, and the connection ends after that response,
 * because it is no longer known where the client's next request begins.
 *
 * Engine 20.10 keeps its side of an `attach` whose client was killed open until the container ends, whether the
 * client was connected directly or through shoald.
 */

import { type IncomingMessage, STATUS_CODES } from 'node:http';
import type { Duplex } from 'node:stream';
import { errorResponse } from '../../../proto/api/http-errors.ts';
import type { EngineClient } from '../../../proto/engine/engine-client.ts';
import type { Clock } from '../../../proto/runtime/runtime.ts';

const headEnd = Buffer.from('\r\n\r\n');
const maximumHeadBytes = 256 * 1024;
const lingerMs = 5_000;

/** Connects `client` to the engine. `sent` has been read from the client already. */
export async function hijackConnection(client: Duplex, sent: Buffer, engine: EngineClient): Promise<void> {
  client.pause();
  client.on('error', () => client.destroy());
  let engineSide: Duplex;
  try {
    engineSide = await engine.connect();
  } catch (error) {
    refuseConnection(client, error);
    return;
  }
  if (client.destroyed) {
    engineSide.destroy();
    return;
  }
  linkConnections(client, engineSide, engine.clock);
  engineSide.write(sent);
  client.pipe(engineSide);
  const onHead = (head: Buffer, rest: Buffer): void => {
    const isStream = isRawStream(head);
    client.write(Buffer.concat([isStream ? head : withConnectionClose(head), rest]));
    if (!isStream) {
      client.unpipe(engineSide);
      client.resume();
      // The engine closes the connection after its response when no further request can follow.
      engineSide.end();
    }
    engineSide.pipe(client);
  };
  readHead(engineSide, onHead);
}

/**
 * Closes both connections in the right order. A client may close its sending side and still receive. When the engine
 * has sent everything, the client gets the end of the stream and `lingerMs` to close its side: a connection that is
 * closed while the client still writes to it looks like an error to the client. When either side breaks off, both are
 * closed at once.
 */
function linkConnections(client: Duplex, engine: Duplex, clock: Clock): void {
  const end = (): void => {
    client.destroy();
    engine.destroy();
  };
  client.once('close', () => engine.destroy());
  engine.on('error', () => end());
  engine.once('close', () => {
    if (!engine.readableEnded) end();
  });
  engine.once('end', () => {
    client.unpipe(engine);
    client.resume();
    engine.end();
    const linger = (): void => {
      if (client.readableEnded) {
        end();
        return;
      }
      const timer = clock.after(lingerMs, end);
      client.once('end', end);
      client.once('close', () => timer.cancel());
    };
    if (client.writableFinished) linger();
    else client.once('finish', linger);
  });
}

/** Calls `then` with the head of a response and the bytes after it. Interim (1xx) responses are part of the head. */
function readHead(from: Duplex, then: (head: Buffer, rest: Buffer) => void): void {
  let read = Buffer.alloc(0);
  let begin = 0;
  const onData = (chunk: Buffer): void => {
    read = Buffer.concat([read, chunk]);
    for (;;) {
      const at = read.indexOf(headEnd, begin);
      if (at < 0 && read.length > maximumHeadBytes) from.destroy();
      if (at < 0) return;
      const end = at + headEnd.length;
      if (/^HTTP\/1\.[01] 100 /.test(read.toString('latin1', begin, begin + 16))) {
        begin = end;
        continue;
      }
      from.off('data', onData);
      from.pause();
      then(read.subarray(0, end), read.subarray(end));
      return;
    }
  };
  from.on('data', onData);
}

/** Whether a raw stream follows the head: the engine switched protocols, or responded 200 without a length. */
function isRawStream(head: Buffer): boolean {
  const text = head.toString('latin1');
  const status = Number(/^HTTP\/1\.[01] (\d{3})/.exec(text.slice(text.lastIndexOf('HTTP/1.')))?.[1]);
  return status === 101 || (status === 200 && !/\r\n(content-length|transfer-encoding):/i.test(text));
}

function withConnectionClose(head: Buffer): Buffer {
  const text = head.toString('latin1').replace(/\r\nconnection:[^\r]*/gi, '');
  return Buffer.from(`${text.slice(0, -2)}Connection: close\r\n\r\n`, 'latin1');
}

/** Responds with an error on a connection that no HTTP server handles, and ends it. */
export function refuseConnection(client: Duplex, error: unknown): void {
  const { status, headers, body } = errorResponse(error, 'unavailable');
  const lines = Object.entries(headers).map(([name, value]) => `${name}: ${value}\r\n`);
  client.end(
    `HTTP/1.1 ${status} ${STATUS_CODES[status]}\r\n${lines.join('')}Connection: close\r\n\r\n${body}`,
  );
  client.resume();
}

/** The bytes of a request's head, without the headers in `without` (lower case). */
export function headOf(request: IncomingMessage, without: readonly string[] = []): Buffer {
  const { rawHeaders } = request;
  const lines = [`${request.method} ${request.url} HTTP/${request.httpVersion}`];
  for (let index = 0; index < rawHeaders.length; index += 2) {
    const name = rawHeaders[index]!;
    if (!without.includes(name.toLowerCase())) lines.push(`${name}: ${rawHeaders[index + 1]}`);
  }
  return Buffer.from(`${lines.join('\r\n')}\r\n\r\n`, 'latin1');
}
