/** Tests what `restart` means in a project, with two daemons and simulated containers. */
import assert from 'node:assert/strict';
import { TestDaemon, waitFor } from '../clusters/daemon.ts';
import { needsCompose } from './plugin.ts';
import { HealthyProject, shoalCompose } from './project-folder.ts';

describe('shoal compose: restarts', function () {
  this.timeout(180_000);
  needsCompose();
  const daemons: TestDaemon[] = [];
  let manager: TestDaemon;
  let worker: TestDaemon;
  let project: HealthyProject;

  before(async () => {
    for (const name of ['manager', 'worker']) daemons.push(await TestDaemon.start(name));
    [manager, worker] = daemons as [TestDaemon, TestDaemon];
    await manager.out('swarm', 'init');
    const token = await manager.out('swarm', 'join-token', '-q', 'worker');
    await worker.out('swarm', 'join', '--token', token, manager.address);
  });
  afterEach(() => project?.remove());
  after(async () => {
    for (const daemon of daemons) await daemon.destroy();
  });

  const compose = (line: string) => shoalCompose(manager.socket, project.path, line.split(' '));
  async function out(line: string): Promise<string[]> {
    const { status, stdout, stderr } = await compose(line);
    assert.equal(status, 0, `${line}: ${stderr}`);
    return stdout.trim().split('\n').sort();
  }

  it('a drain replaces a container without `restart`, but not one with `restart: "no"`', async () => {
    const services = { plain: { image: 'web' }, once: { image: 'web', restart: 'no' } };
    project = new HealthyProject('drained', { 'compose.yaml': { services } });
    await manager.out('node', 'update', '--availability', 'pause', 'manager');
    await out('up --wait');
    await manager.out('node', 'update', '--availability', 'active', 'manager');
    await manager.out('node', 'drain', '--wait', 'worker');
    const states = () => out('ps -a --format {{.Service}},{{.State}},{{.Node}}');
    // A single replica stops first, so the node is empty before the replacement runs.
    await waitFor('the replacement', 30_000, async () => (await states()).includes('plain,running,manager'));
    assert.deepEqual(await states(), ['once,exited,worker', 'plain,running,manager']);
    await manager.out('node', 'update', '--availability', 'active', 'worker');
    await out('down');
  });

  it('replicas return to their own containers after `restart`, and after `stop` and `start`', async () => {
    const services = { web: { image: 'web', command: 'echo up', scale: 4 } };
    project = new HealthyProject('same', { 'compose.yaml': { services } });
    await out('up --wait');
    const tasks = await out('ps --format {{.ID}},{{.Node}}');
    for (const line of ['restart', 'stop', 'start --wait']) await out(line);
    assert.deepEqual(await out('ps --format {{.ID}},{{.Node}}'), tasks);
    assert.equal((await out('logs')).length, 3 * tasks.length);
    await out('down');
  });

  it('`on-failure:2` restarts twice, and `start` begins the count anew', async () => {
    const services = { app: { image: 'fail:exit-1', command: 'echo up', restart: 'on-failure:2' } };
    project = new HealthyProject('tries', { 'compose.yaml': { services } });
    for (const [line, lines] of [
      ['up -d', 3],
      ['start', 6],
    ] as const) {
      await out(line);
      const state = async () => String(await out('ps -a --format {{.State}},{{.RestartCount}}'));
      await waitFor('the last exit', 30_000, async () => (await state()) === 'exited,2');
      assert.equal((await out('logs')).length, lines);
    }
    await out('down');
  });

  it('a new service waits for the next start of a dependency that has exited', async () => {
    const seed = { image: 'job:exit-0', command: 'echo seeded', healthcheck: { disable: true } };
    project = new HealthyProject('order', { 'compose.yaml': { services: { seed } } });
    await out('up');
    const app = { image: 'web', command: 'echo served', depends_on: ['seed'] };
    project.write('compose.yaml', { services: { seed, app } });
    await out('up -d');
    const lines = (await out('logs -t --no-log-prefix')).map((line) => line.split(' ')[1]);
    assert.deepEqual(lines, ['seeded', 'seeded', 'served']);
    await out('down');
  });

  it('a scheduled job’s forced run ends with its outcome, and `runs` shows the reason and the stop', async () => {
    const labels = { 'shoal.cron': '0 4 29 2 *', 'shoal.job.timeout': '1s' };
    const job = (image: string) => ({ image, labels, deploy: { mode: 'replicated-job' } });
    project = new HealthyProject('nightly', {
      'compose.yaml': { services: { hangs: { image: 'web', labels } } },
    });
    assert.match(
      (await compose('up -d')).stderr,
      /services\.hangs: shoal\.cron is for jobs: set deploy\.mode/,
    );
    project.write('compose.yaml', { services: { hangs: job('web'), fails: job('job:exit-3') } });
    await out('up -d');
    await manager.out('service', 'update', '--job-timeout', '1h', 'nightly_fails');
    for (const [name, reason] of [
      ['nightly_hangs', 'the run has exceeded its time limit of 1s'],
      ['nightly_fails', 'non-zero exit \\(3\\)'],
    ] as const) {
      const { status, stderr } = await manager.shoal('service', 'update', '--force', name);
      assert.equal(status, 1);
      assert.match(stderr, new RegExp(reason));
      await waitFor('the failed run', 30_000, async () =>
        new RegExp(`next run: 2.*Failed .*${reason}`, 's').test(await manager.out('service', 'runs', name)),
      );
    }
    await out('stop hangs');
    assert.match(await manager.out('service', 'runs', 'nightly_hangs'), /, stopped: no next run\n/);
    await out('down');
  });

  it('a crash loop fails the deploy, keeps its first failure, and becomes a problem', async () => {
    const app = {
      image: 'fail:exit-1',
      command: 'echo up',
      restart: 'always',
      healthcheck: { test: 'true' },
    };
    const services = { app, web: { image: 'web', depends_on: { app: { condition: 'service_healthy' } } } };
    project = new HealthyProject('loops', { 'compose.yaml': { services } });
    const { status, stderr } = await compose('up --wait');
    assert.equal(status, 1);
    assert.match(stderr, /service app: it keeps exiting .*exit \(1\)/);
    await waitFor('the problem', 60_000, async () =>
      /loops_app: crash loop: \d+ runs in a row/.test((await manager.shoal('doctor')).stdout),
    );
    const [restarts] = await out('ps --format {{.RestartCount}} app');
    assert.ok(Number(restarts) > 5 && (await out('logs app')).length >= Number(restarts));
    assert.equal((await manager.out('service', 'ps', '-q', 'loops_app')).split('\n').length, 1);
    const why = await manager.out('service', 'why', 'loops_app');
    assert.match(why, /^1 \(first\) +\S+ +1 +(manager|worker) +1 +task: non-zero exit \(1\)$/m);
    assert.match(why, /^The last log lines of failure 1, the first of its series:\n {4}up\n\n/m);
    const metrics = await (await fetch(`http://127.0.0.1:${manager.metricsPort}/metrics`)).text();
    assert.ok(Number(/^shoal_service_failures_total\{service="loops_app"\} (\d+)/m.exec(metrics)?.[1]) > 5);
    assert.match(metrics, /^shoal_service_memory_kills_total\{service="loops_app"\} 0$/m);
    await out('down');
  });
});
