/**
 * PostgreSQL is backed up under load, and each backup must restore with correct balances. Then all machines are lost, and
 * new ones get the cluster and its data back by the commands of docs/restoring.md. The old machines have restic from Debian.
 * With `--all`, the target is an S3 server and the new machines have a newer restic; otherwise it is a shared directory.
 */
import assert from 'node:assert/strict';
import { copyFileSync, mkdirSync, rmSync, statSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { condaPrograms, isInstalled } from '../../conda-programs.ts';
import { runningTasks } from '../cluster.ts';
import { realImage } from '../images/real-images.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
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

  /** Returns the number of transactions. */
  async function checkBalances(host: LabHost, container: string): Promise<number> {
    const row = await waitFor('the database to recover', 90_000, () => query(host, container, totals));
    const [accounts, tellers, branches, history, count] = row.split('|');
    assert.deepEqual([tellers, branches, history], [accounts, accounts, accounts]);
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

  it(`restores ${rounds} of ${rounds} backups with correct balances, taken under pgbench with forced checkpoints`, async () => {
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
      assert.ok(transactionsSaved >= before, `${transactionsSaved} of ${before} transactions`);
    }
    // The load has lasted, on the same connections and in the same container.
    await owner.engine('exec', container, 'test', '!', '-e', '/tmp/ended');
    assert.equal(await databaseContainer(manager), container);
  });

  it('gets the cluster and the data back on new machines', async () => {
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

    assert.equal(await checkBalances(second, await databaseContainer(first)), transactionsSaved);
  });

  it('reports wrong keys as an error, and not as a target without backups', async () => {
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

  it('restores the volume with restic alone, with the owner and the mode of its directory', async () => {
    const host = lab.host(3);
    await runAsRoot(host, documented('restic --repo', { [documentedTarget]: target }));
    const { uid, gid, mode } = statSync(join(homeOf(host), 'restored/_data'));
    assert.deepEqual([uid, gid, mode & 0o777], [999, 999, 0o700]);
    assert.ok(statSync(join(homeOf(host), 'restored/_data/PG_VERSION')).isFile());
  });
});
