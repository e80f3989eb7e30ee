import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import https from 'node:https';
import { type AddressInfo, connect, type Server as NetServer } from 'node:net';
import { text } from 'node:stream/consumers';
import { promisify } from 'node:util';
import * as grpc from '@grpc/grpc-js';
import { chromium } from 'playwright-core';
import { mostAttempts } from '../../../agent/routes/haproxy-routes.ts';
import { browserMissing } from '../../cli/dashboard/browser.ts';
import { plain } from '../../plain.ts';
import {
  describeWithEachHaproxy,
  login,
  pemFor,
  type RoutingNode,
  type Task,
  until,
  users,
} from './fixture.ts';
import { endpoint, service } from './states.ts';

const same = (data: Buffer) => data;
const method = (name: string, isStream: boolean) => ({
  ...{ path: `/test.Echo/${name}`, requestStream: isStream, responseStream: isStream },
  ...{ requestSerialize: same, requestDeserialize: same, responseSerialize: same, responseDeserialize: same },
});
const echo = { One: method('One', false), Many: method('Many', true) };

describeWithEachHaproxy('the options of routes', (started) => {
  let node: RoutingNode;
  let web: Task;
  let tlsServer: NetServer;
  let grpcServer: grpc.Server;
  const ports = { tls: 0, grpc: 0 };
  const at = (name: string, ...routes: string[]) => service(name, routes.join(), endpoint('127.0.0.1'));
  const services = () => [
    at(
      'web',
      `shop.test=${web.port}`,
      `shop.test/admin=${web.port} passwords=admins`,
      `shop.test/admin/public=${web.port} public`,
      `shop.test/api=${web.port} strip-prefix`,
      `tls.shop.test/api=${web.port} strip-prefix`,
      `inner.test=${web.port} allow=192.0.2.0/24 allow=::1`,
      `inner.test/open=${web.port} public`,
      `other.test=${web.port} passwords=others`,
      'www.shop.test=https://shop.test',
      'shop.test/old=https://docs.test:8443/new',
      'shop.test/dir=https://docs.test/dir/',
      'legal.test=https://docs.test/legal.html',
    ),
    at('tls', `tls.test=${ports.tls} protocol=https`),
    at('grpc', `grpc.test=${ports.grpc} protocol=grpc`),
  ];
  let settings: Parameters<RoutingNode['apply']>[0];
  const statusOf = async (...request: Parameters<RoutingNode['request']>) =>
    (await node.request(...request)).status;

  before(async () => {
    node = started();
    web = await node.task('web');
    const pem = pemFor('grpc.test');
    tlsServer = https.createServer({ key: pem, cert: pem }, (_, response) => response.end('over TLS'));
    await once(tlsServer.listen(0, '127.0.0.1'), 'listening');
    ports.tls = (tlsServer.address() as AddressInfo).port;
    grpcServer = new grpc.Server();
    grpcServer.addService(echo, {
      One: ({ request }: { request: Buffer }, done: grpc.sendUnaryData<Buffer>) =>
        request.length > 0 ? done(null, request) : done({ code: grpc.status.NOT_FOUND, details: 'empty' }),
      Many: (call: grpc.ServerDuplexStream<Buffer, Buffer>) =>
        call
          .on('end', () => call.end())
          .on('data', (data: Buffer) =>
            data.length > 0 ? call.write(data) : call.emit('error', { code: grpc.status.ABORTED }),
          ),
    });
    ports.grpc = await new Promise((resolve) =>
      grpcServer.bindAsync('127.0.0.1:0', grpc.ServerCredentials.createInsecure(), (_, port) =>
        resolve(port),
      ),
    );
    const certificates = [{ id: 'grpc', pem, hosts: ['grpc.test', 'tls.shop.test'] }];
    settings = { complete: true, certificates, passwords: [{ id: '/admins', users }] };
    await node.follow(...services());
  });
  beforeEach(() => node.apply(settings));
  after(() => {
    tlsServer?.close();
    grpcServer?.forceShutdown();
  });

  it('redirect with the rest of the path and the query', async () => {
    for (const [host, path, location] of [
      ['www.shop.test', '/a//b?c=%20', 'https://shop.test/a//b?c=%20'],
      ['shop.test', '/old/a?b', 'https://docs.test:8443/new/a?b'],
      ['www.shop.test', '/?a', 'https://shop.test/?a'],
      ['shop.test', '/old', 'https://docs.test:8443/new'],
      ['shop.test', '/old?x=/1', 'https://docs.test:8443/new?x=/1'],
      ['shop.test', '/old/', 'https://docs.test:8443/new/'],
      ['shop.test', '/dir', 'https://docs.test/dir/'],
      ['shop.test', '/dir/a', 'https://docs.test/dir/a'],
      ['legal.test', '/', 'https://docs.test/legal.html'],
    ] as const) {
      const response = await node.request(host, { path });
      assert.deepEqual([response.status, response.location], [308, location]);
    }
  });

  it('remove the prefix, however it is spelled', async () => {
    for (const [path, url] of [
      ['/api/', '/'],
      ['/api/?a=1', '/?a=1'],
      ['/api/a%2Fb/api?c=//', '/a%2Fb/api?c=//'],
      ['//%61pi/x', '/x'],
    ] as const) {
      const seen = await node.request('shop.test', { path });
      assert.deepEqual([seen.url, seen.headers?.['x-forwarded-prefix']], [url, '/api']);
    }
  });

  it('pass a program’s request for the prefix itself on to the task', async () => {
    const url = `http://127.0.0.1:${node.httpPort}/api?a=1`;
    const { stdout } = await promisify(execFile)('curl', ['--noproxy', '*', '-H', 'Host: shop.test', url]);
    assert.match(stdout, /"url":"\/\?a=1"/);
    // Java's HttpURLConnection asks for HTML by default.
    const headers = { accept: 'text/html, image/gif, image/jpeg, */*; q=0.2' };
    assert.equal((await node.request('shop.test', { path: '/api', headers })).url, '/');
  });

  it('add the slash after a removed prefix when Chromium navigates, but not for its scripts or forms', async function () {
    if (browserMissing()) return this.skip();
    this.timeout(120_000);
    const args = [
      '--no-proxy-server',
      '--ignore-certificate-errors',
      '--host-resolver-rules=MAP *.test 127.0.0.1, MAP * ~NOTFOUND',
    ];
    const browser = await chromium.launch({ executablePath: '/usr/bin/chromium', args });
    try {
      const page = await browser.newPage();
      // Chromium sends other headers without TLS.
      for (const site of [`http://shop.test:${node.httpPort}`, `https://tls.shop.test:${node.httpsPort}`]) {
        const redirect = await (await page.goto(`${site}/api?a=1`))!.request().redirectedFrom()?.response();
        assert.deepEqual([redirect?.status(), page.url()], [307, `${site}/api/?a=1`]);
        const fetched = `fetch('/api', { headers: { accept: 'text/html' } }).then(({ status, url }) => [status, url])`;
        assert.deepEqual(await page.evaluate(fetched), [200, `${site}/api`]);
        const opened = `new Promise((onopen, onclose) => {
          Object.assign(new WebSocket('${site.replace('http', 'ws')}/api'), { onopen, onclose });
        }).then(({ type }) => type)`;
        assert.equal(await page.evaluate(opened), 'open');
        await page.setContent('<form method="post" action="/api"><button>Send</button></form>');
        await Promise.all([page.waitForURL(`${site}/api`), page.click('button')]);
      }
    } finally {
      await browser.close();
    }
  });

  it('limit a route to addresses, which only trusted proxies can vouch for', async () => {
    const from = (chain: string) =>
      statusOf('inner.test', { headers: { 'x-forwarded-for': chain, 'x-real-ip': '192.0.2.1' } });
    assert.equal(await statusOf('inner.test', { address: '::1' }), 200);
    assert.equal(await statusOf('inner.test', { path: '/open' }), 200);
    assert.equal(await from('192.0.2.1'), 403);
    await node.apply({ ...settings, trusted_proxies: ['127.0.0.0/8'] });
    assert.deepEqual([await from('192.0.2.1'), await from('192.0.2.1, 203.0.113.5')], [200, 403]);
  });

  it('ask for a password, and stop accepting one that was removed', async () => {
    const as = (credentials: string) =>
      statusOf('shop.test', { path: '/admin', headers: login(credentials) });
    const response = (await node.open('shop.test', { path: '/admin/x' })).resume();
    assert.match(response.headers['www-authenticate']!, /^Basic realm="shop.test\/admin"/);
    const statuses = [];
    for (const one of ['ann:secret', 'ann:secret', 'bob:secret', 'ann:wrong', 'eve:secret', ':'])
      statuses.push(await as(one));
    assert.deepEqual(statuses, [200, 200, 200, 401, 401, 401]);
    await node.apply({ ...settings, passwords: [{ id: '/admins', users: users.slice(1) }] });
    assert.deepEqual([await as('ann:secret'), await as('bob:secret')], [401, 200]);
  });

  it('serve nothing of a route whose passwords have not arrived', async () => {
    assert.equal(await statusOf('other.test', { headers: login('ann:secret') }), 503);
  });

  it('limit wrong passwords by address, without locking out users who are logged in', async () => {
    const as = (credentials: string, address: string) =>
      statusOf('shop.test', { path: '/admin', headers: login(credentials), address });
    assert.equal(await as('bob:secret', '::1'), 200);
    for (let turn = 0; turn < mostAttempts; turn++) assert.equal(await as(`ann:${turn}`, '::1'), 401);
    const refused = await node.open('shop.test', { path: '/admin', headers: login('ann:x'), address: '::1' });
    assert.equal(refused.resume().headers['retry-after'], '60');
    assert.deepEqual(
      [await as('ann:again', '::1'), await as('bob:secret', '::1'), await as('ann:secret', '127.0.0.1')],
      [429, 200, 200],
    );
  });

  it('let no other spelling of a restricted path or host reach a task', async () => {
    const paths =
      String.raw`//admin /./admin /x/../admin /%61dmin /%2561dmin /ADMIN /admin;a=b /;a/admin /;a%2fb/admin /;a\b/admin /%3ba%252fb/admin /admin%2fx /%2fadmin /\admin /%5cadmin /admin%00 /admin%20
      /x/..;/admin /x/%2e%2e/admin /x/..%2fadmin /admin/../x /admin/public/..%2f /admin/public/%252e%252e/x /admin/%zz/../../x /admin#x /admin%3fx /api/../admin
      admin http://shop.test/admin //shop.test/../admin`.split(/\s+/);
    const requests = [
      ...paths.map((path) => [path, 'shop.test']),
      ...[
        'SHOP.test',
        'shop.test.',
        'shop.test:1',
        'shop.test..:80',
        'shop.test/x',
        'shop.test\r\nHost: tls.test',
      ].map((host) => ['/admin', host]),
      ...['/open/../x', '/open/..%5cx', '/open/..;/x', '/OPEN', '*'].map((path) => [path, 'inner.test']),
      ['http://inner.test/x', 'shop.test'],
      ['/x', 'shop.test:1@inner.test'],
    ];
    for (const [path, host] of requests) {
      const [before, socket] = [web.requests, connect(node.httpPort, '127.0.0.1')];
      socket.write(`GET ${path} HTTP/1.1\r\nHost: ${host}\r\nConnection: close\r\n\r\n`);
      assert.match(
        await text(socket),
        /^HTTP\/1.1 40[0134] .*(Bad [Rr]equest|Unauthorized: |Forbidden: |Found: )/s,
        `${host} ${path}`,
      );
      assert.equal(web.requests, before, `${host} ${path}`);
    }
    for (const path of ['/administrator', '/admin/public/x', '/a%20b/100%25', '/x/admin', '/a..b/.c']) {
      const seen = await node.request('shop.test', { path, headers: { 'x-original-url': '/admin' } });
      assert.deepEqual([seen.url, seen.headers?.['x-original-url']], [path, undefined]);
    }
  });

  it('reach tasks that speak TLS', async () => {
    assert.equal((await node.request('tls.test')).body, 'over TLS');
  });

  it('carry unary and streaming gRPC calls with their status', async () => {
    const credentials = grpc.credentials.createSsl(null, null, null, { rejectUnauthorized: false });
    const options = { 'grpc.default_authority': 'grpc.test', 'grpc.ssl_target_name_override': 'grpc.test' };
    const client = new grpc.Client(`127.0.0.1:${node.httpsPort}`, credentials, options);
    const one = (data: Buffer) =>
      new Promise((resolve) =>
        client.makeUnaryRequest(echo.One.path, same, same, data, (error, value) =>
          resolve(error?.code ?? value?.length),
        ),
      );
    try {
      for (let turn = 0; turn < 20; turn++)
        assert.deepEqual(
          [await one(Buffer.alloc(300_000)), await one(Buffer.alloc(0))],
          [300_000, grpc.status.NOT_FOUND],
        );
      for (const code of Array.from({ length: 20 }, (_, turn) =>
        turn % 2 ? grpc.status.OK : grpc.status.ABORTED,
      )) {
        const call = client.makeBidiStreamRequest(echo.Many.path, same, same).on('error', () => {});
        const ended = new Promise<grpc.StatusObject>((resolve) => call.on('status', resolve));
        for (const word of ['a', 'b']) {
          call.write(Buffer.from(word));
          assert.equal(String((await once(call, 'data'))[0]), word);
        }
        if (code === grpc.status.OK) call.end();
        else call.write(Buffer.alloc(0));
        assert.equal((await ended).code, code);
      }
    } finally {
      client.close();
    }
  });

  it('are named in a problem when the tasks speak another protocol', async () => {
    assert.equal(JSON.stringify(node.report.problems), '[]');
    const wrong = [
      at('a', `a.test=${ports.tls}`),
      at('b', `b.test=${ports.grpc} allow=::1`),
      at('c', `c.test=${web.port} protocol=https`),
    ];
    await node.follow(...services(), ...wrong);
    await until(
      () => node.report.problems?.length === 3,
      () => JSON.stringify(node.report),
    );
    assert.deepEqual(plain(node.report.problems!.map(({ remedy }) => remedy)), [
      `shoal service update --route-add 'a.test=${ports.tls} protocol=https' a`,
      `shoal service update --route-add 'b.test=${ports.grpc} protocol=grpc allow=::1/128' b`,
      `shoal service update --route-add c.test=${web.port} c`,
    ]);
    assert.match(
      node.report.problems![0]!.message!,
      /^the tasks of a speak TLS on port \d+, but the route sends plain HTTP: it needs protocol=https$/,
    );
  });
});
