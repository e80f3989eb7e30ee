/** Tests the adapter against the real restic: the installed release, and the release that `--all` gets from conda-forge. */
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { realClock } from '../../../cli/runtime.ts';
import { Restic, volumeRepository } from '../../../proto/backup/restic.ts';
import type { SnapshotFacts } from '../../../proto/backup/snapshot-tags.ts';
import { checkAndPrune } from '../../../proto/backup/upkeep.ts';
import { condaPrograms, isInstalled } from '../../conda-programs.ts';
import { waitClosely } from '../../lab/lab.ts';
import { prepareRepository } from './test-repository.ts';

const password = 'correct-horse';
const facts: SnapshotFacts = {
  cluster: 'c1',
  stack: 'a,b=c&d',
  series: 's1',
  run: 'r1',
  mode: 'pause',
  node: 'h1',
  bytes: 5,
  together: ['wal', 'logs'],
};

for (const [release, folder] of [
  ['the installed release', undefined],
  ...(process.env.SHOAL_ALL_TESTS ? [['release 0.18', condaPrograms]] : []),
]) {
  describe(`restic, ${release}`, function () {
    this.timeout(120_000);
    const path = process.env.PATH;
    let root: string;
    let first: string;
    const resticWith = (RESTIC_PASSWORD = password, target = join(root, 'target')) =>
      new Restic({
        access: { target, environment: { RESTIC_PASSWORD } },
        repository: 'volumes/db',
        clock: realClock,
      });
    const plainEnvironment = () => ({
      ...process.env,
      RESTIC_PASSWORD: password,
      RESTIC_REPOSITORY: resticWith().location,
    });

    /** Creates a node's directory that contains the entry `_data`. */
    function nodeDirectory(name: string): string {
      fs.mkdirSync(join(root, name, '_data'), { recursive: true, mode: 0o750 });
      fs.writeFileSync(join(root, name, '_data/file'), name);
      return join(root, name);
    }

    before(function () {
      if (!isInstalled('restic', folder)) return this.skip();
      if (folder) process.env.PATH = `${folder}:${path}`;
      root = fs.mkdtempSync(join(tmpdir(), 'shoal-restic-'));
      prepareRepository(resticWith().location);
    });

    after(() => {
      process.env.PATH = path;
      if (root) fs.rmSync(root, { recursive: true, force: true });
    });

    it('creates a missing repository', async () => {
      const restic = resticWith(password, fs.mkdtempSync(join(root, 'empty-')));
      assert.equal(await restic.snapshots(), undefined);
      assert.deepEqual(await restic.open(), []);
      assert.deepEqual(await restic.snapshots(), []);
    });

    it('lists a snapshot with its metadata', async () => {
      first = await resticWith().backup(nodeDirectory('h1'), '_data', facts, true);
      const [{ id, time, ...listed } = assert.fail()] = await resticWith().open();
      assert.ok(id.startsWith(first) && Math.abs(Date.parse(time) - Date.now()) < 120_000);
      assert.deepEqual(listed, facts);
    });

    it('restores the top directory with its mode', async () => {
      await resticWith().restore(first, join(root, 'restored'));
      assert.equal(fs.readFileSync(join(root, 'restored/_data/file'), 'utf8'), 'h1');
      assert.equal(fs.statSync(join(root, 'restored/_data')).mode & 0o777, 0o750);
    });

    it('says that the password is wrong, the directory is missing, or restic is not installed', async () => {
      await assert.rejects(resticWith('other').snapshots(), /RESTIC_PASSWORD does not open .*volumes\/db/);
      await assert.rejects(
        resticWith(password, join(root, 'share')).open(),
        /share is not a directory on this machine/,
      );
      const before = process.env.PATH;
      process.env.PATH = root;
      await assert
        .rejects(resticWith().snapshots(), /restic is not installed: .*apt-get install restic/)
        .finally(() => {
          process.env.PATH = before;
        });
    });

    it('refuses a restic that is older than 0.14, and names the version if its restore fails', async () => {
      const old = fs.mkdtempSync(join(root, 'old-'));
      const script = `case $1 in version) echo 'restic 0.12.1 compiled with go1.18.1 on linux/amd64' ;;
        *) echo 'Fatal: config cannot be loaded: unsupported repository version' >&2; exit 1 ;; esac`;
      fs.writeFileSync(join(old, 'restic'), `#!/bin/sh\n${script}`, { mode: 0o755 });
      const before = process.env.PATH;
      process.env.PATH = old;
      try {
        await assert.rejects(resticWith().open(), /restic 0.12.1 is too old .* install 0.14 or newer/);
        await assert.rejects(resticWith().restore(first, old), /restic 0.12.1 is too old/);
      } finally {
        process.env.PATH = before;
      }
    });

    it('keeps the lock of a running restic process, and removes the lock once that process has been killed', async () => {
      await resticWith().backup(nodeDirectory('h2'), '_data', { ...facts, run: 'r2' }, true);
      const other = spawn('restic', ['--no-cache', 'backup', '--stdin', '--tag', 'by-hand'], {
        env: plainEnvironment(),
      });
      try {
        const locks = join(resticWith().location, 'locks');
        await waitClosely('the lock', 60_000, () =>
          fs.readdirSync(locks).some((name) => /^[\da-f]{64}$/.test(name)),
        );
        await assert.rejects(resticWith().applyRetention({ last: 1 }, facts), /already locked/);
      } finally {
        other.kill('SIGKILL');
      }
      await once(other, 'exit');
      await resticWith().applyRetention({ last: 5 }, facts);
    });

    it('treats the snapshots of all nodes as one series, and ignores other clusters and series', async () => {
      await resticWith().backup(nodeDirectory('h3'), '_data', { ...facts, cluster: 'c2', run: 'r3' }, true);
      await resticWith().backup(nodeDirectory('h5'), '_data', { ...facts, series: 's2', run: 'r5' }, true);
      await resticWith().applyRetention({ last: 1 }, facts);
      const json = execFileSync('restic', ['--no-cache', 'snapshots', '--json'], { env: plainEnvironment() });
      const left = JSON.parse(json.toString()) as { hostname: string; paths: string[]; tags: string[] }[];
      assert.deepEqual(
        left.map(({ hostname, paths, tags }) => [
          hostname,
          ...paths,
          tags.find((tag) => tag.startsWith('run=')),
        ]),
        [
          ['shoal', '/proc/self/cwd/_data', 'run=r2'],
          ['shoal', '/proc/self/cwd/_data', 'run=r3'],
          ['shoal', '/proc/self/cwd/_data', 'run=r5'],
        ],
      );
    });

    it('fails and leaves no snapshot when a file can not be read', async function () {
      // A live backup creates a mount, which needs root.
      if (process.getuid?.() !== 0) return this.skip();
      const directory = nodeDirectory('h4');
      // Not even root can open a path that is longer than PATH_MAX.
      execFileSync('mkdir', ['-p', `${'d'.repeat(250)}/`.repeat(20)], { cwd: join(directory, '_data') });
      try {
        await assert.rejects(
          resticWith().backup(directory, '_data', { ...facts, run: 'r4' }, false),
          /could not read all files: .*file name too long/,
        );
        assert.deepEqual(
          (await resticWith().open()).map(({ run }) => run),
          ['r2', 'r3', 'r5'],
        );
      } finally {
        execFileSync('rm', ['-rf', directory]);
      }
    });

    it('keeps the snapshot of a deploy, whatever the retention says', async () => {
      const own = { ...facts, series: 'deploys' };
      const save = (run: string) => resticWith().backup(nodeDirectory(run), '_data', { ...own, run }, true);
      const [kept, _expired, last] = [await save('d1'), await save('d2'), await save('d3')];
      await checkAndPrune(resticWith(), last, own, { retention: { last: 1 }, kept: [kept.slice(0, 8)] });
      const left = (await resticWith().snapshots())!.filter(({ series }) => series === own.series);
      assert.deepEqual(
        left.map(({ run }) => run),
        ['d1', 'd3'],
      );
    });
  });
}

describe('the repository of a volume', () => {
  for (const name of ['../cluster', 'a/../b', '..', '.hidden', 'slot:web.1', '']) {
    it(`does not exist for the name "${name}"`, () => {
      assert.throws(() => volumeRepository(name), /is not the name of a volume/);
    });
  }
});
