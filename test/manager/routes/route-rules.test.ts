/** Tests which routes the API accepts, and from which users. */

import assert from 'node:assert/strict';
import { createPrivateKey } from 'node:crypto';
import { buildServiceState } from '../../../manager/dispatcher/endpoints/endpoint-state.ts';
import { previousFeatureVersion } from '../../../manager/model/feature-version.ts';
import { whyCannotServeRoutes } from '../../../manager/model/routes/route-servers.ts';
import { dirtyTest } from '../../../manager/model/services/dirty-task.ts';
import { clientHeader } from '../../../proto/api/client-header.ts';
import { type RouteList, targetText } from '../../../proto/api/routes.ts';
import { asId } from '../../../proto/objects/ids.ts';
import { dataPlaneLabel, engineIdLabel } from '../../../proto/objects/node-labels.ts';
import { valueDifferences } from '../../../proto/objects/spec-diff.ts';
import { packageVersion } from '../../../proto/runtime/version.ts';
import { base64, labelsOf, serviceSpec, succeeds, TwoStacks } from '../api/access/two-stacks.ts';
import { type Answer, type TestApi, testNode, testTask } from '../api/host.ts';
import { certificateFor, type PemFiles } from './test-certificates.ts';

function routed(
  name: string,
  route: string | undefined,
  { stack, secrets, Image = 'nginx' }: { stack?: string; secrets?: string; Image?: string } = {},
) {
  const spec = serviceSpec(name, stack, { Image });
  const more = {
    ...(route && { 'shoal.route': route }),
    ...(secrets && { 'shoal.route.certificate': secrets }),
  };
  return { ...spec, Labels: { ...spec.Labels, ...more } };
}

async function refused(request: Promise<Answer>, message: RegExp): Promise<void> {
  const answer = await request;
  assert.ok(answer.status >= 400 && answer.status < 500, `${answer.status} ${answer.text}`);
  assert.match(answer.json.message, message);
}

