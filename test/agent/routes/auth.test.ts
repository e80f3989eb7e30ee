/** Tests the option `auth` with the real HAProxy. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import http from 'node:http';
import http2 from 'node:http2';
import { type AddressInfo, connect } from 'node:net';
import { text } from 'node:stream/consumers';
import { WebSocket } from 'ws';
import type { OverlayService } from '../../../proto/generated/shoal/v1/OverlayService.ts';
import { authForLabel, authLimits } from '../../../proto/routes/auth.ts';
import { healthPath } from '../../../proto/routes/settings.ts';
import { describeWithEachHaproxy, pemFor, type RoutingNode, type Task, until } from './fixture.ts';
import { endpoint, service, waiting } from './states.ts';

const longCookies = ['a', 'b', 'c'].map((name) => `${name}=${name.repeat(4_000)}; Path=/`);
const longPage = '0123456789'.repeat(10_000);
const unanswered: http.ServerResponse[] = [];

/** The answers of the authentication service, by the request's cookie. */
const answers: Record<string, (response: http.ServerResponse) => unknown> = {
  ann: (response) =>
    response.writeHead(200, { 'Remote-User': 'ann', 'Remote-Groups': 'staff', 'X-Secret': 'no' }).end('OK'),
  bob: (response) => response.writeHead(204, { 'X-Auth-Request-User': 'bob' }).end(),
  nameless: (response) => response.end(),
  refresh: (response) => response.writeHead(202, { 'Set-Cookie': longCookies, 'Remote-User': 'ann' }).end(),
  token: (response) => response.writeHead(200, { 'X-Auth-Request-Access-Token': 't'.repeat(15_000) }).end(),
  hints: (response) => {
    response.writeEarlyHints({ link: '</a.css>; rel=preload' });
    response.writeHead(403).end('no');
  },
  basic: (response) => response.writeHead(401, { 'WWW-Authenticate': 'Basic realm="sso"' }).end('who?'),
  broken: (response) => response.writeHead(503).end('my database is down'),
  long: (response) => response.writeHead(403, { 'content-length': longPage.length }).end(longPage),
  chunks: (response) => {
    response.writeHead(403);
    for (const piece of longPage.match(/.{1000}/g)!) response.write(piece);
    response.end();
  },
  unframed: (response) => response.socket!.end('HTTP/1.0 403 Forbidden\r\n\r\nuntil the end'),
  reset: (response) => response.socket!.destroy(),
  garbage: (response) => response.socket!.end('SSH-2.0-OpenSSH\r\n'),
  crumbs: (response) =>
    response.writeHead(200, { 'Set-Cookie': Array(authLimits.cookies + 1).fill('a=b') }).end(),
  huge: (response) => response.writeHead(200, { 'Remote-Groups': 'g'.repeat(authLimits.headerBytes) }).end(),
  silent: (response) => unanswered.push(response),
};

/** A task of the authentication service. */
class Verifier {
  readonly questions: http.IncomingMessage[] = [];
  connections = 0;
  readonly server = http
    .createServer({ maxHeaderSize: 100_000 }, (request, response) => {
      if (request.url !== healthPath) this.questions.push(request);
      const { cookie = '' } = request.headers;
      if (answers[cookie]) return answers[cookie](response);
      const headers = { Location: 'https://sso.test/?rd=%2F', 'Set-Cookie': ['state=1', 'nonce=2'] };
      return response.writeHead(302, headers).end('log in');
    })
    .on('connection', () => this.connections++);

  async listen(address: string, port = 0): Promise<number> {
    await once(this.server.listen(port, address), 'listening');
    return (this.server.address() as AddressInfo).port;
  }

  kill(): void {
    this.server.close();
    this.server.closeAllConnections();
  }
}

