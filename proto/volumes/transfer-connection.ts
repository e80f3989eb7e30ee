/**
 * A connection for the data of a volume: a TLS connection of its own from a node to a manager's port, so that it delays
 * no heartbeat and isn't copied by gRPC. The node sends one line of JSON that names the channel. The manager answers
 * with one line when the other end is there, or with an error. Plain bytes follow in both directions.
 */
import type { Duplex } from 'node:stream';
import { connect } from 'node:tls';
import { transferProtocol } from '../rpc/link-version.ts';
import { clientContext, type NodeIdentity } from '../rpc/tls-context.ts';
import { type ErrorCode, isErrorCode, messageOf, ShoalError } from '../runtime/errors.ts';
import { type Clock, untilAborted, within } from '../runtime/runtime.ts';
import { splitHostPort } from '../syntax/host-port.ts';
import type { TransferChannel } from './transfer-requests.ts';

/** The kernel then finds a peer that has vanished while no data flows. */
export const transferKeepaliveMs = 5_000;
const connectTimeoutMs = 10_000;
const maxLineBytes = 4096;
const newline = 0x0a;

export type TransferHello = Pick<TransferChannel, 'operation' | 'id'>;

/** Empty when the other end is there. */
export interface TransferAnswer {
  readonly code?: ErrorCode;
  readonly message?: string;
}

export function writeLine(socket: Duplex, value: TransferHello | TransferAnswer): void {
  socket.write(`${JSON.stringify(value)}\n`);
}

/** Leaves the bytes after the line in the socket. The socket must have a listener for errors. */
export function readLine(socket: Duplex): Promise<Record<string, unknown>> {
  return new Promise((resolve, reject) => {
    let received = Buffer.alloc(0);
    const stop = (): void => void socket.off('readable', read).off('close', closed);
    const closed = (): void => reject(socket.errored ?? new Error('the connection was closed'));
    const read = (): void => {
      received = Buffer.concat([received, socket.read() ?? Buffer.alloc(0)]);
      const end = received.indexOf(newline);
      if (end < 0 && received.length <= maxLineBytes) return;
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

export interface TransferOptions {
  readonly identity: NodeIdentity;
  readonly clock: Clock;
  /** Closes the connection, also after it was opened. */
  readonly signal: AbortSignal;
}

/** Resolves when the other end is connected too. Rejects with the manager's error, or with 'unavailable'. */
export async function openTransfer(
  { address, operation, id }: TransferChannel,
  { identity, clock, signal }: TransferOptions,
): Promise<Duplex> {
  signal.throwIfAborted();
  const socket = connect({
    ...splitHostPort(address),
    servername: 'swarm-manager',
    ALPNProtocols: [transferProtocol],
    secureContext: clientContext(identity.rootsPem, identity),
  });
  // Errors also close the socket, which its users notice.
  socket.on('error', () => {});
  socket.setNoDelay(true).setKeepAlive(true, transferKeepaliveMs);
  signal.addEventListener('abort', () => socket.destroy(), { once: true });
  const answered = readLine(socket);
  const connected = new Promise((resolve) => socket.once('secureConnect', () => resolve(true)));
  let answer: Record<string, unknown>;
  try {
    if (!(await within(clock, connectTimeoutMs, Promise.race([connected, answered]))))
      throw new Error('no answer');
    writeLine(socket, { operation, id });
    answer = await untilAborted(answered, signal);
  } catch (cause) {
    socket.destroy();
    signal.throwIfAborted();
    throw new ShoalError('unavailable', `can't connect to the manager at ${address}: ${messageOf(cause)}`, {
      cause,
    });
  }
  if (answer.code === undefined) return socket;
  socket.destroy();
  const code = String(answer.code);
  throw new ShoalError(isErrorCode(code) ? code : 'internal', String(answer.message));
}
