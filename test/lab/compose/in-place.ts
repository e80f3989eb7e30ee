/** A project's containers keep their files and logs, as under Compose. Needs a manager and a worker. The tests build on each other. */
import assert from 'node:assert/strict';
import { needsCompose } from '../../cli/compose/plugin.ts';
import { ProjectFolder, shoalCompose } from '../../cli/compose/project-folder.ts';
import { speedLimit } from '../../speed.ts';
import { tasksOf, waitForNodes } from '../cluster.ts';
import { type Lab, type LabHost, waitClosely, waitFor } from '../lab.ts';
import { safety } from '../safety.ts';

/** Counts its starts in a file outside of volumes, and serves that file. */
const server = {
  image: 'busybox:lab',
  init: true,
  command: [
    'sh',
    '-c',
    'echo x >>/starts; echo start $$(wc -l </starts); exec 2>&-; httpd -f -p 80 -h /; exit 3',
  ],
};
const onWorker = { placement: { constraints: ['node.role == worker'] } };
const files = {
  'compose.yaml': {
    services: {
      app: {
        ...server,
        restart: 'always',
        volumes: ['data:/data'],
        secrets: ['key'],
        ports: ['8097:80'],
        deploy: onWorker,
      },
      plain: {
        ...server,
        healthcheck: { test: 'test ! -e /busy', interval: '1s', retries: 1 },
        deploy: onWorker,
      },
      once: { ...server, restart: 'no', network_mode: 'bridge', deploy: onWorker },
    },
    volumes: { data: {} },
    secrets: { key: { file: 'key' } },
  },
  key: 'quiet',
};

