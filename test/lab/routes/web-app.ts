/**
 * A web application for tasks behind routes, written as users write them: Node's HTTP server with its default settings,
 * which finishes its requests on SIGTERM, unless ON_TERM is `exit`. The first line of each answer is the container's host name.
 *
 * - A path that ends with /headers: the second line has the request's path and headers as JSON.
 * - A path that ends with /events: an event stream with one event, which stays open.
 * - /until/NAME: the answer comes when the file /signals/NAME exists. /held returns the number of these requests and of event streams.
 * - Any other path: the second line has the number of bytes in the request's body, and the third the variable VERSION.
 * - A websocket on any path: each message comes back after the host name and a space.
 */
import { existsSync } from 'node:fs';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import { createRequire } from 'node:module';
import { hostname } from 'node:os';
import { dirname } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { WebSocketServer } from 'ws';

const port = 3000;
/** The paths of Node.js and of this program inside the containers. */
const paths = { node: '/node', program: '/web-app.mjs' } as const;
const mounts = [
  [process.execPath, paths.node],
  [fileURLToPath(import.meta.url), paths.program],
  [dirname(createRequire(import.meta.url).resolve('ws')), '/node_modules/ws'],
  ['/lib', '/lib'],
  ['/lib64', '/lib64'],
] as const;
const command = [paths.node, paths.program];
const healthCheck = `nc 127.0.0.1 ${port} </dev/null`;

/** How to run the application in the image `busybox:lab`. A task's host name is its id. */
export const webApp = {
  port,
  /** The last arguments of `service create`. */
  arguments: [
    ...mounts.flatMap(([source, target]) => ['--mount', `type=bind,source=${source},target=${target},ro`]),
    ...['--health-cmd', healthCheck, '--health-interval', '10s', '--health-timeout', '20s'],
    ...['--health-start-period', '60s', '--health-start-interval', '500ms'],
    ...['--hostname', '{{.Task.ID}}', 'busybox:lab', ...command],
  ],
  /** The keys of a service in a compose file. */
  compose: {
    image: 'busybox:lab',
    command,
    hostname: '{{.Task.ID}}',
    volumes: mounts.map(([source, target]) => `${source}:${target}:ro`),
    healthcheck: { test: healthCheck, interval: '5s', timeout: '20s', start_period: '60s' },
  },
} as const;

function serve(): void {
  const name = hostname();
  let held = 0;
  const answer = async (request: IncomingMessage, response: ServerResponse, bytes: number) => {
    const { url = '', headers } = request;
    if (/^\/until\/|\/events$/.test(url)) held++;
    while (url.startsWith('/until/') && !existsSync(url.replace('until', 'signals'))) await sleep(100);
    if (url === '/held') response.end(String(held));
    else if (url.endsWith('/headers')) response.end(`${name}\n${JSON.stringify({ url, ...headers })}\n`);
    else if (!url.endsWith('/events')) response.end(`${name}\n${bytes}\n${process.env.VERSION ?? ''}\n`);
    else response.writeHead(200, { 'Content-Type': 'text/event-stream' }).write(`data: ${name}\n\n`);
  };
  const server = createServer((request, response) => {
    let bytes = 0;
    request.on('data', (chunk: Buffer) => {
      bytes += chunk.length;
    });
    request.on('end', () => answer(request, response, bytes));
  });
  const websockets = new WebSocketServer({ server });
  websockets.on('connection', (socket) => {
    socket.on('error', () => socket.terminate());
    socket.on('message', (message) => socket.send(`${name} ${message.toString()}`));
  });
  server.listen(port);
  process.on('SIGTERM', () => {
    if (process.env.ON_TERM === 'exit') process.exit(143);
    server.close();
    for (const socket of websockets.clients) socket.close(1001);
  });
}

if (process.argv[1] === paths.program) serve();
