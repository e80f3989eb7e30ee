/**
 * Tests that devices, privileges, shared memory and the host's namespaces are refused until the cluster allows them. Tasks then
 * get them, through shoal or the docker CLI.
 */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { composeProgram } from '../../cli/compose/plugin.ts';
import { shoalCompose } from '../../cli/compose/project-folder.ts';
import { formCluster, nodesSeenBy, tasksOf } from '../cluster.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { idle, runInContainer, waitForReason, waitForRunning } from '../requests.ts';
import { safety } from '../safety.ts';

describe('lab: devices and privileges', () => {
  let lab: Lab;
  let host: LabHost;
  let folder: string;

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(2, 'shoal-privileges', { LAB_DOCKERD_FLAGS: '--add-runtime nvidia=runc' });
    const pieces = ['gpu=GPU-1', 'gpu=GPU-2', 'ssd=3'].map((piece) => ['--node-generic-resource', piece]);
    await formCluster({ hosts: [lab.host(1)] }, 1, { flags: pieces.flat() });
    host = lab.host(1);
    folder = mkdtempSync(join(tmpdir(), 'shoal-privileges-'));
  });

  after(async () => {
    if (folder) rmSync(folder, { recursive: true, force: true });
    await lab?.down();
  });

  const containerId = async (service: string): Promise<string> =>
    (await waitForRunning(host, service, 1))[0]?.Status.ContainerStatus?.ContainerID ?? '';
  const hostConfig = async (service: string, format: string): Promise<string> =>
    (await host.engine('inspect', '--format', format, await containerId(service))).stdout.trim();
  const withDocker = (...flags: string[]) => host.docker('service', 'create', '--detach', ...flags, ...idle);

  it('are refused with a reason until the cluster allows them', async () => {
    await safety.rejects(
      withDocker('--name', 'root', '--label', 'shoal.privileged=true'),
      /does not let services have privileged.*shoal swarm update --allow-privileges privileged/,
    );
    await assert.rejects(
      host.shoal('swarm', 'update', '--allow-privileges', 'root'),
      /must be all, none, or some of/,
    );
    await host.shoal('service', 'create', '--name', 'roomy', '--shm-size', '80m', ...idle);
    assert.match(await runInContainer(host, await containerId('roomy'), 'df', '-m', '/dev/shm'), / 80 /);
  });

  it('are available once the cluster allows them, and the stock docker CLI preserves that setting', async () => {
    await host.shoal('swarm', 'update', '--allow-privileges', 'privileged,devices');
    await host.docker('swarm', 'update', '--task-history-limit', '3');
    await withDocker('--name', 'root', '--label', 'shoal.privileged=true');
    // Checks only the request to the engine, because a machine that lacks some capabilities can't start the container.
    await waitFor('the engine to be asked for a privileged container', 40_000, async () => {
      const label = ['--filter', 'label=com.docker.swarm.service.name=root'];
      const { stdout: ids } = await host.engine('ps', '-aq', ...label);
      const [id] = ids.split('\n').filter(Boolean);
      if (id === undefined) return false;
      const { stdout } = await host.engine('inspect', '--format', '{{.HostConfig.Privileged}}', id);
      return stdout.trim() === 'true';
    });
    await host.shoal('service', 'rm', 'root');
    await host.shoal('service', 'create', '--name', 'dev', '--device', '/dev/null:/dev/nothing:r', ...idle);
    assert.match(await runInContainer(host, await containerId('dev'), 'ls', '-l', '/dev/nothing'), /^c/);
    await assert.rejects(
      withDocker('--label', 'shoal.pid=host'),
      /--allow-privileges privileged,devices,pid/,
    );
  });

  const given = async (service: string): Promise<string[]> => {
    const label = ['--filter', `label=com.docker.swarm.service.name=${service}`];
    const { stdout: ids } = await host.engine('ps', '-q', ...label);
    const told = ids.split('\n').filter(Boolean);
    const env = await Promise.all(told.map((id) => runInContainer(host, id, 'env')));
    return env.map((text) => (text.match(/^DOCKER_RESOURCE_\w+=.*$/gm) ?? []).sort().join(' ')).sort();
  };

  it('named resources are assigned by name, others by count, and tasks wait when none is free', async () => {
    const pieces = ['--generic-resource', 'gpu=1', '--generic-resource', 'ssd=1'];
    await withDocker('--name', 'train', '--replicas', '2', ...pieces);
    await waitForRunning(host, 'train', 2);
    assert.deepEqual(await given('train'), [
      'DOCKER_RESOURCE_GPU=GPU-1 DOCKER_RESOURCE_SSD=1',
      'DOCKER_RESOURCE_GPU=GPU-2 DOCKER_RESOURCE_SSD=1',
    ]);
    await withDocker('--name', 'late', '--generic-resource', 'gpu=1');
    await waitForReason(host, 'late', /insufficient resource gpu on 1 node: 1 asked, at most 0 free/);
    await host.docker('service', 'scale', '--detach', 'train=1');
    await waitForRunning(host, 'late', 1);
    await host.shoal('service', 'rm', 'train', 'late');
  });

  it('the engine is asked for exactly the GPUs that were assigned to the task', async () => {
    await assert.rejects(
      withDocker('--label', 'shoal.gpu=gpu'),
      /shoal\.gpu names the generic resource gpu, which the service does not reserve/,
    );
    const two = ['--generic-resource', 'gpu=2', '--label', 'shoal.gpu=gpu', '--restart-condition', 'none'];
    await withDocker('--name', 'render', ...two);
    // This machine has no GPUs, so the engine refuses. The test checks the request that the engine received.
    const task = await waitForReason(host, 'render', /could not select device driver .*gpu/);
    const id = task.Status.ContainerStatus?.ContainerID ?? '';
    const { stdout } = await host.engine('inspect', '--format', '{{json .HostConfig.DeviceRequests}}', id);
    const [request] = JSON.parse(stdout) as { DeviceIDs: string[]; Capabilities: string[][] }[];
    assert.deepEqual([request?.DeviceIDs, request?.Capabilities], [['GPU-1', 'GPU-2'], [['gpu']]]);
    await host.shoal('service', 'rm', 'render');
  });

  it('can be requested in a stack with the usual compose keys', async () => {
    const file = join(folder, 'compose.yml');
    writeFileSync(
      file,
      [
        'services:',
        '  app:',
        '    image: busybox:lab',
        '    command: ["sh", "-c", "trap \'exit 0\' TERM; while :; do sleep 1000000 & wait; done"]',
        '    shm_size: 32m',
        '    pid: host',
        '    ipc: host',
        '    security_opt: ["seccomp:unconfined"]',
      ].join('\n'),
    );
    await assert.rejects(
      host.shoal('stack', 'deploy', '--detach', '-c', file, 'st'),
      /does not let services have security-opt, ipc, pid/,
    );
    await host.shoal('swarm', 'update', '--allow-privileges', 'all');
    await host.shoal('stack', 'deploy', '--detach', '-c', file, 'st');
    const format =
      '{{.HostConfig.PidMode}} {{.HostConfig.IpcMode}} {{.HostConfig.SecurityOpt}} {{.HostConfig.ShmSize}}';
    assert.match(await hostConfig('st_app', format), /^host host \[.*seccomp=unconfined.*\] 33554432$/);
  });

  const compose = async (...words: string[]): Promise<string> => {
    const all = ['-p', 'gpu', ...words];
    const { status, stdout, stderr } = await shoalCompose(host.shoalSocket, folder, all);
    assert.equal(status, 0, stderr);
    return stdout;
  };
  const writeProject = (services: Record<string, object>): void => {
    const common = { image: 'busybox:lab', init: true, command: 'sleep 1000000', network_mode: 'none' };
    const complete = Object.entries(services).map(([name, keys]) => [name, { ...common, ...keys }]);
    writeFileSync(join(folder, 'compose.yml'), JSON.stringify({ services: Object.fromEntries(complete) }));
  };
  const reserving = (device: object) => ({ deploy: { resources: { reservations: { devices: [device] } } } });

  it('the engine gets the same request as from Compose for each form of shared GPUs', async () => {
    const forms = {
      all: { gpus: 'all' },
      count: reserving({ driver: 'nvidia', count: 'all', capabilities: ['gpu', 'video'] }),
      bare: reserving({ capabilities: ['gpu'] }),
      ids: reserving({ driver: 'nvidia', device_ids: ['0', '3'], capabilities: ['gpu'] }),
      runtime: { runtime: 'nvidia' },
    };
    writeProject(forms);
    const env = { DOCKER_HOST: `unix://${host.dockerSocket}` };
    await promisify(execFile)(composeProgram, ['-p', 'control', 'create'], { cwd: folder, env });
    // This machine has no GPUs, so most of these containers can't start, and `up` fails.
    await shoalCompose(host.shoalSocket, folder, ['-p', 'gpu', 'up', '-d', '--no-resolve-image']);
    const format = '{{.HostConfig.Runtime}} {{json .HostConfig.DeviceRequests}}';
    const requestOf = async (id: string) => (await host.engine('inspect', '--format', format, id)).stdout;
    for (const name of Object.keys(forms)) {
      const id = await waitFor(
        `a container of ${name}`,
        40_000,
        async () => (await tasksOf(host, `gpu_${name}`))[0]?.Status.ContainerStatus?.ContainerID,
      );
      assert.equal(await requestOf(id), await requestOf(`control-${name}-1`), name);
    }
    await compose('down');
  });

  it('a task waits for a CDI device, and then runs on the one node that has it', async () => {
    const other = lab.host(2);
    await other.startShoald();
    const { stdout: token } = await host.shoal('swarm', 'join-token', '-q', 'worker');
    await other.shoal('swarm', 'join', '--token', token.trim(), `${host.address}:2377`);
    await host.shoal(
      'service',
      'create',
      '-d',
      '--name',
      'cdi',
      '--replicas',
      '2',
      '--device',
      'example.com/gpu=0',
      ...idle,
    );
    await waitForReason(host, 'cdi', /2 nodes without the device example.com\/gpu=0: add its CDI file/);
    const containerEdits = { env: ['GPU=0'], deviceNodes: [{ path: '/dev/fake0', hostPath: '/dev/null' }] };
    for (const vendor of ['nvidia', 'example']) {
      const spec = {
        cdiVersion: '0.6.0',
        kind: `${vendor}.com/gpu`,
        devices: [{ name: '0', containerEdits }],
      };
      await other.exec(
        'sh',
        '-c',
        `mkdir -p /run/cdi; echo '${JSON.stringify(spec)}' >/run/cdi/${vendor}.json`,
      );
    }
    for (const { Status } of await waitForRunning(host, 'cdi', 2))
      assert.match(
        await runInContainer(other, Status.ContainerStatus?.ContainerID ?? '', 'ls', '-l', '/dev/fake0'),
        /^c/,
      );
    const { stdout: shown } = await host.shoal('node', 'inspect', '--pretty', 'h2');
    assert.match(shown, /Device:\s+example.com\/gpu=0, nvidia.com\/gpu=0\n[\s\S]*Runtime:\s+nvidia\n/);
    const { Description } = (await nodesSeenBy(host)).find((node) => node.Description.Hostname === 'h2')!;
    assert.deepEqual(Description.Resources.GenericResources, [
      { NamedResourceSpec: { Kind: 'gpu', Value: '0' } },
    ]);
    writeProject({
      app: reserving({ driver: 'cdi', device_ids: ['example.com/gpu=0'], capabilities: ['gpu'] }),
    });
    assert.equal(await compose('run', '-T', 'app', 'sh', '-c', 'echo $GPU'), '0\n');
  });
});
