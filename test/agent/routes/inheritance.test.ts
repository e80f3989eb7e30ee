/** Tests that a longer path inherits the protection of a shorter one. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { allowed } from '../../manager/routes/largest-routes.ts';
import { describeWithEachHaproxy, login, type RoutingNode, type Task, users } from './fixture.ts';
import { endpoint, service } from './states.ts';

describeWithEachHaproxy('a route below a protected route', (started) => {
  let node: RoutingNode;
  let web: Task;
  const inStack = (stack: string, routes: readonly string[]) => ({
    ...service(stack, routes.join().replaceAll('PORT', `${web.port}`), endpoint('127.0.0.1')),
    stack,
  });
  const upper = ['a.test=PORT', '*.b.test=PORT passwords=admins'];
  const admin = 'a.test/admin=PORT allow=127.0.0.1 passwords=admins';
  const lower = [
    'a.test/admin/api=PORT strip-prefix',
    'a.test/admin/api/v2/users=PORT',
    'a.test/admin/robots=PORT passwords=admins',
    'a.test/admin/near=PORT allow=::1',
    'a.test/admin/hook=PORT public',
    'a.test/admin/hook/v2=PORT',
    'a.test/admin/metrics=PORT public allow=::1',
    'a.test/admin/old=https://docs.test',
    'a.test/admin/old/new=PORT',
    'a.test/admin/help=https://docs.test public',
    'a.test/administrator=PORT',
    '*.b.test/api=PORT',
    'own.b.test/api=PORT',
  ];
  const follow = (...more: string[]) =>
    node.follow(inStack('shop', [...upper, ...more]), inStack('api', lower));
  /** Returns the statuses for a stranger, for ann of the stack shop, for bob of the stack api, and for a stranger at ::1. */
  const statusesOf = (url: string) => {
    const [host = '', path = ''] = url.split(/(\/.*)/);
    const clients = [
      {},
      { headers: login('ann:secret') },
      { headers: login('bob:secret') },
      { address: '::1' },
    ];
    return Array.fromAsync(clients, async (client) => (await node.request(host, { path, ...client })).status);
  };

  before(async () => {
    node = started();
    web = await node.task('web');
    await follow(admin);
    const passwords = [
      { id: 'shop/admins', users: users.slice(0, 1) },
      { id: 'api/admins', users: users.slice(1) },
    ];
    await node.apply({ complete: true, passwords });
  });

  for (const [what, url, expected] of [
    ['inherits its addresses, and the passwords of its stack', 'a.test/admin/api/x', [401, 200, 401, 403]],
    ['inherits through other routes', 'a.test/admin/api/v2/users', [401, 200, 401, 403]],
    ['keeps the addresses if it has its own passwords', 'a.test/admin/robots', [401, 401, 200, 403]],
    ['keeps the passwords if it has its own addresses', 'a.test/admin/near', [403, 403, 403, 401]],
    ['is open if it is public', 'a.test/admin/hook', [200, 200, 200, 200]],
    ['is open below a public route', 'a.test/admin/hook/v2', [200, 200, 200, 200]],
    ['has only its own protection if it is public', 'a.test/admin/metrics', [403, 403, 403, 200]],
    ['is protected as a redirect', 'a.test/admin/old', [401, 308, 401, 403]],
    ['inherits through a redirect', 'a.test/admin/old/new', [401, 200, 401, 403]],
    ['is open as a public redirect', 'a.test/admin/help', [308, 308, 308, 308]],
    ['is not a path that merely begins alike', 'a.test/administrator', [200, 200, 200, 200]],
    ['inherits within a wildcard', 'ann.b.test/api', [401, 200, 401, 401]],
    ['is not a host that the wildcard doesn’t serve', 'own.b.test/api', [200, 200, 200, 200]],
    ['can’t be reached by another spelling', 'a.test/ADMIN/api', [400, 400, 400, 400]],
  ] as const)
    it(what, async () => assert.deepEqual(await statusesOf(url), expected));

  it('asks with the same realm, so that a browser doesn’t ask twice', async () => {
    const response = (await node.open('a.test', { path: '/admin/api' })).resume();
    assert.match(response.headers['www-authenticate']!, /^Basic realm="a.test\/admin",/);
  });

  it('follows a change of the other service', async () => {
    await follow('a.test/admin=PORT allow=::1');
    assert.deepEqual(await statusesOf('a.test/admin/api'), [403, 403, 403, 200]);
    await follow('a.test/admin=PORT allow=127.0.0.1');
    assert.deepEqual(await statusesOf('a.test/admin/api'), [200, 200, 200, 403]);
  });

  it('inherits nothing while the managers can’t store `public`, and serves the entries that they repeat once', async () => {
    const { options, ...api } = inStack('api', lower);
    await node.follow(inStack('shop', [admin]), {
      ...api,
      options: { 'shoal.route': options!['shoal.route']! },
    });
    assert.deepEqual(await statusesOf('a.test/admin/api'), [200, 200, 200, 200]);
    await node.follow(inStack('shop', [admin]), inStack('api', [...lower, 'a.test/admin/hook=PORT']));
    assert.deepEqual(await statusesOf('a.test/admin/hook'), [200, 200, 200, 200]);
  });

  it('shares a long list of addresses, so that the limits still bound the configuration', async () => {
    const below = Array.from({ length: 900 }, (_, at) => `a.test/admin/${at}=PORT`);
    await follow(`a.test/admin=PORT ${allowed(9_999)} allow=::1`, ...below);
    assert.deepEqual(await statusesOf('a.test/admin/899'), [403, 403, 403, 200]);
    const status = readFileSync(`/proc/${await node.workerPid()}/status`, 'utf8');
    assert.ok(Number(/^VmRSS:\s*(\d+)/m.exec(status)![1]) < 300_000, status);
  });
});
