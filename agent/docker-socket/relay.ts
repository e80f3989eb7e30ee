/**
 * Relays connections from the Docker socket that tasks mount to the node's shoald. A container bind-mounts the socket file itself, so the socket must
 * stay open when shoald restarts or is upgraded. The relay therefore never interprets the data and is never upgraded. Connections wait while shoald is
 * down.
 */
import { existsSync } from 'node:fs';
import { createConnection, createServer, type Server, type Socket } from 'node:net';
import { join } from 'node:path';
import type { Clock } from '../../proto/runtime/runtime.ts';

/** How long a connection waits for shoald. */
const holdMs = 30_000;
const retryMs = 100;
/** How often the relay checks that its control socket still exists. Without that socket, shoald could never stop the relay. */
const checkEveryMs = 60_000;

/** Returns the paths of the sockets in a relay's directory. The file names must stay the same in all versions. */
export function relaySockets(directory: string) {
  return {
    /** The socket that containers mount. */
    task: join(directory, 'docker.sock'),
    /** The socket on which shoald listens. */
    shoald: join(directory, 'api.sock'),
    /** The control socket. An open connection shows that the relay is running, and sending any data makes the relay exit. */
    control: join(directory, 'relay.sock'),
  };
}

export interface RelayOptions {
  readonly directory: string;
  readonly clock: Clock;
  /** Called when the relay is asked to exit, or when its control socket is gone. */
  readonly onEnd: () => void;
  /** Overrides for the default hold time and check interval. */
  readonly holdMs?: number;
  readonly checkEveryMs?: number;
}

/** Resolves when containers can connect; rejects when a socket can't be created. */
export async function startRelay(options: RelayOptions): Promise<void> {
  const { directory, clock, onEnd } = options;
  const sockets = relaySockets(directory);
  await listening(
    createServer({ allowHalfOpen: true }, (client) => connectToShoald(client, sockets.shoald, options)),
    sockets.task,
  );
  const control = createServer((shoald) => {
    shoald.on('error', () => shoald.destroy());
    shoald.once('data', onEnd);
  });
  await listening(control, sockets.control);
  const check = (): void => {
    if (existsSync(sockets.control)) clock.after(options.checkEveryMs ?? checkEveryMs, check);
    else onEnd();
  };
  check();
}

function listening(server: Server, path: string): Promise<void> {
  return new Promise((resolve, reject) => {
    server.once('error', reject);
    server.listen(path, resolve);
  });
}

/** Connects `client` to shoald, and retries until shoald is listening. */
function connectToShoald(client: Socket, path: string, options: RelayOptions): void {
  const { clock } = options;
  const untilMs = clock.monotonicMs() + (options.holdMs ?? holdMs);
  client.on('error', () => client.destroy());
  const connect = (): void => {
    if (client.destroyed) return;
    const shoald = createConnection({ path, allowHalfOpen: true });
    const onRefused = (): void => {
      if (clock.monotonicMs() < untilMs) clock.after(retryMs, connect);
      else refuse(client);
    };
    shoald.once('error', onRefused);
    shoald.once('connect', () => {
      shoald.off('error', onRefused);
      passOn(client, shoald);
      passOn(shoald, client);
    });
  };
  connect();
}

/** Forwards one direction. EOF on `from` closes only this direction, because a client may close its input and still wait for output. */
function passOn(from: Socket, to: Socket): void {
  from.on('error', () => to.destroy());
  from.pipe(to);
}

/** Sends an HTTP error. That is safe because nothing has been sent yet, so the client is still waiting for a response. */
function refuse(client: Socket): void {
  const message = 'shoald is not running on this node: start it, or check its log, and try again';
  const body = `${JSON.stringify({ message })}\n`;
  const head = [
    'HTTP/1.1 503 Service Unavailable',
    'Content-Type: application/json',
    `Content-Length: ${body.length}`,
    'Connection: close',
  ];
  client.end(`${head.join('\r\n')}\r\n\r\n${body}`, () => client.destroy());
}
