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
    ['[::]:81:80', {}, /does not name a single address/],
    ['0.0.0.0:81:90', {}, /not a port of the service/],
    ['0.0.0.0:81:80,127.0.0.1:81:80', {}, /overlap/],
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

  const stored = async () => (await api.get('/services/db')).json.Spec.Labels[portAddressesLabel];
  const both = '127.0.0.1:81:80/tcp,[::1]:81:80/tcp';

  for (const [what, addresses, port, expected] of [
    ['no label', undefined, {}, both],
    ['another mode', undefined, { PublishMode: 'host' }, both],
    ['another target', undefined, { TargetPort: 90 }, '127.0.0.1:81:90/tcp,[::1]:81:90/tcp'],
    ['any published port', undefined, { PublishedPort: 0 }, '127.0.0.1::80/tcp,[::1]::80/tcp'],
    ['an unrelated port', undefined, { TargetPort: 90, PublishedPort: 91 }, undefined],
    ['one of the addresses', '127.0.0.1:81:80', {}, '127.0.0.1:81:80'],
    ['0.0.0.0', '0.0.0.0:81:80', {}, undefined],
  ] as const) {
    it(`stores ${expected ?? 'no address'} after an update with ${what}`, async () => {
      await create(service(both));
      assert.equal((await update(service(addresses, port))).status, 200);
      assert.equal(await stored(), expected);
    });
  }

  it('keeps the address of each port that the label leaves out, and gives none to a public port', async () => {
    const withPorts = (addresses: string, ...published: number[]) => ({
      ...service(addresses),
      EndpointSpec: { Ports: published.map((PublishedPort) => ({ PublishedPort, TargetPort: 80 })) },
    });
    await create(withPorts('127.0.0.1:81-83:80,0.0.0.0:84:80', 81, 82, 83, 84));
    await update(withPorts('0.0.0.0:81:80', 81, 82, 84));
    assert.equal(await stored(), '127.0.0.1:82:80/tcp');
  });
});