describe('api: routes of services', () => {
  let cluster: TwoStacks;
  let api: TestApi;
  let shop: PemFiles;
  let other: PemFiles;
  before(() => {
    shop = certificateFor(['*.example.com']);
    other = certificateFor(['other.example.org']);
  });
  beforeEach(async () => {
    cluster = await TwoStacks.start();
    api = cluster.local;
    await api.post('/networks/create', { Name: 'ingress', Driver: 'overlay', Ingress: true });
  });
  afterEach(() => cluster.close());

  const create = (spec: object, client = api) => client.post('/services/create', spec);
  const update = (spec: { Name: string }, client = api) =>
    client.post(`/services/${spec.Name}/update?version=${cluster.service(spec.Name).Version.Index}`, spec, {
      [clientHeader]: packageVersion(),
    });
  const secret = (Name: string, text: string, stack?: string) =>
    succeeds(api.post('/secrets/create', { Name, Data: base64(text), Labels: labelsOf(stack) }));
  const deploy = (stack: string, Services: object[], Secrets: object[] = [], client = api) =>
    client.put(`/stacks/${stack}`, {
      Source: 'x',
      Prune: true,
      Compiled: { Services, Secrets, Networks: [], Configs: [] },
    });
  function addServer() {
    const node = testNode(asId('edge'), 'edge', 'worker');
    node.Description.Engine.Labels = {
      [engineIdLabel]: 'e',
      [dataPlaneLabel]: 'vxlan',
    };
    cluster.host.apply([{ op: 'create', kind: 'node', object: node }]);
    return node;
  }

  const web = routed('web', 'a.example.com=80');
  for (const [what, spec, message] of [
    [
      'an invalid entry',
      routed('web', 'a.example.com=80,b example.com=80'),
      /shoal\.route: "b example\.com=80" has an invalid host/,
    ],
    ['a route twice', routed('web', 'a.example.com=80,A.example.com/=81'), /a\.example\.com is there twice/],
    ['a redirect to itself', routed('web', 'a.example.com=https://a.example.com'), /redirects to itself/],
    [
      'a redirect into its own path',
      routed('web', 'a.example.com=80,a.example.com/r=https://a.example.com/r/new'),
      /com\/r redirects to itself/,
    ],
    ['an empty list', routed('web', ' , '), /must be HOST\[\/PATH\]=PORT/],
    ['a job', { ...web, Mode: { GlobalJob: {} } }, /not for jobs/],
    [
      'the host’s network',
      { ...web, TaskTemplate: { ...web.TaskTemplate, Networks: [{ Target: 'host' }] } },
      /network host/,
    ],
    [
      'a certificate without a route',
      routed('web', undefined, { secrets: 'tls' }),
      /no effect without a route/,
    ],
    ['a missing secret', routed('web', 'a.example.com=80', { secrets: 'tls' }), /secret tls not found/],
    [
      'a key in place of a name',
      routed('web', 'a.example.com=80', { secrets: '-----BEGIN X' }),
      /names of secrets, separated by commas$/,
    ],
  ] as const) {
    it(`refuses ${what}`, () => refused(create(spec), message));
  }

  it('warns when no node can serve routes, and when the route label is set on the containers instead of the service', async () => {
    assert.deepEqual((await create(web)).json.Warnings, [
      "service web: no node serves its routes; node m1 can't, because it has no overlay networks",
    ]);
    addServer();
    assert.equal((await create(routed('api', 'b.example.com=80'))).json.Warnings, undefined);
    const misplaced = serviceSpec('app', undefined, { Labels: { 'shoal.route': 'c.example.com=80' } });
    assert.match((await create(misplaced)).json.Warnings[0], /put it under deploy\.labels/);
  });

  it('when two services request the same host and path concurrently, one service gets the route and keeps it until it releases it', async () => {
    const names = ['one', 'two'];
    const answers = await Promise.all(names.map((name) => create(routed(name, 'A.example.com/api=80'))));
    const winner = answers.findIndex(({ status }) => status === 201);
    assert.match(
      answers[1 - winner]!.json.message,
      new RegExp(`route a\\.example\\.com/api already belongs to service ${names[winner]}`),
    );
    await succeeds(create(web));
    await succeeds(update(routed(names[winner]!, undefined)));
    await succeeds(update(routed('web', 'a.example.com/api=80')));
    await refused(
      api.post(
        `/services/${names[winner]}/update?rollback=previous&version=${cluster.service(names[winner]!).Version.Index}`,
        routed(names[winner]!, undefined),
      ),
      /already belongs to service web/,
    );
  });

  it('one deploy can move a route between services, but can’t give the same route to two services', async () => {
    const of = (name: string, route?: string) => routed(`blog_${name}`, route, { stack: 'blog' });
    await succeeds(deploy('blog', [of('a', 'a.example.com=80'), of('b')]));
    await succeeds(deploy('blog', [of('b', 'a.example.com=80'), of('a')]));
    await succeeds(deploy('blog', [of('c', 'a.example.com=80')]));
    await refused(
      deploy('blog', [of('c', 'a.example.com=80'), of('d', 'a.example.com=80')]),
      /already belongs to service blog_c: .*--remove-orphans/,
    );
    await refused(
      deploy('news', [routed('news_c', 'a.example.com=80', { stack: 'news' })]),
      /blog_c of stack blog: give news_c its own host name .* service update --route-rm a.example.com blog_c"$/,
    );
  });

  it('reserves ports 80 and 443 for routes, unless a service published them first', async () => {
    const proxy = (...ports: number[]) => ({
      ...routed('proxy', undefined),
      EndpointSpec: { Ports: ports.map((port) => ({ TargetPort: port, PublishedPort: port })) },
    });
    await succeeds(create(proxy(80)));
    await succeeds(create(web));
    await succeeds(update(proxy(80, 8080)));
    await refused(update(proxy(80, 443)), /can't publish port 443, because the nodes serve routes on it/);
  });

  it('a host-mode task may use ports 80 and 443 on a node that is excluded from routes, or if the task used the ports first', async () => {
    const { store } = cluster.host;
    const EndpointSpec = { Ports: [{ TargetPort: 80, PublishedPort: 80, PublishMode: 'host' }] };
    const proxy = (name: string, stack?: string) => ({
      ...routed(name, undefined, stack ? { stack } : {}),
      EndpointSpec,
    });
    const node = addServer();
    await succeeds(create(proxy('first')));
    const task = testTask(cluster.host, cluster.service('first').ID, { NodeID: node.ID });
    cluster.host.apply([{ op: 'create', kind: 'task', object: task }]);
    await succeeds(create(web));
    assert.equal(whyCannotServeRoutes(store, node), 'service first publishes port 80 or 443 there');
    cluster.host.apply([
      { op: 'merge', kind: 'task', id: task.ID, fields: { Status: { ...task.Status, State: 'shutdown' } } },
    ]);
    assert.equal(whyCannotServeRoutes(store, node), undefined);
    await refused(create(proxy('second')), /mode=host on nodes with the label shoal\.routes=false/);
    const Spec = { ...node.Spec, Labels: { 'shoal.routes': 'false' } };
    cluster.host.apply([{ op: 'merge', kind: 'node', id: node.ID, fields: { Spec } }]);
    await succeeds(create(proxy('second')));
    await refused(
      create(proxy('shop_proxy', 'shop'), await cluster.user({ Stacks: ['shop'] })),
      /--grant-add host-network/,
    );
  });

  it('the API’s response about a node omits the host names that the node reported', async () => {
    const RouteServer = { IsServing: true, Problems: [{ Message: '', Host: 'bank.example.com', Since: '' }] };
    cluster.host.apply([{ op: 'merge', kind: 'node', id: addServer().ID, fields: { RouteServer } }]);
    assert.doesNotMatch((await succeeds(api.get('/nodes'))).text, /bank\.example/);
  });

  it('adding a route replaces a service’s tasks only if it is the first route, and tasks keep their old port until they are updated', async () => {
    const { store } = cluster.host;
    const NodeID = addServer().ID;
    await succeeds(create(routed('web', undefined)));
    const { ID } = cluster.service('web');
    const plain = testTask(cluster.host, ID);
    await succeeds(update(web));
    const NetworksAttachments = [
      { NetworkID: store.find('network', 'name', 'ingress')[0]!.ID, Addresses: ['10.0.0.5/24'] },
    ];
    const task = testTask(cluster.host, ID, { NodeID, NetworksAttachments });
    cluster.host.apply([{ op: 'create', kind: 'task', object: task }]);
    const ports = () => buildServiceState(store, ID)?.endpoints?.[0]?.route_ports;
    await succeeds(update(routed('web', 'a.example.com=81,b.example.com=81')));
    assert.deepEqual([plain, task].map(dirtyTest(store, cluster.service('web'))), [true, false]);
    assert.equal(ports(), undefined);
    await succeeds(
      update(routed('web', 'a.example.com=82,b.example.com=81,c.example.com=82', { Image: 'next' })),
    );
    assert.deepEqual(ports(), { 'a.example.com': 81 });
    await succeeds(update(routed('web', 'a.example.com=81 protocol=grpc', { Image: 'next' })));
    assert.deepEqual(ports(), { 'a.example.com': 0 });
  });

  it('explains why the given secrets are not a valid certificate, without showing their content', async () => {
    const locked = createPrivateKey(shop.key).export({
      type: 'pkcs8',
      format: 'pem',
      cipher: 'aes-128-cbc',
      passphrase: 'x',
    });
    const cases = [
      ['password', /in secret s0, there is no certificate in PEM format$/],
      [shop.chain, /there is no private key/],
      [shop.chain + other.key, /the private key belongs to another certificate$/],
      [shop.chain + locked, /has a passphrase/],
      [shop.chain.replace(/^M.*\n/m, '') + shop.key, /a certificate is damaged$/],
      [
        other.chain + other.key,
        /the certificate in secret s5 is for other\.example\.org, not for a\.example\.com$/,
      ],
      [shop.chain + shop.issuerKey, /the private key belongs to another certificate$/],
    ] as const;
    for (const [at, [text, message]] of cases.entries()) {
      await secret(`s${at}`, text);
      await refused(create(routed('web', 'a.example.com=80', { secrets: `s${at}` })), message);
    }
  });

  it('protects a certificate’s secrets from removal and from invalid new versions', async () => {
    const inBlog = (Name: string, text: string) => ({ Name, Labels: labelsOf('blog'), Data: base64(text) });
    const blog = routed('blog_web', 'a.example.com=80', { stack: 'blog', secrets: 'chain,key' });
    const deployWith = ({ chain, key }: PemFiles) =>
      deploy('blog', [blog], [inBlog('blog_chain', chain), inBlog('blog_key', key)]);
    await succeeds(deployWith(shop));
    await refused(
      api.delete('/secrets/blog_key'),
      /contains the certificate for the routes of service blog_web/,
    );
    await refused(
      api.post('/secrets/blog_key/versions', { Data: base64(other.key) }),
      /belongs to another certificate/,
    );
    await succeeds(deployWith(certificateFor(['a.example.com'])));
    await succeeds(create(routed('api', 'a.example.com/api=80', { secrets: 'blog_chain,blog_key' })));
    await refused(api.delete('/stacks/blog'), /routes of service api/);
    await succeeds(api.delete('/services/api'));
    await succeeds(api.delete('/stacks/blog'));
  });

  it('lists the routes that an update changes, however they are separated', () => {
    const [before, after] = ['a.test=80,b.test=80 allow=::1', 'a.test=80\nb.test=80\n'].map((route) => ({
      Labels: { 'shoal.route': route },
    }));
    assert.deepEqual(valueDifferences(before!, after!), [
      'Labels.shoal.route: -b.test=80 allow=::1 +b.test=80',
    ]);
  });

  it('accepts a redirect to a longer path that has its own route', () =>
    succeeds(create(routed('web', 'a.test=https://a.test/app,a.test/app=80'))));

  it('accepts only usable passwords, protects their secret, and needs a grant for that of another stack', async () => {
    const locked = routed('shop_api', 'a.example.com=80 passwords=users', { stack: 'shop' });
    await refused(
      create(locked),
      /secret users not found: create it with "htpasswd -nB USER \| shoal secret create users -"/,
    );
    await secret('users', `ann:$2y$05$${'a'.repeat(53)}\n\n`);
    await refused(
      create(locked, await cluster.user({ Stacks: ['shop'], Grants: ['domain:example.com'] })),
      /--grant-add secret:users$/,
    );
    await succeeds(create(locked));
    await refused(api.delete('/secrets/users'), /contains the passwords for the routes of service shop_api/);
    await refused(
      api.post('/secrets/users/versions', { Data: base64('ann:hunter2') }),
      /^(?!.*hunter2).*in secret users, line 1 is not USER:HASH/,
    );
  });

  describe('inherited protection', () => {
    const hashes = `ann:$2y$05$${'a'.repeat(53)}`;
    const upper = (route: string) => routed('bank_site', route, { stack: 'bank' });
    const lower = (options = '') =>
      routed('shop_api', `a.example.com/admin/api=80 ${options}`.trim(), { stack: 'shop' });
    const limitedUser = (stack: string) =>
      cluster.user({ Name: stack, Stacks: [stack], Grants: ['domain:example.com', 'secret:users'] });
    const listed = async (client = api) =>
      ((await client.get('/swarm/routes')).json as RouteList).Routes.map(targetText);
    beforeEach(async () => {
      await secret('users', hashes);
      await succeeds(create(upper('a.example.com=80 allow=::1,a.example.com/admin=80 passwords=users')));
      await succeeds(create(lower()));
    });

    it('is listed with the routes that it comes from, unless the user may not see those', async () => {
      assert.deepEqual(await listed(), [
        '80 allow=::1/128',
        '80 passwords=users (allow of a.example.com)',
        '80 (allow of a.example.com) (passwords of a.example.com/admin)',
      ]);
      assert.deepEqual(await listed(await limitedUser('shop')), ['80']);
      await succeeds(update(lower('public')));
      assert.equal((await listed()).at(-1), '80 public');
    });

    it('can’t be overridden by a user of another stack, who may keep what an admin has set', async () => {
      const user = await limitedUser('shop');
      const refusal =
        /may not change allow, passwords, auth or public of the route a\.example\.com\/admin\/api/;
      await secret('shop_mine', hashes, 'shop');
      for (const options of ['public', 'allow=0.0.0.0/0', 'passwords=mine'])
        await refused(update(lower(options), user), refusal);
      await succeeds(update(lower('sticky'), user));
      await succeeds(update(lower('public passwords=users')));
      await succeeds(update(lower('public passwords=users strip-prefix'), user));
      await refused(update(lower('public'), user), refusal);
      const shadow = { Name: 'shop_users', Labels: labelsOf('shop'), Data: base64(hashes) };
      await refused(user.post('/secrets/create', shadow), refusal);
    });

    it('can’t be changed by a limited user while another stack inherits it', async () => {
      const user = await limitedUser('bank');
      const open = upper('a.example.com=80,a.example.com/admin=80');
      await refused(update(open, user), /may not change allow, passwords, auth or public/);
      await succeeds(update(lower('public')));
      await succeeds(update(open, user));
    });

    it('ends when its option is removed, but not when its route is', async () => {
      await refused(
        update(upper('a.example.com=80 allow=::1')),
        /a\.example\.com\/admin\/api would lose the option passwords, which it inherits from a\.example\.com\/admin:/,
      );
      await refused(api.delete('/services/bank_site'), /would lose the option allow/);
      await succeeds(update(upper('a.example.com=80 allow=::1 passwords=users')));
      await succeeds(update(upper('a.example.com=80')));
      await succeeds(api.delete('/services/bank_site'));
    });

    it('doesn’t keep a whole stack from being removed, or a service from being renamed', async () => {
      const inBlog = (name: string, route: string) => routed(`blog_${name}`, route, { stack: 'blog' });
      for (const name of ['old', 'new'])
        await succeeds(deploy('blog', [inBlog(name, 'b.test=80 allow=::1'), inBlog('api', 'b.test/api=80')]));
      await succeeds(api.delete('/stacks/blog'));
    });

    it('begins, like the option public, when all managers are upgraded', async () => {
      const fields = { FeatureVersion: previousFeatureVersion };
      cluster.host.apply([{ op: 'merge', kind: 'cluster', id: cluster.host.store.cluster()!.ID, fields }]);
      assert.equal((await listed()).at(-1), '80');
      assert.match((await update(lower('public'))).json.message, /a manager still runs the previous release/);
    });
  });

  describe('with an error page, headers or a new option', () => {
    const labelled = (Labels: object, stack?: string) => {
      const spec = routed(stack ? `${stack}_site` : 'web', 'a.example.com=80', stack ? { stack } : {});
      return { ...spec, Labels: { ...spec.Labels, ...Labels } };
    };
    const withPage = (name: string, stack?: string) => labelled({ 'shoal.route.error-page': name }, stack);
    const config = (Name: string, data: string | Buffer, stack?: string) => ({
      Name,
      Data: Buffer.from(data).toString('base64'),
      Labels: labelsOf(stack),
    });

    it('accepts only a usable page, and protects its config', async () => {
      await refused(create(withPage('<h1>Back soon</h1>')), /must be the name of a config$/);
      await refused(create(withPage('page')), /config page not found: .* config create page FILE/);
      await succeeds(api.post('/configs/create', config('logo', Buffer.from([0x89, 0x50]))));
      await refused(create(withPage('logo')), /config logo is not HTML in UTF-8/);
      await succeeds(api.post('/configs/create', config('page', 'x'.repeat(32_768))));
      await succeeds(create(withPage('page')));
      const newVersion = (text: string) => api.post('/configs/page/versions', { Data: base64(text) });
      await refused(newVersion('x'.repeat(32_769)), /has 32769 bytes, and a page may have 32768/);
      await succeeds(newVersion('Back soon'));
      await refused(api.delete('/configs/page'), /contains the error page for the routes of service web/);
      await succeeds(update(web));
      await succeeds(api.delete('/configs/page'));
    });

    it('shows no config of another stack to a user who is limited to stacks', async () => {
      const user = await cluster.user({ Stacks: ['shop'], Grants: ['domain:example.com'] });
      await succeeds(api.post('/configs/create', config('bank_page', 'private', 'bank')));
      await refused(create(withPage('bank_page', 'shop'), user), /--grant-add config:bank_page$/);
      await succeeds(api.post('/configs/create', config('page', 'of the admins')));
      await refused(create(withPage('page', 'shop'), user), /--grant-add config:page$/);
      const Compiled = {
        ...{ Services: [withPage('page', 'shop')], Configs: [config('shop_page', 'own', 'shop')] },
        ...{ Secrets: [], Networks: [] },
      };
      await succeeds(user.put('/stacks/shop', { Source: 'x', Compiled }));
      await refused(user.delete('/configs/shop_page'), /contains the error page/);
      await succeeds(user.delete('/stacks/shop'));
    });

    it('refuses headers that are invalid or have no route', async () => {
      await refused(create(labelled({ 'shoal.route.headers': 'Content-Length: 1' })), /headers: can't set/);
      const Labels = { 'shoal.route.headers': 'X-A: 1' };
      await refused(create({ ...web, Labels }), /headers has no effect without a route/);
    });

    it('waits until the nodes that serve routes are upgraded, but lets a service keep what it has', async () => {
      await succeeds(create(labelled({ 'shoal.route': 'a.example.com=80 hsts' })));
      addServer();
      await succeeds(update(labelled({ 'shoal.route': 'a.example.com=81 hsts public' })));
      for (const [Labels, option] of [
        [{ 'shoal.route': 'a.example.com=80 rate=1/1s' }, 'rate'],
        [{ 'shoal.route': 'a.example.com=80 compress' }, 'compress'],
        [{ 'shoal.route.headers': 'X-A: 1' }, 'shoal.route.headers'],
        [{ 'shoal.route.error-page': 'page' }, 'shoal.route.error-page'],
      ] as const)
        assert.match(
          (await update(labelled(Labels))).json.message,
          RegExp(`option ${option} while node edge still runs the previous release`),
        );
    });
  });

  it('a user who is limited to stacks needs a grant for a route’s domain', async () => {
    const user = await cluster.user({ Stacks: ['shop'], Grants: ['domain:shop.example.com'] });
    const own = (route: string) => routed('shop_api', route, { stack: 'shop' });
    await refused(
      create(own('myshop.example.com=80'), user),
      /has a route for myshop\.example\.com; .* --grant-add domain:myshop\.example\.com$/,
    );
    await succeeds(create(own('shop.example.com=80,www.shop.example.com=80'), user));
    await refused(update(own('example.com=80'), user), /--grant-add domain:example\.com$/);
  });

  it('a user who is limited to stacks can’t use the host names or certificates of other stacks', async () => {
    const user = await cluster.user({ Stacks: ['shop'], Grants: ['domain:example.com'] });
    const own = (route: string, secrets = '') => routed('shop_api', route, { stack: 'shop', secrets });
    await succeeds(create(routed('bank_site', 'bank.example.com=80', { stack: 'bank' })));
    await refused(
      create(own('bank.example.com/login=80'), user),
      /a service outside of the user’s stacks has a route for bank\.example\.com/,
    );
    await secret('tls', shop.chain + shop.key);
    await refused(create(own('a.example.com=80', 'tls'), user), /--grant-add secret:tls$/);
    const ownSecret = { Name: 'shop_tls', Labels: labelsOf('shop'), Data: base64(shop.chain + shop.key) };
    await succeeds(deploy('shop', [own('a.example.com=80', 'tls')], [ownSecret], user));
    await refused(user.delete('/secrets/shop_tls'), /contains the certificate/);
  });
});
