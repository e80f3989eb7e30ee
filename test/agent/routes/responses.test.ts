/** Tests compression, headers, rates and error pages. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import http from 'node:http';
import type { AddressInfo } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { createGunzip, gunzipSync } from 'node:zlib';
import { WebSocket } from 'ws';
import { headerLimits } from '../../../proto/routes/response-headers.ts';
import { mostErrorPageBytes } from '../../../proto/routes/route-limits.ts';
import { largestHeaders } from '../../manager/routes/largest-routes.ts';
import {
  describeWithEachHaproxy,
  login,
  pemFor,
  type RoutingNode,
  type Sent,
  type Task,
  until,
  users,
} from './fixture.ts';
import { endpoint, service, waiting } from './states.ts';

const text = 'All work and no play. '.repeat(20_000);
const printable = String.fromCharCode(...Array.from({ length: 94 }, (_, at) => 33 + at));
/** Each of these means something in HAProxy's configuration or in its log formats. */
const awkward = `${printable}  %[src] %ci %% 100% '' "$HOME" \\n \\x41 # if { always_false } \\`;
const headerLines = [
  `X-Text: ${awkward}`,
  'X-Word: if',
  'X-Frame-Options: DENY',
  'X-Powered-By:',
  'Cache-Control: max-age=600',
];
const longestHeaders = largestHeaders(headerLimits.characters).split('\n');
const page = `<h1>Gleich zurück</h1>\r\n\r\n${awkward}\n`.padEnd(mostErrorPageBytes - 1, '.');
const gzip = { 'accept-encoding': 'gzip, deflate, br' };

