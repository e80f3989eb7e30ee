/** Tests orders by DNS-01 against pebble and two real name servers. */
import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import type { NameResolver } from '../../../manager/certificates/authority.ts';
import { nameResolver } from '../../../manager/certificates/name-resolver.ts';
import { renewalChanges } from '../../../manager/model/routes/certificate-retry.ts';
import { routeProblems } from '../../../manager/problems/route-problems.ts';
import { asId, type ServiceId } from '../../../proto/objects/ids.ts';
import { dnsHookLabels } from '../../../proto/routes/settings.ts';
import { freePort } from '../../cli/clusters/daemon.ts';
import { HookNode } from './hook-node.ts';
import { Knot } from './knot.ts';
import { OrderingCluster } from './ordering-cluster.ts';
import { Pebble } from './pebble.ts';

const zone = [
  ...['@ NS ns1', '@ NS ns2', 'ns1 A 127.0.0.1', 'ns2 A 127.0.0.2', 'lan A 127.0.0.1', 'public A 127.0.0.1'],
  '_acme-challenge.aliased CNAME a.challenges',
  '_acme-challenge.stray CNAME _acme-challenge.bank',
];
const host = 'nas.shoal.test';
const hook = { [dnsHookLabels.image]: 'hook:1', [dnsHookLabels.secret]: 'dns' };
/** How long the leader waits after the name servers have a value. */
const settleMs = 30_000;
const never = () => new Promise(() => {});

