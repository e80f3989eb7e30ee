/** Tests which host names are served over plain HTTP while they have no certificate. */
import assert from 'node:assert/strict';
import { healthPath } from '../../../proto/routes/settings.ts';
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

describeWithEachHaproxy('a host name without a certificate', (started) => {
  const host = 'shop.example.com';
  const settings = { complete: true, certified_names: 'public', passwords: [{ id: '/admins', users }] };
  const headers = login('ann:secret');
  let node: RoutingNode;
  let web: Task;
  const serviceWith = (...more: string[]) => {
    const routes = [
      `${host}=${web.port}`,
      `${host}/admin=${web.port} passwords=admins`,
      `*.apps.example.com=${web.port}`,
      `nas.lan=${web.port} passwords=admins`,
      `www.example.com=https://${host}`,
    ];
    return service('web', [...routes, ...more].join(), endpoint('127.0.0.1'));
  };
  const statusOf = async (...request: Parameters<RoutingNode['request']>) =>
    (await node.request(...request)).status;

  before(async () => {
    node = started();
    web = await node.task('web');
    await node.follow(serviceWith());
  });
  beforeEach(() => node.apply(settings));

  it('neither asks for a password nor accepts one, and the log says why', async () => {
    const response = (await node.open(host, { path: '/admin/' })).resume();
    assert.deepEqual([response.statusCode, response.headers['www-authenticate']], [503, undefined]);
    const { status, body } = await node.request(host, { path: '/admin/', headers });
    assert.deepEqual([status, web.requests], [503, 0]);
    assert.match(body, /Temporarily unavailable/);
    await until(async () => {
      const { requests } = await node.server.readLog({ host, tail: 10, after: 0 });
      return requests.some(({ Reason }) => /no certificate/.test(Reason));
    });
  });

  it('keeps the login form of the application back too, also under a wildcard', async () => {
    assert.deepEqual([await statusOf(host), await statusOf('ann.apps.example.com')], [503, 503]);
  });

  it('is closed from its first request, although no update has named it', async () => {
    await node.follow(serviceWith(`new.example.com=${web.port} passwords=admins`));
    assert.equal(await statusOf('new.example.com'), 503);
  });

  it('answers challenges, health checks and redirects', async () => {
    await node.apply({ ...settings, challenges: [{ token: 't', key_authorization: 't.k' }] });
    assert.equal((await node.request(host, { path: '/.well-known/acme-challenge/t' })).body, 't.k');
    assert.equal(await statusOf(host, { path: healthPath }), 200);
    assert.equal((await node.request('www.example.com')).location, `https://${host}/`);
  });

  it('is served through a trusted proxy, if the visitor has used HTTPS', async () => {
    const through = (protocol: string) =>
      statusOf(host, { path: '/admin', headers: { ...headers, 'x-forwarded-proto': protocol } });
    assert.equal(await through('https'), 503);
    await node.apply({ ...settings, trusted_proxies: ['127.0.0.1/32'] });
    assert.deepEqual([await through('https'), await through('http')], [200, 503]);
  });

  it('is served if the cluster wants no certificate for it', async () => {
    assert.equal(await statusOf('nas.lan', { headers }), 200);
    await node.apply({ ...settings, certified_names: 'all' });
    assert.equal(await statusOf('nas.lan', { headers }), 503);
    await node.apply({ ...settings, certified_names: '' });
    assert.equal(await statusOf(host, { path: '/admin', headers }), 200);
  });

  it('is served over HTTPS as soon as its certificate arrives, without a reload', async () => {
    const pid = await node.workerPid();
    await node.apply({ ...settings, certificates: [{ id: host, pem: pemFor(host), hosts: [host] }] });
    assert.equal(await statusOf(host, { path: '/admin' }), 308);
    assert.equal(await statusOf(host, { path: '/admin', headers, isSecure: true }), 200);
    assert.equal(await node.workerPid(), pid);
  });

  it('doesn’t fall back to plain HTTP if the node can’t load its certificate', async () => {
    for (const pem of ['damaged', pemFor('weak', ['rsa:512'])]) {
      await node.apply({ ...settings, certificates: [{ id: 'own', pem, hosts: ['nas.lan'] }] });
      assert.equal(await statusOf('nas.lan'), 503);
    }
  });

  it('stays closed after a reboot without a manager', async () => {
    await node.server.stop();
    await node.haproxy.end(() => false);
    await node.start();
    await until(() => node.workerPid());
    assert.equal(await statusOf(host, { path: '/admin' }), 503);
  });
});
