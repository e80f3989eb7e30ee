import assert from 'node:assert/strict';
import { once } from 'node:events';
import fs from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import net from 'node:net';
import os from 'node:os';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import tls from 'node:tls';
import type { TlsMaterial } from '../../../manager/api/access/api-tls.ts';
import { listen } from '../../../manager/api/listeners.ts';
import { type Api, createApi } from '../../../manager/api/server.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';
import { makeRoot } from '../../proto/certificates.ts';
import { FakeEngine } from './fake-engine.ts';
import { TestHost } from './host.ts';

describe('api: listen', () => {
  let folder: string;
  let socketPath: string;
  const app = createApi(new TestHost());
  const open = (addresses: string[], material?: TlsMaterial) =>
    listen(app, addresses, { log: silentLog, ...(material ? { tls: material } : {}) });
  beforeEach(() => {
    folder = fs.mkdtempSync(path.join(os.tmpdir(), 'shoal-listen-'));
    socketPath = path.join(folder, 'api.sock');
  });
  afterEach(() => fs.rmSync(folder, { recursive: true, force: true }));

  it('creates a socket that only its group can use, and removes it on close', async () => {
    const listener = await open([`unix://${socketPath}`]);
    assert.equal(fs.statSync(socketPath).mode & 0o777, 0o660);
    await listener.close();
    assert.equal(fs.existsSync(socketPath), false);
  });

  it('replaces a stale socket file, but no other kind of file', async () => {
    const first = await open([`unix://${socketPath}`]);
    await assert.rejects(open([`unix://${socketPath}`]), /another process listens there/);
    await first.close();
    // A hard link simulates the socket file that a killed process leaves behind.
    const dying = net.createServer();
    await new Promise<void>((resolve) => dying.listen(socketPath, resolve));
    fs.linkSync(socketPath, `${socketPath}.kept`);
    await new Promise((resolve) => dying.close(resolve));
    fs.renameSync(`${socketPath}.kept`, socketPath);
    const second = await open([`unix://${socketPath}`]);
    await second.close();
    fs.writeFileSync(socketPath, 'precious');
    await assert.rejects(open([`unix://${socketPath}`]), /that file exists and is not a socket/);
    assert.equal(fs.readFileSync(socketPath, 'utf8'), 'precious');
  });

  it('finishes write requests in progress before it closes, and refuses later ones', async () => {
    let answer = (): void => {};
    const api: Api = {
      ...app,
      respond: (_request, response) => {
        answer = () => response.end('made');
        asked();
      },
    };
    let asked = (): void => {};
    const matchesExactly = new Promise<void>((resolve) => {
      asked = resolve;
    });
    const listener = await listen(api, [`unix://${socketPath}`], { log: silentLog });
    const ask = (createConnection?: () => net.Socket): Promise<string> =>
      new Promise((resolve, reject) => {
        const options = createConnection ? { createConnection } : { socketPath, agent: false as const };
        const request = http.request({ ...options, method: 'POST' }, (response) => {
          text(response).then(resolve, reject);
        });
        request.on('error', reject);
        request.end();
      });
    const change = ask();
    await matchesExactly;
    const early = net.connect(socketPath);
    await once(early, 'connect');
    const finished = listener.finish();
    await assert.rejects(ask(), /ENOENT/);
    assert.match(await ask(() => early), /is shutting down/);
    answer();
    assert.equal(await change, 'made');
    await finished;
    await listener.close();
  });

  it('refuses invalid addresses, and leaves nothing open', async () => {
    const both = open([`unix://${socketPath}`, 'http://127.0.0.1:0']);
    await assert.rejects(both, /an address is/);
    assert.equal(fs.existsSync(socketPath), false);
    await assert.rejects(open(['127.0.0.1:2375']), /an address is unix:\/\/\/path\/of\/socket or tcp:/);
    await assert.rejects(open(['fd://']), /an address is/);
  });

  it('accepts TCP clients only with a certificate from the cluster’s authority', async () => {
    const [root, stranger] = [await makeRoot(), await makeRoot('other')];
    const subject = { nodeId: 'n1', role: 'manager', clusterId: 'c1' } as const;
    const [server, theirs] = [await root.issue(subject), await stranger.issue(subject)];
    const material = { ca: root.pem, cert: server.certificatePem, key: server.keyPem };
    const listener = await open(['tcp://127.0.0.1:0'], material);
    const port = Number(new URL(listener.addresses[0]!.replace('tcp:', 'http:')).port);
    const ask = (client: { cert?: string; key?: string }): Promise<number | undefined> =>
      new Promise((resolve, reject) => {
        const options = { host: '127.0.0.1', port, path: '/_ping', ca: root.pem, agent: false as const };
        https
          .get({ ...options, ...client, checkServerIdentity: () => undefined }, (response) => {
            response.resume();
            resolve(response.statusCode);
          })
          .on('error', reject);
      });
    assert.equal(await ask({ cert: material.cert, key: material.key }), 200);
    await assert.rejects(ask({}));
    await assert.rejects(ask({ cert: theirs.certificatePem, key: theirs.keyPem }));
    await listener.close();
  });

  it('hijacks a TLS connection, and supports closing one direction at a time', async () => {
    const root = await makeRoot();
    const issued = await root.issue({ nodeId: 'n1', role: 'manager', clusterId: 'c1' });
    const tlsMaterial = { ca: root.pem, cert: issued.certificatePem, key: issued.keyPem };
    const engine = await FakeEngine.raw((socket) => {
      let text = '';
      socket.on('data', (chunk) => {
        if (text === '') socket.write('HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n');
        text += chunk.toString();
      });
      socket.on('end', () => socket.end(text.slice(text.indexOf('\r\n\r\n') + 4).toUpperCase()));
    });
    const host = new TestHost();
    host.engineSocket = engine.socketPath;
    const options = { log: silentLog, tls: tlsMaterial };
    const listener = await listen(createApi(host), ['tcp://127.0.0.1:0'], options);
    try {
      const port = Number(new URL(listener.addresses[0]!.replace('tcp:', 'http:')).port);
      const client = tls.connect({
        ...{ host: '127.0.0.1', port, ...tlsMaterial, allowHalfOpen: true },
        checkServerIdentity: () => undefined,
      });
      client.write('POST /exec/a/start HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n');
      client.end('all that there is to say');
      let text = '';
      for await (const chunk of client) text += String(chunk);
      assert.match(text, /^HTTP\/1\.1 101 [\s\S]*\r\n\r\nALL THAT THERE IS TO SAY$/);
    } finally {
      await listener.close();
      await engine.close();
    }
  });
});
