/**
 * An HTTP server for the lab's tasks. busybox's server starts a process for each connection, which would limit load tests. This
 * server answers with its host name or, in a service that gets the clients' addresses, with the PROXY protocol header in
 * hexadecimal. It supports keep-alive. On SIGTERM it stops accepting connections, and marks the next response on each connection
 * as the last. It exits shortly after all connections are closed, because responses that the kernel has not delivered yet are
 * lost with the container's network.
 */
import { createServer, type Socket } from 'node:net';
import { hostname } from 'node:os';
import { fileURLToPath } from 'node:url';

/** The time from SIGTERM until the server exits, provided that all connections are closed. */
const drainMs = 1_000;
/**
 * The time from SIGTERM until idle connections are closed. A request sent at that moment gets no response, as with all HTTP servers. So this time must
 * exceed the longest time that the lab's clients wait for a CPU.
 */
const mostIdleMs = 8_000;
/** The service's stop grace period. It must exceed both `drainMs` and `mostIdleMs`. */
const stopGraceSeconds = 10;
/** The paths of Node.js and of this program inside the containers. */
const paths = { node: '/node', program: '/http-server.mjs' } as const;
/** The argument that makes the server answer with the PROXY protocol header. */
const headerArgument = 'header';
/** The header's length for a connection over IPv4. */
const headerBytes = 28;

const command = [paths.node, '--max-semi-space-size=2', paths.program] as const;

/**
 * The flags and command of a service that runs this server. `headerCommand` is for services that get the clients'
 * addresses.
 */
export const httpServer = {
  flags: [
    '--stop-grace-period',
    `${stopGraceSeconds}s`,
    ...[
      [process.execPath, paths.node],
      [fileURLToPath(import.meta.url), paths.program],
      ['/lib', '/lib'],
      ['/lib64', '/lib64'],
    ].flatMap(([source, target]) => ['--mount', `type=bind,source=${source},target=${target},readonly`]),
  ],
  command,
  headerCommand: [...command, headerArgument],
} as const;

function answerOf(body: string, isLast: boolean): string {
  return `HTTP/1.1 200 OK\r\nContent-Length: ${body.length}\r\nConnection: ${isLast ? 'close' : 'keep-alive'}\r\n\r\n${body}`;
}

function serve(port: number, answersHeader: boolean): void {
  const own = `${hostname()}\n`;
  const answers = { further: answerOf(own, false), last: answerOf(own, true) };
  const open = new Set<Socket>();
  let isEnding = false;
  const server = createServer({ noDelay: true }, (socket) => {
    open.add(socket);
    let received = '';
    socket.setEncoding('latin1');
    socket.on('error', () => socket.destroy());
    socket.on('close', () => open.delete(socket));
    socket.on('data', (chunk: string) => {
      received += chunk;
      // Skips the PROXY protocol header, because it begins with the same bytes that end an HTTP request.
      const end = received.indexOf('\r\n\r\n', answersHeader ? headerBytes : 0);
      if (end < 0) return;
      if (answersHeader) {
        // The PROXY header is sent only once per connection, so the server closes the connection after one response.
        const header = Buffer.from(received.slice(0, headerBytes), 'latin1').toString('hex');
        socket.end(answerOf(header, true));
        return;
      }
      const isLast = isEnding || received.slice(0, end).includes('Connection: close');
      received = received.slice(end + 4);
      if (isLast) socket.end(answers.last);
      else socket.write(answers.further);
    });
  });
  server.listen(port);
  process.on('SIGTERM', () => {
    isEnding = true;
    // The timer keeps the process alive for this time. Open connections keep it alive longer.
    setTimeout(() => {}, drainMs);
    const closeIdle = () => {
      for (const socket of open) socket.end();
    };
    setTimeout(closeIdle, mostIdleMs).unref();
    server.close();
  });
}

if (process.argv[1] === paths.program) serve(80, process.argv[2] === headerArgument);
