/** Tests cases that a real engine can't be made to produce. test/lab/docker/engine.test.ts has the other cases. */
import assert from 'node:assert/strict';
import { getEventListeners, once } from 'node:events';
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';
import { text } from 'node:stream/consumers';
import { realClock } from '../../../cli/runtime.ts';
import { EngineClient } from '../../../proto/engine/engine-client.ts';

describe('engine client', () => {
  let server: Server;

  /** Starts a fake engine that calls `respond` for each request. Returns a function that connects to it. */
  async function serve(respond: (socket: Socket) => void): Promise<() => Promise<Socket>> {
    server = createServer((socket) => socket.once('data', () => respond(socket))).listen(0, '127.0.0.1');
    await once(server, 'listening');
    return async () => connect((server.address() as AddressInfo).port, '127.0.0.1');
  }

  async function clientOf(respond: (socket: Socket) => void): Promise<EngineClient> {
    return new EngineClient({ clock: realClock, connectEngine: await serve(respond) });
  }

  afterEach(() => void server.close());

  for (const [status, body, code, message] of [
    [404, 'page not found\n', 'not-found', 'page not found'],
    [409, '{"message":"the name is in use"}', 'already-exists', 'the name is in use'],
    [500, '{"message":"no such program"}', 'invalid-argument', 'no such program'],
    [503, '', 'unavailable', 'the engine responded with status 503'],
  ] as const) {
    it(`rejects with ${code} and the engine's message when the status is ${status}`, async () => {
      const client = await clientOf((socket) => socket.end(`HTTP/1.1 ${status} Error\r\n\r\n${body}`));
      await assert.rejects(client.get('/info'), { code, message });
    });
  }

  it('rejects with unavailable when the engine closes the connection in the middle of a response', async () => {
    const client = await clientOf((socket) => socket.end('HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{'));
    await assert.rejects(client.get('/info'), { code: 'unavailable' });
  });

  it('times out while the connection is still being opened, and closes that connection once it opens', async () => {
    const open = await serve(() => {});
    let opened = (_socket: Socket): void => {};
    const connectEngine = () => new Promise<Socket>((resolve) => (opened = resolve));
    const client = new EngineClient({ clock: realClock, connectEngine });
    await assert.rejects(client.request({ method: 'GET', path: '/info' }, 10), /no response within 0.01 s/);
    const socket = await open();
    opened(socket);
    await new Promise((resolve) => socket.once('close', resolve));
  });

  it('leaves no listener on a signal that is used for many requests', async () => {
    const client = await clientOf((socket) => socket.end('HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}'));
    const { signal } = new AbortController();
    assert.deepEqual(await client.json({ method: 'GET', path: '/info', signal }), {});
    while (getEventListeners(signal, 'abort').length > 0) await new Promise(setImmediate);
  });

  for (const head of ['101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp', '200 OK']) {
    it(`carries bytes in both directions after the status ${head.slice(0, 3)}`, async () => {
      const client = await clientOf((socket) => {
        socket.write(`HTTP/1.1 ${head}\r\n\r\nearly `);
        socket.once('data', (input) => socket.end(input));
      });
      const connection = await client.hijack('/exec/1/start', {});
      connection.write('input');
      assert.equal(await text(connection), 'early input');
    });
  }
});
