import assert from 'node:assert/strict';
import { asId, type ServiceId } from '../../../../proto/objects/ids.ts';

import { gatheredMs, Harness } from './harness.ts';

describe('routes in endpoints', () => {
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
