/**
 * Programs that hold websockets without time limits or keepalives, as programs for one host do. Both sides print `open NAME` and `ended NAME`.
 *
 * - Without arguments, it is a server that listens for both address families.
 * - Each argument NAME=HOST:PORT[=VIRTUAL_HOST] is a client's connection. It stays idle, unless its name ends with `sending`.
 */
import { createServer, request } from 'node:http';
import type { Duplex } from 'node:stream';
import { fileURLToPath } from 'node:url';

const port = 3000;
const program = fileURLToPath(import.meta.url);
const paths = { node: '/node', program: '/idle-sockets.mjs' } as const;
const mounts = [
  [process.execPath, paths.node],
  [program, paths.program],
  ['/lib', '/lib'],
  ['/lib64', '/lib64'],
];
const retryMs = 300;

export const idleSockets = {
  port,
  /** The command on a host. */
  command: [process.execPath, program],
  /** The last arguments of `service create` and `docker run`. */
  inContainer: [
    ...mounts.flatMap(([source, target]) => ['--mount', `type=bind,source=${source},target=${target},ro`]),
    ...['--stop-signal', 'SIGKILL', 'busybox:lab', paths.node, paths.program],
  ],
};

function watch(name: string, socket: Duplex): void {
  console.log(`open ${name}`);
  socket.on('error', () => {}).resume();
  socket.on('end', () => socket.destroy()).on('close', () => console.log(`ended ${name}`));
}

function serve(): void {
  const server = createServer().listen(port);
  server.on('upgrade', ({ url = '' }, socket) => {
    socket.write('HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n');
    socket.write('Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n\r\n');
    watch(url.slice(1), socket);
  });
}

function hold(argument: string): void {
  const [name = '', address, host = 'any'] = argument.split('=');
  const key = { 'sec-websocket-key': 'dGhlIHNhbXBsZSBub25jZQ==', 'sec-websocket-version': '13' };
  const headers = { host, connection: 'Upgrade', upgrade: 'websocket', ...key };
  const retry = () => setTimeout(hold, retryMs, argument);
  const attempt = request(`http://${address}/${name}`, { headers, agent: false }, retry);
  attempt.on('error', retry).end();
  attempt.on('upgrade', (_, socket) => {
    watch(name, socket);
    if (name.endsWith('sending')) setInterval(() => socket.write('.'), retryMs);
  });
}

if (process.argv[1] === program) {
  const connections = process.argv.slice(2);
  if (connections.length === 0) serve();
  for (const argument of connections) hold(argument);
  // A client whose connections have ended must not exit, because its task would be restarted.
  setInterval(() => {}, 60_000);
}
