/**
 * The program that docker-forwards.ts starts in a container's network namespace. In: a port as its only argument, and an HTTP/2 connection as file
 * descriptor 3. Out: a TCP connection to that port for each stream. Requests choose neither the address nor the port. After SIGTERM it accepts no
 * further streams, and exits when the others have ended.
 */
import { once } from 'node:events';
import { createServer, type ServerHttp2Stream } from 'node:http2';
import { connect, Socket } from 'node:net';
import { networkInterfaces } from 'node:os';
import {
  connectErrorHeader,
  joinConnection,
  sessionOptions,
  windowBytes,
} from '../../../proto/rpc/port-forwarding.ts';

const nobody = 65_534;
/** A client pings every few seconds. After this time without a ping, it has gone without closing its connection. */
const abandonedMs = 120_000;
const port = Number(process.argv[2]);

/** Tries loopback first, and then the container's other addresses, because some programs listen on only one of them. */
async function connectToPort(): Promise<Socket> {
  const own = Object.values(networkInterfaces()).flatMap((list = []) =>
    list.filter(({ scopeid }) => !scopeid).map(({ address }) => address),
  );
  let firstError: unknown;
  for (const host of new Set(['127.0.0.1', ...own])) {
    const socket = connect({ host, port, allowHalfOpen: true, noDelay: true });
    try {
      await once(socket, 'connect');
      return socket;
    } catch (error) {
      firstError ??= error;
    }
  }
  throw firstError;
}

async function serve(stream: ServerHttp2Stream): Promise<void> {
  stream.on('error', () => {});
  try {
    const socket = await connectToPort();
    if (!stream.destroyed) stream.respond();
    joinConnection(stream, socket);
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    if (!stream.destroyed)
      stream.respond({ ':status': 502, [connectErrorHeader]: code }, { endStream: true });
  }
}

// Only entering the namespace needed root, and this program reads what users send.
if (process.getuid?.() === 0) {
  process.setgroups?.([]);
  process.setgid?.(nobody);
  process.setuid?.(nobody);
}
const server = Object.assign(createServer(sessionOptions), { timeout: abandonedMs });
server.on('stream', serve);
server.on('session', (session) => {
  session.setLocalWindowSize(windowBytes);
  // Node counts pings as activity only if they have a listener.
  session.on('ping', () => {});
  process.on('SIGTERM', () => session.close());
});
server.emit(
  'connection',
  new Socket({ fd: 3 }).on('close', () => process.exit()),
);
