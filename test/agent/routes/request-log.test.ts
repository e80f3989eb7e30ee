import assert from 'node:assert/strict';
import http2 from 'node:http2';
import { connect } from 'node:net';
import { text } from 'node:stream/consumers';
import { showRing } from '../../../agent/routes/request-log.ts';
import type { NodeRouteLogQuery } from '../../../proto/api/routes.ts';
import { healthPath } from '../../../proto/routes/settings.ts';
import { describeWithEachHaproxy, pemFor, type RoutingNode, type Task, until } from './fixture.ts';
import { service } from './states.ts';

let node: RoutingNode;
let task: Task;
/** The position at which the current test began. */
let after = 0;

const web = (name = 'web.1') => service('web', 'a.test=80', task.at('a.test', { name }));
const read = (query: Partial<NodeRouteLogQuery> = {}) =>
  node.server.readLog({ tail: 10_000, after, ...query });

/** HAProxy logs a request shortly after it has responded. */
async function logged(count: number) {
  let log = await read();
  await until(
    async () => {
      log = await read();
      return log.requests.length >= count;
    },
    () => JSON.stringify(log),
  );
  return log.requests;
}

async function assertLines(...expected: RegExp[]): Promise<void> {
  const lines = (await logged(expected.length)).map(
    ({ Client, Method, Host, Path, Status, Task, Reason }) =>
      `${Client} ${Method} ${Host}${Path} ${Status} ${Task}: ${Reason}`,
  );
  assert.equal(lines.length, expected.length, lines.join('\n'));
  for (const pattern of expected)
    assert.ok(
      lines.some((line) => pattern.test(line)),
      `${pattern} in\n${lines.join('\n')}`,
    );
}

async function sendRaw(head: string): Promise<void> {
  const socket = connect(node.httpPort, '127.0.0.1');
  socket.write(`${head}\r\nConnection: close\r\n\r\n`, 'latin1');
  await text(socket).catch(() => {});
}

describeWithEachHaproxy('the log of requests', (started) => {
  beforeEach(async function () {
    this.timeout(60_000);
    node = started();
    task = await node.task('first');
    await node.follow(web());
    await node.apply({ complete: true, trusted_proxies: ['::1/128'] });
    await node.followUntilUsed([task.port], web());
    after = (await read({ after: 0 })).position;
  });
  describe('lines', lineTests).timeout(60_000);
  describe('older requests', keepingTests).timeout(60_000);
  describe('the buffer', bufferTests).timeout(60_000);
});

