import assert from 'node:assert/strict';
import { routeProblems } from '../../../manager/problems/route-problems.ts';
import { objectText } from '../../../proto/api/problems.ts';
import { RoutedCluster, serving } from '../../cli/routes/routed-cluster.ts';

describe('problems of routes', () => {
  let cluster: RoutedCluster;
  const listed = () =>
    routeProblems(cluster.host.store, cluster.host.clock.now()).map(
      (one) => `${one.IsPlanned ? '(planned) ' : ''}${objectText(one.Object)}: ${one.Cause}`,
    );
  const labelled = (value: string) => ({
    Spec: { Labels: { 'shoal.routes': value }, Role: 'worker', Availability: 'active' } as const,
  });

  beforeEach(async () => {
    cluster = await RoutedCluster.start();
  });
  afterEach(() => cluster.stacks.close());

  it('lists nothing without routes, while a node starts, or for a route without a certificate', async () => {
    cluster.host.clock.advance(60_000);
    assert.deepEqual(listed(), []);
    await cluster.service('web', 'a.test=80');
    assert.deepEqual(listed(), []);
    cluster.host.clock.advance(60_000);
    assert.equal(listed().at(-1), 'h1: it does not serve routes: HAProxy has not started');
    cluster.node('h1', { RouteServer: serving });
    assert.deepEqual(listed(), []);
  });

  it('lists a node that fails, a labelled node that is unable, and that no node serves', async () => {
    await cluster.service('web', 'a.test=80');
    const Problems = [{ Message: 'port 80 is taken', Since: cluster.at(0) }];
    cluster.node('h1', { RouteServer: { IsServing: false, Problems }, ...labelled('true') });
    assert.deepEqual(listed(), [
      'cluster: no node serves routes (h1: port 80 is taken)',
      'h1: it does not serve routes: port 80 is taken',
    ]);
    cluster.node('h1', { RouteServer: serving });
    cluster.host.apply([{ op: 'merge', kind: 'node', id: cluster.host.nodeId, fields: labelled('true') }]);
    assert.deepEqual(listed(), [
      'm1: it has the label shoal.routes=true, but can’t serve routes: it has no networks between hosts',
    ]);
  });

  it('offers only nodes that can serve, and takes only plain words of an agent for a command', async () => {
    await cluster.service('web', 'a.test=80');
    const commands = (Remedy: string) => {
      const Problems = [{ Message: 'it fails', Remedy, Since: cluster.at(0) }];
      cluster.node('h1', { RouteServer: { IsServing: false, Problems }, ...labelled('true') });
      return routeProblems(cluster.host.store, cluster.host.clock.now())
        .flatMap(({ Advice }) => Advice)
        .flatMap(({ Command, IsReadOnly }) => (IsReadOnly ? [] : (Command ?? [])));
    };
    assert.deepEqual(commands('apt-get install haproxy'), ['apt-get install haproxy']);
    cluster.node('h2');
    assert.deepEqual(commands('apt-get install haproxy; reboot'), [
      'shoal node update --label-add shoal.routes=true h2',
    ]);
  });

  it('lists a host name that several nodes refuse once', async () => {
    await cluster.service('web', 'a.test=80');
    const Problems = [{ Message: 'the key is too short', Host: 'a.test', Since: cluster.at(0) }];
    for (const name of ['h1', 'h2']) cluster.node(name, { RouteServer: { IsServing: true, Problems } });
    assert.deepEqual(listed(), ['service web: a.test on h1, h2: the key is too short']);
  });

  it('lists a wrong port with its own service, and gives a program a minute to listen', async () => {
    await cluster.service('web', 'a.test=80');
    await cluster.service('api', 'a.test/api=81');
    const Problems = [{ Message: 'refused', Host: 'a.test', Service: 'api', Since: cluster.at(0) }];
    cluster.node('h1', { RouteServer: { IsServing: true, Problems } });
    assert.deepEqual(listed(), ['(planned) service api: a.test on h1: refused']);
    cluster.host.clock.advance(60_000);
    assert.deepEqual(listed(), ['service api: a.test on h1: refused']);
  });

  it('lists the certificates that fail or expire, one problem for each service and cause', async () => {
    cluster.agree();
    cluster.node('h1', { RouteServer: serving });
    await cluster.service('web', 'a.test=80,b.test=80');
    await cluster.service('api', 'a.test/api=80');
    const both = 'the certificate for a.test, b.test';
    for (const [fields, expected] of [
      [{}, undefined],
      [cluster.issued(20), undefined],
      [{ ...cluster.own(20), ...cluster.failure() }, undefined],
      [cluster.failure(2, 'nodes'), undefined],
      [cluster.failure(1), `(planned) service web: ${both} can’t be ordered: no DNS record`],
      [cluster.failure(2), `service web: ${both} can’t be ordered: no DNS record`],
      [
        { ...cluster.issued(5), ...cluster.failure(1) },
        `service web: ${both} can’t be renewed; the one in use expires in 5 days: no DNS record`,
      ],
      [cluster.own(10), 'service web: its own certificate for a.test, b.test expires in 10 days'],
      [cluster.own(-3), 'service web: its own certificate for a.test, b.test expired 3 days ago'],
    ] as const) {
      for (const host of ['a.test', 'b.test']) cluster.certificate(host, fields);
      assert.deepEqual(listed(), expected ? [expected] : []);
    }
  });

  it('lists a certificate that is no longer renewed, but no failure from before the agreement ended', async () => {
    cluster.node('h1', { RouteServer: serving });
    await cluster.service('web', 'a.test=80,b.test=80');
    cluster.certificate('a.test', cluster.issued(10));
    cluster.certificate('b.test', cluster.failure());
    assert.match(
      listed().join('\n'),
      /^service web: .* a.test expires in 10 days, and has not been renewed: .* terms$/,
    );
  });

  it('lists wrong secrets for the service that names them', async () => {
    cluster.node('h1', { RouteServer: serving });
    await cluster.service('web', 'a.test=80');
    await cluster.service('api', 'a.test/api=80');
    const api = cluster.stacks.service('api');
    const Spec = { ...api.Spec, Labels: { ...api.Spec.Labels, 'shoal.route.certificate': 'crt' } };
    cluster.host.apply([{ op: 'merge', kind: 'service', id: api.ID, fields: { Spec } }]);
    cluster.certificate('a.test', { OwnFailure: { Message: 'secret crt not found', Since: cluster.at(0) } });
    assert.deepEqual(listed(), [
      'service api: its own certificate for a.test can’t be used: secret crt not found',
    ]);
  });
});
