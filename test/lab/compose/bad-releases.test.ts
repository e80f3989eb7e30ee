/** Deploys bad releases of a project with PostgreSQL, Alembic, a route and a worker, and checks that each undoes itself. */
import assert from 'node:assert/strict';
import { cpSync, mkdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { HistoryEntry } from '../../../proto/api/services.ts';
import { outcomeText } from '../../../proto/objects/stack.ts';
import { writeFiles } from '../../cli/compose/project-folder.ts';
import { isInstalled } from '../../conda-programs.ts';
import { speedLimit } from '../../speed.ts';
import { startLoad } from '../clients/http-load.ts';
import { Workstation, workstationMissing } from '../clients/workstation.ts';
import { clientOf, formCluster, leaderHost, runningTasks } from '../cluster.ts';
import { realImage, serverImage } from '../images/real-images.ts';
import { pushImage, type Registry, registryAddress, startLabRegistry } from '../images/registry.ts';
import { Lab, type LabHost, repositoryRoot, waitFor } from '../lab.ts';

/** Each release has one more migration, so the good release's migration fails after any of them. */
const releases = {
  good: { revision: 1, sql: 'create table orders (id serial)' },
  exits: { revision: 2, sql: 'alter table orders add a int' },
  unhealthy: { revision: 3, sql: 'alter table orders add b int' },
  'other-port': { revision: 4, sql: 'alter table orders add c int' },
  'bad-migration': { revision: 5, sql: 'alter table customers add d int' },
  'drops-table': { revision: 5, sql: 'drop table orders' },
  'exits-later': { revision: 5, sql: 'alter table orders add e int' },
};
type Release = keyof typeof releases;

const migration = (revision: number, sql: string) => `from alembic import op
revision = "${revision}"
down_revision = ${revision > 1 ? `"${revision - 1}"` : 'None'}
def upgrade():
    op.execute("${sql}")
`;

describe('lab: bad releases', () => {
  let lab: Lab;
  let registry: Registry;
  let laptop: Workstation;
  /** This manager's shoald is never killed. */
  let observer: LabHost;
  let storedOrders = 0;

  const up = (release: Release, ...flags: string[]) => [
    ...['env', `RELEASE=${release}`, `SHOAL_HOST=unix://${observer.shoalSocket}`],
    ...['shoal', 'compose', 'up', '-d', '--with-registry-auth', '--rollback-on-failure', ...flags],
  ];
  const history = () => clientOf(observer).get<HistoryEntry[]>('/stacks/shop/history');
  const sql = async (statement: string) =>
    (await observer.shoal('task', 'exec', 'shop_db.1', 'psql', '-U', 'postgres', '-Atc', statement)).stdout;
  const countOrders = async () => Number(await sql('select count(*) from orders'));

  async function failedUp(release: Release, ...flags: string[]): Promise<string> {
    const { code, stderr } = await laptop.run('shop', ...up(release, ...flags)).catch((error) => error);
    assert.equal(code, 1, stderr);
    return stderr;
  }

  async function runs(service: string, release: Release, count: number): Promise<boolean> {
    const tasks = await runningTasks(observer, `shop_${service}`);
    return tasks.filter(({ Spec }) => Spec.ContainerSpec.Image.includes(`shop:${release}@`)).length === count;
  }

  /** Resolves when all services run the good release again after the verdict on the next deployment. */
  async function awaitRollback(number: number): Promise<void> {
    const rollback = await waitFor('the verdict', 300_000, async () =>
      (await history()).find((one) => one.Number === number + 1),
    );
    await waitFor('the good release', 120_000, async () => (await history())[0]!.IsReady);
    speedLimit('the rollback', Date.now() - Date.parse(rollback.At), 30_000);
    assert.ok((await runs('web', 'good', 2)) && (await runs('worker', 'good', 1)));
  }

  /** Runs `deploy` under a load of orders, and returns the requests that failed. */
  async function underLoad(deploy: () => Promise<void>) {
    const number = (await history())[0]!.Number + 1;
    const environment = { ...lab.environment, LOAD_HOST_NAME: 'shop.test' };
    const load = startLoad([lab.scriptPath, 'exec', 'sw'], environment, observer.address, 80, 4, 2);
    const ends = await Promise.allSettled([deploy(), awaitRollback(number)]);
    const { succeeded, failures } = await load.finish();
    for (const end of ends) if (end.status === 'rejected') throw end.reason;
    assert.ok(succeeded > 0);
    storedOrders += succeeded;
    assert.ok((await countOrders()) >= storedOrders, 'a row is lost');
    return failures;
  }

  before(async function () {
    if (workstationMissing() || !isInstalled('restic')) return this.skip();
    lab = await Lab.up(3, 'shoal-releases');
    observer = lab.host(3);
    [registry, laptop] = await Promise.all([
      startLabRegistry(lab),
      Workstation.on(lab, observer),
      formCluster(lab, 3),
      realImage('postgres').then((path) => observer.engine('load', '-i', path)),
      serverImage('python').then((path) => observer.engine('load', '-i', path)),
      lab.allow(80),
    ]);
    cpSync(registry.users[0]!.dockerConfig, join(laptop.home, '.docker'), { recursive: true });
    await pushImage(registry, observer, 'postgres:lab');
    const folder = join(laptop.home, 'shop');
    cpSync(join(repositoryRoot, 'test/lab/compose/releases'), folder, { recursive: true });
    for (const [name, { revision, sql }] of Object.entries(releases)) {
      writeFiles(folder, { [`migrations/versions/${revision}.py`]: migration(revision, sql) });
      const values = [`RELEASE=${name}`, `PORT=${name === 'other-port' ? 8080 : 8000}`];
      const flags = values.flatMap((value) => ['--build-arg', value]);
      await laptop.run('shop', 'docker', 'build', ...flags, '-t', `shop:${name}`, '.');
      await pushImage(registry, observer, `shop:${name}`);
    }
    const target = `/var/lib/${lab.name}/backups`;
    mkdirSync(target);
    await observer.shoalWithInput('RESTIC_PASSWORD=password', 'secret', 'create', 'backup', '-');
    await observer.shoal('swarm', 'update', '--backup-target', target, '--backup-secret', 'backup');
  });

  after(() => lab?.down());

  it('the good release is good', async () => {
    assert.match((await laptop.run('shop', ...up('good'))).stderr, /Deployment 1 is good/);
  });

  const neverReady: [Release, RegExp][] = [
    ['exits', /The last lines of shop_web:\n {2}KeyError.*service shop_web: .*exit/s],
    ['unhealthy', /service shop_web: .*health/],
    ['other-port', /service shop_web: it refuses connections on the port of its route/],
    ['bad-migration', /relation "customers" does not exist.*service shop_migrate: /s],
  ];
  for (const [release, message] of neverReady)
    it(`the release "${release}" is rolled back, and no request fails`, async () => {
      const failures = await underLoad(async () => assert.match(await failedUp(release), message));
      assert.deepEqual(failures, []);
    });

  it('after a migration that drops a table, the printed command brings the table back', async () => {
    const before = await countOrders();
    const stderr = await failedUp('drops-table', '--backup-first');
    await assert.rejects(countOrders, /does not exist/);
    const [, command] = /discards all writes .*\n {2}shoal (volume restore .*)/.exec(stderr) ?? [];
    await observer.shoal(...command!.split(' '));
    assert.equal(await waitFor('the table', 60_000, countOrders), before);
  });

  it('a release that exits after 20 s is rolled back without the client, the first leader and the registry', async () => {
    // Otherwise the release would fail earlier, at a pull.
    const pull = ['--config', registry.users[0]!.dockerConfig, 'pull', `${registryAddress}/shop:exits-later`];
    await Promise.all(lab.hosts.map((host) => host.engine(...pull)));
    await underLoad(async () => {
      const leader = await leaderHost(lab, observer);
      assert.notEqual(leader, observer);
      const client = laptop.run('shop', 'sh', '-c', 'echo $$ >../pid; exec "$@"', '-', ...up('exits-later'));
      await waitFor('the new release', 120_000, () => runs('web', 'exits-later', 1));
      const kill = observer.exec('kill', '-KILL', readFileSync(join(laptop.home, 'pid'), 'utf8').trim());
      await Promise.all([kill, assert.rejects(client), registry.stop(), leader.killShoald()]);
      await waitFor('a new leader', 60_000, async () => (await leaderHost(lab, observer)) !== leader);
      await leader.startShoald();
    });
    assert.match(outcomeText((await history())[1]!.Outcome), /^failed and rolled back: shop_web: .*exit/);
  });
});
