import assert from 'node:assert/strict';
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs';
import { statfs } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { EngineDescription } from '../../../agent/engine/engine.ts';
import { planFiles, type TaskSecrets, TmpfsTaskFiles } from '../../../agent/tasks/secret-files.ts';
import { FileTaskStore } from '../../../agent/tasks/task-store.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';
import { startNode, wireTask } from '../node.ts';

const tmpfs = 0x01021994;
const host = { id: 'node1', hostname: 'alpha', architecture: 'x86_64', os: 'linux' };
const payloads: TaskSecrets = {
  secret: (id) => (id === 's1' ? { id, spec: { data: Buffer.from('hush') } } : undefined),
  config: (id) =>
    id === 'c1'
      ? {
          id,
          spec: { data: Buffer.from('a={{secret "key"}} e={{env "E"}}'), templating: { name: 'golang' } },
        }
      : undefined,
};
const withFiles = (over: Record<string, unknown> = {}) =>
  wireTask('t1', 'web:1', {
    spec: {
      container: {
        image: 'web:1',
        env: ['E=1'],
        secrets: [
          { secret_id: 's1', secret_name: 'n', file: { name: 'key', uid: '7', gid: '8', mode: 0o400 } },
        ],
        configs: [{ config_id: 'c1', config_name: 'c', file: { name: 'etc.conf' } }],
        ...over,
      },
    },
  });

describe('files of secrets and configs', () => {
  it('have the same paths as in Docker, and the requested owner and mode', () => {
    const files = planFiles(withFiles(), host, payloads);
    assert.deepEqual(
      files.map(({ data, ...file }) => ({ ...file, text: Buffer.from(data).toString() })),
      [
        { target: '/run/secrets/key', uid: 7, gid: 8, mode: 0o400, text: 'hush' },
        { target: '/etc.conf', uid: 0, gid: 0, mode: 0o444, text: 'a=hush e=1' },
      ],
    );
    const absolute = withFiles({ configs: [], secrets: [{ secret_id: 's1', file: { name: '/etc/key' } }] });
    assert.equal(planFiles(absolute, host, payloads)[0]!.target, '/etc/key');
  });

  it('keep every byte of a non-UTF-8 template and of the contents that it inserts', () => {
    const contents: [string, Buffer, Buffer][] = [
      ['a code page', Buffer.from('gr\xfcn {{secret "key"}} {{env "E"}}', 'latin1'), Buffer.from('süß')],
      [
        'a key in UTF-8',
        Buffer.from('grün {{secret "key"}} {{env "E"}}'),
        Buffer.from([0x30, 0x82, 0xff, 0]),
      ],
      ['a byte order mark', Buffer.from('\ufeff{{secret "key"}} {{env "E"}}'), Buffer.from('a')],
    ];
    for (const [what, template, secret] of contents) {
      const [, file] = planFiles(withFiles({ env: ['E=é'] }), host, {
        secret: (id) => ({ id, spec: { data: secret } }),
        config: (id) => ({ id, spec: { data: template, templating: { name: 'golang' } } }),
      });
      const end = Buffer.from(' é');
      const start = template.subarray(0, template.indexOf('{{'));
      assert.deepEqual(Buffer.from(file!.data), Buffer.concat([start, secret, end]), what);
    }
  });

  it('are rejected when the managers did not send them', () => {
    const task = withFiles({ secrets: [{ secret_id: 'other', secret_name: 'pw' }] });
    assert.throws(() => planFiles(task, host, payloads), /secret pw is not available on this node/);
  });

  it('are written to memory only and deleted with the task', async function () {
    if (process.getuid?.() !== 0) return this.skip();
    const folder = mkdtempSync(join(tmpdir(), 'shoal-files-'));
    const files = new TmpfsTaskFiles(join(folder, 'files'), join(folder, 'disk'));
    try {
      const [mount] = await files.write('t1', [
        { target: '/run/secrets/key', data: Buffer.from('hush'), uid: 7, gid: 8, mode: 0o400 },
      ]);
      const { mode, uid, gid } = statSync(mount!.source);
      assert.deepEqual([mode & 0o7777, uid, gid], [0o400, 7, 8]);
      assert.equal(statSync(join(folder, 'files/t1')).mode & 0o7777, 0o700);
      assert.equal((await statfs(mount!.source)).type, tmpfs);
      assert.equal(readFileSync(mount!.source, 'utf8'), 'hush');
      assert.deepEqual(await files.list(), ['t1']);
      await files.remove('t1');
      assert.deepEqual(await files.list(), []);
    } finally {
      await files.clear();
      assert.equal(existsSync(join(folder, 'files')), false);
      rmSync(folder, { recursive: true });
    }
  });

  it('are never writable if they may contain a secret', () => {
    const targets = planFiles(withFiles(), host, payloads).map(({ target }) => target);
    const labels = { 'shoal.files.writable': targets.join() };
    const planned = planFiles({ ...withFiles(), service_annotations: { labels } }, host, payloads);
    assert.deepEqual(
      planned.map(({ isWritable }) => isWritable),
      [undefined, undefined],
    );
  });

  it('are kept on disk when they are writable, so that a container can’t fill the host’s /run', async () => {
    const memory = mkdtempSync('/dev/shm/shoal-files-');
    const disk = mkdtempSync(join(tmpdir(), 'shoal-files-'));
    const files = new TmpfsTaskFiles(memory, disk);
    const file = (target: string, text: string) => ({
      target,
      data: Buffer.from(text),
      uid: 0,
      gid: 0,
      mode: 0o644,
    });
    const planned = (hosts: string) => [
      file('/run/secrets/key', 'hush'),
      { ...file('/etc/resolv.conf', 'options ndots:2'), isWritable: true },
      { ...file('/etc/hosts', hosts), isWritable: true },
    ];
    try {
      const sources = (await files.write('t1', planned(''))).map(({ source }) => source);
      assert.deepEqual(sources, [join(memory, 't1/0'), join(disk, 't1/1'), join(disk, 't1/2')]);
      assert.equal(statSync(join(disk, 't1')).mode & 0o7777, 0o700);
      await files.rewrite('t1', planned('10.0.0.2 web'));
      assert.equal(readFileSync(sources[2]!, 'utf8'), '10.0.0.2 web');
      // A reboot leaves only the files on disk.
      rmSync(join(memory, 't1'), { recursive: true });
      assert.deepEqual(await files.list(), ['t1']);
      await files.remove('t1');
      assert.deepEqual(readdirSync(disk), []);
    } finally {
      await files.clear();
    }
    assert.deepEqual([memory, disk].filter(existsSync), []);
  });

  it('are available to the task, and never stored on disk', async () => {
    const node = await startNode();
    const task = withFiles({ pull_options: { registry_auth: 'credential' } });
    node.managers.assign(
      task,
      { action: 'UPDATE', assignment: { secret: { id: 's1', spec: { data: Buffer.from('hush') } } } },
      { action: 'UPDATE', assignment: { config: { id: 'c1', spec: { data: Buffer.from('conf') } } } },
    );
    await node.untilState('t1', 'RUNNING');
    assert.equal(Buffer.from(node.files.files.get('t1')![0]!.data).toString(), 'hush');
    assert.doesNotMatch(JSON.stringify([...node.taskStore.tasks]), /hush|aHVzaA|credential/);
    node.managers.unassign('t1');
    await node.clock.run(1_000);
    assert.deepEqual(await node.files.list(), []);
  });
});

