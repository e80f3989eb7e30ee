import assert from 'node:assert/strict';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { WireTask } from '../../../agent/message-conversion.ts';
import { TmpfsTaskFiles } from '../../../agent/tasks/secret-files.ts';
import { compareVolume } from '../../../agent/volumes/comparison.ts';
import { LocalVolumes } from '../../../agent/volumes/local-volumes.ts';
import { WrittenFiles } from '../../../agent/volumes/written-files.ts';
import { asId } from '../../../proto/objects/ids.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';
import { digestOfEntries, listEntries } from '../../../proto/volumes/content-digest.ts';
import { sentVersionOf } from '../../../proto/volumes/sent-files.ts';
import { realClock, waitFor } from '../wait.ts';
import { DirectoryEngine } from './transfer/directory-engine.ts';

const volume = 'shop_app.ini-0badcafe.written';
const { signal } = new AbortController();
const digestOf = async (path: string) => digestOfEntries(await listEntries(path));

describe('what containers write to mounted files', () => {
  let root: string;
  let engine: DirectoryEngine;
  let tasks: WireTask[];
  let isRunning: boolean;
  let config: string;
  let kept: WrittenFiles;
  let files: TmpfsTaskFiles;

  async function startAgent(): Promise<void> {
    const folder = join(root, 'files');
    kept = new WrittenFiles({
      clock: realClock(),
      log: silentLog,
      volumes: new LocalVolumes(engine.engine),
      folder,
      tasks: () => tasks.map((task) => ({ task, isRunning })),
      config: () => ({ spec: { data: Buffer.from(config) } }),
    });
    files = new TmpfsTaskFiles(join(root, 'memory'), folder, undefined, kept);
    await kept.start();
  }

  /** Returns the path of the task's copy. */
  function addTask(id: string, content = config, labels = {}): string {
    const configs = [{ config_name: 'shop_app.ini-0badcafe', file: { name: '/app.ini' } }];
    const spec = { container: { configs } };
    tasks.push({ id, written_volumes: [volume], service_annotations: { labels }, spec });
    fs.mkdirSync(join(root, 'files', id));
    fs.writeFileSync(join(root, 'files', id, '0'), content);
    return join(root, 'files', id, '0');
  }

  const read = (path = engine.path(volume, 'file')) => fs.readFileSync(path, 'utf8');

  beforeEach(async () => {
    root = fs.mkdtempSync(join(tmpdir(), 'shoal-written-'));
    engine = new DirectoryEngine(join(root, 'volumes'));
    tasks = [];
    isRunning = true;
    config = 'a=1';
    await startAgent();
  });

  afterEach(async () => {
    kept.stop();
    await kept.share(volume).catch(() => {});
    fs.rmSync(root, { recursive: true });
  });

  it('get no volume while the content is the config’s, even after a rotation', async () => {
    const copy = addTask('t1');
    await kept.share(volume);
    fs.writeFileSync(copy, config);
    config = 'a=2';
    await files.rewrite('t1', [{ target: '', data: Buffer.from(config), uid: 0, gid: 0, mode: 0o644 }]);
    await kept.share(volume);
    assert.deepEqual([read(copy), engine.names()], ['a=2', []]);
  });

  it('reach the volume and the other copies by themselves, and a rotation doesn’t undo them', async () => {
    const [first, second] = [addTask('t1'), addTask('t2')];
    const sent = await digestOf(first);
    await kept.share(volume);
    fs.writeFileSync(first, 'a=7');
    await waitFor(() => read(second) === 'a=7', 5_000, 'the other copy');
    assert.equal(sentVersionOf((await engine.inspect(volume))!.labels)?.Digest, sent);
    await files.rewrite('t1', [{ target: '', data: Buffer.from('a=2'), uid: 0, gid: 0, mode: 0o644 }]);
    const later = addTask('t3');
    await kept.share(volume);
    assert.deepEqual([read(), read(first), read(later)], ['a=7', 'a=7', 'a=7']);
  });

  it('reach the copies if the writer mounts the volume itself', async () => {
    const copy = addTask('t1', 'saved');
    await kept.share(volume);
    fs.writeFileSync(engine.path(volume, 'file'), 'a=7');
    await waitFor(() => read(copy) === 'a=7', 5_000, 'the copy');
  });

  it('are all kept if two containers append at the same time', async () => {
    const copies = [addTask('t1'), addTask('t2')];
    const rotated = addTask('t3', config, { 'shoal.rotate': 'none' });
    await kept.share(volume);
    for (const task of [...tasks, ...tasks]) await kept.beforeStart(task);
    for (const [at, copy] of copies.entries()) fs.appendFileSync(copy, ` ${at}`);
    assert.equal(read(rotated), config);
    await kept.share(volume);
    assert.deepEqual([read(), ...copies.map(read), read(rotated)], Array(4).fill('a=1 0 1'));
  });

  it('reach the managers before the task’s end does', async () => {
    const copy = addTask('t1');
    await kept.share(volume);
    await kept.beforeEnd(tasks[0]!);
    fs.writeFileSync(copy, 'a=7');
    const steps: string[] = [];
    const ending = kept.beforeEnd(tasks[0]!).then(() => steps.push('ended'));
    await waitFor(() => fs.existsSync(engine.path(volume, 'file')) && read() === 'a=7', 5_000, 'the volume');
    await kept.share(volume);
    steps.push('marked');
    await new LocalVolumes(engine.engine).writeMarker(volume, { ID: asId('v1'), Generation: 1 }, () => true);
    await ending;
    assert.deepEqual(steps, ['marked', 'ended']);
  });

  it('are kept from a container that the previous release has started', async () => {
    addTask('t1', 'written before the upgrade');
    await kept.share(volume);
    assert.equal(read(), 'written before the upgrade');
  });

  it('are kept when the task was written to and removed while the agent was stopped', async () => {
    const copy = addTask('t1');
    await kept.share(volume);
    kept.stop();
    fs.writeFileSync(copy, 'meanwhile');
    tasks = [];
    await startAgent();
    await files.remove('t1');
    assert.equal(read(), 'meanwhile');
  });

  it('are not confused with a copy that is being prepared', async () => {
    const copy = addTask('t1', 'saved');
    await kept.share(volume);
    await kept.release('t1', async () => {
      fs.writeFileSync(copy, '');
      await kept.share(volume);
    });
    isRunning = false;
    await kept.share(volume);
    fs.writeFileSync(copy, config);
    await kept.share(volume);
    assert.deepEqual([read(), read(copy)], ['saved', 'saved']);
  });

  it('of an ended task don’t overwrite newer data', async () => {
    addTask('t1', 'old');
    await kept.share(volume);
    tasks = [];
    fs.writeFileSync(engine.path(volume, 'file'), 'imported');
    await files.remove('t1');
    assert.equal(read(), 'imported');
  });

  it('follow no link in the volume', async () => {
    const other = join(root, 'other');
    fs.writeFileSync(other, 'of the host');
    await engine.create(volume);
    fs.symlinkSync(other, engine.path(volume, 'file'));
    const copy = addTask('t1');
    await kept.share(volume);
    assert.equal(read(copy), config);
    fs.writeFileSync(copy, 'a=7');
    await assert.rejects(kept.share(volume), /ELOOP/);
    assert.equal(read(other), 'of the host');
  });

  it('show in a comparison of a directory, unlike modes and mount points', async () => {
    await engine.create('data');
    const path = (name: string) => engine.path('data', name);
    fs.writeFileSync(path('app.yml'), 'open');
    fs.writeFileSync(Buffer.concat([Buffer.from(path('latin')), Buffer.of(0xe4)]), '');
    const comparison = { Digests: [await digestOf(path(''))], MountPoints: ['/key'] };
    const isSame = async () =>
      (await compareVolume('data', path(''), comparison, signal)).Digest !== undefined;
    fs.chmodSync(path('app.yml'), 0o600);
    fs.mkdirSync(path('cache'));
    fs.writeFileSync(path('key'), '');
    assert.equal(await isSame(), true);
    fs.writeFileSync(path('.initialized'), '');
    assert.equal(await isSame(), false);
    fs.rmSync(path('.initialized'));
    fs.writeFileSync(path('app.yml'), 'shut');
    assert.equal(await isSame(), false);
  });
});
