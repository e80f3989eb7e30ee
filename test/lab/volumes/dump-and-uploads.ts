/** Backups and restores of a service with a dump and a second volume, in the cluster of backups.test.ts. */
import assert from 'node:assert/strict';
import fs from 'node:fs';
import { type LabHost, waitFor } from '../lab.ts';
import { create, idle, waitForRunning } from '../requests.ts';
import { safety } from '../safety.ts';

const patienceMs = 90_000;

interface Helpers {
  shoal(...words: string[]): Promise<string>;
  pathOf(volume: string, file?: string): string;
  read(volume: string, file: string): string;
  snapshots(volume: string): Promise<string[]>;
}

/** These are no suite of their own, because Mocha would run that after the test that turns the worker off. */
export function dumpAndUploadsTests(
  cluster: () => { manager: LabHost; worker: LabHost; folder: string },
  { shoal, pathOf, read, snapshots }: Helpers,
): void {
  const labels = ['--backup-dump', 'cat /db/rows | gzip', '--backup-load', 'gunzip | cat >/db/rows'];
  const update = (...flags: string[]) => shoal('service', 'update', '-d', ...flags, 'shop');
  const write = (text: string) => {
    fs.writeFileSync(pathOf('shop-db', 'rows'), text);
    fs.writeFileSync(pathOf('shop-uploads', 'photo'), text);
  };
  const contents = () => [read('shop-db', 'rows'), read('shop-uploads', 'photo')];

  async function createServices(): Promise<void> {
    const { manager } = cluster();
    const flags = [...labels, '--constraint', 'node.hostname==h2', '--stop-grace-period', '0s'];
    const mounts = ['--mount', 'src=shop-db,dst=/db', '--mount', 'src=shop-uploads,dst=/uploads'];
    await create(manager, 'shop', ...mounts, ...flags, ...idle);
    await create(manager, 'staging', '--mount', 'src=staging-db,dst=/db', ...flags, ...idle);
    for (const name of ['shop', 'staging']) await waitForRunning(manager, name, 1);
  }

  it('the files of both volumes are saved beside the dump, which another service can load', async () => {
    await createServices();
    write('first');
    assert.match(
      // The node reports that a volume is in use a moment after its task runs.
      await waitFor('a backup', patienceMs, () => shoal('volume', 'backup', 'shop-db')),
      /dump is saved in shop.dump.*shop-db is saved.*shop-uploads is saved/s,
    );
    write('later');
    await shoal('volume', 'restore', 'shop-db', '--force');
    safety.deepEqual(contents(), ['first', 'first']);
    await shoal('volume', 'restore', 'shop.dump', '--as', 'staging-db', '--force');
    safety.deepEqual([fs.readdirSync(pathOf('staging-db')), read('staging-db', 'rows')], [['rows'], 'first']);
  });

  it('the dump takes the place of the volume that the label names, and one restore brings back both', async () => {
    await update('--backup-dump-of', '/db');
    write('second');
    fs.writeFileSync(pathOf('shop-db', 'cache'), '');
    await shoal('volume', 'backup', 'shop-uploads');
    write('later');
    await shoal('volume', 'restore', 'shop-uploads', '--force');
    safety.deepEqual([...contents(), fs.readdirSync(pathOf('shop-db'))], ['second', 'second', ['rows']]);
  });

  it('a dump that is the snapshot of both volumes, as in 0.6.0, restores the database and never erases the uploads', async () => {
    await update('--backup-dump-of', '/db,/uploads');
    await shoal('volume', 'backup', 'shop-db');
    await update('--backup-dump-of', '');
    write('later');
    await safety.rejects(
      shoal('volume', 'restore', 'shop-uploads', '--force'),
      /Nothing was replaced.*last output: .*Read-only file system/,
    );
    await shoal('volume', 'restore', 'shop-db', '--force');
    safety.deepEqual(contents(), ['second', 'later']);
  });

  it('a failed part of the dump’s pipe fails the backup, and the uploads are still saved', async () => {
    await update('--backup-dump-of', '/db', '--backup-dump', 'no_such_dump shop | gzip');
    const before = await snapshots('shop-db');
    await safety.rejects(
      shoal('volume', 'backup', 'shop-db'),
      ({ stdout, stderr }: Record<'stdout' | 'stderr', string>) =>
        /^Volume shop-uploads is saved.*\n$/.test(stdout) &&
        /volume shop-db could not be saved: .*no_such_dump: not found/.test(stderr),
    );
    safety.deepEqual(await snapshots('shop-db'), before);
  });

  it('a restore exits with 1 if the service doesn’t start on the restored data', async () => {
    const flags = ['--mount', 'src=picky,dst=/db', '--constraint', 'node.hostname==h2'];
    const command = ['sh', '-c', 'test ! -e /db/wrong-version && sleep 1d'];
    await create(cluster().manager, 'picky', ...flags, '--stop-grace-period', '0s', idle[0]!, ...command);
    await waitForRunning(cluster().manager, 'picky', 1);
    fs.writeFileSync(pathOf('picky', 'wrong-version'), '');
    await waitFor('a backup', patienceMs, () => shoal('volume', 'backup', 'picky'));
    await assert.rejects(shoal('volume', 'restore', 'picky', '--force'), {
      code: 1,
      stderr: /has left a service down.\nService picky is not running/,
    });
    await shoal('service', 'rm', 'picky');
  });

  it('mounts without a record fail the backup by name, and reach the list of problems', async () => {
    const { worker, folder } = cluster();
    const options = ['type=none', 'o=bind', `device=${folder}`].flatMap((option) => ['--opt', option]);
    await worker.engine('volume', 'create', ...options, 'by-hand');
    const mounts = [
      '--mount-add',
      'src=by-hand,dst=/bound',
      '--mount-add',
      'type=bind,src=/srv/none,dst=/none',
    ];
    await shoal('service', 'update', '-d', ...mounts, '--replicas', '0', '--backup-dump', '', 'staging');
    await waitFor('the backup to name both', patienceMs, () =>
      shoal('volume', 'backup', 'staging-db').then(
        () => false,
        ({ stdout, stderr }) =>
          /staging-db is saved/.test(stdout) &&
          /by-hand has options/.test(stderr) &&
          /\/srv\/none/.test(stderr),
      ),
    );
    await assert.rejects(shoal('doctor'), ({ stdout }: { stdout: string }) =>
      /volume staging-db: its backup failed/.test(stdout),
    );
    await shoal('service', 'rm', 'shop', 'staging');
  });
}