describe('rotation of secrets and configs', () => {
  const rotated = (label: string, secret: string) => ({
    ...withFiles({ configs: [], secrets: [{ secret_id: secret, secret_name: 'n', file: { name: 'key' } }] }),
    service_annotations: { name: 'web', labels: { 'shoal.rotate': label } },
  });
  const secret = (id: string, text: string) =>
    ({ action: 'UPDATE', assignment: { secret: { id, spec: { data: Buffer.from(text) } } } }) as const;

  it('writes the new version into the same file and signals the container, which keeps running', async () => {
    const node = await startNode();
    node.managers.assign(rotated('signal:SIGUSR1', 's1'), secret('s1', 'old'));
    await node.untilState('t1', 'RUNNING');
    const [before] = await node.engine.list({});
    node.managers.assign(rotated('signal:SIGUSR1', 's2'), secret('s2', 'new'));
    await node.until(() => node.engine.signals.length === 1);
    assert.deepEqual(node.engine.signals, [{ containerId: before!.id, signal: 'SIGUSR1' }]);
    assert.equal(Buffer.from(node.files.files.get('t1')![0]!.data).toString(), 'new');
    await node.until(() => node.managers.last('t1')!.message === 'files renewed, SIGUSR1 sent');
    node.managers.assign(rotated('signal:SIGUSR1', 's2'), secret('s2', 'new'));
    await node.clock.run(1_000);
    assert.equal(node.engine.signals.length, 1, 'the same again is no new version');
    const [after] = await node.engine.list({});
    assert.equal(after!.pid, before!.pid);
  });

  it('reports the error when the files can’t be written, and keeps the task running', async () => {
    const node = await startNode();
    node.managers.assign(rotated('signal:SIGHUP', 's1'), secret('s1', 'old'));
    await node.untilState('t1', 'RUNNING');
    node.files.rewrite = () => Promise.reject(new Error('no space left on device'));
    node.managers.assign(rotated('signal:SIGHUP', 's2'), secret('s2', 'new'));
    await node.clock.run(5_000);
    const { state, err } = node.managers.last('t1')!;
    assert.deepEqual([state, err], ['RUNNING', 'its files could not be updated: no space left on device']);
  });

  it('happens after a restart when the new version arrived while the daemon was down', async () => {
    const node = await startNode();
    node.managers.assign(rotated('signal:SIGHUP', 's1'), secret('s1', 'old'));
    await node.untilState('t1', 'RUNNING');
    await node.restart();
    node.managers.assign(rotated('signal:SIGHUP', 's2'), secret('s2', 'new'));
    await node.until(() => node.engine.signals.length === 1);
    assert.equal(Buffer.from(node.files.files.get('t1')![0]!.data).toString(), 'new');
  });

  it('uses the engine’s /etc/hosts under SELinux, because SELinux would deny the container access to the agent’s file', async function () {
    if (process.getuid?.() !== 0) return this.skip();
    const folder = mkdtempSync('/dev/shm/shoal-selinux-');
    const hosts = { target: '/etc/hosts', data: Buffer.from(''), uid: 0, gid: 0, mode: 0o644 };
    for (const usesSelinux of [false, true]) {
      const files = new TmpfsTaskFiles(folder, join(folder, 'disk'), {
        describe: async () => ({ usesSelinux }) as EngineDescription,
      });
      const mounts = await files.write('t1', [{ ...hosts, isWritable: true, replacesEngineFile: true }]);
      assert.deepEqual(
        mounts.map(({ isWritable }) => isWritable),
        usesSelinux ? [] : [true],
      );
    }
    rmSync(folder, { recursive: true });
  });

  it('does not replace the file that the container has mounted', async function () {
    if (process.getuid?.() !== 0) return this.skip();
    const folder = mkdtempSync('/dev/shm/shoal-rotation-');
    const files = new TmpfsTaskFiles(folder, join(folder, 'disk'));
    const planned = (text: string) => [
      { target: '/run/secrets/key', data: Buffer.from(text), uid: 0, gid: 0, mode: 0o444 },
    ];
    const [mount] = await files.write('t1', planned('a long one'));
    const inode = statSync(mount!.source).ino;
    await files.rewrite('t1', planned('short'));
    assert.equal(readFileSync(mount!.source, 'utf8'), 'short');
    assert.deepEqual([statSync(mount!.source).ino, statSync(mount!.source).mode & 0o777], [inode, 0o444]);
    rmSync(folder, { recursive: true });
  });
});

