/** Tests the backup target's settings and the cluster's own backups, with real daemons and restic. */
import assert from 'node:assert/strict';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { isInstalled } from '../../conda-programs.ts';
import { damagePacks } from '../../proto/backup/test-repository.ts';
import { type Result, runShoal, TestDaemon, waitFor } from '../clusters/daemon.ts';

const keys = 'RESTIC_PASSWORD=restic-hunter2\nSHOAL_BACKUP_KEY=cluster-key-hunter2\n';

describe('backups of the cluster in a backup target', function () {
  this.timeout(120_000);
  let first: TestDaemon;
  let second: TestDaemon;
  let target: string;
  let envFile: string;

  async function refused(result: Promise<Result>, message: RegExp): Promise<void> {
    const { status, stderr } = await result;
    assert.match(stderr, message);
    assert.equal(status, 1);
  }
  const metrics = async () => (await fetch(`http://127.0.0.1:${first.metricsPort}/metrics`)).text();

  before(async function () {
    if (!isInstalled('restic')) return this.skip();
    [first, second] = await Promise.all([TestDaemon.start('first'), TestDaemon.start('second')]);
    await first.out('swarm', 'init');
    target = join(second.folder, 'target');
    envFile = join(second.folder, 'backup.env');
    writeFileSync(envFile, keys);
  });

  after(() => Promise.all([first?.destroy(), second?.destroy()]));

  it('setting the target validates the backup secret, and names the keys that the user must keep', async () => {
    const set = () => first.shoal('swarm', 'update', '--backup-target', target, '--backup-secret', 'backup');
    await refused(first.shoal('backup', 'upload'), /no backup target: .*shoal swarm update --backup-target/);
    await refused(set(), /secret backup for backups does not exist/);
    await first.shoalWith('restic-hunter2', 'secret', 'create', 'backup', '-');
    await refused(set(), /Each line must be NAME=value/);
    await first.out('secret', 'update', 'backup', envFile);
    assert.match(
      (await set()).stdout,
      /Keep the target's address and the file[\s\S]*RESTIC_PASSWORD, SHOAL_BACKUP_KEY/,
    );
  });

  it('the backup secret can’t be removed or made invalid while it is in use', async () => {
    const stack = `services: { a: { image: nginx, secrets: [b] } }\nsecrets: { b: { name: backup, file: ${envFile} } }`;
    await Promise.all([
      refused(first.shoalWith(stack, 'stack', 'deploy', '-c', '-', 'other'), /secret backup already exists/),
      refused(first.shoal('secret', 'rm', 'backup'), /has the credentials for backups/),
      refused(first.shoalWith('PATH=/tmp', 'secret', 'update', 'backup', '-'), /not supported/),
      refused(first.shoal('secret', 'rollback', 'backup'), /not supported/),
    ]);
  });

  it('a short key for the cluster’s backups is a problem until it is replaced', async () => {
    const isListed = async () =>
      /SHOAL_BACKUP_KEY in secret backup has fewer than 16/.test((await first.shoal('doctor')).stdout);
    await first.shoalWith(
      'RESTIC_PASSWORD=restic-hunter2\nSHOAL_BACKUP_KEY=x\n',
      'secret',
      'update',
      'backup',
      '-',
    );
    await waitFor('the problem', 30_000, isListed);
    await first.out('secret', 'update', 'backup', envFile);
    await waitFor('its end', 30_000, async () => !(await isListed()));
  });

  it('doctor and the metrics show a failing schedule until a run succeeds', async () => {
    await first.out('swarm', 'update', '--backup-schedule', '* * * * * *');
    await waitFor('the failure', 30_000, async () =>
      /^shoal_backup_overdue\{of="cluster".*\} 1$/m.test(await metrics()),
    );
    assert.match(await metrics(), /^shoal_backup_failed\{of="cluster".*\} 1$/m);
    assert.match(
      (await first.shoal('doctor')).stdout,
      /cluster: its backup failed .*node first: .* is not a directory/,
    );
    await first.out('service', 'create', '-d', '--name', 'web', 'nginx');
    await first.out('swarm', 'update', '--backup-schedule', '*/5 * * * * *');
    mkdirSync(target);
    await waitFor('a success', 90_000, async () =>
      /^shoal_backup_last_success_timestamp_seconds/m.test(await metrics()),
    );
    await first.out('swarm', 'update', '--backup-schedule', '');
    assert.doesNotMatch((await first.shoal('doctor')).stdout, /backup/);
    assert.doesNotMatch(first.log, /hunter2/);
  });

  it('damage found by a scheduled check is reported until the suggested repair has run', async () => {
    await refused(
      first.shoal('swarm', 'update', '--backup-check', 'often'),
      /shoal.backup.check must be five cron fields/,
    );
    await first.out('swarm', 'update', '--backup-check', '* * * * * *');
    // The command waits for a scheduled run that is still in progress.
    assert.match(await first.out('backup', 'upload', '--check'), /The repository of the cluster is intact/);
    damagePacks(join(target, 'cluster'), 1500);
    await waitFor('a check without a backup', 60_000, async () =>
      /^shoal_backup_damaged\{of="cluster".*\} 1$/m.test(await metrics()),
    );
    assert.match(
      (await first.shoal('backup', 'upload')).stderr,
      /is damaged.*"shoal backup upload --repair"/,
    );
    assert.match(await metrics(), /^shoal_backup_damaged\{of="cluster".*\} 1$/m);
    assert.match(
      (await first.shoal('doctor')).stdout,
      /cluster: the repository of its backups is damaged.* has changed[\s\S]*shoal backup upload --repair/,
    );
    assert.match(
      await first.out('backup', 'upload', '--repair'),
      /Removed the snapshots whose data is lost: .*\n.* is intact/,
    );
    assert.doesNotMatch((await first.shoal('doctor')).stdout, /backup/);
  });

  it('a password that does not open the existing snapshots needs --force or a new target', async () => {
    const otherKeys = keys.replace('restic-hunter2', 'another-hunter2');
    const closed = /existing snapshots can't be opened with the new password .*does not open .*--force/;
    await first.shoalWith(otherKeys, 'secret', 'create', 'other', '-');
    await refused(first.shoalWith(otherKeys, 'secret', 'update', 'backup', '-'), closed);
    await refused(first.shoal('swarm', 'update', '--backup-secret', 'other'), closed);
    await first.out('swarm', 'update', '--backup-secret', 'other', '--backup-target', `${target}-new`);
    await first.out('swarm', 'update', '--backup-secret', 'backup', '--backup-target', target);
    assert.equal((await first.shoalWith(otherKeys, 'secret', 'update', '--force', 'backup', '-')).status, 0);
    await first.out('secret', 'rollback', 'backup');
  });

  it('a backup can be fetched without a cluster, and restored with the same file of keys', async () => {
    await first.end();
    const file = join(second.folder, 'cluster.backup');
    const from = ['--target', target, '--env-file', envFile];
    const listed = await runShoal(['backup', 'snapshots', ...from]);
    const [, id = ''] = /^([\da-f]{8}) .* first/m.exec(listed.stdout) ?? assert.fail(listed.stderr);
    assert.equal((await runShoal(['backup', 'fetch', file, '--snapshot', id, ...from])).status, 0);
    assert.ok(readFileSync(file).length > 1000);
    // The restic password alone must not open the backup, because workers know that password.
    await refused(
      second.shoalWith('restic-hunter2', 'backup', 'verify', file),
      /this key does not open the backup/,
    );
    await second.out('backup', 'restore', file, '--key-file', envFile);
    assert.equal(await second.out('service', 'ls', '--format', '{{.Name}}'), 'web');
  });
});
