import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import http from 'node:http';
import net from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { ApiClient } from '../../../cli/client/api-client.ts';
import { parseHost } from '../../../cli/client/hosts.ts';
import { StandInSsh, standInHost } from './stand-in-ssh.ts';

/** A plain relay that keeps running when the daemon closes the connection. */
const lateRelay = `-e "const socket = require('net').connect({ path: process.env.SHOAL_HOST.slice(7), allowHalfOpen: true });
process.stdin.pipe(socket).pipe(process.stdout)"`;

for (const way of ['a local socket', 'ssh', 'ssh with a relay that reports a closed connection late']) {
  describe(`client: the connection over ${way}`, function () {
    this.timeout(60_000);
    const { PATH } = process.env;
    let folder: string;
    let daemon: http.Server;
    let client: ApiClient;
    let requests: string[];
    let connections: number;
    let ssh: StandInSsh;

    beforeEach(async () => {
      folder = mkdtempSync(join(tmpdir(), 'shoal-client-'));
      const socket = join(folder, 'shoal.sock');
      requests = [];
      connections = 0;
      daemon = http.createServer({ keepAliveTimeout: 0 }, (request, response) => {
        const { method, url, socket: connection } = request;
        if (url !== '/_ping') requests.push(`${method} ${url}`);
        if (url === '/dropped') connection.destroy();
        else if (url === '/stream') response.flushHeaders();
        else if (url === '/held') daemon.emit('held', response);
        else if (url === '/echo') request.pipe(response);
        else if (method === 'HEAD') response.setHeader('Content-Length', 0).end();
        else response.end('{}');
      });
      daemon.on('connection', () => connections++);
      await new Promise<void>((resolve) => daemon.listen(socket, resolve));
      ssh = new StandInSsh(folder, socket, way === 'ssh' ? undefined : lateRelay);
      process.env.PATH = ssh.path;
      client = new ApiClient(
        parseHost(way.startsWith('ssh') ? standInHost : `unix://${socket}`, undefined)!,
        '',
      );
    });
    afterEach(() => {
      process.env.PATH = PATH;
      daemon.close();
      daemon.closeAllConnections();
      rmSync(folder, { recursive: true });
    });

    it('aborts a request at its timeout, and still serves the next request', async () => {
      await client.get('/a');
      await assert.rejects(client.getWithin(100, '/stream', {}), { code: 'timeout' });
      assert.deepEqual(await client.getWithin(50_000, '/b', {}), {});
      assert.deepEqual(
        requests.filter((one) => one !== 'GET /stream'),
        ['GET /a', 'GET /b'],
      );
    });

    it('is reused, and is replaced when the daemon has closed it', async () => {
      await client.get('/a');
      await client.post('/b', {});
      assert.equal(way === 'ssh' ? ssh.logins : connections, 1);
      daemon.closeAllConnections();
      await client.get('/c');
      daemon.closeAllConnections();
      await client.post('/d', {});
      assert.deepEqual(requests, ['GET /a', 'POST /b', 'GET /c', 'POST /d']);
    });

    it('does not block other requests while a stream is open', async () => {
      const stream = await client.open('GET', '/stream');
      assert.deepEqual(await client.get('/a'), {});
      stream.destroy();
    });

    it('needs no second login for parallel requests', async () => {
      await Promise.all(['/a', '/b', '/c'].map((path) => client.get(path)));
      assert.equal(ssh.logins, way === 'a local socket' ? 0 : 1);
    });

    // Skips the next tests for the relay that exits late, because that relay would leave the client waiting.
    if (way.endsWith('late')) return;
    it('does not repeat a write that got no response', async () => {
      await client.get('/a');
      await assert.rejects(client.post('/dropped', {}), { code: 'unavailable' });
      await client.get('/b');
      assert.deepEqual(requests, ['GET /a', 'POST /dropped', 'GET /b']);
    });

    if (way !== 'ssh') return;
    it('carries 100 streams and many requests in one session, and fails streams that the daemon cuts off', async () => {
      const streams = await Promise.all(Array.from({ length: 100 }, () => client.open('GET', '/stream')));
      for (let round = 0; round < 12; round++) await Promise.all(streams.map(() => client.get('/a')));
      assert.equal(ssh.logins, 1);
      daemon.closeAllConnections();
      await Promise.all(streams.map((stream) => assert.rejects(buffer(stream), /lost the connection/)));
    });

    it('sends a request while others wait for their answers, and beside a stream that nobody reads', async () => {
      const data = randomBytes(20 * 2 ** 20);
      const unread = await client.open('POST', '/echo', {}, data);
      const held = client.get('/held');
      const [response] = await once(daemon, 'held');
      assert.deepEqual(await client.get('/a'), {});
      response.end('{}');
      await held;
      assert.ok(data.equals(await buffer(unread)));
    });
  });
}

describe('client: a TCP connection that the daemon resets', () => {
  it('says that only managers accept users', async () => {
    const daemon = net.createServer((connection) =>
      connection.once('data', () => connection.resetAndDestroy()),
    );
    await once(daemon.listen(0, '127.0.0.1'), 'listening');
    try {
      const host = parseHost(`tcp://127.0.0.1:${(daemon.address() as net.AddressInfo).port}`, undefined)!;
      await assert.rejects(new ApiClient(host, '').get('/a'), /check that this node is still a manager/);
    } finally {
      daemon.close();
    }
  });
});
