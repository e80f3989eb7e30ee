/** Tests `shoal node what-if` with real daemons and simulated containers, and runs the commands that it recommends. */
import assert from 'node:assert/strict';
import type { WhatIf } from '../../../proto/api/what-if.ts';
import {
  browserMissing,
  checkView,
  launchBrowser,
  newPage,
  rowWith,
  startDashboard,
} from '../dashboard/browser.ts';
import { TestDaemon, waitFor } from './daemon.ts';

const boundMs = 60_000;

describe('shoal node what-if', function () {
  this.timeout(180_000);
  const daemons: TestDaemon[] = [];
  const shoal = (line: string) => daemons[0]!.shoal(...line.split(' '));
  const out = (line: string) => daemons[0]!.out(...line.split(' '));
  const answer = async (words = ''): Promise<WhatIf> =>
    JSON.parse((await shoal(`node what-if --format json ${words}`.trim())).stdout);
  const outcomeOf = async (name: string, node: string) =>
    (await answer(node)).Losses[0]!.Services.find(({ Name }) => Name === name);

  /** Creates a service on h2, which is the only active node meanwhile. */
  async function createOnH2(services: Record<string, string>): Promise<void> {
    for (const node of ['h1', 'h3']) await out(`node update --availability pause ${node}`);
    for (const [name, flags] of Object.entries(services))
      await out(`service create -d --name ${name} ${flags}`);
    await waitFor('the services to run', boundMs, async () => {
      const { Services } = await answer('h2');
      return Object.keys(services).every((name) => Services.includes(name));
    });
    for (const node of ['h1', 'h3']) await out(`node update --availability active ${node}`);
  }

  before(async () => {
    daemons.push(...(await Promise.all(['h1', 'h2', 'h3'].map((name) => TestDaemon.start(name)))));
    await out('swarm init');
    const token = await out('swarm join-token -q worker');
    for (const one of daemons.slice(1)) await one.out('swarm', 'join', '--token', token, daemons[0]!.address);
    await waitFor('three nodes', boundMs, async () => (await out('node ls')).match(/Ready/g)?.length === 3);
  });
  after(() => Promise.all(daemons.map((one) => one.destroy())));

  it('says that nothing runs, and refuses unknown names', async () => {
    assert.equal(await out('node what-if'), 'No service runs.');
    assert.match((await shoal('node what-if h9')).stderr, /node h9 not found/);
    assert.match((await shoal('node what-if --stack none')).stderr, /stack none not found/);
    assert.equal((await shoal('node what-if --format table')).status, 2);
  });

  it('names each reason once, exits with 1, and changes nothing', async () => {
    await createOnH2({
      web: 'web:1',
      db: '--label com.docker.stack.namespace=shop --mount source=data,target=/data db:1',
      app: '--label shoal.depends-on=db app:1',
      once: '--restart-condition none web:1',
    });
    await out('service create --name first --constraint node.role==manager web:1');
    const tasks = () => out('service ps -q web db app once first');
    const before = await tasks();
    const { status, stdout } = await shoal('node what-if');
    assert.equal(status, 1);
    assert.match(stdout, /Without h1:\n {2}the managers would have no quorum\n {2}stay down: +first\n/);
    assert.match(
      stdout,
      /Without h2:\n {2}stay down: +app, db, once\n {2}move: +web to h3\n {2}keep running: first\n/,
    );
    assert.match(
      stdout,
      /db stays down without h2: volume data has only one copy\n.*volume update data --copies 2/,
    );
    assert.match(stdout, /app stays down without h2: its new task waits for db \(depends_on\)\n/);
    assert.match(
      stdout,
      /first stays down without h1: the managers have no quorum.*\n.*shoal node promote h. h.\n/,
    );
    assert.equal(await tasks(), before);
    assert.deepEqual((await answer('--stack shop')).Services, ['db']);
    assert.match(await out('node what-if h3'), /No service stays down\.$/);
  });

  it('the dashboard shows the answer for each node', async function () {
    if (browserMissing()) return this.skip();
    const [dashboard, browser] = await Promise.all([
      startDashboard(`unix://${daemons[0]!.socket}`),
      launchBrowser(),
    ]);
    try {
      const page = await newPage(browser);
      await page.goto(dashboard.link);
      await page.getByRole('link', { name: 'Nodes', exact: true }).click();
      await rowWith(page, 'h3', 'services survive');
      await rowWith(page, 'h2', 'down: app, db, once');
      await checkView(page, 'what-if-nodes');
      await page.getByRole('link', { name: 'h2' }).click();
      const card = page.getByRole('region', { name: 'If this node is lost' });
      await card.getByText('web to h3').waitFor();
      await card.getByText('shoal service update --restart-condition any once').waitFor();
      await checkView(page, 'what-if');
    } finally {
      dashboard.stop();
      await browser.close();
    }
  });

  it('each recommended command lets its service move', async () => {
    await out('node update --label-add disk=ssd h2');
    await out(
      'service create --name large --mode global --constraint node.hostname!=h2 --reserve-memory 9g web:1',
    );
    const services = {
      pinned: '--constraint node.hostname==h2 web:1',
      labelled: '--constraint node.labels.disk==ssd web:1',
      hungry: '--reserve-memory 9g web:1',
      never: '--partition never web:1',
      sticky: '--label shoal.volume.sticky=true web:1',
    };
    await createOnH2(services);
    for (const name of ['once', ...Object.keys(services)]) {
      const { Outcome, Obstacles } = (await outcomeOf(name, 'h2'))!;
      assert.equal(Outcome, 'down', name);
      await out(Obstacles[0]!.Advice[0]!.Command!.replace('shoal ', '').replace('service update', '$& -d'));
      await waitFor(`${name} to survive`, boundMs, async () => {
        const { Services, Losses } = await answer('h2');
        return (
          Services.includes(name) && Losses[0]!.Services.every((one) => one.Name !== name || one.After > 0)
        );
      });
    }
  });

  it('lists a service that is down already, but not a stopped service', async () => {
    await out('service create -d --name nowhere --constraint node.hostname==h9 web:1');
    await out('service stop web');
    await waitFor('the scheduler', boundMs, async () =>
      (await out('service ps --no-trunc nowhere')).includes('no suitable node'),
    );
    const { status, stdout } = await shoal('node what-if h3');
    assert.equal(status, 1);
    assert.match(stdout, /nowhere does not run now: no suitable node/);
    assert.doesNotMatch(stdout, /\bweb\b/);
  });
});
