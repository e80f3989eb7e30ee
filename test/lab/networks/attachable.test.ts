/** Tests standalone containers on the cluster's networks, started with the stock CLI's `docker run --network` on any node. */
import assert from 'node:assert/strict';
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { NetworkResource } from '../../../proto/api/docker.ts';
import type { Service } from '../../../proto/objects/objects.ts';
import { composeProgram } from '../../cli/compose/plugin.ts';
import { clientOf, containersOn, formCluster, runningTasks } from '../cluster.ts';
import { Lab, type LabHost, labMissing, type Output, waitFor } from '../lab.ts';
import { webServer } from '../requests.ts';

const boundMs = 60_000;
/** Less than the 15 to 45 s for which a kernel trusts a neighbour's confirmed MAC address. */
const repairMs = 12_000;
const idle = ['busybox:lab', 'sleep', '1000000'];

describe('lab: standalone containers on the cluster’s networks', () => {
  let lab: Lab;

  before(async function () {
    const missing = labMissing();
    if (missing) return this.skip();
    lab = await Lab.up(2, 'shoal-lab-attach');
    await formCluster(lab, 1);
    const first = lab.host(1);
    await first.shoal('network', 'create', '-d', 'overlay', '--attachable', '--ipv6', 'open');
    await first.shoal('network', 'create', '-d', 'overlay', 'closed');
    await first.shoal(
      ...['service', 'create', '--name', 'web', '--network', 'open', '--stop-grace-period', '1s'],
      ...['--constraint', 'node.hostname==h1', '--publish', '8080:80', ...webServer('service')],
    );
  });

  after(async () => {
    await lab?.down();
  });

  /** Sends a request from a container to the web server with this name, and returns the answer. */
  async function ask(host: LabHost, container: string, name: string): Promise<string> {
    const script = `a=$(nslookup -type=a ${name}. | sed -n 's/^Address: //p' | head -1); printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc -w 5 $a 80 | tail -1`;
    return (await host.docker('exec', container, 'sh', '-c', script)).stdout.trim();
  }

  const addressOf = async (host: LabHost, container: string) => {
    const format = '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}';
    return (await host.docker('inspect', '--format', format, container)).stdout.trim();
  };

  it('reach services and each other by name, even on a node where no task uses the network', async () => {
    const [h1, h2] = [lab.host(1), lab.host(2)];
    await h2.docker(
      'run',
      '-d',
      '--name',
      'plain',
      '--network',
      'open',
      '--network-alias',
      'nick',
      ...webServer('plain'),
    );
    await h1.docker('run', '-d', '--name', 'other', '--network', 'open', ...idle);
    for (const [host, container, name, words] of [
      [h2, 'plain', 'web', 'service'],
      [h1, 'other', 'web', 'service'],
      [h1, 'other', 'plain', 'plain'],
      [h1, 'other', 'nick', 'plain'],
    ] as const) {
      await waitFor(
        `${container} to reach ${name}`,
        boundMs,
        async () => (await ask(host, container, name)) === words,
      );
    }
  });

  it('are told from tasks by the filters of `docker ps`, which also know the network’s id', async () => {
    const host = lab.host(1);
    const listed = async (filter: string) =>
      (await host.docker('ps', '--filter', filter, '--format', '{{.Names}}')).stdout.match(/^\w+/gm)?.sort();
    const id = (await host.docker('network', 'ls', '-q', '--filter', 'name=open')).stdout.trim();
    assert.deepEqual(await listed('is-task=true'), ['web']);
    assert.deepEqual(await listed('is-task=false'), ['other']);
    assert.deepEqual(await listed(`network=${id}`), ['other', 'web']);
    await assert.rejects(listed('is-task=maybe'), /invalid filter/i);
  });

  it('`docker inspect` of a task’s id names its container, and `docker exec` takes that id too', async () => {
    const host = lab.host(1);
    const task = (await host.docker('service', 'ps', '-q', 'web')).stdout.trim();
    const { stdout } = await host.docker(
      'inspect',
      '-f',
      '{{.ID}} {{.Status.ContainerStatus.ContainerID}}',
      task,
    );
    assert.equal(stdout.trim(), `${task} ${await containersOn(host)}`);
    assert.equal((await host.docker('exec', task, 'echo', 'here')).stdout, 'here\n');
  });

  it('`service update --network-rm` removes a network that a panel has put into the deprecated field', async () => {
    const host = lab.host(1);
    const TaskTemplate = { ContainerSpec: { Image: 'busybox:lab' } };
    const Mode = { Replicated: { Replicas: 0 } };
    await clientOf(host).post('/services/create', {
      Name: 'old',
      TaskTemplate,
      Mode,
      Networks: [{ Target: 'closed' }],
    });
    await host.shoal('service', 'update', '--detach', '--no-resolve-image', '--network-rm', 'closed', 'old');
    const { Spec } = await clientOf(host).get<Service>('/services/old');
    assert.deepEqual([...(Spec.Networks ?? []), ...(Spec.TaskTemplate.Networks ?? [])], []);
    await host.shoal('service', 'rm', 'old');
  });

  it('have unique addresses', async () => {
    const [h1, h2] = [lab.host(1), lab.host(2)];
    await h1.shoal('service', 'scale', 'web=4');
    await waitFor('the tasks to run', boundMs, async () => (await runningTasks(h1, 'web')).length === 4);
    const tasks = await clientOf(h1).get<{ NetworksAttachments?: { Addresses: string[] }[] }[]>('/tasks');
    const { Endpoint } = await clientOf(h1).get<Service>('/services/web');
    const addresses = [
      ...tasks.flatMap(({ NetworksAttachments = [] }) =>
        NetworksAttachments.flatMap(({ Addresses }) => Addresses),
      ),
      ...(Endpoint.VirtualIPs ?? []).map(({ Addr }) => Addr),
      await addressOf(h2, 'plain'),
      await addressOf(h1, 'other'),
    ].map((address) => address.replace(/\/\d+$/, ''));
    assert.equal(new Set(addresses).size, addresses.length, addresses.join());
    assert.ok(addresses.length >= 7 && addresses.every((address) => address !== ''), addresses.join());
  });

  it('keep their addresses through a restart of the container, the agent or the engine', async () => {
    const host = lab.host(2);
    const before = await addressOf(host, 'plain');
    await host.docker('restart', '-t', '0', 'plain');
    await host.killShoald();
    await host.startShoald();
    await waitFor(
      'the service to be reached',
      boundMs,
      async () => (await ask(host, 'plain', 'web')) === 'service',
    );
    assert.equal(await addressOf(host, 'plain'), before);
  });

  it('are refused on networks that are not attachable, and when the chosen address is taken', async () => {
    const [h1, h2] = [lab.host(1), lab.host(2)];
    for (const host of [h1, h2]) {
      await assert.rejects(host.docker('run', '--network', 'closed', ...idle), /not manually attachable/);
      await assert.rejects(
        host.docker('run', '--network', 'none-such', ...idle),
        /network none-such not found/,
      );
      await assert.rejects(
        host.docker(
          'run',
          '--network',
          'open',
          '--ip',
          await inspect(h1, (await containersOn(h1))[0]!, 'IPAddress'),
          ...idle,
        ),
        /already in use on network open/,
      );
    }
  });

  it('can join a network with `docker network connect`', async () => {
    const host = lab.host(2);
    await host.docker('run', '-d', '--name', 'late', ...idle);
    await host.docker('network', 'connect', 'open', 'late');
    const format = '{{.NetworkSettings.Networks.open.IPAddress}}';
    const { stdout } = await host.docker('inspect', '--format', format, 'late');
    await waitFor('its name to be known', boundMs, async () => {
      const answer = await lab.host(1).docker('exec', 'other', 'nslookup', '-type=a', 'late.');
      return answer.stdout.includes(stdout.trim());
    });
  });

  const resolves = async (container: string, name: string, address: string) =>
    (await lab.host(2).engine('exec', container, 'nslookup', '-type=a', `${name}.`)).stdout.includes(address);

  for (const hasOwnServer of [false, true])
    it(`resolve services after \`docker network connect\`, also after a restart, and public names until and after a disconnection, ${hasOwnServer ? 'with' : 'without'} --dns`, async () => {
      const host = lab.host(2);
      await lab.setName('files.lab.test', '192.0.2.7');
      const resolver = (await host.exec('sed', '-n', 's/^nameserver //p', '/etc/resolv.conf')).stdout.trim();
      await host.docker(
        'run',
        '-d',
        '--name',
        'proxy',
        ...(hasOwnServer ? ['--dns', resolver] : []),
        ...idle,
      );
      await host.docker('network', 'connect', 'open', 'proxy');
      await waitFor('the service', boundMs, async () => (await ask(host, 'proxy', 'web')) === 'service');
      await host.docker('restart', '-t', '0', 'proxy');
      await waitFor(
        'the service again',
        boundMs,
        async () => (await ask(host, 'proxy', 'web')) === 'service',
      );
      assert.ok(await resolves('proxy', 'files.lab.test', '192.0.2.7'));
      await host.killShoald();
      await host.engine('network', 'disconnect', 'open', 'proxy');
      assert.ok(await resolves('proxy', 'files.lab.test', '192.0.2.7'));
      await host.startShoald();
      await host.docker('rm', '-f', 'proxy');
    });

  it('resolve the names on a local network that they join after a network of the cluster', async () => {
    const host = lab.host(2);
    await host.docker('network', 'create', '--subnet', '10.31.0.0/24', 'local');
    await host.docker('run', '-d', '--name', 'neighbour', '--network', 'local', '--ip', '10.31.0.9', ...idle);
    await host.docker('run', '-d', '--name', 'proxy', ...idle);
    await host.docker('network', 'connect', 'open', 'proxy');
    await waitFor('the service', boundMs, async () => (await ask(host, 'proxy', 'web')) === 'service');
    await host.docker('network', 'connect', 'local', 'proxy');
    await waitFor('the neighbour', boundMs, () => resolves('proxy', 'neighbour', '10.31.0.9'));
    await host.docker('rm', '-f', 'proxy', 'neighbour');
    await host.docker('network', 'rm', 'local');
  });

  it('get a chosen address, also on a worker without the network, and pass it on as Portainer’s Recreate does', async () => {
    const [h1, h2] = [lab.host(1), lab.host(2)];
    const address = '10.30.0.200';
    const subnet = ['--subnet', '10.30.0.0/24', '--ip-range', '10.30.0.0/25'];
    await h1.shoal('network', 'create', '-d', 'overlay', '--attachable', ...subnet, 'fixed');
    await h1.docker('run', '-d', '--name', 'client', '--network', 'fixed', ...idle);
    const answers = (words: string) =>
      waitFor(`the answer "${words}"`, boundMs, async () => (await get(h1, 'client', address)) === words);
    await h2.docker('run', '-d', '--name', 'first', ...webServer('first'));
    await h2.docker('network', 'connect', '--ip', address, 'fixed', 'first');
    await answers('first');
    await assert.rejects(h1.docker('run', '--network', 'fixed', '--ip', address, ...idle), /already in use/);

    const format = '{{json .NetworkSettings.Networks}}';
    const { fixed } = JSON.parse((await h2.docker('inspect', '-f', format, 'first')).stdout);
    await h2.docker('stop', '-t', '0', 'first');
    await h2.docker('network', 'disconnect', 'fixed', 'first');
    const [Image, ...Cmd] = webServer('second');
    const body = {
      Image,
      Cmd,
      HostConfig: { NetworkMode: 'fixed' },
      NetworkingConfig: { EndpointsConfig: { fixed } },
    };
    await clientOf(h2).post('/containers/create', body, { name: 'second' });
    await h2.docker('start', 'second');
    await answers('second');
    await assert.rejects(
      h2.docker('run', '--name', 'third', '--network', 'fixed', '--ip', address, ...idle),
      /already in use/i,
    );
    await answers('second');
    await h2.docker('rm', '-f', 'first', 'second', 'third');
    await waitFor('the address to be free', boundMs, () =>
      h1.docker(
        'run',
        '-d',
        '--name',
        'fourth',
        '--network',
        'fixed',
        '--ip',
        address,
        ...webServer('fourth'),
      ),
    );
    await answers('fourth');
    await h1.docker('rename', 'fourth', 'renamed');
    await h2.docker('run', '-d', '--name', 'asker', '--network', 'fixed', ...idle);
    await waitFor('the new name', boundMs, async () => (await ask(h2, 'asker', 'renamed')) === 'fourth');
    await h2.docker('rm', '-f', 'asker');
    await h1.docker('rm', '-f', 'client', 'renamed');
  });

  it('Docker Compose does not recreate its containers, and `down` removes the project’s network at once', async function () {
    if (!existsSync(composeProgram)) return this.skip();
    const host = lab.host(1);
    const file = join(host.dataDir, '..', 'compose.json');
    const app = {
      image: idle[0],
      command: idle.slice(1),
      stop_grace_period: '0s',
      networks: ['own', 'open'],
    };
    const networks = { own: { driver: 'overlay', attachable: true }, open: { external: true } };
    writeFileSync(file, JSON.stringify({ name: 'project', services: { app }, networks }));
    const compose = async (...words: string[]) =>
      (
        await host.exec(
          'env',
          '-C',
          '/',
          `DOCKER_HOST=unix://${host.shoalSocket}`,
          composeProgram,
          '-f',
          file,
          ...words,
        )
      ).stdout.trim();
    await compose('up', '-d');
    const id = await compose('ps', '-q');
    await compose('up', '-d');
    assert.equal(await compose('ps', '-q'), id);
    assert.equal(
      (await host.docker('inspect', '-f', '{{.NetworkSettings.Networks.open.NetworkID}}', id)).stdout,
      (await host.docker('network', 'inspect', '-f', '{{.Id}}', 'open')).stdout,
    );
    await compose('down');
    await assert.rejects(host.docker('network', 'inspect', 'project_own'), /not found/);
  });

  const doctor = async () =>
    (
      await lab
        .host(1)
        .shoal('doctor')
        .catch((error: Output) => error)
    ).stdout;
  const inspect = async (host: LabHost, container: string, field: string) =>
    (
      await host.engine('inspect', '-f', `{{.NetworkSettings.Networks.open.${field}}}`, container)
    ).stdout.trim();
  const members = async (host: LabHost) => {
    const format = '{{range .Containers}}{{.Name}} {{end}}';
    return (await host.engine('network', 'inspect', '-f', format, 'open')).stdout
      .trim()
      .split(' ')
      .sort()
      .join();
  };
  const get = (host: LabHost, container: string, address: string) =>
    host
      .engine(
        'exec',
        container,
        'sh',
        '-c',
        `printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc -w 1 ${address} 80 | tail -1`,
      )
      .then(({ stdout }) => stdout.trim());

  it('get no address through the engine’s socket, also while shoald is down', async () => {
    const host = lab.host(2);
    await host.killShoald();
    try {
      for (const network of ['open', 'ingress']) {
        const { stdout: id } = await host.engine('network', 'ls', '-q', '-f', `name=${network}`);
        await assert.rejects(
          host.engine('run', '--rm', '--network', id.trim(), 'busybox:lab', 'true'),
          /no available IPv4 addresses/,
        );
      }
      await host.engine('run', '-d', '--name', 'outside', ...idle);
      await assert.rejects(
        host.engine('network', 'connect', 'open', 'outside'),
        /no available IPv4 addresses/,
      );
    } finally {
      await host.startShoald();
    }
  });

  it('lose a task’s address that they took with --ip on the engine’s socket, and doctor names them until its remedy is run', async () => {
    const [h1, h2] = [lab.host(1), lab.host(2)];
    const [task = ''] = (await h1.engine('ps', '-q', '-f', 'name=web')).stdout.split('\n');
    const [ipv4, ipv6] = [await inspect(h1, task, 'IPAddress'), await inspect(h1, task, 'GlobalIPv6Address')];
    const answers = async () => {
      const requests = [ipv4, ipv6].flatMap((address) => [
        get(h2, 'plain', address),
        get(h1, 'other', address),
      ]);
      return Promise.all(requests);
    };
    const isRight = async () => (await answers()).every((answer) => answer === 'service');
    await waitFor('the task to answer', boundMs, isRight);
    await h2.killShoald();
    await h2.engine(
      'run',
      '-d',
      '--name',
      'thief',
      '--network',
      'open',
      '--ip',
      ipv4,
      '--ip6',
      ipv6,
      ...webServer('thief'),
    );
    await waitFor('the wrong container to answer', boundMs, async () => (await answers()).includes('thief'));
    await h2.startShoald();
    await waitFor(
      'the container to be disconnected',
      boundMs,
      async () => (await members(h2)) === 'late,plain',
    );
    await waitFor('the task to have its traffic again', repairMs, isRight);

    const remedy = /thief \(.* on open\).*"docker -H \S+ (network connect open thief)"/;
    await waitFor('doctor to name the container', boundMs, async () => remedy.test(await doctor()));
    await h2.docker(...remedy.exec(await doctor())![1]!.split(' '));
    await waitFor(
      'the container to be reached',
      boundMs,
      async () => (await ask(h1, 'other', 'thief')) === 'thief',
    );
    await waitFor('the problem to end', boundMs, async () => !(await doctor()).includes('thief'));
    await h2.engine('rm', '-f', 'thief');
  });

  /** Replaces the engine's network with one that has free addresses, as 0.5.0 created it. Only the container `plain` is connected again. */
  async function useOlderBridge(host: LabHost): Promise<void> {
    const [{ IPAM, Labels, Options }] = JSON.parse(
      (await host.engine('network', 'inspect', 'open')).stdout,
    ) as [NetworkResource];
    const addresses = [
      '--ip',
      await inspect(host, 'plain', 'IPAddress'),
      '--ip6',
      await inspect(host, 'plain', 'GlobalIPv6Address'),
    ];
    for (const name of ['plain', 'late']) await host.engine('network', 'disconnect', 'open', name);
    await host.engine('network', 'rm', 'open');
    const flags = [
      ...(IPAM?.Config ?? []).flatMap(({ Subnet, Gateway }) => [
        `--subnet=${Subnet}`,
        `--gateway=${Gateway}`,
      ]),
      ...Object.entries(Labels ?? {}).map(([key, value]) => `--label=${key}=${value}`),
      ...Object.entries(Options ?? {}).map(([key, value]) => `--opt=${key}=${value}`),
    ];
    await host.engine('network', 'create', '--ipv6', ...flags, 'open');
    await host.engine('network', 'connect', ...addresses, 'open', 'plain');
  }

  it('lose the addresses that the engine chose on a bridge of 0.5.0, also without a manager', async () => {
    const [h1, h2] = [lab.host(1), lab.host(2)];
    await h2.killShoald();
    await useOlderBridge(h2);
    await h1.killShoald();
    await h2.startShoald();
    await waitFor(
      'the service to be reached',
      boundMs,
      async () => (await ask(h2, 'plain', 'web')) === 'service',
    );
    // Together they get the subnet's first addresses, which include the virtual address and that of a task.
    const tools = ['tool1', 'tool2', 'tool3'];
    await Promise.all(
      tools.map((name) => h2.engine('run', '-d', '--name', name, '--network', 'open', ...webServer('tool'))),
    );
    await waitFor('the containers to be disconnected', repairMs, async () => (await members(h2)) === 'plain');
    await waitFor('all tasks to answer', repairMs, async () => {
      const answers = await Promise.all(Array.from({ length: 8 }, () => ask(h2, 'plain', 'web')));
      return answers.every((answer) => answer === 'service');
    });
    await h1.startShoald();
    await waitFor('doctor to name the containers', boundMs, async () =>
      /tool1 .*tool2 .*tool3 /.test(await doctor()),
    );
    await h2.engine('rm', '-f', ...tools);
    await waitFor('the problem to end', boundMs, async () => !/tool\d/.test(await doctor()));
    assert.equal(await members(h2), 'plain');
  });

  it('a network can’t be removed while a standalone container is attached', async () => {
    const [h1, h2] = [lab.host(1), lab.host(2)];
    await h1.shoal('service', 'rm', 'web');
    await waitFor('the tasks to be gone', boundMs, async () => {
      const tasks = await clientOf(h1).get<unknown[]>('/tasks');
      return tasks.length === 0;
    });
    await assert.rejects(h1.docker('network', 'rm', 'open'), /in use by container/);
    await h2.docker('rm', '-f', 'plain', 'late');
    await h1.docker('rm', '-f', 'other');
    await waitFor('the network to be free', boundMs * 2, async () => {
      return (await h1.docker('network', 'rm', 'open')).stdout.includes('open');
    });
    // Nodes keep the ingress network once a port has been published.
    await h1.dockerWithInput('y\n', 'network', 'rm', 'ingress');
    await waitFor('nothing of it to be left', boundMs, async () => {
      const links = await Promise.all([h1, h2].map((host) => host.exec('ip', '-o', 'link')));
      return links.every(({ stdout }) => !/shoal\d/.test(stdout));
    });
  });
});
