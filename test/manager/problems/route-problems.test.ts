import assert from 'node:assert/strict';
import { routeProblems } from '../../../manager/problems/route-problems.ts';
import { objectText } from '../../../proto/api/problems.ts';
import { RoutedCluster, serving } from '../../cli/routes/routed-cluster.ts';
import { plain } from '../../plain.ts';

describe('the list of route problems', () => {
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

  it('is empty when there are no routes, while a node is starting, and when a route merely has no certificate', async () => {
    cluster.host.clock.advance(60_000);
    assert.deepEqual(listed(), []);
    await cluster.service('web', 'a.test=80');
    assert.deepEqual(listed(), []);
    cluster.host.clock.advance(60_000);
    assert.equal(listed().at(-1), 'h1: it does not serve routes: HAProxy has not started');
    cluster.node('h1', { RouteServer: serving });
    assert.deepEqual(listed(), []);
  });

  it('lists a failing node, a labelled node that can’t serve routes, and a cluster in which no node serves routes', async () => {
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
      'm1: it has the label shoal.routes=true, but can’t serve routes: it has no overlay networks',
    ]);
  });

  it('suggests only nodes that can serve routes, and shows an agent’s remedy as a command only when the remedy has no shell syntax', async () => {
    await cluster.service('web', 'a.test=80');
    const commands = (remedy: { Remedy?: string; Cause?: string; UpdateFlags?: string }) => {
      const Problems = [{ Message: 'it fails', ...remedy, Since: cluster.at(0) }];
      cluster.node('h1', { RouteServer: { IsServing: false, Problems }, ...labelled('true') });
      return routeProblems(cluster.host.store, cluster.host.clock.now())
        .flatMap(({ Advice }) => Advice)
        .flatMap(({ Command, IsReadOnly }) => (IsReadOnly ? [] : (Command ?? [])));
    };
    assert.deepEqual(commands({ Cause: 'not-installed' }), ['apt-get install haproxy']);
    assert.deepEqual(plain(commands({ UpdateFlags: '--publish-rm 80 web' })), [
      'shoal service update --publish-rm 80 web',
    ]);
    cluster.node('h2');
    assert.deepEqual(
      plain(commands({ Remedy: 'apt-get install haproxy; reboot', UpdateFlags: 'web; reboot' })),
      ['shoal node update --label-add shoal.routes=true h2'],
    );
  });

  it('lists a host name only once when several nodes refuse it', async () => {
    await cluster.service('web', 'a.test=80');
    const Problems = [
      { Message: 'the key is too short', Host: 'a.test', Cause: 'certificate', Since: cluster.at(0) },
    ];
    for (const name of ['h1', 'h2']) cluster.node(name, { RouteServer: { IsServing: true, Problems } });
    assert.deepEqual(listed(), ['service web: a.test on h1, h2: the key is too short']);
    assert.deepEqual(plain(routeProblems(cluster.host.store, cluster.host.clock.now())[0]!.Remedies), [
      'replace the certificate: shoal service update --route-certificate SECRET web',
    ]);
  });

  it('lists a wrong port under its service, after giving the container a minute to start listening', async () => {
    await cluster.service('web', 'a.test=80');
    await cluster.service('api', 'a.test/api=81');
    const Problems = [{ Message: 'refused', Host: 'a.test', Service: 'api', Since: cluster.at(0) }];
    cluster.node('h1', { RouteServer: { IsServing: true, Problems } });
    assert.deepEqual(listed(), ['(planned) service api: a.test on h1: refused']);
    cluster.host.clock.advance(60_000);
    assert.deepEqual(listed(), ['service api: a.test on h1: refused']);
  });

  it('names only the hosts to which a fault applies', async () => {
    await cluster.service('web', 'a.test=80,b.test=81');
    const Problems = ['a', 'b'].map((name) => ({
      Message: `fault ${name}`,
      Host: `${name}.test`,
      Service: 'web',
      Since: cluster.at(-60_000),
    }));
    cluster.node('h1', { RouteServer: { IsServing: true, Problems } });
    assert.deepEqual(listed(), ['service web: a.test on h1: fault a']);
  });

  it('lists failing and expiring certificates, with one problem per service and cause', async () => {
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
      [
        cluster.failure(1),
        `(planned) service web: ${both} can’t be ordered, so requests get 503: no DNS record`,
      ],
      [cluster.failure(2), `service web: ${both} can’t be ordered, so requests get 503: no DNS record`],
      [
        { ...cluster.issued(5), ...cluster.failure(1) },
        `service web: ${both} can’t be renewed; the certificate in use expires in 5 days: no DNS record`,
      ],
      [cluster.own(10), 'service web: its own certificate for a.test, b.test expires in 10 days'],
      [cluster.own(-3), 'service web: its own certificate for a.test, b.test expired 3 days ago'],
    ] as const) {
      for (const host of ['a.test', 'b.test']) cluster.certificate(host, fields);
      assert.deepEqual(listed(), expected ? [expected] : []);
    }
  });

  it('lists a wildcard that waits for a certificate although the cluster has no DNS hook', async () => {
    cluster.agree();
    cluster.node('h1', { RouteServer: serving });
    await cluster.service('web', '*.a.test=80');
    cluster.certificate('*.a.test', {});
    assert.match(
      listed().join('\n'),
      /^service web: .* \*\.a\.test can’t be ordered, so requests get 503: .* no DNS hook$/,
    );
  });

  it('when the ACME terms are no longer accepted, lists certificates that won’t be renewed and omits earlier order failures', async () => {
    cluster.node('h1', { RouteServer: serving });
    await cluster.service('web', 'a.test=80,b.test=80');
    cluster.certificate('a.test', cluster.issued(10));
    cluster.certificate('b.test', cluster.failure());
    assert.match(
      listed().join('\n'),
      /^service web: .* a.test expires in 10 days, and has not been renewed: .* terms$/,
    );
  });

  it('lists invalid secrets under the service that refers to them', async () => {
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
