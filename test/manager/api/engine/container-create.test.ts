/** Tests standalone containers that a client creates on the cluster's networks. */
import assert from 'node:assert/strict';
import type { IncomingMessage, ServerResponse } from 'node:http';
import { text as readText } from 'node:stream/consumers';
import type { ContainerNetwork } from '../../../../manager/api/api-host.ts';
import { networkIdLabel } from '../../../../proto/objects/objects.ts';
import { ShoalError } from '../../../../proto/runtime/errors.ts';
import { FakeEngine } from '../fake-engine.ts';
import { TestApi } from '../host.ts';

interface Created {
  readonly HostConfig?: { readonly NetworkMode?: string; readonly Dns?: readonly string[] };
  readonly NetworkingConfig?: { readonly EndpointsConfig?: Record<string, unknown> };
}

describe('api: standalone containers on cluster networks', () => {
  let api: TestApi;
  let engine: FakeEngine;
  /** The containers that the engine was asked to create. */
  let made: { path: string; body: Created }[];
  let status: number;
  let asked: [string, readonly string[]][];
  let released: number;
  let kept: number;

  beforeEach(async () => {
    api = await TestApi.start();
    [made, asked, status, released, kept] = [[], [], 201, 0, 0];
    engine = await FakeEngine.http((request, response) => void answer(request, response));
    api.host.engineSocket = engine.socketPath;
    api.host.attachContainer = async (network, names): Promise<ContainerNetwork> => {
      asked.push([network, names]);
      if (!['front', 'id1'].includes(network))
        throw new ShoalError('not-found', `network ${network} not found`);
      return {
        name: 'front.id1',
        addresses: ['10.1.0.9/24', 'fd00::9/64'],
        nameservers: ['10.1.0.254'],
        made: async () => {
          kept += 1;
        },
        release: () => {
          released += 1;
        },
      };
    };
  });

  afterEach(async () => {
    await api.close();
    await engine.close();
  });

  async function answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const text = await readText(request);
    const path = request.url ?? '';
    response.setHeader('Content-Type', 'application/json');
    if (path.endsWith('/networks')) {
      const labels = { [networkIdLabel]: 'id1' };
      response.end(
        JSON.stringify([
          { Id: 'aaa', Name: 'mine', Labels: {} },
          { Id: 'bbb', Name: 'carried', Labels: labels },
        ]),
      );
      return;
    }
    if (path === '/_ping') return void response.setHeader('Api-Version', '1.54').end();
    if (request.method === 'GET') return void response.end('{}');
    made.push({ path, body: JSON.parse(text) as Created });
    response.statusCode = status;
    response.end(JSON.stringify(status === 201 ? { Id: 'c1', Warnings: [] } : { message: 'no such image' }));
  }

  const create = (body: Created, name = 'one') => api.post(`/v1.41/containers/create?name=${name}`, body);

  it('are created with the address that the managers assigned, the engine’s copy of the network, and the DNS servers', async () => {
    const answered = await create({
      HostConfig: { NetworkMode: 'front', Dns: ['192.0.2.53'] },
      NetworkingConfig: { EndpointsConfig: { front: { Aliases: ['nick', '0123456789ab'] } } },
    });
    assert.deepEqual([answered.status, answered.json.Id], [201, 'c1']);
    assert.deepEqual(asked, [['front', ['one', 'nick']]]);
    assert.deepEqual([kept, released], [1, 0]);
    assert.deepEqual(made[0]?.path, '/v1.41/containers/create?name=one');
    assert.deepEqual(made[0]?.body, {
      MacAddress: '02:42:0a:01:00:09',
      HostConfig: { NetworkMode: 'front.id1', Dns: ['10.1.0.254', '192.0.2.53'] },
      NetworkingConfig: {
        EndpointsConfig: {
          'front.id1': {
            Aliases: ['nick', '0123456789ab'],
            IPAMConfig: { IPv4Address: '10.1.0.9', IPv6Address: 'fd00::9' },
            MacAddress: '02:42:0a:01:00:09',
          },
        },
      },
    });
  });

  it('keep a MAC address that the client chose', async () => {
    const MacAddress = '02:00:00:00:00:07';
    const HostConfig = { NetworkMode: 'front' };
    await api.post('/v1.41/containers/create', { HostConfig, MacAddress });
    await api.post('/v1.47/containers/create', {
      HostConfig,
      NetworkingConfig: { EndpointsConfig: { front: { MacAddress } } },
    });
    const sent = made.map(({ body }) => JSON.stringify(body).match(/02(:\w\w){5}/g));
    assert.deepEqual(sent, [[MacAddress, MacAddress], [MacAddress]]);
  });

  it("are connected with the engine's newest API version, because versions before 1.54 drop the MAC address", async () => {
    const attach = api.host.attachContainer;
    api.host.attachContainer = (_network, ...rest) => attach('front', ...rest);
    await api.post('/networks/create', { Name: 'front', Driver: 'overlay', Attachable: true });
    await api.post('/v1.41/networks/front/connect', { Container: 'c1' });
    assert.equal(made.at(-1)?.path, '/networks/front.id1/connect');
    assert.match(JSON.stringify(made.at(-1)?.body), /"MacAddress":"02:42:0a:01:00:09"/);
  });

  it('can refer to a cluster network by the name or id that the network has in the engine', async () => {
    await create({ HostConfig: { NetworkMode: 'carried' } });
    await create({ HostConfig: { NetworkMode: 'bbb' } });
    assert.deepEqual(
      asked.map(([network]) => network),
      ['id1', 'id1'],
    );
    assert.equal(made[1]?.body.HostConfig?.NetworkMode, 'front.id1');
  });

  it('a request for a container on any other network reaches the engine unchanged', async () => {
    for (const mode of ['default', 'bridge', 'host', 'none', 'container:other', 'mine', 'nobodys']) {
      const body = { HostConfig: { NetworkMode: mode } };
      assert.equal((await create(body)).status, 201);
      assert.deepEqual(made.at(-1)?.body, body);
    }
    assert.deepEqual(
      asked.map(([network]) => network),
      ['nobodys'],
    );
  });

  it('when the engine refuses a container, its address is released and the client gets the engine’s error', async () => {
    status = 404;
    const answered = await create({ HostConfig: { NetworkMode: 'front' } });
    assert.deepEqual([answered.status, answered.json.message], [404, 'no such image']);
    assert.deepEqual([kept, released], [0, 1]);
  });

  it('are refused with a reason when the network is unavailable or the chosen address is malformed', async () => {
    const ends = { front: { IPAMConfig: { IPv4Address: '10.1.0.777' } } };
    const own = await create({
      HostConfig: { NetworkMode: 'front' },
      NetworkingConfig: { EndpointsConfig: ends },
    });
    assert.equal(own.status, 400);
    assert.match(own.json.message, /"10.1.0.777" is not an IP address/);
    api.host.attachContainer = () => Promise.reject(new ShoalError('permission-denied', 'not for you'));
    const refused = await create({ HostConfig: { NetworkMode: 'front' } });
    assert.deepEqual([refused.status, refused.json.message], [403, 'not for you']);
    assert.equal(made.length, 0);
  });

  it('a create request whose body is not JSON is forwarded to the engine', async () => {
    const answered = await api.post('/containers/create', 'nonsense');
    assert.equal(answered.status, 201);
    assert.deepEqual(asked, []);
  });
});
