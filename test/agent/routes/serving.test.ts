import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync, readlinkSync, statSync } from 'node:fs';
import { Agent } from 'node:http';
import { connect } from 'node:http2';
import { createConnection } from 'node:net';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { healthPath } from '../../../proto/routes/settings.ts';
import { describeWithEachHaproxy, pemFor, type RoutingNode, type Task, until } from './fixture.ts';
import { endpoint, service, waiting } from './states.ts';

describeWithEachHaproxy('HAProxy serving routes', (started) => {
  let node: RoutingNode;
  let web: Task;
  let api: Task;
  const secure = { id: 'secure.test', pem: '', hosts: ['secure.test'] };
  const local = (name: string, route: string, task: Task) =>
    service(name, `${route}=${task.port}`, endpoint('127.0.0.1'));
  const services = () => [
    local('web', 'shop.test', web),
    local('api', 'shop.test/api', api),
    local('deep', 'shop.test/api/v2', web),
    local('secure', 'secure.test', web),
    waiting('0', service('empty', 'empty.test=80')),
    service('pair', 'pair.test=1', web.at('pair.test'), api.at('pair.test')),
    service(
      'shared',
      'shared.test=1',
      web.at('shared.test', { weight: 900 }),
      api.at('shared.test', { weight: 300 }),
    ),
    service('half', 'half.test=1', endpoint('127.0.0.1'), api.at('half.test')),
  ];

  before(async () => {
    node = started();
    [web, api] = [await node.task('web'), await node.task('api')];
    secure.pem = pemFor('secure');
    await node.follow(...services());
    await node.apply({ complete: true, certificates: [secure] });
  });
  afterEach(() => node.apply({ complete: true, certificates: [secure] }));

  for (const [host, path, task] of [
    ['shop.test', '/', 'web'],
    ['shop.test', '/api', 'api'],
    ['shop.test', '/api?a=1', 'api'],
    ['shop.test', '/api/v1/x', 'api'],
    ['shop.test', '/api/v2/x', 'web'],
    ['shop.test', '/apix', 'web'],
    ['shop.test', '//api?a=%2f//', 'api'],
    ['shop.test', '/x/../api', 'api'],
    ['shop.test', '/./%61pi/', 'api'],
    ['shop.test', '/api/../x', 'web'],
    ['shop.test', '/resize/https://a.test/100%?', 'web'],
    ['SHOP.Test.:8080', '/api/', 'api'],
  ] as const) {
    it(`passes ${host}${path} unchanged to ${task}`, async () => {
      const seen = await node.request(host, { path });
      assert.deepEqual([seen.task, seen.url, seen.headers?.host], [task, path, host]);
    });
  }

  it('responds with a one-line explanation when the host is unknown, and with a page when the route has no task', async () => {
    for (const host of ['other.test', 'shop.test.other', 'shop.tes', 'shop.test/api'])
      assert.match((await node.request(host)).body, /^404 Not Found: no service .*\n$|400 Bad request/, host);
    const { status, body } = await node.request('empty.test');
    assert.equal(status, 503);
    assert.match(body, /<h1>Temporarily unavailable</);
  });

  it('answers the health path for any host, over IPv6 too', async () => {
    for (const address of ['127.0.0.1', '::1'])
      for (const host of ['10.0.0.1', 'secure.test'])
        assert.equal((await node.request(host, { path: healthPath, address })).body, 'OK\n');
  });

  it('redirects to HTTPS with method, path and query when the host has a certificate', async () => {
    const { status, location } = await node.request('Secure.test:80', {
      method: 'POST',
      path: '/a/b?c=%20d',
    });
    assert.deepEqual([status, location], [308, `https://secure.test:${node.httpsPort}/a/b?c=%20d`]);
  });

  it('answers the challenge for an ACME token instead of redirecting, but only while the token is known', async () => {
    const ask = (token: string) =>
      node.request('secure.test', { path: `/.well-known/acme-challenge/${token}` });
    await node.apply({ challenges: [{ token: 'to-k_en', key_authorization: 'to-k_en.print' }] });
    assert.equal((await ask('to-k_en')).body, 'to-k_en.print');
    assert.equal((await ask('other')).status, 308);
    await node.apply();
    assert.equal((await ask('to-k_en')).status, 308);
  });

  it('speaks HTTP/2', async () => {
    const session = connect(`https://127.0.0.1:${node.httpsPort}`, {
      servername: 'secure.test',
      rejectUnauthorized: false,
    });
    const { headers } = JSON.parse(await text(session.request({ ':authority': 'secure.test' })));
    session.close();
    assert.deepEqual(
      [headers['x-forwarded-proto'], headers['x-forwarded-port']],
      ['https', `${node.httpsPort}`],
    );
  });

  it("does not present another host's certificate for an unknown host name", async () => {
    await assert.rejects(node.request('shop.test', { isSecure: true }), /unrecognized name/);
  });

  it('forwards each event of a stream immediately, and forwards a large upload', async () => {
    const opening = node.open('shop.test', { path: '/hold' });
    await until(() => web.held.length > 0);
    const stream = web.held.pop()!.writeHead(200, { 'content-type': 'text/event-stream' });
    stream.write('data: 1\n\n');
    assert.equal(String(await once(await opening, 'data')), 'data: 1\n\n');
    stream.end();
    const body = Buffer.alloc(50e6);
    assert.equal(
      (await node.request('secure.test', { isSecure: true, method: 'PUT', body })).bytes,
      body.length,
    );
  });

  const claimed = {
    forwarded: 'for=192.0.2.1',
    'x-forwarded-for': '192.0.2.1',
    'x-forwarded-proto': 'https',
    'x-forwarded-host': 'front.test',
    'x-forwarded-prefix': '/x',
  };
  const forwarding = async (host: string, headers: Record<string, string>) => {
    const seen = (await node.request(host, { headers })).headers ?? {};
    return Object.fromEntries(Object.entries(seen).filter(([name]) => /forwarded|real/.test(name)));
  };

  it("replaces a client's own forwarding headers", async () => {
    await node.apply({ trusted_proxies: ['192.0.2.0/24'] });
    assert.deepEqual(
      await forwarding('shop.test', {
        ...claimed,
        ...Object.fromEntries(
          ['x-real-ip', 'x_forwarded_for', 'X-Forwarded_For', 'X_Forwarded-Proto', 'X-Real_IP'].map(
            (name) => [name, '192.0.2.1'],
          ),
        ),
      }),
      {
        'x-forwarded-for': '127.0.0.1',
        'x-forwarded-proto': 'http',
        'x-forwarded-host': 'shop.test',
        'x-forwarded-port': `${node.httpPort}`,
        'x-real-ip': '127.0.0.1',
      },
    );
    assert.equal((await node.request('secure.test', { headers: claimed })).status, 308);
  });

  it('keeps a trusted proxy’s forwarding headers, and does not redirect requests that the proxy received over HTTPS', async () => {
    await node.apply({ trusted_proxies: ['127.0.0.0/8', '2001:db8::/32'] });
    assert.deepEqual(await forwarding('secure.test', claimed), {
      ...claimed,
      'x-forwarded-for': '192.0.2.1, 127.0.0.1',
      'x-forwarded-port': `${node.httpsPort}`,
      'x-real-ip': '192.0.2.1',
    });
    assert.equal((await node.request('secure.test')).status, 308);
  });

  it('takes the address of a visitor from the last entry that a trusted proxy added', async () => {
    await node.apply({ trusted_proxies: ['127.0.0.0/8', '10.0.0.0/8'] });
    for (const [chain, client] of [
      ['192.0.2.6, 203.0.113.5', '203.0.113.5'],
      ['192.0.2.6, 2001:db8::5, 10.0.0.1, 10.0.0.2', '2001:db8::5'],
      ['192.0.2.6, unknown', '127.0.0.1'],
    ] as const) {
      const seen = await forwarding('shop.test', { 'x-forwarded-for': chain, 'x-real-ip': '192.0.2.6' });
      assert.equal(seen['x-real-ip'], client, chain);
    }
    assert.equal((await forwarding('shop.test', { 'x-real-ip': '192.0.2.6' }))['x-real-ip'], '192.0.2.6');
  });

  it('passes 64 KiB of headers and 500 fields in both directions', async () => {
    const fields = Object.fromEntries(Array.from({ length: 495 }, (_, at) => [`x-h${at}`, 'v'.repeat(121)]));
    for (const headers of [{ cookie: 'x'.repeat(65_400) }, fields]) {
      const session = connect(`https://127.0.0.1:${node.httpsPort}`, {
        servername: 'secure.test',
        rejectUnauthorized: false,
        maxHeaderListPairs: 1_000,
        maxSendHeaderBlockLength: 200_000,
      });
      const overHttp2 = JSON.parse(await text(session.request({ ':authority': 'secure.test', ...headers })));
      session.close();
      for (const seen of [overHttp2, await node.request('shop.test', { headers })])
        for (const [name, value] of Object.entries(headers)) assert.equal(seen.headers[name], value);
      const opening = node.open('shop.test', { path: '/hold' });
      await until(() => web.held.length > 0);
      web.held.pop()!.writeHead(200, headers).end();
      assert.equal((await opening).resume().statusCode, 200);
    }
    const { status } = await node.request('shop.test', { headers: { cookie: 'x'.repeat(79_000) } });
    assert.match(String(status), /400|431/);
  });

  it("passes on a task's refusal of an upload that is still arriving", async () => {
    for (const version of ['--http1.1', '--http2']) {
      const resolve = ['--noproxy', '*', '--resolve', `secure.test:${node.httpsPort}:127.0.0.1`];
      const upload = ['-H', 'Expect:', '--data-binary', '@-', `https://secure.test:${node.httpsPort}/refuse`];
      const curl = spawn('curl', ['-sk', version, '-w', '%{http_code}', ...resolve, ...upload]);
      curl.stdin.end(Buffer.alloc(20e6));
      assert.equal(await text(curl.stdout), 'too large413', version);
    }
  });

  it('tells the task when a client leaves a long poll', async () => {
    const client = createConnection(node.httpPort, '127.0.0.1');
    client.write('GET /hold HTTP/1.1\r\nHost: shop.test\r\n\r\n');
    await until(() => web.held.length > 0);
    client.end();
    await once(web.held.pop()!, 'close');
  });

  it('distributes the requests of one connection by weight', async () => {
    const agent = new Agent({ keepAlive: true, maxSockets: 1 });
    const all = await Promise.all(Array.from({ length: 100 }, () => node.request('shared.test', { agent })));
    agent.destroy();
    const share = all.filter(({ task }) => task === 'api').length;
    assert.ok(Math.abs(share - 25) <= 2, `${share} of 100`);
  });

  it('tries another task when a connect fails, but never repeats a request that was sent', async () => {
    for (let turn = 0; turn < 4; turn++)
      assert.equal((await node.request('half.test', { method: 'POST', body: 'x' })).task, 'api');
    const before = web.requests + api.requests;
    const { status } = await node.request('pair.test', { method: 'POST', path: '/reset', body: 'x' });
    assert.deepEqual([status, web.requests + api.requests - before], [502, 1]);
  });

  it('adds, renews, replaces and removes certificates without a reload', async () => {
    const pid = await node.workerPid();
    const shown = async (host: string) => (await node.request(host, { isSecure: true })).certificate;
    const hosts = ['shop.test', ...Array.from({ length: 120 }, (_, index) => `h${index}.test`)];
    await node.apply({
      certificates: [
        { ...secure, pem: pemFor('renewed') },
        { id: 'own..1', pem: pemFor('own'), hosts },
      ],
    });
    assert.deepEqual(
      [await shown('secure.test'), await shown('shop.test'), await shown('h99.test')],
      ['renewed', 'own', 'own'],
    );
    await node.apply({
      certificates: [{ id: 'own..2', pem: pemFor('next'), hosts }],
      removed_certificates: ['own..1'],
    });
    assert.equal(await shown('shop.test'), 'next');
    await node.apply({ complete: true });
    assert.equal((await node.request('secure.test')).task, 'web');
    await assert.rejects(shown('secure.test'));
    assert.equal(await node.workerPid(), pid);
  });

  it('reports each bad certificate with its host, and serves the other certificates', async () => {
    const [key] = /-----BEGIN PRIVATE.*PRIVATE KEY-----\n/s.exec(pemFor('other'))!;
    const certificates = [
      { id: 'a', pem: pemFor('weak', ['rsa:512']), hosts: ['shop.test'] },
      { id: 'b', pem: key + pemFor('mismatch').split('END PRIVATE KEY-----')[1], hosts: ['empty.test'] },
      { id: 'c', pem: 'text', hosts: ['half.test'] },
      { id: 'd', pem: pemFor('good'), hosts: ['pair.test'] },
    ];
    await node.apply({ certificates });
    assert.deepEqual(node.report.problems?.map(({ host }) => host).sort(), [
      'empty.test',
      'half.test',
      'shop.test',
    ]);
    assert.equal(node.report.is_serving, true);
    assert.equal((await node.request('pair.test', { isSecure: true })).certificate, 'good');
    assert.equal((await node.request('shop.test')).status, 503);
  });

  it('runs unprivileged in an empty directory, and leaves no private key on disk', async () => {
    const pid = await node.workerPid();
    assert.doesNotMatch(readFileSync(`/proc/${pid}/status`, 'utf8'), /^(Uid|Gid|Groups):.*\b0\b/m);
    const folder = join(node.runDir, 'routes');
    assert.equal(readlinkSync(`/proc/${pid}/root`), join(folder, 'empty'));
    for (const name of ['', 'master.sock', 'worker.sock'])
      assert.equal(statSync(join(folder, name)).mode & 0o077, 0);
    const all = [node.dataDir, node.runDir].flatMap((path) =>
      readdirSync(path, { recursive: true, withFileTypes: true }),
    );
    for (const { parentPath, name } of all.filter((entry) => entry.isFile()))
      assert.ok(!readFileSync(join(parentPath, name), 'utf8').includes(secure.pem.split('\n')[2]!), name);
  });

  it('counts responses and their times for each route, across reloads', async () => {
    const figures = async (name: string) =>
      (await node.server.figures()).find(({ route }) => route === name)!;
    await node.follow(
      ...services(),
      local('counted', 'counted.test', web),
      waiting('0', service('none', 'none.test=80')),
    );
    await node.request('none.test');
    await node.request('counted.test');
    const slow = node.request('counted.test', { path: '/hold' });
    await until(() => web.held.length > 0);
    setTimeout(() => web.held.pop()!.writeHead(404).end(), 60);
    await slow;
    await node.follow(local('counted', 'counted.test', web), waiting('0', service('none', 'none.test=80')));
    await node.request('counted.test');
    assert.deepEqual((await figures('none.test')).responses, [0, 0, 0, 0, 1]);
    const { service: name, responses, buckets, totalSeconds } = await figures('counted.test');
    assert.deepEqual(
      [name, responses, buckets.at(-1)],
      ['counted', [0, 2, 0, 1, 0], { seconds: Infinity, count: 3 }],
    );
    assert.ok(buckets.find(({ seconds }) => seconds === 0.05)!.count < 3);
    assert.ok(totalSeconds >= 0.055 && totalSeconds < 10, `${totalSeconds}`);
    await node.follow(...services());
  });
});
