import assert from 'node:assert/strict';
import { once } from 'node:events';
import { chmodSync, existsSync, statSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { createServer, type Server } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { DockerSocket } from '../../../agent/docker-socket/docker-socket.ts';
import { relaySockets } from '../../../agent/docker-socket/relay.ts';
import type { WireTask } from '../../../agent/message-conversion.ts';
import { realClock } from '../../../cli/runtime.ts';
import { type Log, silentLog } from '../../../proto/runtime/runtime.ts';
import { repositoryRoot, waitFor } from '../../lab/lab.ts';
import { wireTask } from '../node.ts';

const boundMs = 30_000;
const target = '/var/run/docker.sock';

function taskWith(id: string, service: string, source: string, labels: Record<string, string> = {}) {
  return wireTask(id, 'web:1', {
    service_annotations: { name: service, labels },
    spec: { container: { image: 'web:1', mounts: [{ type: 'BIND', source, target, readonly: true }] } },
  });
}

function sourceOf(task: WireTask | undefined): string | undefined {
  return task?.spec?.container?.mounts?.[0]?.source;
}

function isAlive(pid: number): boolean {
  try {
    return process.kill(pid, 0);
  } catch {
    return false;
  }
}

describe('the Docker socket that tasks mount', function () {
  this.timeout(60_000);
  let directory: string;
  let engine: Server;
  let started: number[];
  let reported: unknown[];
  let made: DockerSocket[];

  const log: Log = {
    ...silentLog,
    info: (fields) => typeof fields.process === 'number' && started.push(fields.process),
    error: (fields) => reported.push(fields.services),
  };

  const enginePath = () => join(directory, 'engine.sock');
  const given = () => relaySockets(directory).task;

  function agent(): DockerSocket {
    const program = [process.execPath, join(repositoryRoot, 'dist/cli/shoal-relay.js')];
    const one = new DockerSocket({ program, directory, enginePath: enginePath(), clock: realClock, log });
    made.push(one);
    return one;
  }

  beforeEach(async () => {
    directory = await mkdtemp(join(tmpdir(), 'shoal-socket-'));
    engine = createServer().listen(enginePath());
    await once(engine, 'listening');
    [started, reported, made] = [[], [], []];
  });

  afterEach(async () => {
    for (const one of made) one.stop();
    for (const pid of started) if (isAlive(pid)) process.kill(pid);
    engine.close();
    await rm(directory, { recursive: true, force: true });
    await waitFor('no process to be left', boundMs, () => !started.some(isAlive));
  });

  it('replaces mounts of the engine’s socket at any path, and leaves other mounts unchanged', async () => {
    const one = agent();
    for (const source of [
      '/var/run/docker.sock',
      '/run/docker.sock',
      '//var/run/docker.sock',
      enginePath(),
    ]) {
      const task = taskWith('t1', 'traefik', source);
      const changed = await one.attach(task);
      assert.equal(sourceOf(changed), given());
      assert.deepEqual(changed, {
        ...task,
        spec: {
          container: { image: 'web:1', mounts: [{ type: 'BIND', source: given(), target, readonly: true }] },
        },
      });
      assert.equal(sourceOf(task), source);
    }
    assert.equal(await one.attach(taskWith('t2', 'web', '/var/run')), undefined);
    assert.equal(await one.attach(wireTask('t3')), undefined);
    assert.equal(started.length, 1);
  });

  it('is not mounted for a service with shoal.docker-socket=engine', async () => {
    const task = taskWith('t1', 'agent', target, { 'shoal.docker-socket': 'engine' });
    assert.equal(await agent().attach(task), undefined);
    assert.equal(started.length, 0);
    const other = taskWith('t2', 'agent', target, { 'shoal.docker-socket': 'cluster' });
    assert.equal(sourceOf(await agent().attach(other)), given());
  });

  it('has the same owner and mode as the engine’s socket', async () => {
    chmodSync(enginePath(), 0o660);
    await agent().attach(taskWith('t1', 'traefik', target));
    const [ours, theirs] = [statSync(given()), statSync(enginePath())];
    assert.equal(ours.mode, theirs.mode);
    assert.deepEqual([ours.uid, ours.gid], [theirs.uid, theirs.gid]);
  });

  it('the relay survives a restart of the agent, and stops when the last task is gone', async () => {
    const tasks = [taskWith('t1', 'traefik', target), taskWith('t2', 'portainer', target)] as const;
    const first = agent();
    await Promise.all(tasks.map((task) => first.attach(task)));
    const { ino } = statSync(given());
    first.stop();
    const second = agent();
    for (const task of tasks) second.adopt(task);
    await second.attach(taskWith('t3', 'traefik', target));
    assert.equal(statSync(given()).ino, ino);
    assert.equal(started.length, 1);
    for (const id of ['t1', 't3']) second.release(taskWith(id, 'traefik', target));
    // This call to `attach` is queued behind the calls to `release` above.
    await second.attach(taskWith('t4', 'traefik', target));
    assert.equal(statSync(given()).ino, ino);
    second.release(taskWith('t2', 'portainer', target));
    second.release(taskWith('t4', 'traefik', target));
    await waitFor('the relay to end', boundMs, () => !isAlive(started[0]!) && !existsSync(given()));
    assert.deepEqual(reported, []);
  });

  it('the agent names the affected services when the relay dies, and starts a new relay for the next task', async () => {
    const one = agent();
    await one.attach(taskWith('t1', 'traefik', target));
    await one.attach(taskWith('t2', 'portainer', target));
    process.kill(started[0]!, 'SIGKILL');
    await waitFor('the report', boundMs, () => reported.length > 0);
    assert.deepEqual(reported, [['portainer', 'traefik']]);
    assert.ok(!existsSync(given()));
    await one.attach(taskWith('t3', 'traefik', target));
    assert.equal(started.length, 2);
  });

  it('the agent names the affected services when the relay died while no agent was running', async () => {
    const first = agent();
    const task = taskWith('t1', 'traefik', target);
    await first.attach(task);
    first.stop();
    process.kill(started[0]!, 'SIGKILL');
    await waitFor('the relay to end', boundMs, () => !isAlive(started[0]!));
    const second = agent();
    second.adopt(task);
    second.adopt(taskWith('t2', 'portainer', target));
    await waitFor('the report', boundMs, () => reported.length > 0);
    assert.deepEqual(reported, [['portainer', 'traefik']]);
  });

  it('the agent starts no relay for an adopted task that was created without a relay', async () => {
    const one = agent();
    one.adopt(taskWith('t1', 'traefik', target));
    one.release(taskWith('t1', 'traefik', target));
    await one.attach(taskWith('t2', 'traefik', target));
    assert.deepEqual([started.length, reported], [1, []]);
  });

  it('the agent reports an error when the relay can’t be started', async () => {
    const options = { directory, enginePath: enginePath(), clock: realClock, log };
    const broken = new DockerSocket({
      ...options,
      program: [process.execPath, join(directory, 'absent.js')],
    });
    await assert.rejects(
      broken.attach(taskWith('t1', 'traefik', target)),
      /no Docker socket for the container: shoal-relay exited with code 1$/,
    );
  });
});
