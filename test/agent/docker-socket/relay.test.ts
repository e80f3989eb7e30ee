import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import http from 'node:http';
import { createConnection, createServer, type Server, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Readable } from 'node:stream';
import { relaySockets, startRelay } from '../../../agent/docker-socket/relay.ts';
import { realClock } from '../../../cli/runtime.ts';
import { waitFor } from '../../lab/lab.ts';

const boundMs = 20_000;
const megabyte = 2 ** 20;

/** Collects everything that a stream sends. Reading it with `for await` would also close its writable side. */
async function all(stream: Readable): Promise<Buffer> {
  const chunks: Buffer[] = [];
  stream.on('data', (chunk: Buffer) => chunks.push(chunk));
  await once(stream, 'end');
  return Buffer.concat(chunks);
}

describe('the relay of the Docker socket', function () {
  this.timeout(60_000);
  let directory: string;
  let sockets: ReturnType<typeof relaySockets>;
  let shoald: Server | undefined;
  let endings: number;
  const connections = new Set<Socket>();

  beforeEach(async () => {
    directory = await mkdtemp(join(tmpdir(), 'shoal-relay-'));
    sockets = relaySockets(directory);
    endings = 0;
  });

  afterEach(async () => {
    for (const one of connections) one.destroy();
    shoald?.close();
    shoald = undefined;
    await rm(directory, { recursive: true, force: true });
    await waitFor('the relay to notice that', boundMs, () => endings > 0);
  });

  function relay(holdMs = boundMs): Promise<void> {
    const onEnd = () => {
      endings += 1;
    };
    return startRelay({ directory, clock: realClock, holdMs, checkEveryMs: 20, onEnd });
  }

  /** Plays the role of shoald, and handles every connection with `serve`. */
  async function serve(serve: (connection: Socket) => void): Promise<void> {
    shoald = createServer({ allowHalfOpen: true }, (connection) => {
      connections.add(connection);
      connection.on('error', () => connection.destroy());
      serve(connection);
    });
    shoald.listen(sockets.shoald);
    await once(shoald, 'listening');
  }

  function connect(): Socket {
    const socket = createConnection({ path: sockets.task, allowHalfOpen: true });
    socket.on('error', () => socket.destroy());
    connections.add(socket);
    return socket;
  }

  it('forwards both directions and keeps half-closed connections open', async () => {
    await relay();
    await serve((connection) => {
      void all(connection).then((input) => connection.end(Buffer.concat([input, Buffer.from('read')])));
    });
    const input = randomBytes(4 * megabyte);
    const client = connect();
    client.end(input);
    const output = await all(client);
    assert.ok(output.equals(Buffer.concat([input, Buffer.from('read')])));
  });

  it('keeps forwarding the client’s data after shoald has closed its side', async () => {
    await relay();
    let heard: Promise<Buffer> | undefined;
    await serve((connection) => {
      heard = all(connection);
      connection.end('done');
    });
    const client = connect();
    assert.equal((await all(client)).toString(), 'done');
    client.end('and more');
    assert.equal((await heard!).toString(), 'and more');
  });

  it('holds connections until shoald listens', async () => {
    await relay();
    const client = connect();
    client.end('early');
    const output = all(client);
    await once(client, 'connect');
    await serve((connection) => connection.pipe(connection));
    assert.equal((await output).toString(), 'early');
  });

  it('responds with an HTTP error when shoald does not start in time', async () => {
    await relay(1);
    const request = http.get({ socketPath: sockets.task, path: '/services' });
    const [response] = (await once(request, 'response')) as [http.IncomingMessage];
    assert.equal(response.statusCode, 503);
    const { message } = JSON.parse((await all(response)).toString()) as { message: string };
    assert.match(message, /shoald is not running on this node: start it/);
  });

  it('closes a connection when the other side disconnects', async () => {
    await relay();
    const served: Socket[] = [];
    await serve((connection) => served.push(connection));
    const clients = [connect(), connect()];
    for (const one of clients) one.write('x');
    await waitFor('both connections', boundMs, () => served.length === 2);
    clients[0]!.destroy();
    await waitFor('shoald to notice', boundMs, () => {
      for (const one of served) if (!one.destroyed) one.write('event');
      return served.some((one) => one.destroyed);
    });
    served.find((one) => !one.destroyed)!.destroy();
    await once(clients[1]!.resume(), 'end');
  });

  it('exits when its control socket is gone', async () => {
    await relay();
    rmSync(sockets.control);
    await waitFor('its end', boundMs, () => endings > 0);
  });
});
