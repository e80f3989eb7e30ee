/** Tests the lab's firewall, and hosts that differ from the lab's default: other LANs, the containerd image store, userns-remap. */
import assert from 'node:assert/strict';
import { formCluster } from '../cluster.ts';
import { pushImage, startLabRegistry } from '../images/registry.ts';
import { Lab, type LabHost, labMissing, newestEngineFolders, waitFor } from '../lab.ts';
import { create, idle, runInContainer, waitForRunning, webServer } from '../requests.ts';
import { safety } from '../safety.ts';

async function containerOf(manager: LabHost, service: string): Promise<string> {
  const [task] = await waitForRunning(manager, service, 1);
  return task!.Status.ContainerStatus!.ContainerID;
}

/** Checks that the service web answers `hello` on a published port of every host, and by its name in `container`. */
async function webAnswers(lab: Lab, container: string): Promise<void> {
  const requests = [
    () => runInContainer(lab.host(1), container, 'timeout', '3', 'wget', '-q', '-O', '-', 'http://web/'),
    ...lab.hosts.map(({ address }) => async () => {
      return (await lab.script('exec', 'sw', 'curl', '-sS', '-m', '3', `http://${address}:8080/`)).stdout;
    }),
  ];
  for (const request of requests) assert.equal(await waitFor('an answer of web', 30_000, request), 'hello\n');
}

describe('lab: hosts in 10.0.0.0/16 with a firewall and the containerd image store', () => {
  let lab: Lab;

  before(async function () {
    if (labMissing() || newestEngineFolders === undefined) return this.skip();
    const profile = { LAB_NET: '10.0.0', LAB_PREFIX: '16', LAB_IMAGE_STORE: 'containerd' };
    lab = await Lab.up(2, 'shoal-store', { ...profile, LAB_ENGINE_BIN: newestEngineFolders });
    await formCluster(lab, 1);
    await lab.host(1).shoal('swarm', 'update', '--dispatcher-heartbeat', '5s');
  });

  after(() => lab?.down());

  it('the firewall admits only other hosts to the cluster port, and blocks other ports until they are opened', async () => {
    const host = lab.host(1);
    assert.match((await host.exec('ip', '-o', 'address', 'show', 'eth0')).stdout, / 10\.0\.0\.11\/16 /);
    const connects = (from: string, port: number) =>
      lab.script('exec', from, 'timeout', '2', 'bash', '-c', `: </dev/tcp/${host.address}/${port}`).then(
        () => true,
        () => false,
      );
    await host.exec('busybox', 'httpd', '-p', '9000');
    const reached = await Promise.all([connects('sw', 2377), connects('h2', 9000)]);
    assert.deepEqual(reached, [false, false]);
    await waitFor('the cluster port', 20_000, () => connects('h2', 2377));
    await lab.allow(9000);
    await waitFor('the opened port', 20_000, () => connects('sw', 9000));
  });

  it('a service with an image from a private registry is reachable by name and on its published port', async () => {
    const [manager, worker] = [lab.host(1), lab.host(2)];
    assert.match((await worker.engine('info')).stdout, /io\.containerd\.snapshotter/);
    const registry = await startLabRegistry(lab);
    const image = await pushImage(registry, manager, 'busybox:lab', 'web:1');
    await manager.shoal('network', 'create', '-d', 'overlay', 'app');
    const on = ({ name }: LabHost) => ['--network', 'app', '--constraint', `node.hostname==${name}`];
    process.env.DOCKER_CONFIG = registry.users[1]!.dockerConfig;
    try {
      const flags = [...on(worker), '--publish', '8080:80', '--with-registry-auth'];
      await create(manager, 'web', ...flags, image, ...webServer('hello').slice(1));
    } finally {
      delete process.env.DOCKER_CONFIG;
    }
    await create(manager, 'client', ...on(manager), ...idle);
    await waitForRunning(manager, 'web', 1);
    await webAnswers(lab, await containerOf(manager, 'client'));
  });
});

describe('lab: an engine with userns-remap', () => {
  let lab: Lab;
  let host: LabHost;

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(1, 'shoal-userns', { LAB_USERNS_REMAP: '1' });
    host = lab.host(1);
    await formCluster(lab, 1);
  });

  after(() => lab?.down());

  it('the files of secrets and configs are owned by the users that the service specifies', async () => {
    await host.shoalWithInput('hush', 'secret', 'create', 'word', '-');
    await host.shoalWithInput('plain', 'config', 'create', 'settings', '-');
    const files = [
      '--secret',
      'source=word,mode=0400',
      '--config',
      'source=settings,uid=70,gid=80,mode=0440',
    ];
    await create(host, 'reader', ...files, ...idle);
    const container = await containerOf(host, 'reader');
    const inside = (...command: string[]) => runInContainer(host, container, ...command);
    assert.match(await inside('cat', '/proc/self/uid_map'), /^ *0 +231072 /);
    assert.equal(
      await inside('stat', '-c', '%u:%g %a', '/run/secrets/word', '/settings'),
      '0:0 400\n70:80 440\n',
    );
    safety.equal(await inside('cat', '/run/secrets/word'), 'hush');
  });

  it('a service answers by its name and on its published port', async () => {
    await host.shoal('network', 'create', '-d', 'overlay', 'app');
    await create(host, 'web', '--network', 'app', '--publish', '8080:80', ...webServer('hello'));
    await webAnswers(lab, await containerOf(host, 'web'));
  });

  it('a task’s writes to its hosts and resolv.conf files use no space in the host’s /run', async () => {
    await create(
      host,
      'writer',
      '--network',
      'app',
      '--publish',
      '8081:80',
      '--dns-option',
      'ndots:2',
      ...idle,
    );
    const container = await containerOf(host, 'writer');
    const megabytes = async (path: string) =>
      Number.parseInt((await host.exec('du', '-smx', path)).stdout, 10);
    const files = `${host.dataDir}/agent/files`;
    const before = await megabytes('/run');
    await runInContainer(
      host,
      container,
      'sh',
      '-c',
      'head -c 8m /dev/zero | tee -a /etc/hosts >>/etc/resolv.conf',
    );
    assert.ok((await megabytes('/run')) < before + 4);
    assert.ok((await megabytes(files)) >= 16);
    await host.shoal('service', 'rm', 'writer');
    await waitFor('its files to be removed', 60_000, async () => (await megabytes(files)) < 4);
  });

  it('a task can write to a new volume, and Shoal’s marker file is stored outside of the volume’s data', async () => {
    await create(host, 'keeper', '--mount', 'type=volume,source=kept,target=/data', ...idle);
    const container = await containerOf(host, 'keeper');
    assert.equal(
      await runInContainer(host, container, 'sh', '-c', 'touch /data/file; ls -A /data'),
      'file\n',
    );
    const { stdout } = await host.engine('volume', 'inspect', '--format', '{{.Mountpoint}}', 'kept');
    assert.match((await host.exec('cat', `${stdout.trim()}/../shoal-volume.json`)).stdout, /"Generation":1/);
  });
});