export function inPlaceTests(labOf: () => Lab): void {
  needsCompose();
  let project: ProjectFolder;
  let manager: LabHost;
  let worker: LabHost;

  const attempt = (...words: string[]) => shoalCompose(manager.shoalSocket, project.path, words);
  const compose = async (...words: string[]) => {
    const { status, stdout, stderr } = await attempt(...words);
    assert.equal(status, 0, stderr);
    return stdout;
  };
  const inside = (service: string, script: string) => compose('exec', '-T', service, 'sh', '-c', script);
  const field = async (service: string, format: string) =>
    (await compose('ps', '-a', '--format', format, service)).trim();
  const containerOf = async (service: string) =>
    (await worker.engine('ps', '-q', '--filter', `name=kept_${service}`)).stdout.trim();
  const crash = async (service: string) =>
    worker.engine('exec', '-d', await containerOf(service), 'killall', 'httpd');
  const startsOf = async (service: string) => Number(await inside(service, 'wc -l </starts'));
  const published = (host: LabHost) =>
    host.exec('curl', '-sfm', '2', `http://${host.address}:8097/starts`).then(
      ({ stdout }) => stdout.split('\n').length - 1,
      () => 0,
    );

  before(async () => {
    [manager, worker] = labOf().hosts as [LabHost, LabHost];
    project = new ProjectFolder('kept', files);
    await compose('up', '--wait', '--no-resolve-image');
  });

  after(() => project?.remove());

  it('a crash, `restart`, `stop` and `kill` keep the files, the log, the secret, the port and the names', async () => {
    await crash('app');
    await waitFor(
      'the restart',
      30_000,
      async () => (await field('app', '{{.State}} {{.RestartCount}}')) === 'running 1',
    );
    await compose('restart', 'app');
    await compose('stop', 'app');
    await compose('start', 'app');
    await compose('kill', 'app');
    await compose('up', '-d', '--no-resolve-image');
    safety.equal(await startsOf('app'), 5);
    assert.equal(
      await compose('logs', '--no-log-prefix', 'app'),
      [1, 2, 3, 4, 5].map((n) => `start ${n}\n`).join(''),
    );
    assert.equal(await inside('app', 'cat /run/secrets/key; wget -qO- plain/starts'), 'quietx\n');
    await waitFor('the published port', 30_000, async () => (await published(manager)) === 5);
  });

  it('`kill` fails the run of a scheduled job at once, and its schedule continues', async () => {
    const deploy = { mode: 'replicated-job', labels: { 'shoal.cron': '0 4 29 2 *' } };
    const job = {
      image: 'busybox:lab',
      command: 'sleep 9999',
      stop_grace_period: '1h',
      network_mode: 'none',
      deploy,
    };
    const nightly = new ProjectFolder('nightly', { 'compose.yaml': { services: { job } } });
    const run = (...words: string[]) => shoalCompose(manager.shoalSocket, nightly.path, words);
    try {
      assert.equal((await run('up', '-d', '--no-resolve-image')).status, 0);
      const forced = manager.shoal('service', 'update', '--force', 'nightly_job');
      const failure = assert.rejects(forced, /a user has killed the run/);
      await waitFor('the run', 60_000, async () =>
        (await tasksOf(manager, 'nightly_job')).some(({ Status }) => Status.State === 'running'),
      );
      assert.equal((await run('kill', 'job')).status, 0);
      await failure;
      const { stdout } = await manager.shoal('service', 'runs', 'nightly_job');
      assert.match(stdout, /next run: 2.*Failed .*: a user has killed the run/s);
    } finally {
      await run('down');
      nightly.remove();
    }
  });

  it('a program that has exited without a restart policy stays down, and `up` starts its container again', async () => {
    for (const service of ['plain', 'once']) {
      await crash(service);
      await waitFor(
        'the exit',
        30_000,
        async () => (await field(service, '{{.State}} {{.ExitCode}}')) === 'exited 3',
      );
    }
    await compose('up', '--wait', '--no-resolve-image');
    safety.deepEqual([await startsOf('plain'), await startsOf('once')], [2, 2]);
  });

  it('an unhealthy container without a restart policy leaves the traffic, and recovers', async () => {
    const answers = async () =>
      (await attempt('exec', '-T', 'app', 'timeout', '2', 'wget', '-qO-', 'plain/starts')).status === 0;
    await inside('plain', 'touch /busy');
    await waitFor(
      'the failed check',
      30_000,
      async () => (await field('plain', '{{.Health}}')) === 'unhealthy',
    );
    await waitFor('the end of its traffic', 30_000, async () => !(await answers()));
    await inside('plain', 'rm /busy');
    await waitFor('its traffic', 30_000, answers);
    assert.equal(await field('plain', '{{.Health}}'), 'healthy');
    safety.equal(await startsOf('plain'), 2);
  });

  it('hooks run for `up`, `restart` and `run`, and one that fails makes the command fail', async () => {
    const note = (text: string) => ['sh', '-c', `echo ${text} >>/notes`];
    const settings = { user: '7', working_dir: '/bin', environment: { WORD: 'given' } };
    const post_start = [
      { command: 'sh -c "touch /notes; chmod 666 /notes"' },
      { command: note('$$(id -u) $$PWD $$WORD'), ...settings },
      { command: 'test ! -e /broken' },
    ];
    const hooked = { ...server, post_start, pre_stop: [{ command: note('stop') }] };
    const other = new ProjectFolder('hooks', { 'compose.yaml': { services: { hooked } } });
    const run = (...words: string[]) => shoalCompose(manager.shoalSocket, other.path, words);
    assert.equal((await run('up', '-d', '--no-resolve-image')).status, 0);
    await run('exec', '-T', 'hooked', 'touch', '/broken');
    const { status, stderr } = await run('restart');
    assert.equal(status, 1);
    assert.match(stderr, /post_start hook 3 exited with status 1/);
    assert.equal(
      (await run('exec', '-T', 'hooked', 'cat', '/notes')).stdout,
      '7 /bin given\nstop\n7 /bin given\n',
    );
    assert.equal((await run('up', '-d', '--no-resolve-image')).status, 0);
    const awaitsHook = 'until grep given /notes 2>/dev/null; do sleep 0.1; done';
    const oneOff = await run(
      'run',
      '-T',
      '--no-resolve-image',
      '--entrypoint',
      'timeout',
      'hooked',
      '30',
      'sh',
      '-c',
      awaitsHook,
    );
    assert.equal(oneOff.stdout, '7 /bin given\n', oneOff.stderr);
    await run('down');
    other.remove();
  });

  it('without any manager, a crashed container runs again within 5 s', async () => {
    await manager.killShoald();
    const crashedAtMs = performance.now();
    await crash('app');
    await waitClosely('the restart', 30_000, async () => (await published(worker)) === 6);
    speedLimit('a restart without managers', performance.now() - crashedAtMs, 5_000);
    await manager.startShoald();
    await waitForNodes([manager, worker], 1);
    await waitFor('the count', 30_000, async () => (await field('app', '{{.RestartCount}}')) === '1');
  });

  it('after a power cut, the containers that waited for their node run again, except for `restart: "no"`', async () => {
    await worker.powerOff();
    await waitFor('the loss', 60_000, async () => (await field('app', '{{.State}}')) === 'unknown');
    await worker.powerOn();
    await worker.startShoald();
    await waitFor(
      'the services',
      90_000,
      async () =>
        (await compose('ps', '-a', '--format', '{{.Service}} {{.State}}')).split('\n').sort().join() ===
        ',app running,once exited,plain running',
    );
    safety.deepEqual([await startsOf('app'), await startsOf('plain')], [7, 3]);
    assert.equal(await inside('app', 'cat /run/secrets/key'), 'quiet');
    await waitFor('the published port', 30_000, async () => (await published(manager)) === 7);
  });
}
