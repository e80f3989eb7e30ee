/** Tests standalone containers on the cluster's networks, started with the stock CLI's `docker run --network` on any node. */
import assert from 'node:assert/strict';
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Service } from '../../../proto/objects/objects.ts';
import { composeProgram } from '../../cli/compose/plugin.ts';
import { clientOf, formCluster, runningTasks } from '../cluster.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { webServer } from '../requests.ts';

const boundMs = 60_000;
const idle = ['busybox:lab', 'sleep', '1000000'];

describe('lab: standalone containers on the cluster’s networks', () => {
  let lab: Lab;

  before(async function () {
    const missing = labMissing();
    if (missing) return this.skip();
    lab = await Lab.up(2, 'shoal-lab-attach');
    await formCluster(lab, 1);
    const first = lab.host(1);
    await first.shoal('network', 'create', '-d', 'overlay', '--attachable', 'open');
    await first.shoal('network', 'create', '-d', 'overlay', 'closed');
    await first.shoal(
      ...['service', 'create', '--name', 'web', '--network', 'open', '--stop-grace-period', '1s'],
      ...['--constraint', 'node.hostname==h1', ...webServer('service')],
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

  it('are refused on networks that are not attachable, and when they request a specific address', async () => {
    const [h1, h2] = [lab.host(1), lab.host(2)];
    for (const host of [h1, h2]) {
      await assert.rejects(host.docker('run', '--network', 'closed', ...idle), /not manually attachable/);
      await assert.rejects(
        host.docker('run', '--network', 'none-such', ...idle),
        /network none-such not found/,
      );
      await assert.rejects(
        host.docker('run', '--network', 'open', '--ip', '10.57.1.77', ...idle),
        /addresses are assigned automatically/,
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
    await waitFor('nothing of it to be left', boundMs, async () => {
      const links = await Promise.all([h1, h2].map((host) => host.exec('ip', '-o', 'link')));
      return links.every(({ stdout }) => !/shoal\d/.test(stdout));
    });
  });
});
