/** Tests the limits on routes, the warnings about routes, and who may have a wildcard or replace a route's secret. */
import assert from 'node:assert/strict';
import { routeMistakes } from '../../../manager/model/routes/route-mistakes.ts';
import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import { mostErrorPageBytes, routeLimits } from '../../../proto/routes/route-limits.ts';
import { speedLimit } from '../../speed.ts';
import { base64, labelsOf, serviceSpec, succeeds, TwoStacks } from '../api/access/two-stacks.ts';
import type { Answer, TestApi } from '../api/host.ts';
import { allowed, largestRoutes, usersOf } from './largest-routes.ts';
import { certificateFor } from './test-certificates.ts';

function routed(Name: string, route: string, Replicas = 1, labels = {}) {
  const spec = serviceSpec(Name, Name.split('_')[0]);
  return {
    ...spec,
    Labels: { ...spec.Labels, 'shoal.route': route, ...labels },
    Mode: { Replicated: { Replicas } },
  };
}

async function refused(request: Promise<Answer>, message: RegExp): Promise<void> {
  const { status, json } = await request;
  assert.ok(status >= 400 && status < 500, `${status}`);
  assert.match(json.message, message);
  assert.ok(json.message.length < 1_000);
}

/** Limits the CPU time that `work` takes, and the memory that it keeps. */
async function bounded(work: () => Promise<unknown>): Promise<void> {
  const [cpu, bytes] = [process.cpuUsage(), process.memoryUsage().heapUsed];
  await work();
  const { user, system } = process.cpuUsage(cpu);
  speedLimit('the work', (user + system) / 1_000, 5_000);
  assert.ok(process.memoryUsage().heapUsed - bytes < 300e6);
}

