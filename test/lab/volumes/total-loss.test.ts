/**
 * Tests that PostgreSQL backups taken under load restore with correct balances, and that the cluster survives the loss of all machines. New machines
 * restore the cluster and its data with the commands of docs/backups.md. The old machines use Debian's restic. They also load a dump, even
 * after the database's node is lost. With `--all`, the target is an S3 server and the new machines have a newer restic. Otherwise the target is a shared
 * directory.
 */
import assert from 'node:assert/strict';
import { copyFileSync, mkdirSync, rmSync, statSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { condaPrograms, isInstalled } from '../../conda-programs.ts';
import { runningTasks } from '../cluster.ts';
import { realImage } from '../images/real-images.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { safety } from '../safety.ts';
import { documented, documentedTarget, homeOf, runAsRoot } from './documented-commands.ts';
import { startS3Server } from './s3-server.ts';

const rounds = Number(process.env.SHOAL_BACKUP_ROUNDS ?? 2);
const usesS3 = process.env.SHOAL_ALL_TESTS !== undefined;
const newerPrograms = usesS3 ? condaPrograms : undefined;
const dataPath = '/var/lib/postgresql/data';

const stack = `
services:
  db:
    image: postgres:lab
    volumes: ["db:${dataPath}"]
    healthcheck: { test: [CMD, pg_isready, -h, 127.0.0.1], interval: 1s, start_period: 60s }
volumes:
  db:
`;

/** Each transaction of pgbench adds one amount to an account, a teller, a branch and the history. */
const totals = `select (select sum(abalance) from pgbench_accounts), (select sum(tbalance) from pgbench_tellers),
  (select sum(bbalance) from pgbench_branches), (select sum(delta) from pgbench_history), (select count(*) from pgbench_history)`;

describe(`lab: backups of PostgreSQL in ${usesS3 ? 'S3' : 'a directory'}, and the loss of all machines`, function () {
  this.timeout(300_000 + rounds * 90_000);
  let lab: Lab;
  let target: string;
  let transactionsSaved = 0;

  const query = async (host: LabHost, container: string, sql: string) =>
    (await host.engine('exec', container, 'psql', '-h', '127.0.0.1', '-Atc', sql)).stdout.trim();

  /** Checks that the balances agree, and returns the number of transactions. */
  async function checkBalances(host: LabHost, container: string): Promise<number> {
    const row = await waitFor('the database to recover', 90_000, () => query(host, container, totals));
    const [accounts, tellers, branches, history, count] = row.split('|');
    safety.deepEqual([tellers, branches, history], [accounts, accounts, accounts]);
    return Number(count);
  }

  async function databaseContainer(manager: LabHost): Promise<string> {
    const task = await waitFor(
      'the database',
      90_000,
      async () => (await runningTasks(manager, 'shop_db'))[0],
    );
    return task.Status.ContainerStatus!.ContainerID!;
  }

  const joinCommand = (output: string) =>
    /shoal swarm join .*/.exec(output.split('join-token').at(-1)!)?.[0] ?? assert.fail(output);

  before(async function () {
    if (labMissing() || !isInstalled('restic') || (usesS3 && !isInstalled('weed', condaPrograms)))
      return this.skip();
    lab = await Lab.up(4, 'shoal-loss');
    const environment = newerPrograms ? [`PATH=${newerPrograms}:/usr/sbin:/sbin:${process.env.PATH}`] : [];
    const [s3] = await Promise.all([
      usesS3 ? startS3Server(lab) : undefined,
      realImage('postgres').then((path) => lab.script('image', 'postgres:lab', path)),
      ...lab.hosts.map((host, index) => host.startShoald(index < 2 ? {} : { environment })),
    ]);
    target = s3 ? `s3:${s3.url}/shoal` : `/var/lib/${lab.name}/share`;
    if (!s3) mkdirSync(target);
    const manager = lab.host(1);
    await manager.shoal('swarm', 'init');
    await runAsRoot(lab.host(2), joinCommand((await manager.shoal('swarm', 'join-token', 'worker')).stdout));
    await manager.shoal('node', 'update', '--availability', 'pause', 'h1');
    await manager.shoalWithInput(stack, 'stack', 'deploy', '--detach', '-c', '-', 'shop');
    const container = await databaseContainer(manager);
    await manager.shoal('node', 'update', '--availability', 'active', 'h1');
    const keys = { 'YOUR-KEY-ID': s3?.accessKey ?? 'unused', 'YOUR-SECRET-KEY': s3?.secretKey ?? 'unused' };
    await Promise.all([
      runAsRoot(manager, documented('cat > backup.env', { [documentedTarget]: target, ...keys })),
      lab.host(2).engine('exec', container, 'pgbench', '-i', '-q', '-s', '2'),
    ]);
  });

  after(() => lab?.down());

  it(`${rounds} of ${rounds} backups taken under pgbench with forced checkpoints restore with correct balances`, async () => {
    const [manager, owner] = [lab.host(1), lab.host(2)];
    const container = await databaseContainer(manager);
    const checkpoints = 'while :; do echo "checkpoint; select pg_sleep(0.1);"; done | psql -q';
    await owner.engine(
      'exec',
      '-d',
      container,
      'sh',
      '-c',
      'pgbench -n -c 2 -R 300 -T 3000; touch /tmp/ended',
    );
    await owner.engine('exec', '-d', container, 'sh', '-c', `${checkpoints}; touch /tmp/ended`);
    const acknowledged = async () =>
      Number(await query(owner, container, 'select count(*) from pgbench_history'));
    for (let round = 1; round <= rounds; round += 1) {
      const before = await waitFor('more transactions', 60_000, async () => {
        const count = await acknowledged();
        return count > transactionsSaved + 100 && count;
      });
      const { stdout } = await manager.shoal('volume', 'backup', '--quiet', 'shop_db');
      assert.match(stdout, /its tasks were paused for/);
      await manager.shoal(
        'volume',
        'restore',
        '--quiet',
        'shop_db',
        '--as',
        'trial',
        '--node',
        'h1',
        '--force',
      );
      await manager.engine('run', '-d', '--name', 'trial', '-v', `trial:${dataPath}`, 'postgres:lab');
      transactionsSaved = await checkBalances(manager, 'trial');
      await manager.engine('rm', '--force', 'trial');
      console.log(`      ${stdout.trim()} ${transactionsSaved} transactions`);
      safety.ok(transactionsSaved >= before, `${transactionsSaved} of ${before} transactions`);
    }
    // The load must have run throughout, on the same connections and in the same container.
    await owner.engine('exec', container, 'test', '!', '-e', '/tmp/ended');
    assert.equal(await databaseContainer(manager), container);
  });

  it('the cluster and its data are restored on new machines', async () => {
    const [first, second] = [lab.host(3), lab.host(4)];
    await lab.host(1).shoal('backup', 'upload');
    copyFileSync(join(homeOf(lab.host(1)), 'backup.env'), join(homeOf(first), 'backup.env'));
    for (const host of [lab.host(1), lab.host(2)]) {
      await host.powerOff();
      rmSync(dirname(host.dataDir), { recursive: true });
    }

    const restored = await runAsRoot(
      first,
      documented('shoal backup fetch', { [documentedTarget]: target }),
      newerPrograms,
    );
    await runAsRoot(second, joinCommand(restored));
    assert.match((await first.shoal('volume', 'ls')).stdout, /^shop_db .* node removed/m);
    assert.deepEqual(await runningTasks(first, 'shop_db'), []);
    await runAsRoot(first, documented('restore shop_db --node', { NODE: 'h4' }));

    safety.equal(await checkBalances(second, await databaseContainer(first)), transactionsSaved);
  });

  it('wrong keys are reported as an error, not as a target without backups', async () => {
    const variable = usesS3 ? 'AWS_SECRET_ACCESS_KEY' : 'RESTIC_PASSWORD';
    const list = `sed 's/^${variable}=/&wrong/' backup.env >wrong.env; shoal backup snapshots --target ${target} --env-file wrong.env`;
    for (const programs of new Set([undefined, newerPrograms])) {
      await assert.rejects(runAsRoot(lab.host(3), list, programs), ({ stderr }: { stderr: string }) => {
        assert.match(
          stderr,
          usesS3 ? /restic failed for s3:.*(signature|denied)/i : /RESTIC_PASSWORD does not open/,
        );
        return true;
      });
    }
  });

  it('restic alone restores the volume, including the owner and the mode of its directory', async () => {
    const host = lab.host(3);
    await runAsRoot(host, documented('restic --repo', { [documentedTarget]: target }));
    const { uid, gid, mode } = statSync(join(homeOf(host), 'restored/_data'));
    safety.deepEqual([uid, gid, mode & 0o777], [999, 999, 0o700]);
    assert.ok(statSync(join(homeOf(host), 'restored/_data/PG_VERSION')).isFile());
  });

  describe('with a dump', () => {
    const shoal = async (...words: string[]) => (await lab.host(3).shoal(...words)).stdout;
    const loadWith = (command: string) =>
      shoal('service', 'update', '--detach', '--backup-load', command, 'shop_db');
    const answers = async () =>
      (await shoal('service', 'logs', '--raw', 'client')).split('\n').filter(Boolean);

    before(async () => {
      // Without the time limit, a query that is running when the database's host loses power would wait forever.
      const ask = `timeout 10 psql -h db -Atc "select count(*), to_regclass('unfinished') from pgbench_history" 2>&1 | head -n 1`;
      const place = [
        '--detach',
        '--no-resolve-image',
        '--name',
        'client',
        '--constraint',
        'node.hostname==h3',
        '--network',
        'shop_default',
      ];
      await shoal(
        'service',
        'create',
        ...place,
        '--env',
        'PGCONNECT_TIMEOUT=2',
        'postgres:lab',
        'sh',
        '-c',
        `while sleep 0.2; do ${ask}; done`,
      );
      await runAsRoot(lab.host(3), documented('--backup-load', { "postgres shop'": "postgres'" }));
      await shoal('volume', 'backup', '--quiet', 'shop_db');
    });

    it('the database serves its former data again when loading the dump fails', async () => {
      await loadWith('psql -h db -v ON_ERROR_STOP=1 missing');
      await assert.rejects(
        runAsRoot(lab.host(3), documented('volume snapshots shop_db', {})),
        /load command exited with status 2\. Nothing was replaced.*last output: .*database "missing" does not exist/,
      );
      safety.equal(await checkBalances(lab.host(4), await databaseContainer(lab.host(3))), transactionsSaved);
    });

    it('the database accepts no client until the dump is loaded, even when its node and the leader fail during the load', async () => {
      const host = lab.host(3);
      await host.shoalWithInput('create table unfinished ()', 'secret', 'create', 'first.sql', '-');
      await lab.host(4).powerOff();
      const load = 'psql -q -v ON_ERROR_STOP=1';
      const hold = 'touch /tmp/held && until [ -e /tmp/go ]; do sleep 0.1; done';
      const command = `${load} -f /run/secrets/first.sql -f - && ${hold} && ${load} -c 'drop table unfinished'`;
      const flags = ['--secret-add', 'first.sql', '--publish-add', 'mode=host,published=15432,target=5432'];
      await shoal('service', 'update', '--detach', ...flags, '--backup-load', command, 'shop_db');
      await shoal('volume', 'restore', '--detach', 'shop_db', '--node', 'h3', '--force');
      const servers = async () => (await host.engine('ps', '-q', '--filter', 'name=shop_db')).stdout.trim();
      const held = (former?: string) =>
        waitFor('the load to wait', 120_000, async () => {
          const id = await servers();
          return id !== former && (await host.engine('exec', id, 'test', '-e', '/tmp/held')) && id;
        });
      const first = await held();
      await host.killShoald();
      await host.startShoald();
      const second = await held(first);
      const settings = '{{.HostConfig.NetworkMode}} {{len .HostConfig.PortBindings}}';
      safety.equal((await host.engine('inspect', '--format', settings, second)).stdout.trim(), 'none 0');
      await assert.rejects(shoal('volume', 'backup', 'shop_db'), /is being restored on node h3/);
      const complete = `${transactionsSaved}|`;
      const before = (await answers()).length;
      await host.engine('exec', second, 'touch', '/tmp/go');

      await waitFor('the client to get the data', 90_000, async () =>
        (await answers()).slice(before).includes(complete),
      );
      assert.deepEqual(
        new Set((await answers()).filter((line) => /^\d|ERROR/.test(line))),
        new Set([complete]),
      );
      safety.equal(await checkBalances(host, await servers()), transactionsSaved);
      await waitFor(
        'the staging volumes to be removed',
        30_000,
        async () => !(await host.engine('volume', 'ls', '-q')).stdout.includes('shoal-staging'),
      );
    });
  });
});
