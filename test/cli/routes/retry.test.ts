/** Tests `shoal route retry`, and who may use it. */
import assert from 'node:assert/strict';
import { refusalOfChanges } from '../../../manager/model/access/change-rights.ts';
import type { Caller } from '../../../proto/objects/access.ts';
import { asId, type CertificateId } from '../../../proto/objects/ids.ts';
import { waitFor } from '../clusters/daemon.ts';
import { RoutedCluster, serving } from './routed-cluster.ts';

const id = asId<CertificateId>('a.test');

describe('cli: route retry', function () {
  this.timeout(60_000);
  let cluster: RoutedCluster;
  const record = () => cluster.host.store.get('certificate', id)!;

  beforeEach(async () => {
    cluster = await RoutedCluster.start();
    cluster.node('h1', { RouteServer: serving });
    cluster.agree();
    await cluster.service('shop_site', 'a.test/x=80', {}, 'shop');
    cluster.certificate(id, cluster.failure());
  });
  afterEach(() => cluster.stacks.close());

  it('ends the back-off, and waits for the certificate', async () => {
    const running = cluster.shoal('route', 'retry', 'http://A.test/x');
    await waitFor('the end of the back-off', 30_000, async () => record().Failure === undefined);
    cluster.certificate(id, cluster.issued(90));
    const { status, stdout, stderr } = await running;
    assert.deepEqual([status, stdout], [0, 'a.test\n']);
    assert.match(stderr, /https:\/\/a.test\/x\n$/);
    assert.equal(cluster.stacks.written.at(-1)?.Changes?.[0]?.Name, 'a.test');
  });

  it('exits with 1 when the order fails again', async () => {
    const running = cluster.shoal('route', 'retry', id);
    await waitFor('the end of the back-off', 30_000, async () => record().Failure === undefined);
    cluster.certificate(id, cluster.failure());
    assert.equal((await running).status, 1);
  });

  it('lets an admin request the renewal of issued certificates', async () => {
    assert.match((await cluster.shoal('route', 'renew', id)).stderr, /no ordered certificate for a.test/);
    cluster.certificate(id, cluster.issued(90));
    assert.equal((await (await cluster.stacks.user({})).post('/swarm/routes/renew?all=1')).status, 403);
    assert.equal((await cluster.shoal('route', 'renew', '--all')).stdout, 'a.test\n');
    assert.equal(record().IsRenewalRequested, true);
  });

  it('fails for a host without a route', async () => {
    const { status, stderr } = await cluster.shoal('route', 'retry', 'b.test');
    assert.equal(status, 1);
    assert.match(stderr, /no service has a route for b.test/);
  });

  it('is allowed for users who may change the host name’s service, and lets them change nothing else', async () => {
    const retry = async (caller: Partial<Caller>, service = 'shop_site') =>
      (await (await cluster.stacks.user(caller)).post(`/services/${service}/routes/retry?host=a.test`))
        .status;
    const Grants: Caller['Grants'] = ['domain:a.test'];
    assert.equal(await retry({ Role: 'view' }), 403);
    assert.equal(await retry({ Stacks: ['bank'], Grants }), 403);
    assert.equal(await retry({ Stacks: ['bank'], Grants }, 'bank_web'), 404);
    assert.equal(await retry({ Stacks: ['shop'] }), 403);
    assert.ok(record().Failure);
    assert.equal(await retry({ Stacks: ['shop'], Grants }), 204);
    assert.deepEqual([record().Failure, record().Private], [undefined, { Key: 'secret-key' }]);
    const caller: Caller = { Name: 'ci', Role: 'deploy', Stacks: [], Grants };
    const change = { op: 'merge', kind: 'certificate', id, fields: { Issued: record().Issued! } } as const;
    assert.match(refusalOfChanges(cluster.host.store, caller, [change])!, /needs the role admin/);
  });
});