describe('api: limits and rights of routes', function () {
  this.timeout(60_000);
  let cluster: TwoStacks;
  let api: TestApi;
  beforeEach(async () => {
    cluster = await TwoStacks.start();
    api = cluster.local;
    await api.post('/networks/create', { Name: 'ingress', Driver: 'overlay', Ingress: true });
  });
  afterEach(() => cluster.close());

  const create = (spec: object, client = api) => client.post('/services/create', spec);
  const update = (spec: { Name: string }, client = api) =>
    client.post(`/services/${spec.Name}/update?version=${cluster.service(spec.Name).Version.Index}`, spec);
  const secret = (Name: string, text: string, stack?: string, client = api) =>
    client.post('/secrets/create', { Name, Data: base64(text), Labels: labelsOf(stack) });
  const hosts = (count: number, target = '80') =>
    Array.from({ length: count }, (_, at) => `h${at}.test=${target}`).join();
  async function withUsers(stack: string, users: string[]) {
    await succeeds(secret(`${stack}_staff${users.length}`, users.join('\n'), stack));
    return routed(`${stack}_site`, `${stack}.test=80 passwords=staff${users.length}`);
  }

  /** Returns a service that brings a total to `amount`. A new limit needs a line here. */
  const reaching: Record<keyof typeof routeLimits, (amount: number) => Promise<{ Name: string }>> = {
    routes: async (amount) => routed('blog_site', hosts(amount, 'https://a.example')),
    servers: async (amount) => routed('blog_site', hosts(1_000), Math.ceil(amount / 1_000)),
    addresses: async (amount) => routed('blog_site', `a.test=80 ${allowed(amount)}`),
    authServices: async (amount) =>
      routed(
        'blog_site',
        Array.from({ length: amount }, (_, at) => `h${at}.test=80 auth=sso:${at + 1}`).join(),
      ),
    async certificates(amount) {
      const { chain, key } = certificateFor(['h1999.test']);
      await succeeds(
        secret(
          `blog_tls${amount}`,
          (chain + key).repeat(49_000 / (chain + key).length).padEnd(50_000),
          'blog',
        ),
      );
      const names = Array(Math.ceil(amount / 50_000)).fill(`tls${amount}`);
      return routed('blog_site', hosts(2_000), 1, { 'shoal.route.certificate': names.join() });
    },
    headers: async (amount) =>
      routed('blog_site', hosts(1_000), 1, {
        'shoal.route.headers': 'X-A: '.padEnd(Math.ceil(amount / 1_000), 'a'),
      }),
    async pages(amount) {
      // The other services leave room for a page of 25,000 bytes.
      const { most } = routeLimits.pages;
      const withPage = async (name: string, bytes: number) => {
        const Data = base64('x'.repeat(bytes));
        await api.post('/configs/create', { Name: `blog_page${bytes}`, Data, Labels: labelsOf('blog') });
        return routed(`blog_${name}`, `${name}.test=80`, 1, { 'shoal.route.error-page': `page${bytes}` });
      };
      for (let at = 1; amount === most && at < most / 25_000; at++)
        await succeeds(create(await withPage(`other${at}`, 25_000)));
      return withPage('site', Math.min(amount - most + 25_000, mostErrorPageBytes));
    },
    passwords: (amount) => withUsers('blog', usersOf(Math.ceil(amount / 32), '10')),
    async allPasswords(amount) {
      const { most } = routeLimits.passwords;
      // The other stacks leave room for one hash. No stack can go further above this limit than by its own.
      for (const stack of amount === 3 * most ? ['a', 'b', 'c'] : [])
        await succeeds(create(await withUsers(stack, usersOf(stack === 'c' ? most - 1 : most))));
      return withUsers('blog', usersOf(Math.min(most, amount - 3 * most + 1)));
    },
  };

  for (const [name, { what, most }] of Object.entries(routeLimits))
    it(`accepts ${most} ${what}, and quickly refuses more`, async () => {
      const reach = reaching[name as keyof typeof reaching];
      const largest = await reach(most);
      await bounded(() => succeeds(create(largest)));
      for (const amount of [most + 1, most * 5]) {
        const spec = await reach(amount);
        await bounded(() =>
          refused(update(spec), new RegExp(`stack blog: there may be ${most} ${what.split(' (')[0]}`)),
        );
      }
      await bounded(() => succeeds(api.post(`/services/${largest.Name}/stop`)));
    });

  for (const [key, { name, most }] of Object.entries(routeLimits))
    it(`lets an admin raise the limit ${name} with the command that the refusal names`, async () => {
      const reach = reaching[key as keyof typeof reaching];
      await succeeds(create(await reach(most)));
      const spec = await reach(most + 1);
      const [, raised = ''] = /--limit (\S+)"/.exec((await update(spec)).json.message) ?? [];
      assert.ok(raised.startsWith(`${name}=`), raised);
      await succeeds(cluster.raiseLimits(raised));
      const user = await cluster.user({ Stacks: ['blog'], Grants: ['domain:test'] });
      await refused(update(spec, user), new RegExp(`there may be ${most} (?!.*--limit)`));
      await succeeds(update(spec));
      await succeeds(update(spec, user));
    });

  it('accepts every option at its limit in one service', async () => {
    const { routes, addresses, passwords } = routeLimits;
    await succeeds(secret('blog_staff', usersOf(passwords.most).join('\n'), 'blog'));
    await bounded(() =>
      succeeds(create(routed('blog_site', largestRoutes(routes.most, addresses.most / routes.most)))),
    );
    await bounded(() => succeeds(api.get('/swarm/routes')));
    await refused(
      create(routed('blog_more', 'more.test=80')),
      /2000 routes in a stack, and this change makes 2001/,
    );
    await refused(
      api.post('/secrets/blog_staff/versions', { Data: base64(usersOf(51, '10').join('\n')) }),
      /1600 password hashes in a stack .* makes 1632/,
    );
  });

  it('lets a stored service above the limits be deployed again, changed and removed, but not grow', async () => {
    await succeeds(create(routed('blog_site', 'a.test=80')));
    const stored = cluster.service('blog_site');
    const Spec = { ...stored.Spec, Labels: { ...stored.Spec.Labels, 'shoal.route': hosts(2_500) } };
    cluster.host.apply([{ op: 'update', kind: 'service', object: { ...stored, Spec } }]);
    await succeeds(update(routed('blog_site', hosts(2_500, '81'), 2)));
    await refused(update(routed('blog_site', hosts(2_501))), /2000 routes/);
    await succeeds(update(routed('blog_site', hosts(2_400))));
    await succeeds(api.delete('/services/blog_site'));
  });

  it('checks a new secret that would replace a route’s passwords like a change of its service', async () => {
    const user = await cluster.user({ Stacks: ['shop'], Grants: ['domain:example.com'] });
    const [list = ''] = usersOf(1);
    await succeeds(secret('staff', list));
    await succeeds(create(routed('shop_api', 'a.example.com=80 passwords=staff')));
    await refused(
      secret('shop_staff', list, 'shop', user),
      /a route would use secret shop_staff .* --grant-add secret:staff$/,
    );
    await refused(
      secret('shop_staff', 'some-password', 'shop'),
      /in secret shop_staff, line 1 is not USER:HASH/,
    );
    await succeeds(secret('shop_staff', list, 'shop'));
    await succeeds(user.post('/secrets/shop_staff/versions', { Data: base64(usersOf(2).join('\n')) }));
  });

  it('a wildcard needs the grant for its whole domain, and belongs to one stack', async () => {
    const user = await cluster.user({ Stacks: ['shop'], Grants: ['domain:shop.example.com'] });
    await refused(create(routed('shop_api', '*.example.com=80'), user), /--grant-add domain:example\.com$/);
    await succeeds(create(routed('shop_api', '*.shop.example.com=80'), user));
    await succeeds(create(routed('blog_site', '*.eu.shop.example.com=80')));
    for (const route of ['*.eu.shop.example.com=80', '*.eu.shop.example.com/login=80'])
      await refused(update(routed('shop_api', route), user), /outside of the user’s stacks/);
  });

  it('the plan of a deploy shows a new service’s routes and the warnings about them', async () => {
    const Services = [routed('blog_site', 'A.test=http://web:3000\nb.test=80')];
    const body = { Source: 'x', Compiled: { Services, Secrets: [], Networks: [], Configs: [] } };
    const plan = (await succeeds(api.post('/stacks/blog/plan', body))).json;
    assert.deepEqual(plan.Services[0].Differences, [
      'Labels.shoal.route: +a.test=http://web:3000 +b.test=80',
    ]);
    assert.match(plan.Warnings.join(), /service blog_site: the route a\.test redirects browsers/);
  });
});

