/** Backups and restores on a real engine, with a manager and a worker that share the target's directory. */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import fs from 'node:fs';
import { dirname, join } from 'node:path';
import type { Problem } from '../../../proto/api/problems.ts';
import type { InspectedVolume } from '../../../proto/api/volumes.ts';
import {
  browserMissing,
  checkView,
  launchBrowser,
  newPage,
  rowWith,
  show,
  startDashboard,
} from '../../cli/dashboard/browser.ts';
import { checkBothSizes, confirmAs, dialogSays, pressIn, pressInRow } from '../../cli/dashboard/dialogs.ts';
import { isInstalled } from '../../conda-programs.ts';
import { damagePacks, killPrune } from '../../proto/backup/test-repository.ts';
import { clientOf, formCluster, runningTasks, tasksOf } from '../cluster.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { create, idle, waitForRunning } from '../requests.ts';
import { safety } from '../safety.ts';
import { backupFirstTests } from './backup-first.ts';
import { dumpAndUploadsTests } from './dump-and-uploads.ts';

const password = 'restic-hunter2';
const patienceMs = 90_000;

describe('lab: backups of volumes', () => {
  let lab: Lab;
  let manager: LabHost;
  let worker: LabHost;
  let folder: string;

  const shoal = async (...words: string[]) => (await manager.shoal(...words)).stdout;
  const volume = (name: string) => clientOf(manager).get<InspectedVolume>(`/swarm/volumes/${name}`);
  const pathOf = (name: string, file = '', host = worker) =>
    join(dirname(host.dataDir), 'docker/volumes', name, '_data', file);
  const read = (name: string, file: string, host = worker) =>
    fs.readFileSync(pathOf(name, file, host), 'utf8');
  const snapshots = async (name: string) =>
    (await shoal('volume', 'snapshots', '-q', name)).split('\n').filter(Boolean);
  const paused = async () =>
    (await worker.engine('ps', '-q', '--filter', 'status=paused')).stdout.split('\n').filter(Boolean);
  const besideData = (name: string) =>
    fs.readdirSync(dirname(pathOf(name))).filter((entry) => entry.startsWith('shoal-backup'));
  const startShoald = (host: LabHost) =>
    host.startShoald({ environment: [`PATH=${folder}:/usr/sbin:/sbin:${process.env.PATH}`] });
  const ended = (name: string) =>
    waitFor(`the operation on ${name} to end`, patienceMs, async () => {
      const { Operation, Outcome } = await volume(name);
      return !Operation && Outcome;
    });

  /** Starts a backup that blocks until the returned function is called. It blocks in rsync while the tasks are paused, or in restic after the upload. */
  async function heldBackup(name: string, program = 'rsync'): Promise<() => void> {
    fs.writeFileSync(join(folder, `hold-${program}`), '');
    fs.rmSync(join(folder, 'held'), { force: true });
    await shoal('volume', 'backup', '--detach', name);
    await waitFor(`${program} to wait`, patienceMs, () => fs.existsSync(join(folder, 'held')));
    return () => fs.rmSync(join(folder, `hold-${program}`));
  }

  before(async function () {
    if (labMissing() || !isInstalled('restic')) return this.skip();
    lab = await Lab.up(2, 'shoal-backups');
    [manager, worker] = [lab.host(1), lab.host(2)];
    folder = `/var/lib/${lab.name}/test`;
    fs.mkdirSync(join(folder, 'target'), { recursive: true });
    // These wrappers can block the rsync pass of a paused backup, the rsync passes of a move, and restic's retention step.
    for (const [program, flags] of Object.entries({ rsync: '*--checksum*|*--rsh*', restic: '*--prune*' })) {
      const hold = `while [ -e ${folder}/hold-${program} ]; do touch ${folder}/held; sleep 0.05; done`;
      const script = `#!/bin/sh\ncase "$*" in ${flags}) ${hold};; esac\nexec /usr/bin/${program} "$@"\n`;
      fs.writeFileSync(join(folder, program), script, { mode: 0o755 });
    }
    await formCluster(lab, 1, { environment: [`PATH=${folder}:/usr/sbin:/sbin:${process.env.PATH}`] });
    await manager.shoalWithInput(`RESTIC_PASSWORD=${password}`, 'secret', 'create', 'backup', '-');
    await shoal('swarm', 'update', '--backup-target', join(folder, 'target'), '--backup-secret', 'backup');
    await shoal('node', 'update', '--availability', 'pause', 'h1');
    const health = [
      '--health-cmd',
      'test ! -e /data/sick',
      '--health-interval',
      '1s',
      '--health-retries',
      '1',
    ];
    const mount = (name: string) => ['--mount', `src=${name},dst=/${name}`];
    await create(
      manager,
      'db',
      ...mount('data'),
      ...mount('wal'),
      ...health,
      '--restart-delay',
      '100ms',
      ...idle,
    );
    await create(manager, 'archiver', ...mount('wal'), ...idle);
    await create(manager, 'uploads', ...mount('files'), '--backup-mode', 'live', ...idle);
    for (const name of ['db', 'archiver', 'uploads']) await waitForRunning(manager, name, 1);
    await shoal('node', 'update', '--availability', 'active', 'h1');
  });

  after(() => lab?.down());

  it('a backup of volumes that are mounted together pauses their writers only once, and detects a changed file with the same size and mtime', async () => {
    const write = (name: string, text: string) => {
      fs.writeFileSync(pathOf(name, 'state'), text);
      fs.utimesSync(pathOf(name, 'state'), 1e9, 1e9);
    };
    for (const name of ['data', 'wal']) write(name, 'old');
    fs.chownSync(pathOf('data'), 999, 998);
    const release = await heldBackup('data');
    assert.equal((await paused()).length, 2);
    // Simulates a write through mmap just before the pause, which may change neither the size nor the mtime.
    for (const name of ['data', 'wal']) write(name, 'new');
    release();
    assert.equal((await ended('data')).Error, undefined);
    assert.deepEqual([await paused(), besideData('data'), besideData('wal')], [[], [], []]);
    assert.match(await shoal('volume', 'snapshots', 'wal'), /pause +h2 +data/);
    assert.deepEqual(
      (await tasksOf(manager, 'db')).map(({ Status }) => Status.State),
      ['running'],
    );
  });

  it('a restore replaces data only with --force, and restores volumes that are mounted together as a group', async () => {
    for (const name of ['data', 'wal']) fs.writeFileSync(pathOf(name, 'state'), 'later');
    await safety.rejects(
      shoal('volume', 'restore', 'data'),
      /volumes data, wal were saved together.* --force/,
    );
    assert.match(
      await shoal('volume', 'restore', 'data', '--force'),
      /^Restored data, wal on node h2 from snapshot/,
    );
    safety.deepEqual([read('data', 'state'), read('wal', 'state')], ['new', 'new']);
    const { uid, gid } = fs.statSync(pathOf('data'));
    safety.deepEqual([uid, gid], [999, 998]);
    const old = fs.readdirSync(dirname(dirname(pathOf('data')))).find((name) => name.startsWith('data.old-'));
    safety.equal(read(old!, 'state'), 'later');
    for (const name of ['db', 'archiver']) await waitForRunning(manager, name, 1);
  });

  it('when shoald hangs, paused tasks resume at the deadline and the backup is reported as failed', async () => {
    for (const name of ['db', 'archiver'])
      await shoal('service', 'update', '-d', '--backup-max-pause', '2s', name);
    const release = await heldBackup('wal');
    await worker.whileShoaldHangs(() =>
      waitFor('the tasks to be resumed', patienceMs, async () => (await paused()).length === 0),
    );
    assert.match(
      (await ended('wal')).Error ?? '',
      /maximum pause of 2s: raise the label shoal.backup.max-pause/,
    );
    release();
    await assert.rejects(shoal('doctor'), ({ stdout }: { stdout: string }) =>
      /volume wal: its backup failed/.test(stdout),
    );
    assert.match(
      (await manager.exec('curl', '-s', 'http://127.0.0.1:9323/metrics')).stdout,
      /^shoal_backup_failed\{.*"wal"\} 1$/m,
    );
    for (const name of ['db', 'archiver'])
      await shoal('service', 'update', '-d', '--backup-max-pause', '', name);
  });

  it('when shoald is killed, paused tasks resume, and exactly one backup is made after shoald restarts', async () => {
    const before = (await runningTasks(manager, 'db')).map(({ ID }) => ID);
    const release = await heldBackup('wal');
    await worker.killShoald();
    await waitFor('the tasks to be resumed', 20_000, async () => (await paused()).length === 0);
    release();
    await startShoald(worker);
    // The backup may have failed because the node was marked down meanwhile. It is then requested again.
    if ((await ended('wal')).Error)
      await waitFor('a backup', patienceMs, () => shoal('volume', 'backup', 'wal'));
    assert.equal((await snapshots('wal')).length, 2);
    assert.deepEqual([besideData('data'), besideData('wal')], [[], []]);
    assert.deepEqual(
      (await runningTasks(manager, 'db')).map(({ ID }) => ID),
      before,
    );
  });

  it('a task is replaced when its health check keeps failing after a backup’s pause', async () => {
    const [task] = await runningTasks(manager, 'db');
    const release = await heldBackup('data');
    fs.writeFileSync(pathOf('data', 'sick'), '');
    await shoal('volume', 'cancel', 'data');
    release();
    await waitFor('the task to fail', patienceMs, async () =>
      (await tasksOf(manager, 'db')).some(
        ({ ID, Status }) => ID === task!.ID && /unhealthy/.test(Status.Err ?? ''),
      ),
    );
    fs.rmSync(pathOf('data', 'sick'));
  });

  it('a backup is not repeated when the leader is killed after the upload', async () => {
    const release = await heldBackup('files', 'restic');
    await manager.killShoald();
    await startShoald(manager);
    release();
    assert.equal((await ended('files')).Error, undefined);
    assert.deepEqual(await snapshots('files'), [(await volume('files')).Backup?.LastSuccess?.Snapshot]);
  });

  it('scheduled backups can run without pausing tasks, and the label sets how many snapshots are kept', async () => {
    fs.writeFileSync(pathOf('files', 'photo'), 'sunset');
    await shoal('service', 'update', '-d', '--backup', '* * * * * *', '--backup-keep', '1', 'uploads');
    const seen = new Set([(await volume('files')).Backup?.LastSuccess?.Snapshot]);
    await waitFor('two more backups', patienceMs, async () => {
      const { LastSuccess } = (await volume('files')).Backup ?? {};
      assert.equal(LastSuccess?.PausedMs, undefined);
      return LastSuccess && seen.add(LastSuccess.Snapshot).size >= 3;
    });
    await shoal('service', 'update', '-d', '--backup', '', 'uploads');
    await ended('files');
    assert.deepEqual(await snapshots('files'), [(await volume('files')).Backup?.LastSuccess?.Snapshot]);
  });

  it('a damaged repository is reported until the suggested repair has run, and a stale lock does not block that repair', async () => {
    const repository = join(folder, 'target/volumes/files');
    const problems = async () =>
      (await clientOf(manager).get<Problem[]>('/swarm/problems')).filter(
        ({ ID }) => ID === 'volume/files/repository',
      );
    fs.writeFileSync(pathOf('files', 'video'), randomBytes(200_000));
    await shoal('volume', 'backup', 'files');
    damagePacks(repository, 100_000);
    await assert.rejects(
      shoal('volume', 'restore', 'files', '--force'),
      /video: .*Nothing was replaced. Restore another snapshot listed by "shoal volume snapshots files"/,
    );
    assert.match((await problems())[0]?.Cause ?? '', /is damaged.*video/);
    await shoal('swarm', 'update', '--backup-check', '* * * * * *');
    await waitFor('a check without a backup', patienceMs, async () =>
      /has changed/.test((await problems())[0]?.Cause ?? ''),
    );
    await shoal('swarm', 'update', '--backup-check', '');
    await assert.rejects(
      shoal('volume', 'backup', 'files', '--check'),
      /repository of volume files is damaged/,
    );
    assert.equal((await problems())[0]?.Advice[0]?.Command, 'shoal volume backup files --repair');
    await killPrune(repository, password, 'h2');
    assert.match(
      await shoal('volume', 'backup', 'files', '--repair'),
      /repository of volume files is intact/,
    );
    assert.deepEqual([await problems(), (await snapshots('files')).length], [[], 1]);
  });

  it('a dump is saved only when the dump command succeeds, and without a load command it can be restored only to a new volume', async () => {
    const dumpWith = async (command: string) => {
      await shoal(
        'service',
        'update',
        '-d',
        '--backup-mode',
        '',
        '--backup-keep',
        '',
        '--backup-dump',
        command,
        'uploads',
      );
      return shoal('volume', 'backup', 'files');
    };
    await assert.rejects(
      dumpWith('echo half; echo no access >&2; exit 3'),
      /dump command exited with status 3.* \(last output: no access\)/,
    );
    await dumpWith('echo note >&2; tr a-z A-Z </files/photo');
    assert.equal((await snapshots('files')).length, 2);
    await assert.rejects(
      shoal('volume', 'restore', 'files', '--force'),
      /output of a dump command.*--as NAME/,
    );
    await shoal('volume', 'restore', 'files', '--as', 'dumped');
    safety.equal(read('dumped', 'dump'), 'SUNSET');
  });

  it('a failed restore to a new volume name reports the reason', async () => {
    const repository = join(folder, 'target/volumes/files');
    await worker.exec(
      'env',
      `RESTIC_PASSWORD=${password}`,
      'restic',
      '--no-cache',
      '-r',
      repository,
      'backup',
      '/etc/hostname',
    );
    await assert.rejects(
      shoal('volume', 'restore', 'files', '--as', 'copy'),
      /restore of volume copy failed: on node h2: .* has no directory _data/,
    );
  });

  it('the dashboard backs up, restores, moves and removes a volume', async function () {
    if (browserMissing()) return this.skip();
    await create(
      manager,
      'notes',
      '--mount',
      'src=notes,dst=/notes',
      '--constraint',
      'node.hostname==h2',
      ...idle,
    );
    const [dashboard, browser] = await Promise.all([
      startDashboard(`unix://${manager.shoalSocket}`),
      launchBrowser(),
    ]);
    try {
      const page = await newPage(browser);
      const sees = (text: string | RegExp) => page.getByRole('main').getByText(text).waitFor();
      await page.goto(dashboard.link);
      await waitForRunning(manager, 'notes', 1);
      fs.writeFileSync(pathOf('notes', 'text'), 'first');
      await show(page, 'volumes');
      await page.locator('a[href="#/volumes/notes"]').click();
      await pressIn(page, 'Back up now');
      await confirmAs(page, 'Back up', 'shoal volume backup notes');
      await sees('The backup succeeded');
      const snapshot = (await volume('notes')).Backup!.LastSuccess!.Snapshot.slice(0, 8);

      fs.writeFileSync(pathOf('notes', 'text'), 'second');
      const planned = page.waitForResponse(/restore\/plan$/);
      await pressInRow(page, snapshot, 'Restore');
      const { Version } = await (await planned).json();
      await dialogSays(page, `Replaces the data of volume notes with snapshot ${snapshot}, on node h2.`);
      await dialogSays(page, 'start with the restored data: notes.');
      await checkBothSizes(page, 'restore');
      await confirmAs(page, 'Restore', `shoal volume restore --force notes ${snapshot}`);
      await sees('The restore succeeded');
      safety.equal(read('notes', 'text'), 'first');
      await assert.rejects(
        clientOf(manager).post(`/swarm/volumes/notes/restore?planVersion=${Version}`, { Force: true }),
        /plan is out of date/,
      );

      await pressIn(page, 'Move');
      await dialogSays(page, "node h1 can't run service notes");
      await shoal('service', 'update', '-d', '--constraint-rm', 'node.hostname==h2', 'notes');
      await pressIn(page, 'Check again');
      await dialogSays(page, 'Moves notes from node h2 to node h1.');
      await checkView(page, 'move');
      fs.writeFileSync(join(folder, 'hold-rsync'), '');
      await confirmAs(page, 'Move', 'shoal volume move notes h1');
      await sees('being moved to node h1');
      await checkBothSizes(page, 'volume');
      await pressIn(page, 'Cancel the move');
      await confirmAs(page, 'Stop the move', 'shoal volume cancel notes');
      fs.rmSync(join(folder, 'hold-rsync'));
      await sees(/The move failed.*cancelled/);
      assert.equal((await volume('notes')).Node, 'h2');
      await pressIn(page, 'Move');
      await confirmAs(page, 'Move', 'shoal volume move notes h1');
      await sees('The move succeeded');
      safety.equal(read('notes', 'text', manager), 'first');

      await pressIn(page, 'Remove');
      await dialogSays(page, 'volume notes is in use by notes');
      await shoal('service', 'rm', 'notes');
      await pressIn(page, 'Check again');
      await page.getByLabel('Type notes').fill('note');
      await pressIn(page.getByRole('dialog'), 'Remove');
      await dialogSays(page, 'Type notes to delete its data.');
      await page.getByLabel('Type notes').fill('notes');
      await checkBothSizes(page, 'remove-volume');
      await confirmAs(page, 'Remove', 'shoal volume rm notes');
      assert.equal(fs.existsSync(pathOf('notes', '', manager)), false);

      await pressIn(page, 'Restore a removed volume');
      await page.getByLabel('Volume name').fill('notes');
      await confirmAs(page, 'Find', 'shoal volume snapshots notes');
      await rowWith(page, snapshot, 'pause', 'h2');
    } finally {
      fs.rmSync(join(folder, 'hold-rsync'), { force: true });
      dashboard.stop();
      await browser.close();
    }
  });

  dumpAndUploadsTests(() => ({ manager, worker, folder }), { shoal, pathOf, read, snapshots });
  backupFirstTests(() => ({ manager, worker }));

  it('a directory that the nodes do not share is refused as a new target, and is a problem as the present one', async () => {
    const [own, shared] = ['/run/backups', join(folder, 'target')];
    const problem = async () =>
      (await clientOf(manager).get<Problem[]>('/swarm/problems')).find(
        ({ ID }) => ID === 'cluster/backup-target',
      );
    await manager.exec('mkdir', own);
    await assert.rejects(shoal('swarm', 'update', '--backup-target', own), /is missing .* on node h2/);
    await worker.exec('mkdir', own);
    await assert.rejects(shoal('swarm', 'update', '--backup-target', own), /own disk of nodes h1.* h2/);
    await shoal('swarm', 'update', '--backup-target', own, '--force');
    assert.match((await waitFor('the problem', patienceMs, problem)).Cause, /own disk of nodes h1.* h2/);
    assert.match(await shoal('volume', 'backup', 'files'), /Volume files is saved/);
    await shoal('swarm', 'update', '--backup-target', shared);
    assert.equal(await problem(), undefined);
  });

  it('a backup in a former target is not shown as the last backup', async () => {
    safety.equal((await volume('files')).Backup?.LastSuccess, undefined);
    const isOfFiles = ({ ID }: Problem) => ID === 'volume/files/backup';
    const { Cause, Advice } = await waitFor('the problem', patienceMs, async () =>
      (await clientOf(manager).get<Problem[]>('/swarm/problems')).find(isOfFiles),
    );
    assert.match(Cause, /former target \/run\/backups/);
    await safety.rejects(shoal('volume', 'restore', 'files', '--as', 'older'), /went to the former target/);
    await shoal(...Advice[0]!.Command!.split(' ').slice(1));
    const { LastSuccess, FormerTarget } = (await volume('files')).Backup!;
    assert.deepEqual([LastSuccess !== undefined, FormerTarget], [true, undefined]);
    for (const target of ['/run/backups', join(folder, 'target')])
      await shoal('swarm', 'update', '--backup-target', target, '--force');
    assert.deepEqual((await volume('files')).Backup?.LastSuccess, LastSuccess);
  });

  it('a new password is refused if it does not open a volume’s snapshots', async () => {
    const update = manager.shoalWithInput('RESTIC_PASSWORD=another', 'secret', 'update', 'backup', '-');
    await assert.rejects(update, /can't be opened with the new password/);
  });

  it('the backup password appears in none of the worker’s files and in no log', async () => {
    const search = `grep -rl ${password} ${worker.dataDir} ${worker.logPath} ${manager.logPath} ${folder} || true`;
    safety.equal((await worker.exec('sh', '-c', search)).stdout, '');
  });

  it('another node can restore and back up a volume after the volume’s node died while it held a repository lock', async () => {
    const [files] = await snapshots('files');
    await killPrune(join(folder, 'target/volumes/files'), password, 'h2');
    await worker.powerOff();
    await waitFor(
      'the owner to be down',
      patienceMs,
      async () => (await volume('files')).State === 'node-down',
    );
    await assert.rejects(
      shoal('volume', 'restore', 'files', files!, '--force'),
      /node h2 is down: choose another one with --node/,
    );
    await shoal('volume', 'restore', 'files', files!, '--force', '--node', 'h1');
    safety.equal(read('files', 'photo', manager), 'sunset');
    await waitFor(
      'the task on h1',
      patienceMs,
      async () => (await runningTasks(manager, 'uploads', 'h2')).length === 1,
    );
    assert.match(await shoal('volume', 'backup', 'files'), /Volume files is saved/);
  });
});
