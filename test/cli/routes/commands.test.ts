/** Tests how the client and the API show routes. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { newRoutes } from '../../../cli/commands/route/new-routes.ts';
import type { RouteList } from '../../../proto/api/routes.ts';
import { testTask } from '../../manager/api/host.ts';
import { waitFor } from '../clusters/daemon.ts';
import { RoutedCluster, serving } from './routed-cluster.ts';

describe('cli: routes', function () {
  this.timeout(60_000);
  let cluster: RoutedCluster;
  const create = (...flags: string[]) =>
    cluster.shoal('service', 'create', '--name=web', '--replicas=0', '--no-resolve-image', ...flags, 'nginx');

  beforeEach(async () => {
    cluster = await RoutedCluster.start();
    cluster.node('h1', { RouteServer: serving });
  });
  afterEach(() => cluster.stacks.close());

  it('lists routes with their certificates, then explains failed certificate orders and nodes that don’t serve routes', async () => {
    cluster.agree();
    await cluster.service('web', 'a.test=80,b.test/api=81,c.test=80,d.test=80');
    cluster.certificate('a.test', cluster.issued(60));
    cluster.certificate('b.test', cluster.failure());
    cluster.certificate('d.test', cluster.own(-3));
    const { host, stacks } = cluster;
    const NetworksAttachments = [
      { NetworkID: host.store.find('network', 'name', 'ingress')[0]!.ID, Addresses: [] },
    ];
    for (const DesiredState of ['running', 'shutdown'] as const) {
      const object = testTask(host, stacks.service('web').ID, { NetworksAttachments, DesiredState });
      host.apply([{ op: 'create', kind: 'task', object }]);
    }
    const { stdout, stderr } = await cluster.shoal('route', 'ls');
    assert.deepEqual(stdout.replace(/ {2,}/g, '|').trim().split('\n'), [
      'ADDRESS|SERVICE|PORT|TASKS|CERTIFICATE',
      'https://a.test|web|80|1|Test CA, expires in 60 days',
      'https://b.test/api|web|81|1|failed, answers 503',
      'https://c.test|web|80|1|being ordered, answers 503',
      'https://d.test|web|80|1|own, expired 3 days ago',
    ]);
    assert.match(stderr, /b.test: no DNS record\n +→ add an A record\n +→ the order is retried in (59m|1h)/);
    assert.match(stderr, /node m1: routes are not served: it has no overlay networks/);
    assert.equal(
      (await cluster.shoal('route', 'ls', '-q', '-f', 'certificate=failing')).stdout,
      'b.test/api\n',
    );
    const why = (await cluster.shoal('service', 'why', 'web')).stdout;
    assert.match(why, /https:\/\/a.test +80 +1 +Test CA, expires in 60 days/);
    assert.equal(why.match(/no DNS record/g)?.length, 1);
  });

  it('shows a limited user only the routes of its own stacks, and never shows a private key', async () => {
    await cluster.service('shop_api', 'shop.test=80', {}, 'shop');
    await cluster.service('bank_api', 'bank.test=80', {}, 'bank');
    cluster.certificate('shop.test', cluster.issued(60));
    const Problems = [{ Message: 'refused', Host: 'bank.test', Since: cluster.at(0) }];
    cluster.node('h1', { RouteServer: { IsServing: true, Problems } });
    const user = await cluster.stacks.user({ Role: 'view', Stacks: ['shop'] });
    const { json, text } = await user.get('/swarm/routes');
    assert.deepEqual(
      (json as RouteList).Routes.map(({ URL }) => URL),
      ['https://shop.test'],
    );
    assert.doesNotMatch(text + (await user.get('/swarm/problems')).text, /bank/);
    assert.doesNotMatch((await cluster.stacks.local.get('/swarm/routes')).text, /secret-key/);
  });

  it('prints the HTTPS address after a deploy, once the certificate is issued', async () => {
    cluster.agree();
    cluster.certificate('a.test', cluster.failure(1, 'nodes'));
    const { barriers } = cluster.host;
    const created = create('--route', 'a.test=80');
    await waitFor('the client to wait', 20_000, async () => cluster.host.barriers > barriers + 8);
    cluster.certificate('a.test', cluster.issued(90));
    const { status, stdout, stderr } = await created;
    assert.deepEqual([status, stdout], [0, `${cluster.stacks.service('web').ID}\n`]);
    assert.match(stderr, /\nhttps:\/\/a.test\n$/);
    assert.doesNotMatch(stderr, /no certificate/);
  });

  it('reports after an update that HAProxy is missing and the ACME terms are not accepted, and exits with 0', async () => {
    await cluster.service('web', 'a.test=80');
    const Problems = [
      { Message: 'HAProxy is not installed', Remedy: 'apt-get install haproxy', Since: cluster.at(0) },
    ];
    cluster.node('h1', { RouteServer: { IsServing: false, Problems } });
    const { status, stderr } = await cluster.shoal('service', 'update', '--route-add', 'b.test=80', 'web');
    assert.equal(status, 0);
    assert.match(
      stderr,
      /node h1: routes are not served: HAProxy is not installed\n +→ apt-get install haproxy\n/,
    );
    assert.match(stderr, /\nb.test: no certificate is ordered until .*\n.* --acme-agree\nhttp:\/\/b.test\n$/);
  });

  it('prints the addresses of new routes after stack deploy', async () => {
    const file = `${cluster.stacks.local.socketPath}.yml`;
    writeFileSync(
      file,
      'services: {web: {image: nginx, deploy: {replicas: 0, labels: [shoal.route=a.test/x=80]}}}',
    );
    const { stderr } = await cluster.shoal(
      'stack',
      'deploy',
      '-c',
      file,
      '--detach=false',
      '--resolve-image=never',
      'new',
    );
    assert.match(stderr, /\nhttp:\/\/a.test\/x\n$/);
  });

  it('counts a route as new when its host name or its certificate secrets are new', () => {
    const spec = (route: string, more = {}) => [{ Labels: { 'shoal.route': route, ...more } }];
    assert.deepEqual(newRoutes(spec('a.test=80'), spec('a.test=81,b.test=80')), ['b.test']);
    assert.deepEqual(newRoutes(spec('a.test=80'), spec('a.test=80', { 'shoal.route.certificate': 'c' })), [
      'a.test',
    ]);
  });
});
