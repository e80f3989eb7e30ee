import assert from 'node:assert/strict';
import { HaproxySync } from '../../../agent/routes/haproxy-sync.ts';
import { routeTableOf } from '../../../agent/routes/route-table.ts';
import { withRoutesUpdate } from '../../../agent/routes/served-state.ts';
import { realClock } from '../../../cli/runtime.ts';
import { mostErrorPageBytes, routeLimits } from '../../../proto/routes/route-limits.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';
import { largestHeaders, largestRoutes, usersOf } from '../../manager/routes/largest-routes.ts';
import { describeWithEachHaproxy, type RoutingNode, until } from './fixture.ts';
import { endpoint, service, stateOf, waiting } from './states.ts';

describeWithEachHaproxy('another stack’s route', (started, isNewer) => {
  let node: RoutingNode;
  let other: ReturnType<typeof service>;
  const answerOf = (...request: Parameters<RoutingNode['request']>) =>
    node.request(...request).then(
      ({ task, status }) => task ?? status,
      ({ code }) => code,
    );

  before(async () => {
    node = started();
    other = service('hr', 'hr.test=1', (await node.task('hr')).at('hr.test'));
    await node.follow(other);
    await node.apply({ complete: true });
  });

  // One version is enough for the slowest test.
  if (!isNewer)
    it('answers while a stack has every option at its limit, and first after a restart of HAProxy', async function () {
      this.timeout(120_000);
      const { routes, servers, addresses, headers, passwords } = routeLimits;
      const tasks = Array.from({ length: servers.most / routes.most / 10 }, (_, at) =>
        endpoint(`127.0.1.${at + 1}`),
      );
      const label = largestRoutes(routes.most, addresses.most / routes.most);
      const [host, path] = label.split(',')[2]!.split('=')[0]!.split('/') as [string, string];
      const sent = { path: `/${path}/`, headers: { 'x-forwarded-for': 'fd00::a' } };
      const isLoaded = async () => (await answerOf(host, sent)) === 401;
      const answers = new Set<unknown>();
      const isOtherServed = async () => (await answerOf('hr.test')) === 'hr';
      const waitUntilLoaded = () =>
        until(async () => answers.add(await answerOf('hr.test')) && (await isLoaded()), undefined, 50_000);
      node.send({
        trusted_proxies: ['127.0.0.1/32'],
        passwords: [{ id: '/staff', users: usersOf(passwords.most) }],
        error_pages: [{ service_id: 'id-shop', html: 'x'.repeat(mostErrorPageBytes) }],
      });
      const shop = waiting('0', service('shop', label, ...tasks));
      shop.options!['shoal.route.headers'] = largestHeaders(headers.most / routes.most);
      void node.follow(other, shop);
      await waitUntilLoaded();
      assert.deepEqual([...answers], ['hr']);

      process.kill(-node.masterPid(), 'SIGKILL');
      await until(async () => !(await isOtherServed()));
      await until(isOtherServed);
      assert.equal(await isLoaded(), false, 'the other route has waited for the large stack');
      await waitUntilLoaded();
      assert.deepEqual([...answers], ['hr']);
    });

  it('answers beside lists of passwords that an older release has accepted, and the costliest is left out', async () => {
    const routes = Array.from({ length: 10 }, (_, at) => `a${at}.test=1 passwords=few`);
    await node.follow(
      other,
      waiting('0', service('shop', routes.join())),
      service('big', 'big.test=1 passwords=many'),
    );
    const passwords = [
      { id: '/many', users: usersOf(7_000, '10') },
      { id: '/few', users: usersOf(20, '06') },
    ];
    await node.apply({ passwords });
    const answers = await Promise.all(['hr.test', 'a9.test', 'big.test'].map((host) => answerOf(host)));
    assert.deepEqual(answers, ['hr', 401, 503]);
    assert.match(node.report.problems![0]!.message!, /^the route big\.test answers 503, .* too long to load/);
  });

  it('answers beside a route that HAProxy rejects, which gets 503 and is reported', async () => {
    await node.server.stop();
    const { programs, addresses, httpPort, httpsPort, runDir } = node;
    const sync = new HaproxySync({
      ...{ clock: realClock, log: silentLog, folder: `${runDir}/routes`, isAccepted: () => true },
      haproxy: { programs, addresses, httpPort, httpsPort },
    });
    // No label is known that leads to such a rule.
    const backends = routeTableOf(stateOf([other, service('shop', 'bad.test=1 allow=::1')])).backends.map(
      (one) =>
        one.definition.allow ? { ...one, definition: { ...one.definition, allow: ['1.2.3.4/99'] } } : one,
    );
    const served = withRoutesUpdate(undefined, { serves: true });
    await sync.apply(backends, served, []);
    await sync.requests.release();
    assert.deepEqual([await answerOf('hr.test'), await answerOf('bad.test')], ['hr', 503]);
    assert.match(
      sync.refusals(served)[0]!.message,
      /^the route bad\.test answers 503, because HAProxy rejects it/,
    );
  });
});