describe('task store on disk', () => {
  let folder: string;
  beforeEach(() => {
    folder = mkdtempSync(join(tmpdir(), 'shoal-journal-'));
  });
  afterEach(() => rmSync(folder, { recursive: true, force: true }));

  it('keeps the newest state of each task and deletes removed tasks', async () => {
    const taskStore = new FileTaskStore(join(folder, 'agent'), silentLog);
    await taskStore.load();
    const status = { state: 'preparing', message: 'preparing', err: '', atMs: 1 } as const;
    const profile = Buffer.from('{"seccomp":1}');
    const task = wireTask('t1', 'web:1', {
      spec: {
        container: {
          image: 'web:1',
          pull_options: { registry_auth: 'credential' },
          privileges: { seccomp: { mode: 'CUSTOM', profile } },
        },
      },
    });
    taskStore.put({ task, status });
    taskStore.put({ task, status: { ...status, state: 'running' } });
    taskStore.put({ task: wireTask('t2'), status });
    taskStore.drop('t2');
    taskStore.putManagers([{ nodeId: 'm', address: 'm:1', weight: 1 }]);
    taskStore.putLastContact({ atMs: 12.5, periodMs: 1_000 });
    await taskStore.flush();
    assert.deepEqual(readdirSync(join(folder, 'agent/tasks')), ['t1.json']);
    assert.doesNotMatch(readFileSync(join(folder, 'agent/tasks/t1.json'), 'utf8'), /credential/);
    const read = await new FileTaskStore(join(folder, 'agent'), silentLog).load();
    assert.equal(read.tasks[0]!.status.state, 'running');
    assert.deepEqual(read.tasks[0]!.task.spec?.container?.privileges?.seccomp?.profile, profile);
    assert.deepEqual(read.managers, [{ nodeId: 'm', address: 'm:1', weight: 1 }]);
    assert.deepEqual(read.lastContact, { atMs: 12.5, periodMs: 1_000 });
    await taskStore.clear();
    assert.equal(existsSync(join(folder, 'agent')), false);
  });
});
