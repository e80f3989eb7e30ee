/**
 * Follows the guides to an upgrade of PostgreSQL, to a second disk and to leaving Shoal, while a worker writes rows. The tests build
 * on each other. Debian's PostgreSQL 15 is upgraded to conda-forge's 18.
 */
import assert from 'node:assert/strict';
import { existsSync, mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { condaPostgres } from '../../conda-programs.ts';
import { workstationMissing } from '../clients/workstation.ts';
import { blocksIn } from '../debian/documented-commands.ts';
import { Lab, waitFor } from '../lab.ts';
import { safety } from '../safety.ts';
import { runAsRoot } from '../volumes/documented-commands.ts';
import { registry, replaced, Shop, yearly } from './shop.ts';

const patienceMs = 60_000;

const scriptsIn = (page: string, heading: string) => blocksIn(page, heading).map(({ script }) => script);
const linesOf = (text: string) => text.split('\n').filter(Boolean);

let lab: Lab;
let shop: Shop;

/** Runs `exec` with these words in the project, and returns its output. */
type Exec = (words: string) => Promise<string>;
const inCluster: Exec = (words) => shop.run(`shoal compose exec -T ${words}`);
const inCompose: Exec = (words) => shop.runOnManager(`docker compose exec -T ${words}`);

const committedRows = async (exec: Exec) => linesOf(await exec('worker cat /receipts/committed'));

/** Waits until the worker has committed another row, and checks that the database has all that it has ever committed. */
async function assertNoRowIsLost(exec = inCluster): Promise<string[]> {
  const earlier = await committedRows(exec);
  const committed = await waitFor('another row', patienceMs, async () => {
    const rows = await committedRows(exec);
    return rows.length > earlier.length && rows;
  });
  safety.deepEqual(await missingRows(committed, exec), []);
  return committed;
}

async function missingRows(rows: readonly string[], exec = inCluster): Promise<string[]> {
  const stored = new Set(linesOf(await exec(`db psql -U app -Atc 'table orders' shop`)));
  return rows.filter((row) => !stored.has(row));
}

async function assertDoctorIsQuiet(): Promise<void> {
  await waitFor('doctor to find nothing', patienceMs, async () => {
    assert.match((await lab.host(1).shoal('doctor')).stdout, /^nothing found[^\n]*\n$/);
    return true;
  });
}

function upgradeTests(): void {
  const page = 'docs/guides/postgres-upgrade.md';
  const [dump, load, start] = scriptsIn(page, 'Upgrade') as [string, string, string];
  const version = async () => (await inCluster(`db psql -Atc 'show server_version_num'`)).slice(0, 2);
  let dumpedRows: string[];

  async function upgrade(): Promise<void> {
    await shop.run(dump);
    dumpedRows = linesOf(await inCluster(`db psql -Atc 'table orders' shop`));
    shop.edit(page, { values: { 'postgres:18': `${registry}/postgres:18` } });
    await shop.run(load + start);
    assert.equal(await version(), '18');
    await assertNoRowIsLost();
  }

  it('keeps the rows of all databases, and no deploy fails', async () => {
    await upgrade();
    safety.equal(await inCluster(`db psql -Atc 'table notes'`), 'CREATE ROLE postgres;\n');
    assert.doesNotMatch(await shop.run('shoal stack history shop'), /failed/);
    await assertDoctorIsQuiet();
  });

  it('goes back to the rows of the dump', async () => {
    shop.undoEdit();
    await shop.run(scriptsIn(page, 'Go back')[0]!);
    assert.equal(await version(), '15');
    assert.notDeepEqual(dumpedRows, []);
    safety.deepEqual(await missingRows(dumpedRows), []);
    await assertDoctorIsQuiet();
    // The rows that only version 18 had are gone, as the guide says.
    await inCluster(`worker sh -c ': >/receipts/committed'`);
  });

  it('can be repeated on the volume of the first attempt, and cleaned up', async () => {
    await assertNoRowIsLost();
    await upgrade();
    await shop.run(scriptsIn(page, 'Clean up')[0]!);
    await assertDoctorIsQuiet();
  });
}

function secondDiskTests(): void {
  const page = 'docs/guides/second-disk.md';
  const [stop, copy] = scriptsIn(page, 'Copy the data') as [string, string];
  const upgraded = { shop_db: 'shop_db18' };
  const directory = 'shop_mnt-disk2-db.at-c5029648';
  const shoal = async (...words: string[]) => (await lab.host(1).shoal(...words)).stdout;
  const waitForState = (state: string) =>
    waitFor(`the directory to be ${state}`, patienceMs, async () => {
      return linesOf(await shoal('volume', 'ls', '-q', '--filter', `state=${state}`)).includes(directory);
    });
  const disk = () => join('/var/lib', lab.name, 'disk2');
  const mountDisk = () => lab.host(2).exec('mount', '--bind', '--mkdir', disk(), '/mnt/disk2');

  it('gets all rows, and those that follow', async () => {
    mkdirSync(disk());
    await mountDisk();
    await shop.run(stop);
    await lab.host(2).exec('sh', '-c', replaced(copy, upgraded));
    shop.edit(page, { values: { '/var/lib/postgresql/data': '/var/lib/postgresql' } });
    await shop.run(scriptsIn(page, 'Switch')[0]!);
    await shop.run(replaced(scriptsIn(page, 'Free the first disk')[0]!, upgraded));
    const committed = await assertNoRowIsLost();
    await inCluster('db psql -c checkpoint');
    await lab.host(2).exec('grep', '-rq', committed.at(-1)!, join(disk(), 'db/18/docker/base'));
    await assertDoctorIsQuiet();
  });

  it('is backed up on the service’s schedule, and the earlier snapshots stay', async () => {
    const countSnapshots = async (name: string) =>
      linesOf(await shoal('volume', 'snapshots', '-q', name)).length;
    assert.equal(await countSnapshots(directory), 1);
    await shoal('service', 'update', '-d', '--backup', '*/5 * * * * *', 'shop_db');
    await waitFor('a scheduled backup', patienceMs, async () => (await countSnapshots(directory)) > 1);
    await shoal('service', 'update', '-d', '--backup', yearly, 'shop_db');
    await waitForState('ready');
    assert.equal(await countSnapshots('shop_db18'), 2);
  });

  it('makes the database wait while it is not mounted', async () => {
    await shop.run(stop);
    await lab.host(2).exec('umount', '/mnt/disk2');
    await shoal('service', 'start', '-d', 'shop_db');
    await waitForState('missing');
    safety.equal((await lab.host(2).exec('ls', '-A', '/mnt/disk2')).stdout, '');
    await mountDisk();
    await waitFor('the database', patienceMs, () => inCluster('db pg_isready'));
    await assertNoRowIsLost();
  });
}

function leavingTests(): void {
  const page = 'docs/guides/leaving.md';
  const [collect, exportPaths] = scriptsIn(page, 'Collect the data') as [string, string];
  // ../packages/installations.test.ts runs the last block, which removes the package.
  const [leave, start] = scriptsIn(page, 'Switch') as [string, string];

  it('brings all data to Docker Compose on one machine', async () => {
    const committed = await committedRows(inCluster);
    await shop.run('shoal node update --availability active h1');
    await shop.run(replaced(collect, { 'report:1': `${registry}/report:1` }));
    shop.edit(page, { keepsMounts: true });
    shop.copyToManager();
    await shop.runOnManager(exportPaths);
    await runAsRoot(lab.host(2), leave);
    await shop.runOnManager(leave);
    for (const node of lab.hosts.slice(0, 2)) await node.killShoald('SIGTERM');
    await shop.runOnManager(start);

    safety.deepEqual((await assertNoRowIsLost(inCompose)).slice(0, committed.length), committed);
    safety.equal(await inCompose('web cat /uploads/photo /settings.ini'), 'photo\ntheme=dark\n');
    safety.equal(await inCompose('web stat -c %u /data /data/index.html'), '999\n999\n');
  });

  it('answers on the route’s port, and runs the job only on request', async () => {
    assert.equal(await shop.run(`curl -sSf --noproxy '*' http://${lab.host(1).address}/`), 'welcome\n');
    assert.equal(await shop.runOnManager('docker compose ps -a --services | sort'), 'db\nweb\nworker\n');
    assert.equal(await shop.runOnManager('docker compose run --rm report </dev/null'), 'reported\n');
  });
}

describe('lab: the guides', function () {
  this.bail(true);

  before(async function () {
    if (workstationMissing() || !existsSync(condaPostgres)) return this.skip();
    lab = await Lab.up(3, 'shoal-guides');
    shop = await Shop.prepare(lab);
    // All data begins on h2, so that leaving has to move it. The note looks like a statement that the upgrade leaves out.
    await shop.run(`shoal node update --availability pause h1
      shoal compose up --wait
      shoal compose exec -T db psql -v ON_ERROR_STOP=1 <<'SQL'
        create table notes as select 'CREATE ROLE postgres;';
        create role app login;
        create database shop owner app;
        \\connect shop app
        create table orders (id text);
SQL
      shoal compose exec -T web sh -ec 'echo welcome >/data/index.html; chown -R 999 /data
        echo photo >/uploads/photo; echo theme=dark >/settings.ini'`);
    await waitFor('the first row', patienceMs, () => committedRows(inCluster));
  });

  after(() => lab?.down());

  describe('a major upgrade of PostgreSQL', upgradeTests);
  describe('a second disk', secondDiskTests);
  describe('leaving Shoal', leavingTests);
});
