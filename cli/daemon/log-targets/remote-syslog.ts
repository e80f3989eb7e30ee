/**
 * Sends lines to a syslog server (RFC 5424). Syslog has no acknowledgements, and a write succeeds even after the server has closed or lost the
 * connection. So each batch of lines gets its own socket. A clean close shows that the batch arrived.
 */
import { createSocket } from 'node:dgram';
import { lookup } from 'node:dns/promises';
import { once } from 'node:events';
import { connect } from 'node:net';
import { hostname } from 'node:os';
import type { Clock } from '../../../proto/runtime/runtime.ts';

export interface SyslogServer {
  readonly protocol: string;
  readonly host: string;
  readonly port: number;
}

export interface SyslogSender {
  readonly tag: string;
  readonly facility: keyof typeof priorities;
}

/** Longer lines are split, because a datagram can't carry them. */
export const maxMessageBytes = 60_000;
export const maxQueuedBytes = 4 * 2 ** 20;
/** The syslog priority of each facility with the severity info. */
const priorities = { authpriv: 86, local0: 134 };
const timeoutMs = 10_000;
/** How long to wait for a host to report that nothing listens on the UDP port. */
const refusalMs = 100;

/** `report` receives each line that may not have arrived, including lines that are still queued when the process exits. */
export function remoteSyslog(
  server: SyslogServer,
  sender: SyslogSender,
  clock: Clock,
  report: (error: unknown, line: string) => void,
): (lines: readonly string[]) => void {
  const queue: { line: string; timeMs: number }[] = [];
  let queuedBytes = 0;
  const sendQueue = async (): Promise<void> => {
    while (queue.length > 0) {
      const batch = [...queue];
      const messages = batch.flatMap(({ line, timeMs }) => messagesOf(line, timeMs, sender));
      await (server.protocol === 'tcp' ? sendTcp : sendUdp)(server, messages, clock).catch((error) => {
        for (const { line } of batch) report(error, line);
      });
      for (const { line } of queue.splice(0, batch.length)) queuedBytes -= line.length;
    }
  };
  // This must run before the exit listener that flushes the daemon's log.
  process.prependListener('exit', () => {
    for (const { line } of queue) report('the daemon exited before the server received the record', line);
  });
  return (lines) => {
    if (queuedBytes > maxQueuedBytes) throw new Error('too many records are waiting for the server');
    const isIdle = queue.length === 0;
    for (const line of lines) {
      queuedBytes += line.length;
      queue.push({ line, timeMs: clock.now() });
    }
    if (isIdle) void sendQueue();
  };
}

function messagesOf(line: string, timeMs: number, { tag, facility }: SyslogSender): Buffer[] {
  const head = Buffer.from(
    `<${priorities[facility]}>1 ${new Date(timeMs).toISOString()} ${hostname()} ${tag} - - - `,
  );
  const text = Buffer.from(line);
  return Array.from({ length: Math.ceil(text.length / maxMessageBytes) }, (_, at) =>
    Buffer.concat([head, text.subarray(at * maxMessageBytes, (at + 1) * maxMessageBytes)]),
  );
}

/** A server that has read everything closes the connection normally. A server that leaves bytes unread resets it. */
async function sendTcp({ host, port }: SyslogServer, messages: Buffer[], clock: Clock): Promise<void> {
  const socket = connect(port, host).resume();
  const timer = clock.after(timeoutMs, () =>
    socket.destroy(new Error(`no response within ${timeoutMs / 1000} s`)),
  );
  socket.end(Buffer.concat(messages.flatMap((message) => [message, Buffer.from('\n')])));
  await once(socket, 'close').finally(() => timer.cancel());
}

async function sendUdp({ host, port }: SyslogServer, messages: Buffer[], clock: Clock): Promise<void> {
  const { address, family } = await lookup(host);
  const socket = createSocket(family === 6 ? 'udp6' : 'udp4');
  await new Promise<void>((resolve, reject) => {
    socket.on('error', reject).once('connect', () => {
      for (const message of messages) socket.send(message, (error) => error && reject(error));
      clock.after(refusalMs, resolve);
    });
    socket.connect(port, address);
  }).finally(() => socket.close());
}
