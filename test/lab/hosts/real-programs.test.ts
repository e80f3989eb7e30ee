/** Tests real programs from a real private registry, on a host with a resolver, a firewall and a noexec /run. */
import assert from 'node:assert/strict';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Service } from '../../../proto/objects/objects.ts';
import { clientOf, formCluster } from '../cluster.ts';
import { realImage } from '../images/real-images.ts';
import {
  pushImage,
  type Registry,
  type RegistryUser,
  registryAddress,
  startLabRegistry,
} from '../images/registry.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { runInContainer, waitForRunning } from '../requests.ts';

const sleeping = ['sleep', '1000000'];
const quickly = ['--init', '--restart-condition', 'none'];

describe('lab: real programs and a private registry', () => {
  let lab: Lab;
  let host: LabHost;
  let registry: Registry;

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(1, 'shoal-real');
    host = lab.host(1);
    await formCluster(lab, 1);
    registry = await startLabRegistry(lab);
  });

  after(() => lab?.down());

  /** Runs the shoal command while logged in to the registry as `user`. */
  async function shoalAs(user: RegistryUser, ...args: string[]) {
    process.env.DOCKER_CONFIG = user.dockerConfig;
    try {
      return await host.shoal(...args);
    } finally {
      delete process.env.DOCKER_CONFIG;
    }
  }

  /** Returns an image that only the registry has, so that a task must pull it. */
  const privateImage = (name: string) => pushImage(registry, host, 'busybox:lab', `private:${name}`);

  it('a private image is rejected without a login, and a warning says that no login was found', async () => {
    const image = await privateImage('anonymous');
    const nobody = { name: '', password: '', dockerConfig: '/nonexistent' };
    const create = ['service', 'create', '-d', '--name', 'anonymous', '--with-registry-auth', ...quickly];
    const { stderr } = await shoalAs(nobody, ...create, image, ...sleeping);
    assert.match(stderr, /found no login for registry:5000/);
    await waitFor('the task to be rejected', 30_000, async () =>
      /no basic auth credentials/.test((await host.shoal('service', 'ps', '--no-trunc', 'anonymous')).stdout),
    );
    await host.shoal('service', 'rm', 'anonymous');
  });

  it('a task whose login has expired says how to renew it, and that command starts the task', async () => {
    const image = await privateImage('expired');
    const dockerConfig = join(registry.users[0]!.dockerConfig, 'expired');
    const auths = { [image.split('/')[0]!]: { username: 'job', password: 'ghs_made-up' } };
    mkdirSync(dockerConfig);
    writeFileSync(join(dockerConfig, 'config.json'), JSON.stringify({ auths }));
    const create = ['service', 'create', '-d', '--name', 'expired', '--with-registry-auth', '--init'];
    const { stderr } = await shoalAs({ name: '', password: '', dockerConfig }, ...create, image, ...sleeping);
    assert.match(stderr, /the login for registry:5000 expires with its CI job/);
    await waitFor('the advice', 30_000, async () =>
      /stored login has expired/.test((await host.shoal('service', 'ps', '--no-trunc', 'expired')).stdout),
    );
    await shoalAs(registry.users[0]!, 'service', 'update', '-d', '--with-registry-auth', 'expired');
    await runs(image);
    await host.shoal('service', 'rm', 'expired');
  });

  for (const index of [0, 1, 2]) {
    it(`create, update and stack deploy pull with password ${index + 1} of 3 (each has different base64 padding)`, async () => {
      const user = registry.users[index]!;
      const name = user.name;
      const flags = ['--with-registry-auth', '--update-monitor', '1ms'];
      const created = await privateImage(`${name}-created`);
      await shoalAs(
        user,
        'service',
        'create',
        '-d',
        '--name',
        name,
        ...flags,
        ...quickly,
        created,
        ...sleeping,
      );
      await runs(created);

      const updated = await privateImage(`${name}-updated`);
      await host.shoal(
        'service',
        'create',
        '-d',
        '--name',
        `${name}-b`,
        '--replicas',
        '0',
        ...quickly,
        'busybox:lab',
        ...sleeping,
      );
      await shoalAs(
        user,
        'service',
        'update',
        '-d',
        ...flags,
        '--image',
        updated,
        '--replicas',
        '1',
        `${name}-b`,
      );
      await runs(updated);

      const deployed = await privateImage(`${name}-deployed`);
      const file = join(user.dockerConfig, 'compose.yml');
      writeFileSync(
        file,
        JSON.stringify({ services: { app: { image: deployed, init: true, command: sleeping } } }),
      );
      await shoalAs(user, 'stack', 'deploy', '-d', '--with-registry-auth', '-c', file, name);
      await runs(deployed);
      await host.shoal('service', 'rm', name, `${name}-b`, `${name}_app`);
    });
  }

  function runs(image: string): Promise<unknown> {
    return waitFor(`a container of ${image}`, 60_000, async () =>
      (await host.engine('ps', '--format', '{{.Image}}')).stdout.includes(image),
    );
  }

  it('a pull succeeds with credentials that an earlier client stored without base64 padding', async () => {
    const unpadded = registry.users
      .map(({ name, password }) =>
        JSON.stringify({ username: name, password, serveraddress: registryAddress }),
      )
      .map((json) => Buffer.from(json).toString('base64url'))
      .find((value) => value.length % 4 !== 0)!;
    const Image = await privateImage('unpadded');
    const spec = { Name: 'unpadded', TaskTemplate: { ContainerSpec: { Image, Init: true, Args: sleeping } } };
    await clientOf(host).post<Service>('/services/create', spec, {}, { 'X-Registry-Auth': unpadded });
    await runs(Image);
    await host.shoal('service', 'rm', 'unpadded');
  });

  it('a config with mode 0555 runs as the entrypoint although /run is noexec', async () => {
    assert.match((await host.exec('findmnt', '-no', 'OPTIONS', '/run')).stdout, /noexec/);
    await host.shoalWithInput('#!/bin/sh\nexec sleep 1000000\n', 'config', 'create', 'start', '-');
    await host.shoalWithInput('#!/bin/sh\necho from a secret\n', 'secret', 'create', 'say', '-');
    const files = ['--config', 'source=start,target=/start.sh,mode=0555', '--secret', 'source=say,mode=0500'];
    const entrypoint = ['--entrypoint', '/start.sh'];
    await host.shoal(
      'service',
      'create',
      '-d',
      '--name',
      'script',
      ...quickly,
      ...files,
      ...entrypoint,
      'busybox:lab',
    );
    assert.equal(await inside('script', '/run/secrets/say'), 'from a secret');
    assert.match(await inside('script', '(echo >>/start.sh) 2>&1 || true'), /Read-only file system/);
  });

  async function inside(service: string, command: string): Promise<string> {
    const [task] = await waitForRunning(host, service, 1);
    return (
      await runInContainer(host, task!.Status.ContainerStatus!.ContainerID, 'sh', '-c', command)
    ).trim();
  }

  it('nginx, Redis and PostgreSQL serve requests, and both glibc and musl programs resolve the service names', async () => {
    await host.shoal('network', 'create', '-d', 'overlay', 'app');
    const clients = ['glibc-client', 'musl-client'] as const;
    for (const name of ['postgres', 'nginx', 'redis', ...clients] as const) {
      await lab.script('image', `${name}:lab`, await realImage(name));
      const flags = ['--name', name, '--hostname', `${name}-task`, '--network', 'app'];
      const port = name === 'nginx' ? ['--publish', '8080:80'] : [];
      const command = name.endsWith('client') ? sleeping : [];
      await host.shoal('service', 'create', '-d', ...flags, ...port, `${name}:lab`, ...command);
    }
    const answers = (expected: string, ask: () => Promise<string>) =>
      waitFor(`the answer "${expected}"`, 90_000, async () => {
        assert.equal((await ask()).trim(), expected);
        return true;
      });
    await waitForRunning(host, 'nginx', 1);
    const page = ['exec', 'sw', 'curl', '-sS', '-m', '3', `http://${host.address}:8080/`];
    await answers('nginx-task', async () => (await lab.script(...page)).stdout);
    await answers('1', () => inside('redis', 'redis-cli -h redis hset key field value'));
    await answers('42', () =>
      inside('postgres', 'pg_isready -qh postgres && psql -h postgres -Atc "select 6 * 7"'),
    );

    const { Endpoint } = await clientOf(host).get<Service>('/services/redis');
    const address = Endpoint!.VirtualIPs![0]!.Addr!.split('/')[0]!;
    await lab.setName('files.lab.test', '192.0.2.7');
    for (const client of clients) {
      await answers(address, () => inside(client, 'resolve redis'));
      assert.equal(await inside(client, 'resolve files.lab.test'), '192.0.2.7');
      assert.match(await inside(client, 'resolve unknown 2>&1 || true'), /not known|does not resolve/);
      assert.match(await inside(client, 'resolve redis 5'), /^\d+$/);
    }
    // musl ignores search domains when the engine sets the option ndots:0.
    assert.equal(await inside('glibc-client', 'resolve files'), '192.0.2.7');
    for (const transport of ['+notcp', '+tcp'])
      assert.match(await inside('glibc-client', `kdig ${transport} unknown.example`), /status: NXDOMAIN/);
  });
});
