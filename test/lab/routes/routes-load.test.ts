/**
 * Tests that no HTTPS request to any node fails while the cluster changes, and that websockets to surviving tasks stay open. The same load runs during
 * all tests. Until the first renewal, certificates are valid for 45 s. The cluster then switches to another certificate authority, because such a
 * short-lived certificate could expire on a node while its shoald is stopped.
 */
import assert from 'node:assert/strict';
import type { Service } from '../../../proto/objects/objects.ts';
import { clientOf, isReady, leaderHost, nodesSeenBy, runningTasks } from '../cluster.ts';
import { type Lab, type LabHost, waitFor } from '../lab.ts';
import { create, waitForRunning } from '../requests.ts';
import { type HttpsLoad, type HttpsReport, startHttpsLoad } from './https-load.ts';
import { type Pebble, routesLabMissing } from './pebble.ts';
import { boundMs, curl, onEachHost, pointAtAllHosts, startLabPebble, startRoutesLab } from './routes-lab.ts';
import { webApp } from './web-app.ts';

const name = 'shop.example.com';
const replicas = 3;
const leastRequests = Number(process.env.SHOAL_LOAD_REQUESTS ?? 10_000);
const kinds = ['kept', 'new', 'posts'] as const;

const total = ({ succeeded }: HttpsReport) =>
  Object.values(succeeded).reduce((sum, counts) => sum + counts.kept + counts.new, 0);

function assertNone(failures: readonly string[]): void {
  assert.equal(
    failures.length,
    0,
    `${failures.length} requests failed:\n${failures.slice(0, 10).join('\n')}`,
  );
}