describeWithEachHaproxy('the responses of routes', (started, isNewer) => {
  let node: RoutingNode;
  let echo: Task;
  let held: http.ServerResponse;
  /** The query names the response's headers. `/hold` stays open, and `/reset` gets no response. */
  const app = http.createServer((request, response) => {
    const { pathname, searchParams } = new URL(request.url!, 'http://app');
    if (pathname === '/reset') return void request.socket.destroy();
    response.setHeaders(new Map([['content-type', 'text/html'], ...searchParams]));
    if (pathname === '/hold') held = response.writeHead(200);
    if (pathname === '/hold') response.write('first\n');
    else response.end(text);
  });
  let settings: Parameters<RoutingNode['apply']>[0];

  async function get(host: string, sent: Sent = {}) {
    const response = await node.open(host, sent);
    return { status: response.statusCode, headers: response.headers, body: await buffer(response) };
  }
  const statusesOf = (host: string, requests: readonly Sent[]) =>
    Array.fromAsync(requests, async (sent) => (await get(host, sent)).status);
  const untilLogged = (host: string, reason: RegExp) =>
    until(async () => {
      const { requests } = await node.server.readLog({ host, tail: 10, after: 0 });
      return requests.some(({ Reason }) => reason.test(Reason));
    });

  before(async () => {
    node = started();
    echo = await node.task('echo');
    await once(app.listen(0, '127.0.0.1'), 'listening');
    const { port } = app.address() as AddressInfo;
    const at = (name: string, routes: string[], headers: string[] = []) => {
      const one = service(name, routes.join().replaceAll('PORT', `${port}`), endpoint('127.0.0.1'));
      return { ...one, options: { ...one.options, 'shoal.route.headers': headers.join('\n') } };
    };
    await node.follow(
      at('plain', ['plain.test=PORT', 'gzip.test/plain=PORT']),
      at('gzip', ['gzip.test=PORT compress', `gzip.test/echo=${echo.port} compress rate=100/1s`]),
      at('hsts', ['tls.test=PORT hsts', 'www.tls.test=https://tls.test hsts', 'proxied.test=PORT hsts']),
      at('own', ['own.test=PORT hsts'], ['strict-transport-security: max-age=0']),
      at('headers', ['h.test=PORT', 'h.test/old=https://a.test', 'h.test/in=PORT allow=::1'], headerLines),
      at('long', ['long.test=PORT compress hsts sticky'], longestHeaders),
      at('rate', [
        ...['count', 'other', 'clients'].map((name) => `${name}.test=${echo.port} rate=3/1h`),
        `short.test=${echo.port} rate=1/1s`,
        `login.test=${echo.port} rate=3/1h passwords=admins`,
        `paths.test=${echo.port}`,
        `paths.test/login=${echo.port} rate=1/1h`,
        `paths.test/login/help=${echo.port}`,
      ]),
      waiting('0', { ...at('stopped', ['stopped.test=PORT'], headerLines), endpoints: [] }),
      waiting('0', service('default', 'default.test=1')),
    );
    settings = {
      complete: true,
      certificates: [{ id: 'tls', pem: pemFor('tls.test'), hosts: ['tls.test', 'www.tls.test'] }],
      passwords: [{ id: '/admins', users }],
      trusted_proxies: ['::1/128'],
      error_pages: ['id-stopped', 'id-hsts'].map((service_id) => ({ service_id, html: page })),
    };
    await node.apply(settings);
    assert.doesNotMatch(JSON.stringify(node.report.problems), /HAProxy/);
  });
  after(() => app.close().closeAllConnections());

  it('are compressed once, also if the request passes the frontend twice', async () => {
    for (const method of ['GET', 'POST']) {
      const { headers, body } = await get('gzip.test', { method, path: '/?etag="1"', headers: gzip });
      assert.deepEqual(
        [headers['content-encoding'], headers.vary, headers.etag],
        ['gzip', 'Accept-Encoding', 'W/"1"'],
      );
      assert.equal(gunzipSync(body).toString(), text);
      assert.ok(body.length < text.length / 10);
    }
  });

  for (const [what, host, path, headers] of [
    ['without the option', 'plain.test', '/', gzip],
    ['below a route with the option', 'gzip.test', '/plain', gzip],
    ['for a client that doesn’t ask', 'gzip.test', '/', {}],
    ['if they are images', 'gzip.test', '/?content-type=image/png', gzip],
    ['if they are gRPC', 'gzip.test', '/?content-type=application/grpc-web%2Bjson', gzip],
    ['if the task has compressed them', 'gzip.test', '/?content-encoding=br', gzip],
    ['if the task forbids it', 'gzip.test', '/?cache-control=no-transform', gzip],
  ] as const)
    it(`are not compressed ${what}`, async () =>
      assert.ok((await get(host, { path, headers })).body.toString() === text));

  // HAProxy 2.6.12 holds back the last bytes of a compressed piece.
  for (const [type, encoding] of [
    ['text/event-stream', undefined],
    isNewer ? ['application/json', 'gzip'] : ['application/json&cache-control=no-transform', undefined],
  ])
    it(`arrive piece by piece with compress, as ${type}`, async () => {
      const response = await node.open('gzip.test', { path: `/hold?content-type=${type}`, headers: gzip });
      assert.equal(response.headers['content-encoding'], encoding);
      let received = '';
      const body = encoding ? response.pipe(createGunzip()) : response;
      body.on('data', (data) => (received += data));
      await until(() => received === 'first\n');
      held.end('last');
      await once(body, 'end');
      assert.equal(received, 'first\nlast');
    });

  // The kernel holds back a partial packet for 200 ms, so one faster event is proof, also on a busy machine.
  for (const method of ['GET', 'POST'])
    it(`are streamed without a delay, for ${method}`, async () => {
      const response = await node.open('plain.test', {
        method,
        path: '/hold?content-type=text/event-stream',
      });
      await once(response, 'data');
      const delaysMs: number[] = [];
      for (let event = 0; event < 10; event += 1) {
        const sentMs = performance.now();
        held.write('event\n');
        await once(response, 'data');
        delaysMs.push(performance.now() - sentMs);
      }
      held.end();
      await once(response, 'end');
      assert.ok(Math.min(...delaysMs) < 100, `events took ${delaysMs.map(Math.round).join(', ')} ms`);
    });

  it('carry websockets with compress and a rate, which counts no messages', async () => {
    const headers = { host: 'gzip.test', ...gzip };
    const socket = new WebSocket(`ws://127.0.0.1:${node.httpPort}/echo`, { headers });
    await once(socket, 'open');
    for (let turn = 0; turn < 150; turn++) {
      socket.send(`${turn}`);
      assert.equal(String((await once(socket, 'message'))[0]), `${turn}`);
    }
    socket.terminate();
  });

  const year = 'max-age=31536000';
  const viaProxy = { address: '::1', headers: { 'x-forwarded-proto': 'https' } };
  for (const [what, host, sent, expected] of [
    ['over HTTPS', 'tls.test', { isSecure: true }, year],
    ['for a POST over HTTPS', 'tls.test', { isSecure: true, method: 'POST' }, year],
    ['in a redirect', 'www.tls.test', { isSecure: true }, year],
    ['behind a trusted proxy with HTTPS', 'proxied.test', viaProxy, year],
    ['as the task sets it', 'tls.test', { isSecure: true, path: '/?strict-transport-security=own' }, 'own'],
    ['as the label of headers sets it', 'own.test', viaProxy, 'max-age=0'],
    ['not in the redirect to HTTPS', 'tls.test', {}, undefined],
    ['not for a client that only claims HTTPS', 'proxied.test', { headers: viaProxy.headers }, undefined],
    ['not over plain HTTP, even from the label', 'own.test', { method: 'POST' }, undefined],
  ] as const)
    it(`have HSTS ${what}`, async () =>
      assert.equal((await get(host, sent)).headers['strict-transport-security'], expected));

  it('have the service’s headers as they were written, also in redirects and refusals', async () => {
    const own = '/?x-frame-options=SAMEORIGIN&x-powered-by=PHP';
    for (const [host, sent, ...expected] of [
      ['h.test', { path: own }, 200, 'max-age=600'],
      ['h.test', { path: own, method: 'POST' }, 200, 'max-age=600'],
      ['h.test', { path: '/old' }, 308, 'max-age=600'],
      ['h.test', { path: '/in' }, 403, undefined],
      ['stopped.test', {}, 503, 'no-store'],
    ] as const) {
      const { status, headers } = await get(host, sent);
      assert.deepEqual([status, headers['cache-control']], expected);
      assert.deepEqual(
        ['x-text', 'x-word', 'x-frame-options', 'x-powered-by'].map((name) => headers[name]),
        [awkward, 'if', 'DENY', undefined],
      );
    }
    assert.equal((await get('plain.test')).headers['x-frame-options'], undefined);
  });

  it('have room for the longest headers beside all other options, when the body fills the buffer', async () => {
    for (let turn = 0; turn < 10; turn++) {
      const sent = {
        ...viaProxy,
        method: turn % 2 ? 'GET' : 'POST',
        headers: { ...viaProxy.headers, ...gzip },
      };
      const { headers, body } = await get('long.test', sent);
      assert.deepEqual(
        longestHeaders.map((_, at) => `X-${at}: ${headers[`x-${at}`]}`),
        longestHeaders,
      );
      assert.ok(gunzipSync(body).toString() === text);
    }
  });

  it('are 429 above a route’s rate, which counts each request once', async () => {
    const post = { method: 'POST' };
    assert.deepEqual(await statusesOf('count.test', [post, post, {}, {}, post]), [200, 200, 200, 429, 429]);
    assert.equal((await get('count.test')).headers['retry-after'], '3600');
    assert.equal((await get('other.test')).status, 200);
    await untilLogged('count.test', /rate of the route/);
  });

  it('count each client apart, by its IPv4 address or its /64, as only a trusted proxy names it', async () => {
    const from = (address: string, ...clients: string[]) =>
      statusesOf(
        'clients.test',
        clients.map((client) => ({ address, headers: { 'x-forwarded-for': client } })),
      );
    const four = (prefix: string) => [1, 2, 3, 4].map((last) => prefix + last);
    assert.deepEqual(await from('127.0.0.1', ...four('192.0.2.')), [200, 200, 200, 429]);
    assert.deepEqual(await from('::1', ...four('192.0.2.')), [200, 200, 200, 200]);
    assert.deepEqual(await from('::1', ...four('::ffff:198.51.100.')), [200, 200, 200, 200]);
    assert.deepEqual(await from('::1', ...four('2001:db8::'), '2001:db8:0:1::1'), [200, 200, 200, 429, 200]);
  });

  it('are served again after the period, although the client has kept asking', async () => {
    const isStatus = (status: number) => async () => (await get('short.test')).status === status;
    await until(isStatus(429));
    await until(isStatus(200));
  });

  it('count the requests of a client with a password', async () => {
    const [ann, bob, eve] = ['ann', 'bob', 'eve'].map((user) => ({ headers: login(`${user}:secret`) }));
    assert.deepEqual(
      await statusesOf('login.test', [eve!, ann!, ann!, bob!, ann!]),
      [401, 200, 200, 200, 429],
    );
    assert.equal((await node.haproxy.ask('show table logins')).match(/gpt0=1/g)?.length, 2);
  });

  it('can’t get around a rate by another spelling, and a longer path has its own rules', async () => {
    const paths = ['/login', '/login', '//login', '/LOGIN', '/login;x', '/login/help', '/'];
    assert.deepEqual(
      await statusesOf(
        'paths.test',
        paths.map((path) => ({ path })),
      ),
      [200, 429, 429, 400, 400, 200, 200],
    );
  });

  it('are a page without technical words while a service has no task', async () => {
    const { status, headers, body } = await get('default.test');
    assert.deepEqual(
      [status, headers['content-type'], headers['cache-control']],
      [503, 'text/html; charset=utf-8', 'no-store'],
    );
    assert.match(body.toString(), /^<!doctype html>.*Please try again.*<\/html>\n$/);
    assert.doesNotMatch(body.toString(), /task|service |route|node/);
    await untilLogged('default.test', /no task/);
  });

  it('are the service’s own page, byte for byte, while it is stopped or its task fails', async () => {
    for (const [host, sent, expected] of [
      ['stopped.test', {}, 503],
      ['stopped.test', { method: 'POST' }, 503],
      ['proxied.test', { path: '/reset', method: 'POST' }, 502],
    ] as const) {
      app.closeAllConnections();
      const { status, headers, body } = await get(host, sent);
      assert.deepEqual([status, headers['content-type']], [expected, 'text/html; charset=utf-8']);
      assert.ok(body.toString() === page, body.toString().slice(0, 500));
    }
    assert.equal((await get('stopped.test', { method: 'HEAD' })).body.length, 0);
  });

  it('follow a change of the page, and its removal', async () => {
    await node.apply({ ...settings, error_pages: [{ service_id: 'id-stopped', html: 'Back at 10' }] });
    assert.equal((await node.request('stopped.test')).body, 'Back at 10');
    await node.apply({ ...settings, error_pages: [] });
    assert.match((await node.request('stopped.test')).body, /Please try again/);
  });
});
