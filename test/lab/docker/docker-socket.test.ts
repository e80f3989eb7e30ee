/**
 * Tests services that mount the Docker socket, as Traefik and Portainer do. On every manager, a task uses the docker command to list, scale and follow
 * services. This must also work during and after a restart of shoald, and no such task may be replaced.
 */
import assert from 'node:assert/strict';
import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { copyFileSync, existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { containerFingerprint, containersOn, formCluster, isReady, nodesSeenBy } from '../cluster.ts';
import { Lab, type LabHost, labMissing, repositoryRoot, waitFor } from '../lab.ts';
import { create, idle, runInContainer, waitForRunning } from '../requests.ts';
import { safety } from '../safety.ts';

const image = 'tools:lab';
const socket = '/var/run/docker.sock';
const mount = ['--mount', `type=bind,source=${socket},target=${socket},readonly`];
const wait = ['sh', '-c', 'trap "exit 0" TERM; while :; do sleep 1000000 & wait; done'];
const boundMs = 60_000;

/** Creates the root directory of an image with busybox and the docker command. */
function makeRoot(root: string): void {
  const newer = join(repositoryRoot, 'deploy/engine/usr/bin/docker');
  const cli = existsSync(newer)
    ? newer
    : execFileSync('sh', ['-c', 'command -v docker'], { encoding: 'utf8' }).trim();
  const libraries = execFileSync('sh', ['-c', 'ldd "$1" || true', 'sh', cli], { encoding: 'utf8' });
  for (const folder of ['bin', 'tmp', 'proc', 'sys', 'dev', 'var/run']) {
    mkdirSync(join(root, folder), { recursive: true });
  }
  copyFileSync('/bin/busybox', join(root, 'bin/busybox'));
  for (const name of ['sh', 'sleep']) symlinkSync('busybox', join(root, 'bin', name));
  copyFileSync(cli, join(root, 'bin/docker'));
  for (const [path] of libraries.matchAll(/\/\S+\.so\S*/g)) {
    mkdirSync(join(root, dirname(path)), { recursive: true });
    copyFileSync(path, join(root, path));
  }
}

describe('lab: tasks that mount the Docker socket', () => {
  let lab: Lab;
  let managers: LabHost[];
  let worker: LabHost;
  let folder: string | undefined;
  const followers: ChildProcess[] = [];

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(4, 'shoal-socket');
    managers = lab.hosts.slice(0, 3);
    worker = lab.host(4);
    folder = mkdtempSync(join(tmpdir(), 'shoal-lab-'));
    makeRoot(join(folder, 'root'));
    await lab.script('image', image, join(folder, 'root'));
    await formCluster(lab, 3);
    // On a busy machine, a killed daemon can take longer to start than the default 3.25 s after which its tasks are replaced.
    await lab.host(1).shoal('swarm', 'update', '--dispatcher-heartbeat', '10s');
    await create(lab.host(1), 'web', ...idle);
    await create(lab.host(1), 'tools', '--mode', 'global', '--read-only', ...mount, image, ...wait);
    await waitForRunning(lab.host(1), 'tools', 4);
    await waitForRunning(lab.host(1), 'web', 1);
  });

  after(async () => {
    for (const one of followers) one.kill();
    if (folder) rmSync(folder, { recursive: true, force: true });
    await lab?.down();
  });

  /** The container of the host's task of `service`. */
  async function containerOf(host: LabHost, service = 'tools'): Promise<string> {
    const filter = `label=com.docker.swarm.service.name=${service}`;
    const { stdout } = await host.engine('ps', '-q', '--no-trunc', '--filter', filter);
    return stdout.trim();
  }

  /** Runs the docker command in the host's task, and returns its output. */
  async function docker(host: LabHost, ...args: string[]): Promise<string> {
    return runInContainer(host, await containerOf(host), 'docker', ...args);
  }

  /** Starts a docker command in the host's task. The returned function gives its output so far. */
  async function follow(host: LabHost, ...args: string[]): Promise<() => string> {
    const exec = ['exec', await containerOf(host), 'docker', ...args];
    const running = spawn('docker', ['-H', `unix://${host.dockerSocket}`, ...exec]);
    followers.push(running);
    let text = '';
    for (const stream of [running.stdout, running.stderr]) {
      stream.on('data', (chunk: Buffer) => {
        text += chunk.toString();
      });
    }
    return () => text;
  }

  /** Lists, scales and follows services from the host's task. */
  async function useCluster(host: LabHost, replicas: number): Promise<void> {
    const events = await follow(host, 'events', '--filter', 'type=service');
    const logs = await follow(host, 'service', 'logs', '-f', 'talker');
    assert.match(await docker(host, 'service', 'ls'), /web\s+replicated/);
    await docker(host, 'service', 'scale', `web=${replicas}`);
    assert.match(
      await docker(host, 'service', 'ls', '--filter', 'name=web'),
      new RegExp(`${replicas}/${replicas}`),
    );
    await waitFor('lines of the log', boundMs, () => logs().split('tick').length > 3);
    await waitFor('the event', boundMs, async () => {
      // Repeats the update, because the command misses events that happen before it has connected.
      await docker(host, 'service', 'update', '--detach', '--label-add', `at=${performance.now()}`, 'web');
      return /service update/.test(events());
    });
  }

  function allReady(): Promise<boolean> {
    return waitFor('all nodes to be ready', boundMs, async () =>
      (await nodesSeenBy(lab.host(1))).every(isReady),
    );
  }

  it('can list, scale and follow services and use the engine on every manager', async () => {
    await create(lab.host(1), 'talker', 'busybox:lab', 'sh', '-c', 'while :; do echo tick; sleep 0.2; done');
    await waitForRunning(lab.host(1), 'talker', 1);
    for (const [index, host] of managers.entries()) {
      await useCluster(host, index + 2);
      assert.match(await docker(host, 'ps', '--format', '{{.Image}}'), /tools:lab/);
      const exec = ['exec', await containerOf(host), 'docker', 'version', '--format', '{{.Server.Version}}'];
      assert.match(await docker(host, ...exec), /^\d+\./);
    }
  });

  it('can list the engine’s containers on a worker, but can’t list services there', async () => {
    await safety.rejects(docker(worker, 'service', 'ls'), /This node is not a swarm manager/);
    assert.match(await docker(worker, 'ps', '--format', '{{.Image}}'), /tools:lab/);
  });

  it('service inspect shows the socket’s path as the user wrote it', async () => {
    const { stdout } = await lab.host(1).shoal('service', 'inspect', 'tools');
    assert.match(stdout, /"Source": ?"\/var\/run\/docker\.sock"/);
    assert.doesNotMatch(stdout, /\/run\/shoal/);
  });

  it('keep running when shoald is restarted, killed or down', async () => {
    const before = await Promise.all(lab.hosts.map(containersOn));
    const tools = await Promise.all(lab.hosts.map((host) => containerOf(host)));
    for (const [index, host] of managers.entries()) {
      await host.killShoald(index === 1 ? 'SIGKILL' : 'SIGTERM');
      const waiting = docker(host, 'service', 'ls');
      await host.startShoald();
      assert.match(await waiting, /web\s+replicated/);
      await allReady();
      await useCluster(host, 5 - index);
    }
    assert.deepEqual(await Promise.all(lab.hosts.map((host) => containerOf(host))), tools);
    assert.ok(before.every((ids, index) => ids.includes(tools[index]!)));
  });

  it('a service can mount the engine’s own socket instead', async () => {
    const option = ['--docker-socket', 'engine', '--constraint', 'node.hostname==h1'];
    await create(lab.host(1), 'local', ...option, ...mount, image, ...wait);
    await waitForRunning(lab.host(1), 'local', 1);
    const container = await containerOf(lab.host(1), 'local');
    await assert.rejects(
      runInContainer(lab.host(1), container, 'docker', 'service', 'ls'),
      /This node is not a swarm manager/,
    );
    await lab.host(1).shoal('service', 'update', '--docker-socket', 'cluster', '--force', 'local');
    const next = await containerOf(lab.host(1), 'local');
    assert.notEqual(next, container);
    assert.match(await runInContainer(lab.host(1), next, 'docker', 'service', 'ls'), /web/);
    await lab.host(1).shoal('service', 'rm', 'local');
    // This service's tasks use the relay until they are removed. Without this wait, the next test's log would name this service too.
    await waitFor('its containers to be removed', boundMs, async () => {
      const left = await lab
        .host(1)
        .engine('ps', '-aq', '--filter', 'label=com.docker.swarm.service.name=local');
      return left.stdout.trim() === '';
    });
  });

  it('after shoal-relay is killed, the log names the affected service, and a forced update restores the tasks’ socket', async () => {
    const host = lab.host(1);
    const others = await containerFingerprint(worker);
    const started = /"process":(\d+),"msg":"shoal-relay started/.exec(readFileSync(host.logPath, 'utf8'));
    await host.exec('kill', '-9', started![1]!);
    await waitFor('the log to say so', boundMs, () =>
      /"services":\["tools"\],"msg":"shoal-relay has exited/.test(readFileSync(host.logPath, 'utf8')),
    );
    await assert.rejects(docker(host, 'service', 'ls'), /Cannot connect to the Docker daemon/);
    assert.deepEqual(await containerFingerprint(worker), others);
    await host.shoal('service', 'update', '--force', 'tools');
    assert.match(await docker(host, 'service', 'ls'), /tools/);
  });
});
