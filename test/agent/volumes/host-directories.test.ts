import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { mock } from 'node:test';
import { HostDirectories } from '../../../agent/volumes/host-directories.ts';
import { LocalVolumes } from '../../../agent/volumes/local-volumes.ts';
import { activate, retire } from '../../../agent/volumes/transfer/data-swap.ts';
import { asId, type VolumeId } from '../../../proto/objects/ids.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';
import { stagingLabel, withoutOldCopySuffix } from '../../../proto/volumes/copy-names.ts';
import { TestRepository } from '../../proto/backup/test-repository.ts';
import { realClock } from '../wait.ts';
import { DirectoryEngine, runningContainer } from './transfer/directory-engine.ts';

const name = 'shop_data.at-00000000';
const marker = { ID: asId<VolumeId>('v1'), Generation: 2 };

describe('a host directory that is used as a volume', () => {
  let folder: string;
  let project: string;
  let path: string;
  let engine: DirectoryEngine;

  function prepare(): void {
    project = fs.mkdtempSync(join(folder, 'project'));
    path = join(project, 'data');
    fs.mkdirSync(path);
    fs.writeFileSync(join(path, 'old'), '');
  }

  /** Simulates a daemon that has just started. */
  function daemon() {
    const [clock, host] = [realClock(), { sharesFiles: async () => true }];
    const directories = new HostDirectories({ dataDir: `${project}.state`, clock, log: silentLog, host });
    return { directories, volumes: new LocalVolumes(engine.engine, directories), clock };
  }

  const add = (more = {}) => daemon().directories.add({ name, path, labels: {}, ...more });
  async function stage(isForced = false): Promise<void> {
    const staged = await daemon().volumes.createStaging(
      'staging',
      { [stagingLabel]: name },
      { directory: { path, isForced } },
    );
    fs.writeFileSync(join(staged.directory!, 'new'), '');
  }
  const files = () =>
    (fs.readdirSync(project, { recursive: true }) as string[])
      .map((one) => one.replace(/-\d+-\d+/, ''))
      .sort();
  const replaced = ['data', 'data.old', 'data.old/old', 'data/new'];

  beforeEach(() => {
    folder = fs.realpathSync(fs.mkdtempSync(join(tmpdir(), 'shoal-directories-')));
    engine = new DirectoryEngine(join(folder, 'engine'));
    prepare();
  });

  afterEach(() => fs.rmSync(folder, { recursive: true }));

  it('times out when the directory is on a hung file share, and markers can still be written', async function () {
    if (process.getuid?.() !== 0) return this.skip();
    const share = new TestRepository();
    try {
      await share.hangTarget();
      fs.mkdirSync(`${project}.state`);
      const entries = { [name]: { path: share.target, labels: {} } };
      fs.writeFileSync(`${project}.state/host-directories.json`, JSON.stringify(entries));
      const { volumes, clock } = daemon();
      mock.method(clock, 'after', (ms: number, action: () => void) => realClock().after(ms / 30, action));
      assert.ok(await volumes.writeMarker(name, marker, () => true));
      await assert.rejects(volumes.inspect(name), /the file system of .* does not answer/);
    } finally {
      await share.remove();
    }
  });

  it('has the new data and a copy of the old data when a replacement crashes at any rename and is repeated', async () => {
    const { rename } = fs.promises;
    let crashes = 0;
    for (let hasCrashed = true; hasCrashed; crashes += 1) {
      prepare();
      await add();
      await stage();
      let left = crashes;
      const crashing = mock.method(fs.promises, 'rename', async (from: string, to: string) => {
        assert.notEqual(left--, 0, 'crash');
        await rename(from, to);
      });
      syncBuiltinESMExports();
      hasCrashed = await activate(daemon(), name, 'staging', marker).then(() => false, Boolean);
      crashing.mock.restore();
      syncBuiltinESMExports();
      await activate(daemon(), name, 'staging', marker);
      assert.deepEqual(files(), replaced);
      assert.deepEqual(
        (await daemon().volumes.list())
          .map((one) => [one.name === name, withoutOldCopySuffix(one.hostPath!), one.marker])
          .sort(),
        [
          [false, path, undefined],
          [true, path, marker],
        ],
      );
    }
    assert.equal(crashes, 6);
  });

  it('counts as missing while its disk is not mounted, until the user chooses to start without data', async function () {
    if (process.getuid?.() !== 0) return this.skip();
    const isPresent = async () => (await daemon().directories.inspect(name))?.directory !== undefined;
    async function mountAndUnmount(): Promise<void> {
      execFileSync('mount', ['-t', 'tmpfs', 'disk', path]);
      assert.ok(await isPresent().finally(() => execFileSync('umount', [path])));
    }
    await add();
    // The user has moved the data off the disk, and later empties the directory on purpose.
    await mountAndUnmount();
    assert.ok(await isPresent());
    fs.rmSync(join(path, 'old'));
    assert.ok(await isPresent());

    await mountAndUnmount();
    assert.ok(!(await isPresent()));
    await add();
    assert.ok(!(await isPresent()));
    await add({ contents: 'none' });
    assert.ok(await isPresent());
  });

  it('is omitted from the volume list while it is missing, as is an old copy that the user has deleted', async () => {
    await add();
    await stage();
    const node = daemon();
    const { volumes, directories, clock } = node;
    await activate(node, name, 'staging', marker);
    // The engine's volume of that name only points to the directory.
    await volumes.create(name, {});
    const paths = async (of = volumes) => (await of.list()).map(({ hostPath }) => hostPath).sort();
    const [, old] = await paths();
    // Only the watch interval is shortened. A short timeout would abort every check on a busy machine.
    mock.method(clock, 'after', (ms: number, action: () => void) =>
      realClock().after(ms === 10_000 ? 10 : ms, action),
    );
    let stop = () => {};
    const afterChange = async (change: () => void) => {
      await new Promise<void>((resolve) => {
        stop = directories.watch(resolve);
        change();
      });
      stop();
      return paths();
    };
    assert.deepEqual(await afterChange(() => fs.renameSync(path, `${path}2`)), [old]);
    assert.deepEqual(await afterChange(() => fs.renameSync(`${path}2`, path)), [path, old]);
    assert.deepEqual(await afterChange(() => fs.rmSync(old!, { recursive: true })), [path]);
    assert.deepEqual([(await volumes.list())[0]?.marker, await paths(daemon().volumes)], [marker, [path]]);
  });

  it('is not replaced while a container runs on it, or when the staged data was deleted', async () => {
    await add();
    await stage();
    engine.containers = () => [runningContainer('shell')];
    await assert.rejects(activate(daemon(), name, 'staging', marker), /container shell uses/);
    engine.containers = () => [];
    fs.rmSync(join(project, '.staging'), { recursive: true });
    await assert.rejects(activate(daemon(), name, 'staging', marker), { code: 'not-found' });
    assert.deepEqual(files(), ['data', 'data/old']);
  });

  it('needs --force to replace unknown data, and the replacement follows a symlink to its target', async () => {
    path = `${project}.link`;
    fs.symlinkSync(join(project, 'data'), path);
    await assert.rejects(stage(), /holds other data. With --force/);
    await stage(true);
    await activate(daemon(), name, 'staging', marker);
    assert.deepEqual([files(), fs.readdirSync(path)], [replaced, ['new']]);
  });

  it('can be a single file, which only a file replaces', async () => {
    path = join(path, 'old');
    await assert.rejects(add(), /is neither a directory nor/);
    await add({ mayBeFile: true });
    await stage();
    await assert.rejects(
      daemon().directories.setStagedKind('staging', 'directory'),
      /is a file, and the new data is a directory/,
    );
    await daemon().directories.setStagedKind('staging', 'file');
    fs.writeFileSync((await daemon().directories.stagedPath('staging'))!, 'restored');
    await activate(daemon(), name, 'staging', marker);
    assert.deepEqual(
      [files(), fs.readFileSync(path, 'utf8')],
      [['data', 'data/old', 'data/old.old'], 'restored'],
    );
    assert.deepEqual(
      daemon()
        .directories.list()
        .map(({ isFile }) => isFile),
      [true, true],
    );
  });

  it('is refused when the path is a pipe or contains the daemon’s own directory', async () => {
    path = join(path, 'pipe');
    execFileSync('mkfifo', [path]);
    await assert.rejects(add({ mayBeFile: true }), /is neither a directory nor a regular file/);
    await assert.rejects(stage(true), /is neither a directory nor a regular file/);
    path = folder;
    await assert.rejects(stage(true), /belongs to the system/);
  });

  it('is never deleted, but data that was staged for it is deleted', async () => {
    await add();
    await stage();
    const node = daemon();
    await node.volumes.writeMarker(name, marker);
    await retire(node, name, marker);
    for (const one of ['staging', name]) await node.volumes.remove(one);
    assert.deepEqual([files(), await daemon().volumes.list()], [['data', 'data/old'], []]);
  });

  it('can be assigned without --empty only when it contains data, and with --empty only when it has no data', async () => {
    await assert.rejects(add({ contents: 'none' }), /holds data/);
    path = join(project, 'new/data');
    await assert.rejects(add({ contents: 'data' }), /is missing or empty/);
    await add({ contents: 'none' });
    assert.equal((await daemon().volumes.inspect(name))?.directory, path);
  });

  it('is in use when a container mounts a subdirectory or a writable parent directory, unless the container monitors the host', async () => {
    await add();
    const shows = (await daemon().directories.mountTest(name))!;
    const sourceOfTmpfs = '';
    const sources = [join(path, 'logs'), project, `${path}2`, '/', sourceOfTmpfs];
    assert.deepEqual(
      sources.map((source) => shows({ source, isWritable: true })),
      [true, true, false, false, false],
    );
    assert.deepEqual(
      sources.map((source) => shows({ source, isWritable: false })),
      [true, false, false, false, false],
    );
    assert.ok(shows({ name, isWritable: true }));
  });
});
