/** Tests that images built outside of the cluster reach its nodes without a registry, with both image stores. */
import assert from 'node:assert/strict';
import { appendFileSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { ListedImage } from '../../../proto/api/images.ts';
import type { WhatIf } from '../../../proto/api/what-if.ts';
import type { Cluster } from '../../../proto/objects/objects.ts';
import { dockerFolder } from '../../cli/compose/plugin.ts';
import { writeFiles } from '../../cli/compose/project-folder.ts';
import { Workstation, workstationMissing } from '../clients/workstation.ts';
import { clientOf, containerFingerprint, containersOn, formCluster, leaderHost } from '../cluster.ts';
import { realImage } from '../images/real-images.ts';
import { registryAddress, startLabRegistry } from '../images/registry.ts';
import { Lab, type LabHost, waitFor } from '../lab.ts';
import { runInContainer, serviceOf } from '../requests.ts';
import { safety } from '../safety.ts';

const project = {
  'compose.yaml': {
    services: {
      web: { build: '.', ports: ['8080:80'], deploy: { mode: 'global', update_config: { parallelism: 0 } } },
    },
  },
  Dockerfile: 'FROM nginx:lab\nCOPY site.conf /etc/nginx/conf.d/default.conf\nRUN nginx -t\n',
};
const siteWith = (text: string) => ({ 'site.conf': `server {\n  listen 80;\n  return 200 "${text}";\n}\n` });

describe('lab: builds without a registry', () => {
  let lab: Lab;
  let managers: LabHost[];
  /** This host has the containerd image store, and reaches h1 over ssh. */
  let laptop: Workstation;
  let sshHost: string;
  /** This host has the classic image store, and stays outside of the cluster until the last test. */
  let spare: LabHost;
  let firstImage: string;

  const shoal = (...words: string[]) => laptop.run('shop', 'shoal', '-H', sshHost, ...words);
  const notes = (...words: string[]) => laptop.run('notes', 'shoal', '-H', sshHost, ...words);
  const upWithBuild = () => shoal('compose', 'up', '--build', '--wait');
  const deployedImage = async (observer = lab.host(1)) =>
    (await serviceOf(observer, 'shop_web')).Spec.TaskTemplate.ContainerSpec.Image;

  /** Returns nginx's response from each container on the hosts. */
  async function answersOn(hosts: readonly LabHost[]): Promise<string[]> {
    const answers = hosts.map(async (host) => {
      const containers = await containersOn(host);
      return Promise.all(containers.map((id) => runInContainer(host, id, 'wget', '-qO-', '127.0.0.1')));
    });
    return (await Promise.all(answers)).map((texts) => texts.join());
  }

  async function waitForAnswer(hosts: readonly LabHost[], text: string): Promise<void> {
    const expected = hosts.map(() => text);
    await waitFor(`the answer "${text}"`, 60_000, async () => {
      assert.deepEqual(await answersOn(hosts), expected);
      return true;
    });
  }

  before(async function () {
    if (workstationMissing()) return this.skip();
    lab = await Lab.up(5, 'shoal-builds', { LAB_CONTAINERD_HOSTS: 'h2 h4' });
    managers = lab.hosts.slice(0, 3);
    spare = lab.host(5);
    laptop = await Workstation.on(lab, lab.host(4));
    writeFiles(join(laptop.home, 'shop'), { ...project, ...siteWith('one') });
    [sshHost] = await Promise.all([
      laptop.authorizeAt(lab.host(1)),
      realImage('nginx').then((path) => laptop.host.engine('load', '-i', path)),
      formCluster({ hosts: managers }, 3, { flags: ['--host', 'tcp://0.0.0.0:2376'] }),
    ]);
    const stores = await Promise.all(lab.hosts.map((host) => host.engine('info', '--format', '{{.Driver}}')));
    assert.deepEqual(
      stores.map(({ stdout }) => stdout.trim()),
      ['overlay2', 'overlayfs', 'overlay2', 'overlayfs', 'overlay2'],
    );
  });

  after(() => lab?.down());

  it('a project that is built on a host outside of the cluster runs on every node', async () => {
    // This is the command that the README shows.
    await laptop.run('shop', 'env', `SHOAL_HOST=${sshHost}`, 'shoal', 'compose', 'up', '--build', '-d');
    firstImage = await deployedImage();
    assert.match(firstImage, /^shoal\.internal\/shop-web:latest@sha256:[0-9a-f]{64}$/);
    await waitForAnswer(managers, 'one');
    const published = () => laptop.run('.', 'curl', '-sSf', '-m', '5', 'http://h2:8080');
    assert.equal((await waitFor('the published port', 30_000, published)).stdout, 'one');
  });

  it('deploying an unchanged build restarts nothing', async () => {
    const state = async () => ({
      spec: (await serviceOf(lab.host(1), 'shop_web')).Spec,
      containers: await Promise.all(managers.map(containerFingerprint)),
    });
    const before = await state();
    await upWithBuild();
    assert.deepEqual(await state(), before);
  });

  it('a one-line change reaches every node without docker save', async () => {
    writeFiles(join(laptop.home, 'shop'), siteWith('two'));
    await assertNoSave(laptop, upWithBuild);
    assert.notEqual(await deployedImage(), firstImage);
    await waitForAnswer(managers, 'two');
  });

  it('a rollback returns the service to the first image', async () => {
    await shoal('stack', 'rollback', '--to', '1', 'shop');
    assert.equal(await deployedImage(), firstImage);
    await waitForAnswer(managers, 'one');
  });

  it('a user with the role "deploy" can push an image over TLS and run it, and `image rm` deletes the image’s blobs', async () => {
    const runner = await Workstation.on(lab, spare);
    const tlsHost = await runner.enrolAt(lab.host(3), 'ci', '--role', 'deploy');
    const asUser = (...words: string[]) => runner.run('.', 'shoal', '-H', tlsHost, ...words);
    const blobs = () => managers.map(blobsOn);
    const waitForBlobs = (what: string, count: number) =>
      waitFor(what, 30_000, () => blobs().every((names) => names.length === count));
    const before = blobs();
    writeFiles(runner.home, { 'tool/Dockerfile': 'FROM busybox:lab\nRUN echo pushed >/word\n' });
    await runner.run('tool', 'docker', 'build', '-t', 'tool:1', '.');

    await asUser('image', 'push', 'tool:1');
    assert.match((await asUser('image', 'ls')).stdout, /tool/);
    // The three new blobs are two layers and the configuration.
    await waitForBlobs('all managers to have the new blobs', before[0]!.length + 3);
    const job = ['--name', 'tool', '--mode', 'global-job', 'shoal.internal/tool:1', 'cat', '/word'];
    await asUser('service', 'create', ...job);
    assert.equal((await asUser('service', 'logs', '--raw', 'tool')).stdout, 'pushed\n'.repeat(3));

    // The classic store also delivers a new layer without docker save.
    writeFiles(runner.home, { 'tool/Dockerfile': 'FROM tool:1\nCOPY Dockerfile /\n' });
    await runner.run('tool', 'docker', 'build', '-t', 'tool:2', '.');
    await assertNoSave(runner, () => asUser('image', 'push', 'tool:2'));
    await waitForBlobs('all managers to have the added layer', before[0]!.length + 5);

    await asUser('service', 'rm', 'tool');
    await asUser('image', 'rm', 'tool:1', 'tool:2');
    await waitForBlobs('all managers to remove the blobs', before[0]!.length);
    assert.deepEqual(blobs(), before);
  });

  it('an admin’s `run` doesn’t discard a user’s build, and a service with access to the host doesn’t take it', async () => {
    const tlsHost = await laptop.enrolAt(lab.host(3), 'builder', '--role', 'deploy');
    const [asUser, asAdmin] = [tlsHost, sshHost].map(
      (host) => (line: string) => laptop.run('jobs', 'shoal', '-H', host, 'compose', ...line.split(' ')),
    );
    const job = { image: 'jobs-app', profiles: ['jobs'], command: 'cat /version', network_mode: 'none' };
    const web = {
      build: '.',
      image: 'jobs-app',
      command: 'sleep 1d',
      stop_signal: 'SIGKILL',
      network_mode: 'none',
    };
    const write = (version: string) =>
      writeFiles(join(laptop.home, 'jobs'), {
        'compose.yaml': { services: { web, job, tunnel: { ...job, cap_add: ['NET_ADMIN'] } } },
        Dockerfile: 'FROM busybox:lab\nCOPY version /\n',
        version,
      });
    write('deployed');
    await asUser!('up -d');
    write('built');
    await asUser!('build');
    write('local');
    const { stdout, stderr } = await asAdmin!('run -T job');
    assert.match(stderr, /jobs_job doesn't use the project's last jobs-app, because user builder built it/);
    safety.deepEqual([stdout, (await asUser!('run -T job')).stdout], ['deployed', 'built']);
    assert.match((await asAdmin!('run -T tunnel')).stdout, /local$/);
    await asAdmin!('down');
  });

  it('the volume of a service with a built image can move to a node that has no task with that image', async () => {
    const compose =
      'services:\n  app: {build: ., init: true, volumes: ["data:/data"]}\nvolumes: {data: {}}\n';
    const Dockerfile = 'FROM busybox:lab\nCMD ["sh", "-c", "echo start >> /data/log; sleep 1d"]\n';
    writeFiles(join(laptop.home, 'notes'), { 'compose.yaml': compose, Dockerfile });
    await notes('compose', 'up', '--build', '-d');
    const owner = (
      await notes('volume', 'ls', '--format', '{{.Node}}', '-f', 'name=notes_data')
    ).stdout.trim();
    await notes('volume', 'move', 'notes_data', owner === 'h2' ? 'h3' : 'h2');
    await waitFor('both starts in the volume', 60_000, async () => {
      const { stdout } = await notes('compose', 'exec', '-T', 'app', 'cat', '/data/log');
      return stdout === 'start\nstart\n';
    });
  });

  it('`build` changes no container; `run` and the next `up` use its image', async () => {
    const version = (...words: string[]) => notes('compose', ...words, 'app', 'sh', '-c', 'echo $VERSION');
    appendFileSync(join(laptop.home, 'notes', 'Dockerfile'), 'ENV VERSION=2\n');
    await notes('compose', 'build');
    assert.equal((await version('run')).stdout, '2\n');
    assert.equal((await version('exec', '-T')).stdout, '\n');
    await notes('compose', 'up', '--wait');
    assert.equal((await version('exec', '-T')).stdout, '2\n');
    appendFileSync(join(laptop.home, 'notes', 'Dockerfile'), 'ENV VERSION=3\n');
    assert.equal((await version('run', '--build')).stdout, '3\n');
    // Without --build, the last built image stays although the Dockerfile has changed.
    appendFileSync(join(laptop.home, 'notes', 'Dockerfile'), 'ENV VERSION=4\n');
    await notes('compose', 'down');
    await notes('compose', 'up', '-d');
    assert.equal((await version('exec', '-T')).stdout, '3\n');
    await notes('compose', 'down', '-v', '--yes');
  });

  it('what-if finds an image that only one node has, and its commands let the service move', async () => {
    const h1 = lab.host(1);
    const setOthers = async (availability: string) => {
      for (const name of ['h2', 'h3']) await h1.shoal('node', 'update', '--availability', availability, name);
    };
    const outcome = async () => {
      const { Losses } = await clientOf(h1).get<WhatIf>('/swarm/what-if', { nodes: 'h1' });
      return Losses[0]!.Services.find(({ Name }) => Name === 'single');
    };
    for (const host of [h1, laptop.host])
      await host.engine('tag', 'busybox:lab', 'registry.lab.test/single:1');
    await setOthers('pause');
    await h1.shoal(
      'service',
      'create',
      '--name',
      'single',
      '--init',
      'registry.lab.test/single:1',
      'sleep',
      '1d',
    );
    await setOthers('active');
    const { Outcome, Obstacles } = (await outcome())!;
    assert.deepEqual([Outcome, Obstacles[0]!.Cause], ['down', 'image']);
    assert.match(Obstacles[0]!.Reason, /can't pull it: .*registry\.lab\.test/);
    await setOthers('pause');
    await laptop.run('.', 'env', `SHOAL_HOST=${sshHost}`, 'sh', '-c', Obstacles[0]!.Advice[0]!.Command!);
    await setOthers('active');
    const { Outcome: afterwards, Notes } = (await outcome())!;
    assert.deepEqual([afterwards, Notes], ['moves', []]);
    await h1.shoal('service', 'rm', 'single');
  });

  it('an image that was pulled only for another platform than the engine’s can be pushed', async () => {
    const registry = await startLabRegistry(lab);
    const other = process.arch === 'arm64' ? 'linux/amd64' : 'linux/arm64';
    const name = `${registryAddress}/both:1`;
    const docker = (...words: string[]) =>
      laptop.host.engine('--config', registry.users[0]!.dockerConfig, ...words);
    writeFiles(join(laptop.home, 'both'), {
      Dockerfile: 'FROM scratch\nARG TARGETARCH\nCOPY Dockerfile /$TARGETARCH\n',
    });
    await laptop.run('both', 'docker', 'build', '--platform=linux/amd64,linux/arm64', '--tag', name, '.');
    await docker('push', name);
    await docker('rmi', name);
    await laptop.run('both', 'docker', 'builder', 'prune', '--all', '--force');
    await docker('pull', `--platform=${other}`, name);
    await shoal('image', 'push', name);
    const images = await clientOf(lab.host(1)).get<ListedImage[]>('/swarm/images');
    assert.equal(`linux/${images.find(({ Name }) => Name.endsWith('both:1'))?.Platform.Architecture}`, other);
  });

  it('a new node gets the image although both the build host and the leader are off', async () => {
    const leader = await leaderHost(lab, lab.host(1));
    const survivor = managers.find((host) => host !== leader)!;
    const { JoinTokens } = await clientOf(survivor).get<Cluster>('/swarm');
    const images = await clientOf(survivor).get<ListedImage[]>('/swarm/images');
    assert.ok(images.some(({ Reference }) => Reference === firstImage));
    assert.doesNotMatch((await spare.engine('images')).stdout, /shop|nginx/);
    await Promise.all([lab.script('kill', laptop.host.name, leader.name), spare.startShoald()]);
    await waitFor('a new leader', 30_000, async () => (await leaderHost(lab, survivor)) !== leader);

    await spare.shoal('swarm', 'join', '--token', JoinTokens.Worker, `${survivor.address}:2377`);
    await waitForAnswer([spare], 'one');
  });
});

/** Checks that `push` gets its layers with `docker push` alone, and leaves no temporary image name in the engine. */
async function assertNoSave({ home, host }: Workstation, push: () => Promise<unknown>): Promise<void> {
  const [program, log] = [join(home, 'bin', 'docker'), join(home, 'docker-calls')];
  const script = `#!/bin/sh\necho "$*" >>'${log}'\nexec '${join(dockerFolder, 'docker')}' "$@"\n`;
  writeFileSync(program, script, { mode: 0o755 });
  await push().finally(() => rmSync(program));
  const calls = readFileSync(log, 'utf8');
  assert.match(calls, /^image push /m);
  assert.doesNotMatch(calls, /\bsave\b/);
  assert.doesNotMatch((await host.engine('images', '--all', '--digests')).stdout, /127\.0\.0\.1/);
}

/** The names of the files in which a manager keeps images. */
function blobsOn(manager: LabHost): string[] {
  const entries = readdirSync(join(manager.dataDir, 'images'), { recursive: true, withFileTypes: true });
  return entries.flatMap((entry) => (entry.isFile() ? [entry.name] : [])).sort();
}