describeWithEachHaproxy('a route with the option auth', (started, isNewer) => {
  let node: RoutingNode;
  let web: Task;
  let port: number;
  const [first, second] = [new Verifier(), new Verifier()];
  // Other tests use the first addresses of the loopback network.
  const [firstAddress, secondAddress] = ['127.0.77.1', '127.0.77.2'];

  const sso = (...endpoints: OverlayService['endpoints'] & object): OverlayService => ({
    id: 'id-sso',
    name: 'shop_sso',
    stack: 'shop',
    options: { [authForLabel]: 'stack' },
    endpoints,
  });
  const inStack = (stack: string, ...routes: string[]) => ({
    ...service(`${stack}_web`, routes.join().replaceAll('PORT', `${web.port}`), endpoint('127.0.0.1')),
    stack,
  });
  const applications = () => [
    inStack(
      'shop',
      `a.test=PORT compress auth=sso:${port}/verify?x=%2F&y=1`,
      'a.test/hook=PORT public',
      `b.test/app=PORT strip-prefix auth=sso:${port}`,
    ),
    inStack('api', 'a.test/api=PORT', 'a.test/old=https://docs.test'),
    inStack('blog', 'blog.test=PORT'),
    inStack('other', `other.test=PORT auth=shop_sso:${port}`),
  ];
  const restore = () => node.followUntilUsed([port], ...applications(), sso(endpoint(firstAddress)));
  const as = (cookie: string, path = '/') => ({ path, headers: { cookie } });
  const logged = async (path: string) => {
    const find = async () =>
      (await node.server.readLog({ tail: 50, after: 0 })).requests.findLast(({ Path }) => Path === path);
    await until(find);
    return (await find())!;
  };

  before(async () => {
    node = started();
    web = await node.task('web');
    port = await first.listen(firstAddress);
    await node.follow(...applications(), sso(endpoint(firstAddress)));
    await node.apply({ complete: true, certificates: [{ id: 'b', pem: pemFor('b'), hosts: ['b.test'] }] });
  });
  after(() => {
    for (const verifier of [first, second]) verifier.kill();
  });

  it('describes the request to the service, in words that the client can’t choose', async () => {
    const claims = ['method', 'proto', 'host', 'uri', 'for'].map((name) => [
      `x-forwarded-${name}`,
      '10.0.0.1',
    ]);
    const headers = {
      ...Object.fromEntries(claims),
      ...{ cookie: 'ann', authorization: 'Bearer x', accept: 'text/html', 'if-none-match': '"1"' },
      ...{ 'shoal-backend': 'unknown', 'x-original-url': '/public', 'remote-user': 'root' },
    };
    await node.request('A.test.:8080', { method: 'PUT', path: '/a%20b?c=d', body: 'text', headers });
    const { method, url, headers: asked } = first.questions.at(-1)!;
    const { 'x-forwarded-port': _port, ...rest } = asked;
    assert.deepEqual([method, url], ['GET', '/verify?x=%2F&y=1']);
    assert.deepEqual(rest, {
      ...{ host: `sso:${port}`, cookie: 'ann', authorization: 'Bearer x', accept: 'text/html' },
      ...{ 'x-forwarded-method': 'PUT', 'x-forwarded-proto': 'http', 'x-forwarded-host': 'a.test:8080' },
      ...{ 'x-forwarded-uri': '/a%20b?c=d', 'x-forwarded-for': '127.0.0.1', 'x-real-ip': '127.0.0.1' },
    });
  });

  it('gives the application and the log the user’s name, and the application no other header of the answer', async () => {
    const ann = (await node.request('a.test', as('ann', '/ann'))).headers!;
    assert.deepEqual(
      [ann['remote-user'], ann['remote-groups'], ann['x-secret']],
      ['ann', 'staff', undefined],
    );
    const bob = (await node.request('a.test', as('bob'))).headers!;
    assert.deepEqual([bob['remote-user'], bob['x-auth-request-user']], ['bob', 'bob']);
    assert.equal((await logged('/ann')).User, 'ann');
  });

  it('removes forged headers on all routes of a service that relies on them, and only there', async () => {
    const forged = ['Remote-User', 'Remote_User', 'remote.email', 'X_Auth_Request_Email', 'X-Forwarded-User'];
    const headers = { cookie: 'nameless', ...Object.fromEntries(forged.map((name) => [name, ['x1', 'x1']])) };
    for (const path of ['/', '/hook', '/api'])
      for (const method of ['GET', 'POST']) {
        const { status, body } = await node.request('a.test', { path, method, headers });
        assert.deepEqual([status, body.includes('x1')], [200, false], `${method} ${path}: ${body}`);
      }
    assert.equal((await node.request('blog.test', { headers })).headers!['remote-user'], 'x1, x1');
  });

  it('passes on a redirect with its cookies, also for inheriting routes of other stacks', async () => {
    const before = web.requests;
    for (const path of ['/page', '/api', '/old'])
      for (const method of ['GET', 'POST', 'HEAD']) {
        const response = await node.open('a.test', { path, method });
        const { location, 'set-cookie': cookies } = response.headers;
        assert.deepEqual(
          [response.statusCode, location, cookies, await text(response)],
          [302, 'https://sso.test/?rd=%2F', ['state=1', 'nonce=2'], method === 'HEAD' ? '' : 'log in'],
        );
      }
    assert.equal(web.requests, before);
    assert.equal((await logged('/page')).Reason, 'the authentication service refused the request');
    assert.equal((await node.open('a.test', as('basic'))).headers['www-authenticate'], 'Basic realm="sso"');
  });

  for (const [cookie, status, body] of [
    ['basic', 401, 'who?'],
    ['broken', 503, 'my database is down'],
    ['hints', 403, 'no'],
    ['unframed', 403, 'until the end'],
    ['long', 403, longPage.slice(0, authLimits.bodyBytes)],
    ['chunks', 403, longPage.slice(0, authLimits.bodyBytes)],
  ] as const) {
    it(`passes on the refusal "${cookie}", and leaves nothing of it for the next request`, async () => {
      const response = await node.request('a.test', as(cookie));
      assert.deepEqual([response.status, response.body], [status, body]);
      for (let count = 0; count < 4; count++)
        assert.equal((await node.request('a.test', as('bob'))).headers!['remote-user'], 'bob');
    });
  }

  for (const cookie of ['reset', 'garbage', 'crumbs', 'huge']) {
    it(`answers 503 after the answer "${cookie}"`, async () => {
      const { status, body } = await node.request('a.test', as(cookie, `/${cookie}`));
      assert.deepEqual([status, /Temporarily unavailable/.test(body)], [503, true]);
      assert.match((await logged(`/${cookie}`)).Reason, /answer of the authentication service broke off/);
    });
  }

  it('refuses a path that the service and the application could read differently', async () => {
    for (const path of ['/app/public/../admin', '/app/public/%2e%2e/admin'])
      assert.equal((await node.request('b.test', { ...as('ann', path), isSecure: true })).status, 400);
  });

  it('adds refreshed cookies to the application’s responses and to its own', async () => {
    for (const method of ['GET', 'POST']) {
      const { statusCode, headers } = await node.open('a.test', { ...as('refresh'), method });
      assert.deepEqual(
        [statusCode, headers['set-cookie'], headers['cache-control']],
        [200, longCookies, 'private'],
      );
    }
    const { statusCode, headers } = await node.open('a.test', as('refresh', '/old'));
    assert.deepEqual([statusCode, headers['set-cookie']], [308, longCookies]);
  });

  it('asks once about a large POST, which runs once', async () => {
    const body = Buffer.alloc(5_000_000);
    const [questions, requests] = [first.questions.length, web.requests];
    const { bytes, headers } = await node.request('a.test', { ...as('token'), method: 'POST', body });
    assert.deepEqual([bytes, headers!['x-auth-request-access-token']!.length], [body.length, 15_000]);
    assert.deepEqual([first.questions.length, web.requests], [questions + 1, requests + 1]);
    assert.equal(first.questions.at(-1)!.headers['content-length'], undefined);
  });

  it('serves HTTP/2, and asks about the path with its prefix', async () => {
    const options = { servername: 'b.test', rejectUnauthorized: false };
    const session = http2.connect(`https://127.0.0.1:${node.httpsPort}`, options);
    const target = { ':authority': 'b.test', ':path': '/app/x' };
    const [ann, stranger] = await Promise.all([
      text(session.request({ ...target, ':method': 'POST', cookie: 'ann' }).end('body')),
      text(session.request(target)),
    ]).finally(() => session.close());
    const { url, headers, bytes } = JSON.parse(ann);
    assert.deepEqual([url, headers['remote-user'], bytes, stranger], ['/x', 'ann', 4, 'log in']);
    const asked = first.questions.at(-1)!.headers;
    assert.deepEqual([asked['x-forwarded-uri'], asked['x-forwarded-proto']], ['/app/x', 'https']);
  });

  it('asks about a websocket', async () => {
    const open = (cookie: string) =>
      new WebSocket(`ws://127.0.0.1:${node.httpPort}`, { headers: { host: 'a.test', cookie } });
    await assert.rejects(once(open('nobody'), 'open'), /302/);
    const socket = open('refresh');
    const [[response]] = await Promise.all([once(socket, 'upgrade'), once(socket, 'open')]);
    socket.send('hello');
    assert.equal(String(await once(socket, 'message').then(([data]) => data)), 'hello');
    socket.terminate();
    assert.deepEqual(response.headers['set-cookie'], longCookies);
  });

  it('refuses a large POST', async () => {
    const headers = { host: 'a.test', cookie: 'basic', expect: '100-continue', 'content-length': 5_000_000 };
    const request = http.request({ host: '127.0.0.1', port: node.httpPort, method: 'POST', headers });
    request.on('continue', () => request.destroy(new Error('the client was asked for its body')));
    const [response] = await once(request, 'response');
    assert.deepEqual([response.statusCode, await text(response)], [401, 'who?']);
    request.destroy();
  });

  it('forgets a client that resets its connection while the service is asked', async () => {
    const asked = first.questions.length;
    const client = connect(node.httpPort, '127.0.0.1');
    client.write('GET /left HTTP/1.1\r\nHost: a.test\r\nCookie: silent\r\n\r\n');
    await until(() => first.questions.length > asked);
    client.resetAndDestroy();
    // HAProxy has seen the reset when it has served a later request.
    await node.request('a.test', as('ann'));
    unanswered.pop()!.writeHead(403).end();
    // HAProxy logs a request when it frees it.
    assert.match((await logged('/left')).Reason, /authentication service/);
  });

  it('keeps its connections to the service', async () => {
    const before = first.connections;
    for (let count = 0; count < 50; count++) await node.request('a.test', as('ann'));
    assert.ok(first.connections - before < 25, `${first.connections - before} connections`);
  });

  it('reports a wrong port as the fault of the route, and not of the service that is asked', async () => {
    await node.follow(inStack('shop', 'a.test=PORT auth=sso:1'), sso(endpoint(firstAddress)));
    await until(() =>
      node.report.problems!.some(({ cause, service }) => cause === 'auth-port' && service === 'shop_web'),
    );
    assert.deepEqual(node.report.closed_addresses, []);
    await restore();
  });

  it('asks another stack’s service only if that is for the whole cluster', async () => {
    assert.equal((await node.request('other.test', as('ann'))).status, 503);
    assert.match(JSON.stringify(node.report.problems), /other.test answers 503.*no service shop_sso/);
    await node.follow(...applications(), {
      ...sso(endpoint(firstAddress)),
      options: { [authForLabel]: 'cluster' },
    });
    assert.equal((await node.request('other.test', as('ann'))).status, 200);
    await restore();
  });

  it('answers 503 while the service is removed or has no task', async () => {
    for (const [path, services] of [
      ['/removed', []],
      ['/stopped', [waiting('0', sso())]],
    ] as const) {
      await node.follow(...applications(), ...services);
      assert.equal((await node.request('a.test', as('ann', path))).status, 503);
      assert.match((await logged(path)).Reason, /authentication service is missing, or has no task/);
    }
    await restore();
  });

  // The timeout is HAProxy's own, so one version is enough.
  if (!isNewer && process.env.SHOAL_ALL_TESTS)
    it('answers 503 when the service is too slow', async function () {
      this.timeout(60_000);
      assert.equal((await node.request('a.test', as('silent', '/silent'))).status, 503);
      assert.match((await logged('/silent')).Reason, /did not answer in 10 s/);
    });

  it('fails no request while the service is replaced and HAProxy reloads, and lets old workers exit', async function () {
    this.timeout(60_000);
    const agent = new http.Agent({ keepAlive: true });
    const outcomes = new Set<string>();
    let isOver = false;
    const clients = ['ann', 'bob', 'ann', 'bob'].map(async (cookie, index) => {
      while (!isOver) {
        const sent = { ...as(cookie), agent, method: index < 2 ? 'GET' : 'POST' };
        const { status, headers } = await node.request('a.test', sent);
        outcomes.add(`${cookie} ${status} ${headers?.['remote-user']}`);
      }
    });
    const reload = (count: number, asked: OverlayService) =>
      node.follow(...applications(), service('more', `more${count}.test=80`), asked);
    try {
      for (const count of [1, 2]) await reload(count, sso(endpoint(firstAddress)));
      await reload(2, sso(endpoint(firstAddress, { is_draining: true })));
      first.kill();
      await reload(3, sso(endpoint(secondAddress)));
      await second.listen(secondAddress, port);
      await until(() => second.questions.length > 20);
    } finally {
      isOver = true;
      await Promise.all(clients).finally(() => agent.destroy());
    }
    assert.deepEqual([...outcomes].sort(), ['ann 200 ann', 'bob 200 bob']);
    await until(async () => (await node.haproxy.workerPids()).length === 1);
  });
});
