/** Tests the engine client with documented API responses of engine releases that the tests don't run. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type RequestListener, type Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { DockerEngine } from '../../../agent/engine/docker/docker-engine.ts';
import { realClock, realRandom } from '../../../cli/runtime.ts';

describe('Docker Engine: responses of other releases', () => {
  let server: Server;

  /** Returns an engine that responds with `bodies`, keyed by the end of the path, and with 404 to all other requests. */
  function responding(bodies: Readonly<Record<string, unknown>>): Promise<DockerEngine> {
    return engineWith((request, response) => {
      const [path = ''] = (request.url ?? '').split('?');
      const body = Object.entries(bodies).find(([end]) => path.endsWith(end))?.[1];
      response.writeHead(body === undefined ? 404 : 200, { 'Content-Type': 'application/json' });
      response.end(`${JSON.stringify(body ?? { message: `no ${path}` })}\n`);
    });
  }

  async function engineWith(listener: RequestListener): Promise<DockerEngine> {
    server = createServer(listener).listen(0, '127.0.0.1');
    await once(server, 'listening');
    const address = `tcp://127.0.0.1:${(server.address() as AddressInfo).port}`;
    return new DockerEngine({ address, clock: realClock, random: realRandom });
  }

  afterEach(() => {
    server.close();
    server.closeAllConnections();
  });

  for (const [release, failure] of [
    ['before 28', { errorDetail: { message: 'no such manifest' }, error: 'no such manifest' }],
    ['that leave out the older field', { errorDetail: { code: 404, message: 'no such manifest' } }],
    ['that have only the older field', { error: 'no such manifest' }],
    ['whose older field is empty', { errorDetail: { message: 'no such manifest' }, error: '' }],
  ] as const) {
    it(`reports why an image can't be pulled, on releases ${release}`, async () => {
      const engine = await responding({ '/images/create': failure });
      await assert.rejects(engine.pull('web:1', undefined, new AbortController().signal), /no such manifest/);
    });
  }

  it("removes a container itself when another client's removal fails", async () => {
    const statuses = [409, 409, 204];
    const engine = await engineWith(({ method }, response) => {
      const status = method === 'DELETE' ? statuses.shift()! : 404;
      response.writeHead(status, { 'Content-Type': 'application/json' });
      response.end(JSON.stringify({ message: 'removal of container c1 is already in progress' }));
    });
    await engine.remove('c1');
    assert.deepEqual(statuses, []);
  });

  for (const [name, fields] of [
    ['Podman', { BuildahVersion: '1.43.0', DockerRootDir: '/var/lib/containers/storage' }],
    ['Docker from snap', { DockerRootDir: '/var/snap/docker/common/var-lib-docker' }],
    [undefined, { DockerRootDir: '/var/lib/docker' }],
  ] as const) {
    it(name ? `reports ${name} as not supported` : 'reports Docker Engine as supported', async () => {
      const engine = await responding({ '/info': { ID: 'e1', NCPU: 2, MemTotal: 1, ...fields } });
      assert.equal((await engine.describe()).unsupported, name);
    });
  }

  it('does not use the engine that DOCKER_HOST names', async () => {
    await responding({ '/info': { ID: 'other', NCPU: 2, MemTotal: 1 } });
    const { env } = process;
    process.env = { ...env, DOCKER_HOST: `tcp://127.0.0.1:${(server.address() as AddressInfo).port}` };
    try {
      const engine = new DockerEngine({
        address: 'unix:///nowhere/docker.sock',
        clock: realClock,
        random: realRandom,
      });
      await assert.rejects(engine.describe(), /nowhere/);
    } finally {
      process.env = env;
    }
  });

  for (const [driver, usesNftables] of [
    ['nftables', true],
    ['nftables+firewalld', true],
    ['iptables', false],
    ['iptables+firewalld', false],
    [undefined, false],
  ] as const) {
    it(`detects whether the engine uses nftables when its firewall backend is ${driver ?? 'not reported, as before 28.1'}`, async () => {
      const FirewallBackend = driver && { Driver: driver };
      const engine = await responding({ '/info': { ID: 'e1', NCPU: 2, MemTotal: 1, FirewallBackend } });
      assert.equal((await engine.describe()).usesNftables, usesNftables);
    });
  }
});