describe('lab: routes under load', function () {
  this.bail(true);
  let lab: Lab;
  let h1: LabHost;
  let brief: Pebble;
  let lasting: Pebble;
  let load: HttpsLoad;
  const get = (host: LabHost, url: string, { rootFile } = lasting) =>
    curl(lab, host, '--cacert', rootFile, url);
  const taskIds = async (service: string) => (await runningTasks(h1, service)).map(({ ID }) => String(ID));

  before(async function () {
    if (routesLabMissing()) return this.skip();
    lab = await startRoutesLab('shoal-routes-load');
    h1 = lab.host(1);
    [brief, lasting] = await Promise.all([
      startLabPebble(lab, { port: 14_001, lifetimeSeconds: 45 }),
      startLabPebble(lab),
    ]);
    await pointAtAllHosts(lab, name);
    await h1.shoal('swarm', 'update', '--acme-email', 'ops@example.com', '--acme-agree', ...brief.flags);
    const shop = ['--replicas', `${replicas}`, '--update-monitor', '1s', '--route', `${name}=${webApp.port}`];
    const chat = ['--constraint', 'node.hostname==h1', '--route', `${name}/chat=${webApp.port}`];
    await create(h1, 'shop', ...shop, ...webApp.arguments);
    await create(h1, 'chat', ...chat, ...webApp.arguments);
    await waitForRunning(h1, 'shop', replicas);
    const { ID } = (await waitForRunning(h1, 'chat', 1))[0]!;
    await onEachHost(lab, 'HTTPS', async (host) =>
      (await get(host, `https://${name}/chat`, brief)).startsWith(ID),
    );
    await onEachHost(lab, 'HTTPS', (host) => get(host, `https://${name}/`, brief));
    const addresses = lab.hosts.map(({ address }) => address);
    load = startHttpsLoad(lab, { host: name, addresses, rootFiles: [brief.rootFile, lasting.rootFile] });
    await load.openWebsockets('/chat');
  });

  after(() => lab?.down());

  async function withoutLoss(action: () => Promise<unknown>): Promise<void> {
    await load.openWebsockets('/');
    const before = await load.report();
    await action();
    const { failures, websockets } = await waitFor(
      'requests of each kind at each node',
      boundMs,
      async () => {
        const now = await load.report();
        const hasGrown = ({ address }: LabHost) =>
          kinds.every((kind) => now.succeeded[address]![kind] > before.succeeded[address]![kind]);
        return lab.hosts.every(hasGrown) && now;
      },
    );
    assertNone(failures.slice(before.failures.length));
    const running = [...(await taskIds('shop')), ...(await taskIds('chat'))];
    const kept = websockets.filter(({ task }) => running.includes(task));
    assert.ok(kept.length >= lab.hosts.length);
    assert.deepEqual(
      kept.filter(({ isOpen }) => !isOpen),
      [],
    );
  }

  async function update(order: string): Promise<void> {
    const before = await taskIds('shop');
    await h1.docker('service', 'update', '--detach', '--force', '--update-order', order, 'shop');
    await waitFor('the update', 2 * boundMs, async () => {
      const { UpdateStatus } = await clientOf(h1).get<Service>('/services/shop');
      const fresh = (await taskIds('shop')).filter((id) => !before.includes(id));
      return fresh.length === replicas && UpdateStatus?.State === 'completed';
    });
  }

  for (const order of ['start-first', 'stop-first']) {
    it(`no request fails during a rolling update, ${order}`, () => withoutLoss(() => update(order)));
  }

  it('no request fails when a node is drained', async () => {
    assert.ok((await runningTasks(h1, 'shop', 'h3')).length < replicas, 'h3 has a task');
    await withoutLoss(async () => {
      await h1.shoal('node', 'drain', '--wait', 'h3');
      await waitForRunning(h1, 'shop', replicas);
    });
    await h1.shoal('node', 'update', '--availability', 'active', 'h3');
  });

  it('no request fails while the certificate is renewed', () =>
    withoutLoss(async () => {
      await waitFor('a renewed certificate on every node', boundMs, async () =>
        Object.values((await load.report()).succeeded).every(({ certificates }) => certificates.length > 1),
      );
      await h1.shoal('swarm', 'update', '--acme-agree', ...lasting.flags);
      await onEachHost(lab, 'a certificate of the other authority', (host) => get(host, `https://${name}/`));
    }));

  it('no request fails during 20 route changes, and each change takes effect on every node', () =>
    withoutLoss(async () => {
      const [chat] = await taskIds('chat');
      const isChat = (host: LabHost, route: string) =>
        get(host, `https://${route}`).then((text) => text.startsWith(chat!));
      // After its route is removed, a path falls back to the service shop, and a host name gives an error.
      const isGone = (host: LabHost, route: string) =>
        isChat(host, route).then(
          (is) => !is,
          () => !route.includes('/'),
        );
      for (let round = 0; round < 10; round++) {
        const route = round % 2 === 0 ? `${name}/path${round}` : `name${round}.example.com`;
        if (round % 2 === 1) await pointAtAllHosts(lab, route);
        for (const [flag, value, probe] of [
          ['--route-add', `${route}=${webApp.port}`, isChat],
          ['--route-rm', route, isGone],
        ] as const) {
          await load.openWebsockets('/chat');
          await h1.shoal('service', 'update', '--detach', flag, value, 'chat');
          await onEachHost(lab, `${flag} ${route}`, (host) => probe(host, route));
        }
      }
      assert.deepEqual(await taskIds('chat'), [chat], 'a change of routes replaces no task');
    }));

  it('no request fails while shoald restarts on a follower and on the leader', () =>
    withoutLoss(async () => {
      const leader = await leaderHost(lab, h1);
      for (const [host, signal] of [
        [lab.hosts.find((one) => one !== leader)!, 'SIGKILL'],
        [leader, 'SIGTERM'],
      ] as const) {
        await host.killShoald(signal);
        await host.startShoald();
        await waitFor('all nodes to be ready', boundMs, async () => (await nodesSeenBy(host)).every(isReady));
      }
      // This update checks that the new daemons control the HAProxy processes that the old daemons started.
      await update('start-first');
    }));

  it(`at least ${leastRequests} requests were sent in total, and none failed`, async () => {
    while (total(await load.report()) < leastRequests) await withoutLoss(() => update('start-first'));
    const report = await load.finish();
    assertNone(report.failures);
    assert.ok(total(report) >= leastRequests);
  });
});
