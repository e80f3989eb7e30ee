/** Tests `shoal image` and `shoal compose up --build`, with recorded images and a daemon with simulated containers. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { ApiClient } from '../../../cli/client/api-client.ts';
import type { ListedImage } from '../../../proto/api/images.ts';
import type { Service } from '../../../proto/objects/objects.ts';
import { StandInSsh, standInHost } from '../client/stand-in-ssh.ts';
import { freePort, type Result, runShoal, TestDaemon } from '../clusters/daemon.ts';
import { needsCompose } from '../compose/plugin.ts';
import { ProjectFolder, shoalCompose } from '../compose/project-folder.ts';
import { StandInDocker } from './saved-images.ts';

describe('images without a registry', function () {
  this.timeout(120_000);
  let daemon: TestDaemon;
  let client: ApiClient;
  let docker: StandInDocker;
  let tcp: string;

  before(async () => {
    tcp = `tcp://127.0.0.1:${await freePort()}`;
    daemon = await TestDaemon.start('node-1', ['--host', tcp]);
    await daemon.out('swarm', 'init');
    client = new ApiClient({ kind: 'unix', path: daemon.socket });
    docker = new StandInDocker(daemon.folder);
  });
  after(() => daemon?.destroy());

  const shoal = (line: string, env = {}, host = `unix://${daemon.socket}`) =>
    runShoal(['-H', host, ...line.split(' ')], { env: { PATH: docker.path, ...env } });

  async function succeeded(running: Promise<Result>) {
    const { status, stdout, stderr } = await running;
    assert.equal(status, 0, stderr);
    return { stdout: stdout.trim(), stderr };
  }

  async function failure(running: Promise<Result>): Promise<string> {
    const { status, stderr } = await running;
    assert.notEqual(status, 0);
    return stderr;
  }

  const taskOf = async (name: string) => (await client.get<Service>(`/services/${name}`)).Spec.TaskTemplate;
  const imageOf = async (name: string) => (await taskOf(name)).ContainerSpec.Image;

  it('a push needs one ssh login, a second push reads no layers, and the image runs under its plain name', async () => {
    const ssh = new StandInSsh(daemon.folder, daemon.socket);
    docker.use('classic-20');
    const first = await succeeded(
      shoal('image push app:1', { PATH: `${daemon.folder}:${docker.path}` }, standInHost),
    );
    assert.match(first.stdout, /^shoal\.internal\/app:1@sha256:\w{64}$/);
    assert.match(first.stderr, /sending layer 3 of 3.*app:1: sent 3 of 3 layers \([\d.]+KiB\)/s);
    assert.deepEqual(await succeeded(shoal('image push -q app:1')), { stdout: first.stdout, stderr: '' });
    assert.deepEqual([ssh.logins, docker.calls], [1, ['save']]);

    const created = await succeeded(shoal('service create -d --name plain app:1'));
    assert.match(created.stderr, /app:1 is the image that was pushed to the cluster/);
    const { ContainerSpec, Placement } = await taskOf('plain');
    assert.deepEqual(
      [ContainerSpec.Image, Placement?.Platforms],
      [first.stdout, [{ Architecture: 'amd64', OS: 'linux' }]],
    );
    assert.match(
      (await succeeded(shoal('image ls'))).stdout,
      /^NAME .*\napp:1 +\w{12} +until removed +linux\/amd64 .* 1\/1 +plain$/,
    );
    assert.match(await failure(shoal('image rm app:1')), /plain/);
    await client.delete('/services/plain');
  });

  it('a user with the deploy role can push, list and remove images over TLS', async () => {
    const SHOAL_CERT_PATH = join(daemon.folder, 'ci');
    mkdirSync(SHOAL_CERT_PATH);
    await daemon.out(
      'user',
      'create',
      'ci',
      '--role',
      'deploy',
      '--stack',
      'shop',
      '-o',
      `${SHOAL_CERT_PATH}.tar`,
    );
    execFileSync('tar', [
      '-xf',
      `${SHOAL_CERT_PATH}.tar`,
      '-C',
      SHOAL_CERT_PATH,
      '--strip-components=2',
      'tls',
    ]);
    const asUser = async (line: string) => (await succeeded(shoal(line, { SHOAL_CERT_PATH }, tcp))).stdout;
    docker.use('containerd-28');
    const reference = await asUser('image push shop/web');
    assert.equal(await asUser('image ls --format {{.Stack}},{{.Reference}}'), `shop,${reference}`);
    assert.equal(await asUser('image rm shop/web'), `Removed: ${reference}`);
  });

  it('the error says what to do when the image, the image’s name or Docker is missing', async () => {
    docker.use(undefined);
    const [image, name, program] = await Promise.all(
      [
        shoal('image push app:2'),
        shoal('image push App'),
        shoal('image push app', { PATH: daemon.dataDir }),
      ].map(failure),
    );
    assert.match(image!, /has no image app:2: build or pull it first/);
    assert.match(name!, /"App" is not the name of an image/);
    assert.match(program!, /the docker CLI is not installed/);
  });

  describe('the images of a project', () => {
    needsCompose();
    let project: ProjectFolder;
    afterEach(() => project?.remove());
    const compose = (line: string) =>
      shoalCompose(daemon.socket, project.path, line.split(' '), { PATH: docker.path });

    it('are built when they are missing or on request, and a failed or unchanged build changes nothing', async () => {
      const shared = { build: 'api', image: 'acme/api' };
      project = new ProjectFolder('built', {
        'compose.yaml': {
          services: { web: { build: '.' }, api: shared, worker: shared, cron: { image: 'acme/api' } },
        },
      });
      docker.use('classic-28');
      const plan = await succeeded(compose('up --dry-run'));
      assert.match(
        plan.stderr,
        /built-web would be built for linux\/amd64\. Its digest is unknown before the build/,
      );
      assert.match(plan.stdout, /built_web.*Nothing was changed\.$/s);
      assert.deepEqual(docker.calls, []);

      assert.doesNotMatch((await succeeded(compose('up -d'))).stdout, /building/);
      assert.deepEqual(docker.calls, ['build api web for linux/amd64', 'save']);
      const listed = (await client.get<ListedImage[]>('/swarm/images')).filter(
        ({ Stack }) => Stack === 'built',
      );
      assert.deepEqual(
        listed.map(({ Name, IsTagged, Services }) => [Name, IsTagged, [...Services].sort()]).sort(),
        [
          ['acme/api:latest', false, ['built_api', 'built_cron', 'built_worker']],
          ['built-web:latest', false, ['built_web']],
        ],
      );
      const deployed = await imageOf('built_worker');
      assert.equal((await succeeded(compose('up -d --build worker'))).stdout, 'Nothing to change.');
      assert.deepEqual(docker.calls.slice(2), ['build api for linux/amd64']);

      docker.use(undefined);
      assert.equal((await succeeded(compose('up -d --pull always'))).stdout, 'Nothing to change.');
      assert.match(
        await failure(compose('up -d --build')),
        /failed for api, web, and no service was changed.*docker-buildx/s,
      );
      assert.equal(await imageOf('built_worker'), deployed);

      docker.use('classic-20');
      assert.match(
        (await succeeded(compose('up -d --build web'))).stdout,
        /^Updating service built_web(\n {4}.*)+$/,
      );
    });

    it('get a note when a build for the nodes replaces the tag of another platform', async () => {
      project = new ProjectFolder('crossed', { 'compose.yaml': { services: { web: { build: '.' } } } });
      docker.use('classic-28');
      const notesOn = async (ENGINE_PLATFORM: string) => {
        const env = { PATH: docker.path, ENGINE_PLATFORM };
        return (await succeeded(shoalCompose(daemon.socket, project.path, ['build'], env))).stderr;
      };
      assert.doesNotMatch(await notesOn('linux/amd64'), /on this machine/);
      assert.match(
        await notesOn('linux/arm64'),
        /crossed-web on this machine .* linux\/amd64.*docker compose build web/,
      );
    });

    it('are refused before a build when no node has their platform', async () => {
      project = new ProjectFolder('foreign', {
        'compose.yaml': { services: { web: { build: '.', platform: 'linux/s390x' } } },
      });
      docker.use('classic-28');
      assert.match(
        await failure(compose('up -d')),
        /services\.web\.platform: an image for linux\/s390x can't run/,
      );
      assert.deepEqual(docker.calls, []);
    });
  });
});
