/** Commands that replace a volume must keep the settings that its services got from flags. Runs a daemon with simulated containers. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import type { Service } from '../../../proto/objects/objects.ts';
import { programs, TestDaemon, waitFor } from '../clusters/daemon.ts';
import { composeFolder, needsCompose } from './plugin.ts';
import { HealthyProject, shoalCompose } from './project-folder.ts';

describe('shoal compose: settings made with flags', function () {
  this.timeout(60_000);
  needsCompose();
  let daemon: TestDaemon;
  let project: HealthyProject;

  before(async () => {
    daemon = await TestDaemon.start('node-1');
    await daemon.out('swarm', 'init');
  });
  afterEach(() => project?.remove());
  after(() => daemon?.destroy());

  const up = (...flags: string[]) => shoalCompose(daemon.socket, project.path, ['up', '-d', ...flags]);
  const specOf = async (name: string) =>
    (JSON.parse(await daemon.out('service', 'inspect', name)) as [Service])[0].Spec;

  /** Starts the project, and gives its service `app` a setting with a flag. */
  async function begin(name: string, file: object, volume: string): Promise<void> {
    project = new HealthyProject(name, { 'compose.yaml': file });
    assert.equal((await up()).status, 0);
    await daemon.out('service', 'update', '--detach', '--label-add', 'shoal.drain=at-once', `${name}_app`);
    await waitFor('the node to report the volume', 10_000, async () =>
      /"Node": "node-1"/.test((await daemon.shoal('volume', 'inspect', volume)).stdout),
    );
  }

  async function assertKeptByUp(name: string, ...flags: string[]): Promise<void> {
    const { status, stderr } = await up(...flags);
    assert.equal(status, 0, stderr);
    assert.equal((await specOf(`${name}_app`)).Labels['shoal.drain'], 'at-once');
    const services = await daemon.out('stack', 'services', name, '--format', '{{.Name}} {{.Replicas}}');
    assert.match(services, /_app 1\/1/);
  }

  /** Runs a recommended command line as a user would. */
  function shell(line: string) {
    const script = `shoal() { ${process.execPath} ${programs}/shoal.js "$@"; }; ${line}`;
    const env = { PATH: composeFolder, SHOAL_HOST: `unix://${daemon.socket}` };
    return promisify(execFile)('/bin/sh', ['-c', script], { cwd: project.path, env, timeout: 60_000 });
  }

  for (const [name, mode, before, remedy] of [
    ['disk', 'replicated', {}, /move the data.*?`(.+)`/],
    ['server', 'global', { driver_opts: { type: 'nfs', device: ':/old' } }, /use what is in.*?`(.+)`/],
  ] as const)
    it(`outlast the commands for new driver_opts of a volume on a ${name}`, async () => {
      const volumes = ['data:/data'];
      const services = {
        // The job that copies the data has the first service's image, which must end by itself.
        advance: { image: 'job:exit-0', volumes, deploy: { mode: 'replicated-job' } },
        app: { image: 'app', volumes, deploy: { mode } },
        // A simulated node can't run a task with a route.
        web: { image: 'web', volumes, scale: 0, labels: { 'shoal.route': `${name}.test=80` } },
      };
      await begin(name, { services, volumes: { data: before } }, `${name}_data`);
      const route = `${name}.test=80 allow=192.0.2.0/24`;
      await daemon.out('service', 'update', '--detach', '--route-add', route, `${name}_web`);
      const data = { driver_opts: { type: 'nfs', device: ':/new' } };
      project.write('compose.yaml', { services, volumes: { data } });
      const { stderr } = await up();
      await shell(remedy.exec(stderr)?.[1] ?? assert.fail(stderr));
      await assertKeptByUp(name);
      const { Labels, TaskTemplate } = await specOf(`${name}_web`);
      assert.equal(Labels['shoal.route'], route);
      await waitFor('the job to run again', 10_000, async () =>
        /1\/1 completed/.test(await daemon.out('stack', 'services', name)),
      );
      assert.match(JSON.stringify(TaskTemplate.ContainerSpec.Mounts), /:\/new/);
    });

  it('outlast up --renew-anon-volumes', async () => {
    const volume = 'renewed_app.cache.1';
    const volumeId = () => daemon.out('volume', 'inspect', '--format', '{{.ID}}', volume);
    await begin('renewed', { services: { app: { image: 'app', volumes: ['/cache'] } } }, volume);
    const oldId = await volumeId();
    await assertKeptByUp('renewed', '--renew-anon-volumes', '--yes');
    assert.notEqual(await volumeId(), oldId);
  });
});