describe('manager/certificates: ordering by DNS-01', function () {
  this.timeout(60_000);
  const servers: Knot[] = [];
  let port: number;
  let pebble: Pebble;
  let cluster: OrderingCluster;
  let node: HookNode;
  /** How often the leader has asked the name servers for a value. */
  let checks: number;

  before(async () => {
    port = await freePort();
    for (const address of ['127.0.0.1', '127.0.0.2'])
      servers.push(await Knot.start(address, port, 'shoal.test', zone));
    pebble = await Pebble.start({}, `127.0.0.1:${port}`);
  });
  after(() => Promise.all([pebble, ...servers].map((one) => one?.stop())));
  beforeEach(() => {
    [pebble.log, checks] = ['', 0];
    cluster = new OrderingCluster(pebble);
    cluster.skippedWaitMs = settleMs;
    node = new HookNode(cluster, servers);
    node.setSecret('PROVIDER=test\nTOKEN=first-token\n');
  });
  afterEach(() => cluster.stop());

  function lead(): void {
    const real = nameResolver([pebble.dnsServer], port);
    const resolver: NameResolver = {
      ...real,
      // Only the leader sees this address. Pebble connects to loopback.
      addresses: async (name) => (name.startsWith('public.') ? ['192.0.2.1'] : real.addresses(name)),
      authoritativeTxt: (...args) => real.authoritativeTxt(...args).finally(() => checks++),
    };
    cluster.lead({ resolver, outputOf: (id) => node.outputOf(id) });
  }

  function begin(hosts = [host], labels = {}): void {
    cluster.agree({ ...hook, ...labels });
    cluster.route(...hosts);
    lead();
  }

  const isClean = () =>
    node.jobs === 0 && !cluster.store.list('certificate').some(({ TxtRecord }) => TxtRecord);
  const leftProblem = () =>
    routeProblems(cluster.store, Date.now()).find(({ ID }) => ID.endsWith('txt-records'));

  async function nothingIsLeft(): Promise<void> {
    await cluster.until(isClean);
    for (const { name, value } of node.runs)
      for (const server of servers) assert.ok(!(await server.values(name)).includes(value), name);
  }

  /** Keeps the order open after `present`, because the second server doesn't get the value. */
  async function beginWithLaggingServer(): Promise<void> {
    node.program = (run) => node.update(run, run.action === 'present' ? servers.slice(0, 1) : servers);
    begin();
    await cluster.until(() => checks >= 2);
  }

  it('gets a wildcard and its bare name without a serving node, and gives their record one value at a time', async () => {
    cluster.nodeState = 'failed';
    const hosts = ['*.b.shoal.test', 'b.shoal.test'];
    begin(hosts);
    for (const name of hosts)
      assert.equal(new X509Certificate((await cluster.issued(name)).Chain).subjectAltName, `DNS:${name}`);
    await nothingIsLeft();
    assert.deepEqual(node.actions, ['present', 'cleanup', 'present', 'cleanup']);
    assert.deepEqual(new Set(node.runs.map(({ name }) => name)), new Set(['_acme-challenge.b.shoal.test']));
    assert.deepEqual([pebble.orders, cluster.warnings], [2, []]);
  });

  it('runs one hook at a time, because some providers rewrite the whole zone', async () => {
    const hosts = ['c.shoal.test', 'd.shoal.test', 'e.shoal.test'];
    let mostJobs = 0;
    node.program = async (run) => {
      if (node.runs.length === 1)
        await cluster.until(() => hosts.every((one) => cluster.record(one).TxtRecord));
      await node.update(run);
      mostJobs = Math.max(mostJobs, node.jobs);
    };
    begin(hosts);
    for (const name of hosts) await cluster.issued(name);
    await nothingIsLeft();
    assert.equal(mostJobs, 1);
  });

  it('does not wait for a value of the same record that can’t be removed', async () => {
    const hosts = ['*.f.shoal.test', 'f.shoal.test'];
    node.program = (run) =>
      run.action === 'cleanup' ? Promise.reject(new Error('denied')) : node.update(run);
    begin(hosts);
    for (const name of hosts) await cluster.issued(name);
  });

  it('waits for distant name servers after the check, and longer after a refusal', async () => {
    cluster.skippedWaitMs = undefined;
    begin(['g.shoal.test']);
    const waitBeforeValidation = async (count: number) => {
      const checksBefore = checks;
      await cluster.hurryUntil(() => cluster.count('createOrder') === count);
      await cluster.until(() => checks > checksBefore);
      const checkedMs = Date.now() + cluster.aheadMs;
      // The authority's resolvers don't see the value.
      await node.update({ ...node.runs.at(-1)!, action: 'cleanup' });
      await cluster.hurryUntil(() => cluster.count('validate') === count);
      return Date.now() + cluster.aheadMs - checkedMs;
    };
    assert.ok((await waitBeforeValidation(1)) > settleMs - 5_000);
    assert.equal((await cluster.failure('g.shoal.test')).Refusals, 1);
    await cluster.until(isClean);
    cluster.aheadMs += 60_000;
    assert.ok((await waitBeforeValidation(2)) > 2 * settleMs - 5_000);
  });

  it('contacts no authority for a wildcard without a hook', async () => {
    cluster.agree();
    cluster.route('*.shoal.test');
    lead();
    await cluster.hurryUntil(() => cluster.aheadMs > 10_000);
    assert.deepEqual([cluster.calls, cluster.record('*.shoal.test').Failure], [[], undefined]);
  });

  it('validates only when every name server has the value, and a new leader continues without adding it again', async () => {
    await beginWithLaggingServer();
    lead();
    const before = checks;
    await cluster.until(() => checks >= before + 2);
    assert.equal(cluster.count('validate'), 0);
    await node.update(node.runs[0]!);
    await cluster.issued(host);
    await nothingIsLeft();
    assert.deepEqual([node.actions, pebble.orders, cluster.warnings], [['present', 'cleanup'], 1, []]);
  });

  it('names the server that never gets the value, and wastes no validation', async () => {
    await beginWithLaggingServer();
    cluster.aheadMs += 5 * 60_000;
    assert.match((await cluster.failure(host)).Message, /has not appeared on ns2.shoal.test$/);
    await nothingIsLeft();
    assert.equal(cluster.count('validate'), 0);
  });

  it('asks no name server when a fixed wait is set', async () => {
    begin([host], { [dnsHookLabels.wait]: '2m' });
    await cluster.until(() => cluster.record(host).TxtRecord?.IsAdded);
    await cluster.hurryUntil(() => cluster.count('validate') > 0);
    assert.ok(cluster.aheadMs > 90_000);
    await cluster.issued(host);
    await nothingIsLeft();
    assert.deepEqual([checks, cluster.warnings], [0, []]);
  });

  it('a new leader removes the job and the value of a hook that was still running', async () => {
    node.program = async (run) => {
      assert.equal(node.jobs, 1);
      await node.update(run);
      if (node.runs.length > 1) return;
      lead();
      await never();
    };
    begin();
    await cluster.issued(host);
    await nothingIsLeft();
    assert.deepEqual([node.actions, pebble.orders], [['present', 'cleanup', 'present', 'cleanup'], 1]);
  });

  it('ends a hook that hangs, removes its value, and tries again at once when the secret is updated', async () => {
    let isHanging = false;
    node.program = async (run) => {
      await node.update(run);
      if (isHanging) return;
      isHanging = true;
      await never();
    };
    begin();
    await cluster.until(() => isHanging);
    cluster.aheadMs += 3 * 60_000;
    const { Message, HookOutput, WaitMs } = await cluster.failure(host);
    assert.match(
      Message,
      /can't add the TXT record _acme-challenge.nas.shoal.test: it did not finish within 3 minutes/,
    );
    assert.deepEqual([HookOutput, WaitMs], ['still working', 60_000]);
    await nothingIsLeft();
    let shown: unknown = 'no call';
    node.program = (run) => {
      if (run.action === 'present') shown = cluster.record(host).Failure;
      return node.update(run);
    };
    node.setSecret('TOKEN=second-token');
    await cluster.issued(host);
    await nothingIsLeft();
    assert.equal(shown, undefined, 'the earlier failure is still shown during the new order');
  });

  it('a corrected hook replaces a cleanup that hangs', async () => {
    node.program = (run) => (run.image === 'hook:1' ? never() : node.update(run));
    begin();
    await cluster.until(() => node.runs.length === 1);
    cluster.aheadMs += 3 * 60_000;
    await cluster.until(() => node.actions.includes('cleanup'));
    cluster.agree({ ...hook, [dnsHookLabels.image]: 'hook:2' });
    await cluster.issued(host);
    await nothingIsLeft();
  });

  it('says after 30 s that no name server answers', async () => {
    begin(['nas.other.test']);
    node.program = async () => {};
    await cluster.until(() => checks >= 1);
    cluster.aheadMs += 30_000;
    assert.match((await cluster.failure('nas.other.test')).Message, /no name server of its zone answers/);
  });

  it('stores the output of a failing hook without the secret, and removes the value that it has added', async () => {
    node.program = async (run) => {
      await node.update(run);
      if (run.action === 'present') throw new Error('sent Bearer first-token\ninvalid domain\n');
    };
    begin();
    const { Message, HookOutput } = await cluster.failure(host);
    assert.match(Message, /it exited with code 1$/);
    assert.equal(HookOutput, 'sent Bearer (hidden) invalid domain');
    await nothingIsLeft();
  });

  const endings: Record<string, () => unknown> = {
    'the route is removed': () => cluster.apply({ op: 'remove', kind: 'service', id: asId<ServiceId>(host) }),
    'the hook is removed': () => cluster.agree(),
    'the agreement is withdrawn': () =>
      cluster.agree({ ...hook, 'shoal.acme.agreed': 'https://127.0.0.1:1/' }),
  };
  for (const [when, end] of Object.entries(endings))
    it(`removes the value when ${when}`, async () => {
      await beginWithLaggingServer();
      end();
      await nothingIsLeft();
      assert.deepEqual(node.actions, ['present', 'cleanup']);
    });

  it('removes the value of an order that the authority has forgotten', async () => {
    await beginWithLaggingServer();
    cluster.stop();
    await pebble.restart();
    cluster.afterStep = () => (node.program = (run) => node.update(run));
    lead();
    await cluster.issued(host);
    await nothingIsLeft();
    assert.deepEqual(node.actions, ['present', 'cleanup', 'present', 'cleanup']);
  });

  it('retries and reports a failing cleanup, and asks a new hook when the old one still fails', async () => {
    node.program = (run) =>
      run.action === 'cleanup' && run.image === 'hook:1'
        ? Promise.reject(new Error('denied'))
        : node.update(run);
    begin();
    await cluster.issued(host);
    await cluster.hurryUntil(leftProblem);
    assert.match(leftProblem()!.AdminDetail!, /_acme-challenge.nas.shoal.test ".*last output: denied$/);
    cluster.agree({ ...hook, [dnsHookLabels.image]: 'hook:2' });
    await nothingIsLeft();
    assert.deepEqual(
      [node.runs.slice(-2).map(({ image }) => image), leftProblem()],
      [['hook:1', 'hook:2'], undefined],
    );
  });

  it("gets a name outside of the provider's zones by HTTP-01, and begins its renewal with that method", async () => {
    const name = 'lan.shoal.test';
    node.program = () => Promise.reject(new Error('invalid domain'));
    begin([name]);
    const first = await cluster.issued(name);
    await cluster.hurryUntil(() => assert.equal(leftProblem(), undefined) ?? isClean());
    cluster.apply(...renewalChanges(cluster.store, [name]));
    await cluster.issued(name, first);
    assert.deepEqual([node.actions, cluster.warnings], [['present', 'cleanup', 'cleanup', 'cleanup'], []]);
  });

  it('uses DNS-01 for a public name only when HTTP-01 fails, and begins its renewal with DNS-01 then', async () => {
    const name = 'public.shoal.test';
    const renewed = async () => {
      await cluster.until(isClean);
      cluster.forgetAccount();
      cluster.apply(...renewalChanges(cluster.store, [name]));
      lead();
      return cluster.issued(name, cluster.record(name).Issued);
    };
    begin([name]);
    assert.deepEqual([(await cluster.issued(name)).Method, node.runs], ['http-01', []]);
    pebble.answer = () => undefined;
    assert.deepEqual([(await renewed()).Method, pebble.orders], ['dns-01', 3]);
    assert.deepEqual([(await renewed()).Method, pebble.orders], ['dns-01', 4]);
    await nothingIsLeft();
  });

  it('reports both faults when both methods fail', async () => {
    pebble.answer = () => undefined;
    node.program = async ({ action }) => assert.equal(action, 'cleanup', 'invalid domain');
    begin(['public.shoal.test']);
    const { Message, Kind, HookOutput } = await cluster.failure('public.shoal.test');
    assert.match(Message, /^the DNS hook can't add .*; HTTP-01 failed too: .* on port 80/);
    assert.match(`${Kind} ${HookOutput}`, /^refused invalid domain/);
  });

  it('follows a CNAME only into the alias domain', async () => {
    begin(['aliased.shoal.test', 'stray.shoal.test'], { [dnsHookLabels.alias]: 'challenges.shoal.test' });
    await cluster.issued('aliased.shoal.test');
    await cluster.until(() => new Set(node.runs.map(({ name }) => name)).size > 1);
    assert.deepEqual(
      new Set(node.runs.map(({ name }) => name)),
      new Set(['a.challenges.shoal.test', '_acme-challenge.stray.shoal.test']),
    );
  });
});
