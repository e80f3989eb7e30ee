/** The docker CLI 29 parses the DNS servers of every service as IP addresses. One invalid server makes the whole service list fail. */
import assert from 'node:assert/strict';
import { asId, type ServiceId } from '../../../../proto/objects/ids.ts';
import { TestApi } from '../host.ts';

const withServers = (...Nameservers: string[]) => ({
  Name: 'web',
  TaskTemplate: { ContainerSpec: { Image: 'nginx', DNSConfig: { Nameservers } } },
});

describe('api: the DNS servers of a service', () => {
  let api: TestApi;
  beforeEach(async () => {
    api = await TestApi.start();
  });
  afterEach(() => api.close());

  it('rejects a server that is not an IP address', async () => {
    for (const server of ['pihole', '10.0.0.1:53', '010.0.0.1', '']) {
      const { status, json } = await api.post('/services/create', withServers('10.0.0.2', server));
      assert.equal(status, 400, server);
      assert.ok(json.message.includes(`the DNS server "${server}" is not an IP address`), json.message);
    }
  });

  it('hides an invalid server that an earlier release stored', async () => {
    const valid = ['10.0.0.2', 'fe80::1%eth0'];
    const id = asId<ServiceId>((await api.post('/services/create', withServers(...valid))).json.ID);
    const Spec = { ...api.host.store.get('service', id)!.Spec, ...withServers('pihole', ...valid) };
    api.host.apply([{ op: 'merge', kind: 'service', id, fields: { Spec } }]);
    for (const service of [...(await api.get('/services')).json, (await api.get('/services/web')).json])
      assert.deepEqual(service.Spec.TaskTemplate.ContainerSpec.DNSConfig.Nameservers, valid);
  });
});
