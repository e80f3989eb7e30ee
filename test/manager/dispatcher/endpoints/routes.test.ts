import assert from 'node:assert/strict';
import { asId, type ServiceId } from '../../../../proto/objects/ids.ts';
import { agentCapabilities, capabilitiesLabel } from '../../../../proto/options/agent-capabilities.ts';
import { networkId, overlayLabels } from '../endpoint-objects.ts';

import { gatheredMs, Harness } from './harness.ts';

describe('routes in endpoints', () => {
  it('an agent without options of routes gets no route of a host that has one, also of other services, until it is upgraded', async () => {
    const bed = new Harness();
    const first = bed.store.get('service', asId<ServiceId>('service1'))!;
    const specOf = (Name: string, route: string) => ({
      ...first.Spec,
      Name,
      Labels: { 'shoal.route': route },
    });
    bed.commit({
      op: 'merge',
      kind: 'service',
      id: first.ID,
      fields: { Spec: specOf('web', 'a.test=80,b.test=80') },
    });
    const { sink } = await bed.watcher('n1');
    const routes = async () => {
      await bed.pass(gatheredMs);
      const sent = sink.messages.flatMap(({ services = [] }) => services);
      return Object.fromEntries(sent.map(({ name, options }) => [name, options?.['shoal.route']]));
    };
    const Endpoint = {
      ...first.Endpoint,
      VirtualIPs: [{ NetworkID: asId(networkId), Addr: '10.1.0.3/24' }],
    } as typeof first.Endpoint;
    const admin = {
      ...first,
      ID: asId<ServiceId>('service2'),
      Endpoint,
      Spec: specOf('admin', 'a.test/admin=80 allow=::1'),
    };
    bed.commit({ op: 'create', kind: 'service', object: admin });
    assert.deepEqual(await routes(), { web: 'b.test=80', admin: '' });
    await bed.agent('n1', { ...overlayLabels, [capabilitiesLabel]: agentCapabilities.join(',') });
    assert.deepEqual(await routes(), { web: 'a.test=80,b.test=80', admin: 'a.test/admin=80 allow=::1' });
  });

  it('a node gets only the labels that its data plane needs, because a dump command may contain a password', async () => {
    const bed = new Harness();
    const { ID, Spec } = bed.store.get('service', asId<ServiceId>('service1'))!;
    const needed = { 'shoal.route': 'a.test=80', 'shoal.route.wait': '5s', 'shoal.ingress': 'local' };
    const Labels = { ...needed, 'shoal.backup.dump': 'dump --password=example', other: 'label' };
    bed.commit({ op: 'merge', kind: 'service', id: ID, fields: { Spec: { ...Spec, Labels } } });
    const { sink } = await bed.watcher('n1');
    assert.deepEqual(sink.messages[0]?.services?.[0]?.options, needed);
  });

  it('requests to a route don’t wait for a service that is stopped or scaled to zero', async () => {
    const bed = new Harness();
    const { ID, Spec } = bed.store.get('service', asId<ServiceId>('service1'))!;
    const { sink } = await bed.watcher('n1');
    for (const [Replicas, IsStopped, wait] of [
      [0, false, '0'],
      [1, false, undefined],
      [1, true, '0'],
    ] as const) {
      const fields = {
        Spec: { ...Spec, Mode: { Replicated: { Replicas } }, Labels: { 'shoal.route': 'a.test=80' } },
        ...(IsStopped && { IsStopped }),
      };
      bed.commit({ op: 'merge', kind: 'service', id: ID, fields });
      await bed.pass(gatheredMs);
      assert.equal(sink.messages.at(-1)?.services?.[0]?.options?.['shoal.route.wait'], wait);
    }
  });
});
