import assert from 'node:assert/strict';
import { portAddressesLabel } from '../../../../proto/networks/port-addresses.ts';
import { asId } from '../../../../proto/objects/ids.ts';
import { TestApi, testNode } from '../host.ts';

const service = (addresses: string | undefined, port: object = {}, Name = 'db') => ({
  Name,
  Labels: addresses === undefined ? {} : { [portAddressesLabel]: addresses },
  TaskTemplate: { ContainerSpec: { Image: 'postgres' } },
  EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 81, ...port }] },
});

describe('api: host addresses of published ports', () => {
  let api: TestApi;
  beforeEach(async () => {
    api = await TestApi.start();
    await api.post('/networks/create', { Name: 'ingress', Driver: 'overlay', Ingress: true });
  });
  afterEach(() => api.close());

  const create = (spec: object) => api.post('/services/create', spec);
  const update = async (spec: object) =>
    api.post(`/services/db/update?version=${(await api.get('/services/db')).json.Version.Index}`, spec);

  for (const [addresses, port, error] of [
    ['', {}, /must be a comma-separated list of ADDRESS/],
    ['81:80', {}, /"81:80" does not name a single address/],
    ['localhost:81:80', {}, /not an IP address/],
    ['127.0.0.1:81:90', {}, /not a port of the service/],
    ['[::1]:81:80/udp', { Protocol: 'udp' }, /only TCP from ::1: publish it in mode=host/],
    ['[fd00::1]:81:80', {}, /the ingress network has no IPv6/],
    ['127.0.0.1:81:80/sctp', { Protocol: 'sctp' }, /SCTP/],
  ] as const) {
    it(`refuses the label "${addresses}"`, async () => {
      const { status, json } = await create(service(addresses, port));
      assert.equal(status, 400);
      assert.match(json.message, error);
    });
  }

  it('refuses to let a second service publish the same port, even on another address', async () => {
    await create(service('127.0.0.1:81:80'));
    const { json } = await create(service('127.0.0.2:81:80', {}, 'other'));
    assert.match(json.message, /already in use by service 'db'.*can't share it on different addresses/);
  });

  it('warns when a node is a stock Docker Engine, and when no node has the address', async () => {
    const node = testNode(asId('stock'), 'old', 'worker');
    node.Description.Engine.Plugins.push({ Type: 'Network', Name: 'overlay' });
    api.host.apply([{ op: 'create', kind: 'node', object: node }]);
    assert.deepEqual((await create(service('127.0.0.1:81:80,192.0.2.9:81:80'))).json.Warnings, [
      'service db: no node has reported the address 192.0.2.9; its ports answer only on a node that has it',
      'service db: on node old, ports with an address stay closed, because they need shoald',
    ]);
  });

  it('warns when an update opens a port on all addresses', async () => {
    await create(service('127.0.0.1:81:80'));
    assert.deepEqual((await update(service(undefined))).json.Warnings, [
      'service db: port 127.0.0.1:81:80/tcp loses its address, and will answer on all addresses of the nodes',
    ]);
  });
});