describe('the warnings about a service’s routes', () => {
  const port = { TargetPort: 80, PublishedPort: 8080 };
  for (const [route, expected, Ports = [], addresses] of [
    ['a.test/admin=80 allow=::1', /a\.test\/admin is restricted, .* on the published port 8080/, [port]],
    ['a.test/admin=80 allow=::1', /^$/, [port], '127.0.0.1:8080:80/tcp'],
    ['a.test/admin=81 allow=::1,b.test=80', /^$/, [port]],
    [
      'a.test=80,a.test/admin=80 passwords=p,a.test/app=80 strip-prefix,b.test=80',
      /open to everyone as a\.test\/app\/admin, b\.test\/admin:/,
    ],
    ['*.a.test=80,www.a.test/admin=80 allow=::1', /as \*\.a\.test\/admin:/],
    ['a.test/admin=80 strip-prefix allow=::1,a.test=80', /open to everyone as a\.test:/],
    ['a.test=80 passwords=p,a.test/public=80 public,b.test=https://a.test', /^$/],
    ['a.test=80 passwords=p,a.test/app=80 strip-prefix', /^$/],
    ['a.test=80 passwords=p,a.test/app=80 strip-prefix public', /open to everyone as a\.test\/app:/],
    [
      'a.test=81 allow=::1,a.test/api=80',
      /a\.test\/api is restricted, .* on the published port 8080/,
      [port],
    ],
    ['a.test=80,a.test/admin=80 allow=::1,b.test=80,b.test/admin=80 allow=::1', /^$/],
    ['a.test=http://web:3000', /redirects browsers to http:\/\/web:3000, .* the route a\.test=3000$/],
    ['a.test=http://tasks.web', /the route a\.test=80$/],
    ['a.test=http://nas,nas=80', /^$/],
    ['a.test/admin=80 allow=::1,a.test/api=80 strip-prefix,a.test/api/admin=80 allow=::1', /^$/],
    ['a.test=8080', /has the published port 8080, .* probably 80$/, [port]],
  ] as const)
    it(`for ${route} ${addresses ?? ''}`, () => {
      const labels = addresses ? { 'shoal.publish-addresses': addresses } : {};
      const spec = { ...routed('blog_site', route, 1, labels), EndpointSpec: { Ports } };
      assert.match(routeMistakes(spec as unknown as ServiceSpec).join('\n'), expected);
    });
});
