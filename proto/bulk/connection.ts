/**
 * Connections for bulk data. Each is a separate TLS connection from a node to a manager's port, so it delays no heartbeat and
 * avoids gRPC's copying. The node sends its request as one line of JSON. The manager answers with one line, which may be an
 * error. Plain bytes follow.
 */
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { connect } from 'node:tls';
import type { BulkProtocol } from '../rpc/link-version.ts';
import { clientContext, type NodeIdentity } from '../rpc/tls-context.ts';
import { asShoalError, isErrorCode, messageOf, ShoalError } from '../runtime/errors.ts';
import { type Clock, untilAborted, within } from '../runtime/runtime.ts';
import { splitHostPort } from '../syntax/host-port.ts';

/** TCP keepalives let the kernel detect a vanished peer while no data flows. */
const keepaliveMs = 5_000;
const handshakeTimeoutMs = 10_000;
const maxRequestBytes = 64 * 1024;
const maxAnswerBytes = 16 * 1024 * 1024;
const newline = 0x0a;

export type Line = Record<string, unknown>;

export function writeLine(socket: Duplex, value: object): void {
  socket.write(`${JSON.stringify(value)}\n`);
}

/** Reads one line and leaves the following bytes in the socket. The socket must have a listener for errors. */
function readLine(socket: Duplex, maxBytes: number): Promise<Line> {
  return new Promise((resolve, reject) => {
    let received = Buffer.alloc(0);
    const stop = (): void => void socket.off('readable', read).off('close', closed);
    const closed = (): void => reject(socket.errored ?? new Error('the connection was closed'));
    const read = (): void => {
      // Each call returns one chunk, and no further event announces those that are left.
      const chunks = [received];
      for (let chunk = socket.read(); chunk !== null; chunk = socket.read()) chunks.push(chunk);
      received = Buffer.concat(chunks);
      const end = received.indexOf(newline);
      if (end < 0 && received.length <= maxBytes) return;
      stop();
      try {
        if (end + 1 < received.length) socket.unshift(received.subarray(end + 1));
        resolve({ ...JSON.parse(received.toString('utf8', 0, Math.max(end, 0))) });
      } catch {
        reject(new ShoalError('invalid-argument', 'the first line of a transfer must be JSON'));
      }
    };
    socket.on('readable', read).on('close', closed);
  });
}

export interface ConnectionOptions {
  readonly identity: NodeIdentity;
  readonly clock: Clock;
  /** Aborting this signal closes the connection, even after it was opened. */
  readonly signal: AbortSignal;
}

/** Resolves with the manager's answer. Rejects with its error, or with 'unavailable'. */
export async function openConnection(
  address: string,
  protocol: BulkProtocol,
  request: object,
  { identity, clock, signal }: ConnectionOptions,
): Promise<{ readonly socket: Duplex; readonly answer: Line }> {
  signal.throwIfAborted();
  const socket = connect({
    ...splitHostPort(address),
    servername: 'swarm-manager',
    ALPNProtocols: [protocol],
    secureContext: clientContext(identity.rootsPem, identity),
  });
  prepare(socket);
  const close = (): void => void socket.destroy();
  signal.addEventListener('abort', close, { once: true });
  socket.on('close', () => signal.removeEventListener('abort', close));
  const answered = readLine(socket, maxAnswerBytes);
  const connected = new Promise((resolve) => socket.once('secureConnect', () => resolve(true)));
  let answer: Line;
  try {
    if (!(await within(clock, handshakeTimeoutMs, Promise.race([connected, answered]))))
      throw new Error('no answer');
    writeLine(socket, request);
    answer = await untilAborted(answered, signal);
  } catch (cause) {
    socket.destroy();
    signal.throwIfAborted();
    throw new ShoalError('unavailable', `can't connect to the manager at ${address}: ${messageOf(cause)}`, {
      cause,
    });
  }
  if (answer.code === undefined) return { socket, answer };
  socket.destroy();
  const code = String(answer.code);
  throw new ShoalError(isErrorCode(code) ? code : 'internal', String(answer.message));
}

/**
 * Handles the manager's side of a connection. `authorize` is called before anything is read. An error from `authorize` or `serve`
 * is sent as the answer, so `serve` must not throw once it has answered.
 */
export async function serveConnection<Caller>(
  socket: Socket,
  clock: Clock,
  authorize: () => Caller,
  serve: (request: Line, caller: Caller) => Promise<void>,
): Promise<void> {
  socket.allowHalfOpen = false;
  prepare(socket);
  try {
    const caller = authorize();
    const request = await within(clock, handshakeTimeoutMs, readLine(socket, maxRequestBytes));
    if (!request) throw new ShoalError('timeout', 'the node did not send its transfer request in time');
    await serve(request, caller);
  } catch (error) {
    const { code, message } = asShoalError(error);
    answerAndClose(socket, clock, { code, message });
  }
}

export function answerAndClose(socket: Duplex, clock: Clock, answer: object): void {
  if (socket.destroyed) return;
  writeLine(socket, answer);
  socket.end().resume();
  const timer = clock.after(handshakeTimeoutMs, () => socket.destroy());
  socket.on('close', () => timer.cancel());
}

function prepare(socket: Socket): void {
  // Errors can be ignored here, because an error closes the socket and the socket's user detects that.
  socket.on('error', () => {});
  socket.setNoDelay(true).setKeepAlive(true, keepaliveMs);
}
