import assert from 'node:assert/strict';
import { latestFeatureVersion, previousFeatureVersion } from '../../../../manager/model/feature-version.ts';
import { asId, type ServiceId } from '../../../../proto/objects/ids.ts';
import { inheritsOption } from '../../../../proto/routes/protection.ts';
import { gatheredMs, Harness } from './harness.ts';

describe('routes in endpoints', () => {
  it('a node gets only the labels that its data plane needs, because a dump command may contain a password', async () => {
    const bed = new Harness();
    const { ID, Spec } = bed.store.get('service', asId<ServiceId>('service1'))!;
    const needed = {
      'shoal.route': 'a.test=80',
      'shoal.route.wait': '5s',
      'shoal.route.headers': 'X-A: 1',
      'shoal.ingress': 'local',
    };
    const Labels = { ...needed, 'shoal.backup.dump': 'dump --password=example', other: 'label' };
    bed.commit({ op: 'merge', kind: 'service', id: ID, fields: { Spec: { ...Spec, Labels } } });
    const { sink } = await bed.watcher('n1');
    assert.deepEqual(sink.messages[0]?.services?.[0]?.options, { ...needed, [inheritsOption]: 'true' });
  });

  it('routes inherit once all managers are upgraded, and a route with a new option is repeated for the previous release', async () => {
    const bed = new Harness();
    const { ID, Spec } = bed.store.get('service', asId<ServiceId>('service1'))!;
    const setRoutes = (label: string) =>
      bed.commit({
        op: 'merge',
        kind: 'service',
        id: ID,
        fields: { Spec: { ...Spec, Labels: { 'shoal.route': label } } },
      });
    const setVersion = (FeatureVersion: number) =>
      bed.commit({ op: 'merge', kind: 'cluster', id: bed.store.cluster()!.ID, fields: { FeatureVersion } });
    setVersion(previousFeatureVersion);
    setRoutes('a.test=80');
    const { sink } = await bed.watcher('n1');
    const options = async () => {
      await bed.pass(gatheredMs);
      return sink.messages.at(-1)?.services?.[0]?.options;
    };
    assert.deepEqual(await options(), { 'shoal.route': 'a.test=80' });
    setVersion(latestFeatureVersion);
    assert.deepEqual(await options(), { 'shoal.route': 'a.test=80', [inheritsOption]: 'true' });
    setRoutes('a.test=80,a.test/x=81 public allow=::1');
    assert.equal(
      (await options())?.['shoal.route'],
      'a.test=80,a.test/x=81 public allow=::1,a.test/x=81 allow=::1/128',
    );
    setRoutes('a.test=80 compress hsts rate=1/1s passwords=p');
    assert.match((await options())!['shoal.route']!, /,a\.test=80 passwords=p$/);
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