function lineTests(): void {
  it('has each request once, with its task and the reason for an error of the proxy', async () => {
    const proxied = { address: '::1', headers: { 'x-forwarded-for': '192.0.2.7' } };
    await node.request('a.test', { path: healthPath });
    await node.request('a.test', { path: '/reset', method: 'PUT' });
    await node.request('a.test', proxied);
    await node.request('a.test', { ...proxied, path: '/reset', method: 'POST' });
    await node.request('b.test', { headers: proxied.headers });
    await sendRaw('not HTTP');
    await sendRaw(`GET / HTTP/1.1\r\nHost: a.test\r\nCookie: ${'x'.repeat(200_000)}`);
    const leaving = connect(node.httpPort, '127.0.0.1');
    leaving.write('GET /hold HTTP/1.1\r\nHost: a.test\r\n\r\n');
    await until(() => task.held.length > 0);
    leaving.resetAndDestroy();
    await logged(7);
    task.kill();
    await node.request('a.test');
    await assertLines(
      /PUT a.test\/reset 502 web.1: the task closed the connection without a response/,
      /^192.0.2.7 GET a.test\/ 200 web.1: $/,
      /^192.0.2.7 POST a.test\/reset 502 (web.1)?: the task closed the connection without a response/,
      /^127.0.0.1 GET b.test\/ 404 : no service has a route/,
      /^127.0.0.1 +400 : the request is malformed/,
      /^127.0.0.1 +(400|431) : .*too large/,
      /GET a.test\/hold .* web.1: the client closed/,
      /GET a.test\/ 503 (web.1: the task refused the connection|: the service has no task)/,
    );
    assert.ok(Math.abs(Date.parse((await logged(1))[0]!.Time) - Date.now()) < 60_000);
    assert.equal((await read({ statuses: ['error'] })).requests.length, 6);
    assert.equal((await read({ host: 'b.test' })).requests.length, 1);
    assert.equal((await read({ serviceIds: ['id-web'] })).requests.length, 5);
  });

  it('explains a refused address and a failed TLS handshake, but not a redirect', async () => {
    await node.follow(web(), service('closed', 'b.test=80 allow=192.0.2.0/24', task.at('b.test')));
    await node.apply({ certificates: [{ id: 'a', pem: pemFor('a.test'), hosts: ['a.test'] }] });
    await node.request('a.test');
    const tls = { servername: 'a.test', rejectUnauthorized: false };
    const session = http2.connect(`https://127.0.0.1:${node.httpsPort}`, tls);
    await text(session.request({ ':authority': 'a.test', ':path': '/?hidden' }).end());
    await new Promise<void>((resolve) => session.close(resolve));
    await node.request('b.test');
    await assert.rejects(node.request('c.test', { isSecure: true }));
    await assertLines(
      /a.test\/ 308 : $/,
      /a.test\/ 200 web.1: $/,
      /b.test\/ 403 : .*address/,
      /^127.0.0.1 +0 : the TLS handshake failed/,
    );
  });

  it('holds no query, credentials or control characters', async () => {
    const heads = [
      'GET /a?hidden HTTP/1.1\r\nHost: a.test\r\nAuthorization: Basic hidden\r\nCookie: hidden',
      'GET /a;session=hidden HTTP/1.1\r\nHost: a.test',
      'GET /a#hidden HTTP/1.1\r\nHost: a.test',
      'GET http://hidden:hidden@a.test/a?hidden HTTP/1.1\r\nHost: a.test',
      'GET http://hidden:hidden@a.test/a HTTP/1.0',
      'GET /a HTTP/1.1\r\nHost: hidden:hidden@a.test',
      'GET /a?hidden b HTTP/1.1\r\nHost: a.test',
      'GET /\x9b2J"\\ HTTP/1.1\r\nHost: a.test',
      'GET /a HTTP/1.1\r\nHost: a\t\x1b[2J.test',
      `GET /${'\xff'.repeat(5_000)} HTTP/1.1\r\nHost: ${'\xff'.repeat(5_000)}`,
    ];
    for (const head of heads) await sendRaw(head);
    const requests = await logged(heads.length);
    assert.equal(requests.length, heads.length);
    assert.doesNotMatch(await node.haproxy.ask(showRing), /hidden/);
    for (const { Method, Host, Path } of requests) assert.match(Method + Host + Path, /^[!-~]{0,1000}$/);
  });
}

/** HAProxy 3.2 can stall when pipelined requests exceed its buffer. */
async function sendMany(hostOf: (index: number) => string, hundreds: number): Promise<void> {
  for (let turn = 0; turn < hundreds; turn++) {
    const head = (index: number) => `GET /${'x'.repeat(40)} HTTP/1.1\r\nHost: ${hostOf(100 * turn + index)}`;
    await sendRaw(Array.from({ length: 100 }, (_, index) => head(index)).join('\r\n\r\n'));
  }
}

async function restart(writeRequests?: RoutingNode['writeRequests']): Promise<void> {
  await node.server.stop();
  node.writeRequests = writeRequests;
  await node.start();
  await node.follow(web());
  await node.apply({ complete: true });
}

