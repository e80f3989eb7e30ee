/** Pushes a tag repeatedly to a real private registry, and checks that both hosts run the image that Docker would run. */
import assert from 'node:assert/strict';
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { composeProgram } from '../../cli/compose/plugin.ts';
import { shoalCompose, writeFiles } from '../../cli/compose/project-folder.ts';
import { clientOf, formCluster, tasksOf } from '../cluster.ts';
import { pushImage, type Registry, registryAddress, startLabRegistry } from '../images/registry.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { idle, serviceOf, waitForReason, waitForRunning } from '../requests.ts';

const image = `${registryAddress}/app:latest`;
const service = 'shop_app';
const auth = '--with-registry-auth';

describe('lab: a tag that is pushed again', () => {
  let lab: Lab;
  let host: LabHost;
  let registry: Registry;
  let file: string;
  let pushed = 0;

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(2, 'shoal-tags');
    host = lab.host(1);
    await formCluster(lab, 1, { flags: ['--host', 'tcp://0.0.0.0:2376'] });
    registry = await startLabRegistry(lab);
    await host.engine('create', '--name', 'base', ...idle);
    process.env.DOCKER_CONFIG = registry.users[0]!.dockerConfig;
    file = join(process.env.DOCKER_CONFIG, 'compose.yml');
    const quickly = { monitor: '1ms', parallelism: 0 };
    const deploy = {
      replicas: 2,
      restart_policy: { delay: '1ms' },
      update_config: quickly,
      rollback_config: quickly,
    };
    writeFileSync(file, JSON.stringify({ services: { app: { image, deploy } } }));
  });

  after(() => {
    delete process.env.DOCKER_CONFIG;
    return lab?.down();
  });

  /** Points the tag to a new image, and returns the image's version. No engine has the new image under that tag. */
  async function push(): Promise<number> {
    pushed += 1;
    const { stdout: former } = await host.engine('images', '-q', '--no-trunc', image);
    await host.engine('commit', '--change', `ENV VERSION=${pushed}`, 'base', image);
    await host.engine('push', image);
    await host.engine('rmi', image);
    if (former) await host.engine('tag', former.trim(), image);
    return pushed;
  }

  /** Lists the containers by asking the engines, not the managers. */
  async function containers(): Promise<{ on: LabHost; id: string; version: number }[]> {
    const found = await Promise.all(
      lab.hosts.map(async (on) => {
        const listed = await on.engine(
          'ps',
          '-q',
          '--filter',
          `label=com.docker.swarm.service.name=${service}`,
        );
        const ids = listed.stdout.split('\n').filter(Boolean).sort();
        if (ids.length === 0) return [];
        const { stdout } = await on.engine('inspect', '--format', '{{.Config.Env}}', ...ids);
        const versions = [...stdout.matchAll(/VERSION=(\d+)/g)].map((match) => Number(match[1]));
        return ids.map((id, at) => ({ on, id, version: versions[at]! }));
      }),
    );
    return found.flat();
  }

  const ids = async () => (await containers()).map(({ id }) => id);

  function allRun(version: number, count = 2, without: readonly string[] = []) {
    return waitFor(`${count} new containers with version ${version}`, 60_000, async () => {
      const found = await containers();
      assert.deepEqual(
        found.map((one) => one.version),
        Array(count).fill(version),
      );
      return found.every(({ id }) => !without.includes(id));
    });
  }

  /** Runs a command, and expects that it replaces all containers. */
  async function replacesWith(version: number, command: () => Promise<unknown>): Promise<void> {
    const before = await ids();
    await command();
    await allRun(version, 2, before);
  }

  async function crashOne(): Promise<string> {
    const [{ on, id }] = (await containers()) as [{ on: LabHost; id: string; version: number }];
    await on.engine('kill', id);
    return id;
  }

  /** Runs a command and polls for the result. That is faster than the CLI, which keeps watching a converged service for several seconds. */
  async function run(...args: string[]) {
    const output = await host.shoal(...args);
    await waitFor('the update to end or pause', 60_000, async () => {
      const { UpdateStatus } = await serviceOf(host, service);
      return !['updating', 'rollback_started'].includes(UpdateStatus?.State ?? '');
    });
    return output;
  }

  const deploy = (...flags: string[]) => run('stack', 'deploy', '-d', '-c', file, ...flags, 'shop');
  const update = (...flags: string[]) => run('service', 'update', '-d', ...flags, service);
  const template = async () => (await serviceOf(host, service)).Spec.TaskTemplate;

  it('each forced update pulls the tag again when the service has no digest', async () => {
    const first = await push();
    await deploy(auth, '--resolve-image', 'never');
    await allRun(first);
    assert.equal((await template()).ContainerSpec.Image, image);
    await replacesWith(await push(), () => update('--force'));
  });

  it('an update that pins the digest of the running image restarts nothing', async () => {
    const before = await ids();
    await host.shoal('stack', 'deploy', '-q', auth, '-c', file, 'shop');
    assert.match((await template()).ContainerSpec.Image, /^registry:5000\/app:latest@sha256:[0-9a-f]{64}$/);
    assert.deepEqual(await ids(), before);
    assert.equal((await tasksOf(host, service)).filter((task) => task.DesiredState !== 'shutdown').length, 2);
  });

  it('shoal stores the same digest and platforms as the docker CLI', async () => {
    const stored = [];
    for (const client of ['shoal', 'docker'] as const) {
      const untagged = image.replace(':latest', '');
      await host[client]('service', 'create', '-d', auth, '--replicas', '0', '--name', client, untagged);
      const { ContainerSpec, Placement } = (await serviceOf(host, client)).Spec.TaskTemplate;
      stored.push([ContainerSpec.Image, Placement?.Platforms]);
    }
    const { ContainerSpec, Placement } = await template();
    assert.deepEqual(stored[0], stored[1]);
    assert.deepEqual([ContainerSpec.Image, Placement?.Platforms], stored[1]);
    assert.equal(Placement?.Platforms?.length, 1);
  });

  it('all replicas keep the deployed image through a crash, scaling and a forced update', async () => {
    const deployed = pushed;
    await push();
    await allRun(deployed, 2, [await crashOne()]);
    await update('--replicas', '3');
    await allRun(deployed, 3);
    await update('--replicas', '2');
    await allRun(deployed);
    await replacesWith(deployed, () => update('--force'));
  });

  it('a deploy uses the tag’s new image unless --resolve-image prevents that, and a rollback restores the former image', async () => {
    for (const when of ['never', 'changed'])
      assert.match((await deploy(auth, '--resolve-image', when)).stdout, /Nothing to change/);
    await replacesWith(pushed, () => deploy(auth));
    assert.match((await deploy(auth)).stdout, /Nothing to change/);
    await replacesWith(pushed - 1, () => run('service', 'rollback', '-d', service));
  });

  it('shoal updates a stack that the docker CLI deployed, but refuses a plan that was made before the tag moved', async () => {
    await replacesWith(pushed, () => host.docker('stack', 'deploy', '-d', auth, '-c', file, 'shop'));
    await waitForRunning(host, service, 2);
    const plan = async () => {
      const { stdout } = await host.shoal('stack', 'plan', auth, '--format', 'json', '-c', file, 'shop');
      return JSON.parse(stdout).Version as string;
    };
    await push();
    const outdated = await plan();
    await push();
    await assert.rejects(deploy(auth, '--plan-version', outdated), /is out of date/);
    await replacesWith(pushed, async () => deploy(auth, '--plan-version', await plan()));
  });

  it('an update to the same tag runs the new image, even when the registry answers late', async () => {
    await replacesWith(await push(), async () => {
      // The registry stays frozen for longer than a node waits before it falls back to its local image.
      const { updated } = await registry.whileFrozen(async () => {
        const started = { updated: update(auth, '--image', image) };
        await sleep(3_500);
        return started;
      });
      await updated;
    });
  });

  it('a Compose project runs from the registry, and keeps the volume that its image declares when the tag moves', async function () {
    if (!existsSync(composeProgram)) return this.skip();
    const folder = join(registry.users[0]!.dockerConfig, 'notes');
    const stateful = `${registryAddress}/db:latest`;
    writeFiles(folder, { 'compose.yaml': { services: { db: { image: stateful, network_mode: 'none' } } } });
    const compose = async (...words: string[]) => {
      const env = { DOCKER_CONFIG: process.env.DOCKER_CONFIG };
      const { status, stdout, stderr } = await shoalCompose(host.shoalSocket, folder, words, env);
      assert.equal(status, 0, stderr);
      return stderr + stdout;
    };
    const publish = async (version: number) => {
      await host.engine('commit', '-c', 'VOLUME /data', '-c', `ENV VERSION=${version}`, 'base', stateful);
      await host.engine('push', stateful);
      await host.engine('rmi', stateful);
    };
    const versions = () =>
      compose('exec', '-T', 'db', 'sh', '-c', 'echo $VERSION >>/data/seen; cat /data/seen');
    await publish(1);
    // The second `up` must record the image's digest, although the project has not changed.
    await assert.rejects(compose('up', '-d'), /--with-registry-auth.*declares are not known/s);
    assert.match(await compose('up', '-d', auth), /becomes volume notes_db\.data\.N/);
    assert.match((await serviceOf(host, 'notes_db')).Spec.TaskTemplate.ContainerSpec.Image, /@sha256:/);
    assert.equal(await versions(), '1\n');
    await publish(2);
    assert.match(await compose('up', '-d'), /^db: started\nNothing to change.\n$/);
    assert.match(await compose('up', '--dry-run', '--pull', 'always', auth), /no node has .*db:latest yet/);
    assert.doesNotMatch(await compose('up', '-d', '--pull', 'always', auth), /not known/);
    assert.equal(await versions(), '1\n2\n');
    assert.match(await compose('pull', auth), /db:latest is up to date/);
    await publish(3);
    await assert.rejects(compose('pull'), /add --with-registry-auth/);
    assert.match(await compose('pull', auth), /the next `up` deploys .*@sha256:/);
    assert.equal(await versions(), '1\n2\n2\n');
    await compose('up', '-d', auth);
    assert.equal(await versions(), '1\n2\n2\n3\n');
  });

  it('a Compose project keeps the image of a tag until the tag is pulled or deployed again', async function () {
    if (!existsSync(composeProgram)) return this.skip();
    const folder = join(registry.users[0]!.dockerConfig, 'blog');

    async function compose(line: string): Promise<string> {
      const env = { DOCKER_CONFIG: process.env.DOCKER_CONFIG };
      const { status, stdout, stderr } = await shoalCompose(host.shoalSocket, folder, line.split(' '), env);
      assert.equal(status, 0, stderr);
      assert.doesNotMatch(stderr, /could not be accessed/);
      return stdout.trim();
    }
    const versionIn = async (words: string) => /^VERSION=(\d+)/m.exec(await compose(`${words} env`))?.[1];
    const ofRun = (name: string) => versionIn(`run ${name}`);
    const running = (...names: string[]) => Promise.all(names.map((name) => versionIn(`exec -T ${name}`)));

    // All services use one node, which then needs no registry for an image that it has pulled.
    const web = {
      image,
      network_mode: 'none',
      stop_signal: 'SIGKILL',
      deploy: { placement: { constraints: ['node.role == worker'] } },
    };
    const services = {
      web,
      worker: { ...web, profiles: ['more'] },
      migrate: { ...web, profiles: ['tools'] },
    };
    writeFiles(folder, { 'compose.yaml': { services } });

    // `run` and an added service get the deployed image after the tag has moved.
    const first = String(await push());
    await compose(`up -d ${auth}`);
    await push();
    assert.deepEqual([await ofRun('web'), await ofRun(`${auth} migrate`)], [first, first]);
    await compose(`up -d ${auth} worker`);
    assert.deepEqual(await running('web', 'worker'), [first, first]);

    // Although the manager has fewer tasks, `run` takes the node that has the image.
    writeFiles(folder, {
      'compose.yaml': { services: { ...services, migrate: { ...services.migrate, deploy: {} } } },
    });
    assert.match(await compose('run migrate cat /proc/self/mountinfo'), /\/h2\/docker\//);
    writeFiles(folder, { 'compose.yaml': { services } });

    // `down` and `up` keep the image, and need no registry.
    await compose('--profile more down');
    await registry.whileFrozen(() => compose(`--profile more up -d ${auth}`));
    assert.deepEqual(await running('web', 'worker'), [first, first]);

    // `run` and `up` get the image of the last `pull`, and other services keep theirs.
    const pulled = String(pushed);
    await compose(`pull ${auth} web`);
    await push();
    assert.equal(await registry.whileFrozen(() => ofRun('migrate')), pulled);
    await compose('up -d worker');
    assert.deepEqual(await running('web', 'worker'), [first, pulled]);

    // `up` keeps the image of a `service update`, also after `down`.
    await host.shoal('service', 'update', '-d', auth, '--image', image, 'blog_web');
    await compose('--profile more down');
    await compose(`up -d ${auth}`);
    assert.deepEqual(await running('web'), [String(pushed)]);

    // `run` pulls after it has deployed the dependencies, so they don't get new code before a migration.
    const migrate = { ...services.migrate, pull_policy: 'always', depends_on: ['web', 'worker'] };
    writeFiles(folder, { 'compose.yaml': { services: { web, worker: web, migrate } } });
    const [former, next] = [String(pushed), String(await push())];
    assert.equal(await ofRun(`${auth} migrate`), next);
    assert.deepEqual(await running('web', 'worker'), [former, former]);
    await compose('up -d');
    assert.deepEqual(await running('web', 'worker'), [next, next]);

    // The error for a digest that the registry has deleted names the command that helps.
    const Image = `${image}@sha256:${'0'.repeat(64)}`;
    await compose('down');
    await clientOf(host).post('/stacks/blog/images', [{ Image, Platforms: [] }]);
    await assert.rejects(compose(`up -d ${auth}`), /no longer has this digest.*compose up --pull always/);
    await compose(`up -d ${auth} --pull always`);
    assert.deepEqual(await running('web'), [String(pushed)]);
    await compose('down');
  });

  it('after an `up` without the login, the corrected command succeeds', async function () {
    if (!existsSync(composeProgram)) return this.skip();
    const env = { DOCKER_CONFIG: registry.users[0]!.dockerConfig };
    const folder = join(env.DOCKER_CONFIG, 'login');
    const compose = (...words: string[]) => shoalCompose(host.shoalSocket, folder, words, env);
    const web = { image: await pushImage(registry, host, 'busybox:lab', 'private'), command: 'sleep 1000' };
    const deploy = { restart_policy: { delay: '100ms' } };
    writeFiles(folder, { 'compose.yaml': { services: { web: { ...web, deploy, stop_signal: 'SIGKILL' } } } });
    assert.match((await compose('up', '-d')).stderr, /Error: .*repeat the command with --with-registry-auth/);
    const { status, stderr } = await compose('up', '-d', auth);
    assert.equal(status, 0, stderr);
    await compose('down');
  });

  it('a limited user does not choose the image of a service that has access to the host', async function () {
    if (!existsSync(composeProgram)) return this.skip();
    const home = registry.users[0]!.dockerConfig;
    const folder = join(home, 'vpn');
    const compose = async (line: string) => {
      const done = await shoalCompose(host.shoalSocket, folder, line.split(' '), { DOCKER_CONFIG: home });
      assert.equal(done.status, 0, done.stderr);
      return done.stderr;
    };
    const imageOf = async (name: string) =>
      (await serviceOf(host, `vpn_${name}`)).Spec.TaskTemplate.ContainerSpec.Image;
    const web = { image, network_mode: 'none', stop_signal: 'SIGKILL' };
    writeFiles(folder, { 'compose.yaml': { services: { web, tunnel: { ...web, cap_add: ['NET_ADMIN'] } } } });
    await push();
    await compose(`up -d ${auth}`);
    const old = await imageOf('tunnel');
    await push();
    await compose(`up -d ${auth} --pull always`);
    const current = await imageOf('tunnel');

    const file = join(home, 'ci.dockercontext');
    await host.shoal('user', 'create', 'ci', '-o', file, '--role', 'deploy', '--stack', 'vpn');
    await host.exec('tar', '-xf', file, '-C', folder, '--strip-components=2', 'tls');
    const tls = ['--cacert', 'ca.pem', '--cert', 'cert.pem', '--key', 'key.pem'];
    const body = ['--json', JSON.stringify([{ Image: old, Platforms: [] }])];
    await host.exec(
      'env',
      '-C',
      folder,
      'curl',
      '-fsS',
      ...tls,
      ...body,
      `https://${host.address}:2376/stacks/vpn/images`,
    );
    // The second `up` shows that the first has not made the image an admin's choice.
    for (const _ of [1, 2]) {
      assert.match(
        await compose(`up -d ${auth}`),
        /vpn_tunnel doesn't use the project's last .* user ci chose it.*NET_ADMIN/,
      );
      assert.deepEqual([await imageOf('web'), await imageOf('tunnel')], [old, current]);
    }
    await compose(`up -d ${auth} --pull always`);
    assert.doesNotMatch(await compose('up -d'), /doesn't use/);
    await compose('down');
  });

  it('when the registry refuses to resolve the tag, the client warns and the service keeps its digest', async () => {
    await push();
    const { stdout, stderr } = await deploy();
    assert.match(
      stderr,
      /app:latest could not be accessed on a registry .*keep the digest.*--with-registry-auth/,
    );
    assert.match(stdout, /Nothing to change/);
  });

  it('while an update is paused on a missing image, a crashed task is replaced with the old version', async () => {
    const running = (await containers())[0]!.version;
    const { stderr } = await update(auth, '--image', `${registryAddress}/app:missing`);
    assert.match(stderr, /app:missing could not be accessed on a registry/);
    await waitFor(
      'the update to pause',
      60_000,
      async () => (await serviceOf(host, service)).UpdateStatus?.State === 'paused',
    );
    await allRun(running, 2, [await crashOne()]);
  });

  it('a task’s status says that the task runs a local image because the pull failed', async () => {
    await update(auth, '--no-resolve-image', '--image', image);
    await allRun(pushed);
    await registry.stop();
    await replacesWith(pushed, () => update('--force'));
    await waitForReason(host, service, /using the node's copy of .* because the pull failed/);
  });
});