function keepingTests(): void {
  it("keeps a host's errors through other hosts' requests and errors, a reload and a restart", async () => {
    await node.followUntilUsed(
      [task.port],
      web(),
      service('down', '*.b.test=80 passwords=missing', task.at('*.b.test')),
    );
    await node.request('a.test', { path: '/forgotten' });
    await node.request('a.test', { path: '/reset', method: 'PUT' });
    await sendMany((index) => `n${index}.b.test`, 12);
    await sendMany((index) => `n${index}.test`, 45);
    const { requests, reach } = await read({ host: 'a.test' });
    assert.deepEqual(
      requests.map(({ Path, Status }) => `${Path} ${Status}`),
      ['/reset 502'],
    );
    const { Time } = requests[0]!;
    assert.ok(reach!.Errors < Time && Time < reach!.Requests, JSON.stringify(reach));
    await until(async () => (await read({ host: '*.b.test' })).reach!.Errors > Time);
    await node.follow(web());
    await restart();
    const timeMs = Date.parse(Time);
    const found = (query: Partial<NodeRouteLogQuery>) => read({ host: 'a.test', ...query });
    const restored = await found({ statuses: ['5xx'], sinceMs: timeMs, untilMs: timeMs });
    assert.deepEqual([restored.requests, restored.reach!.Errors], [requests, reach!.Errors]);
    for (const query of [{ statuses: ['500', '2xx'] }, { sinceMs: timeMs + 1 }, { untilMs: timeMs - 1 }])
      assert.deepEqual((await found(query)).requests, []);
    assert.deepEqual((await found({ serviceIds: ['id-down'] })).requests, []);
  });

  it('writes each request once for --route-log, also around a reload and a restart', async () => {
    const written: string[] = [];
    const write: RoutingNode['writeRequests'] = (requests) => {
      for (const { Host, Path } of requests) if (Host === 'w.test') written.push(Path);
    };
    await restart(write);
    try {
      await sendMany(() => 'w.test', 40);
      await node.request('w.test', { path: '/before', method: 'POST' });
      await node.follow(web(), service('other', 'b.test=80'));
      await node.request('w.test', { path: '/reloaded' });
      await node.server.stop();
      await node.request('w.test', { path: '/meanwhile' });
      await restart(write);
      await until(() => written.includes('/meanwhile'));
      assert.deepEqual(written.filter((path) => !path.startsWith('/x')).sort(), [
        '/before',
        '/meanwhile',
        '/reloaded',
      ]);
      assert.equal(written.length, 4_003);
    } finally {
      await restart();
    }
  });
}

function bufferTests(): void {
  it('shows a service none of the requests from before it took over a route', async () => {
    await node.request('a.test', { path: '/former' });
    await node.followUntilUsed([task.port], service('next', 'a.test=80', task.at('a.test')));
    await node.request('a.test', { path: '/own' });
    await logged(2);
    const { requests } = await read({ serviceIds: ['id-next'] });
    assert.deepEqual(
      requests.map(({ Path }) => Path),
      ['/own'],
    );
  });

  it('keeps the requests of replaced workers and the names of ended tasks', async () => {
    await node.request('a.test', { path: '/before' });
    const slow = node.request('a.test', { path: '/hold' });
    await until(() => task.held.length > 0);
    await node.follow(web(), service('other', 'b.test=80'));
    assert.ok((await node.haproxy.workerPids()).length > 1);
    task.held[0]!.end();
    await slow;
    await until(async () => (await node.haproxy.workerPids()).length === 1);
    await node.follow(web('web.2'), service('other', 'b.test=80'));
    await node.request('a.test', { path: '/after' });
    await node.follow(service('third', 'c.test=80'));
    await until(async () => (await node.haproxy.workerPids()).length === 1);
    assert.deepEqual(
      (await logged(3)).map(({ Path, Task, ServiceID }) => `${Path} ${Task} ${ServiceID}`),
      ['/before web.1 id-web', '/hold web.1 id-web', '/after web.2 id-web'],
    );
  });

  it('can be read while HAProxy reloads and its old worker exits', async () => {
    let isDone = false;
    const changes = async () => {
      for (const host of ['b.test', 'c.test']) await node.follow(web(), service('other', `${host}=80`));
      await until(async () => (await node.haproxy.workerPids()).length === 1);
    };
    const changed = changes().finally(() => (isDone = true));
    while (!isDone) await read();
    await changed;
  });

  it('does not block the master with questions to a replaced worker that no longer answers', async () => {
    const slow = node.request('a.test', { path: '/hold' });
    await until(() => task.held.length > 0);
    const replaced = (await node.workerPid())!;
    await node.follow(web(), service('other', 'b.test=80'));
    process.kill(replaced, 'SIGSTOP');
    try {
      for (let turn = 0; turn < 12; turn++) await read();
    } finally {
      process.kill(replaced, 'SIGCONT');
      task.held[0]!.end();
    }
    assert.equal((await slow).status, 200);
    await until(async () => (await node.haproxy.workerPids()).length === 1);
  });

  it('is bounded, and continues after a position, also when shoald has restarted', async () => {
    await sendMany(() => 'b.test', 60);
    await node.request('b.test', { path: '/last' });
    await until(async () => (await read({ tail: 10 })).requests.some(({ Path }) => Path === '/last'));
    const { requests, position } = await read();
    assert.equal(requests.length, 3_000);
    await node.server.stop();
    await node.start();
    await node.request('a.test', { path: '/next' });
    await until(async () => (await read({ after: position })).requests.length > 0);
    assert.deepEqual(
      (await read({ after: position })).requests.map(({ Path, Task }) => `${Path} ${Task}`),
      ['/next web.1'],
    );
  });
}
