import assert from 'node:assert/strict';
import { auditedChanges } from '../../../../manager/model/access/audited-changes.ts';
import { keptAuditRecords } from '../../../../manager/store/audit-log.ts';
import { Store } from '../../../../manager/store/store.ts';
import type { AuditRecord } from '../../../../proto/objects/access.ts';
import { ShoalError } from '../../../../proto/runtime/errors.ts';
import {
  base64,
  hasPassword,
  passwordOf,
  serviceSpec,
  stackBody,
  succeeds,
  TwoStacks,
} from './two-stacks.ts';

describe('audit log', () => {
  let cluster: TwoStacks;
  beforeEach(async () => {
    cluster = await TwoStacks.start();
  });
  afterEach(() => cluster.close());
  const records = async (query = ''): Promise<AuditRecord[]> =>
    (await succeeds(cluster.local.get(`/audit?${query}`))).json;

  it('stores the record of a change in the same Raft log entry as the change', async () => {
    const client = await cluster.user({ Stacks: ['shop'] });
    const { index } = cluster.host.store;
    const body = stackBody('shop', 3);
    body.Compiled.Services[0]!.TaskTemplate.ContainerSpec.Image = 'nginx:2';
    await succeeds(client.post('/stacks/shop/plan', body));
    await succeeds(client.put('/v1.47/stacks/shop', body));
    const [{ ID, Changes, ...record }] = (await records('user=ci')) as [AuditRecord];
    assert.equal(cluster.host.store.index, index + 1);
    assert.deepEqual(record, {
      Time: '2026-01-01T00:00:00.000Z',
      User: 'ci',
      Address: '192.0.2.7',
      Node: 'm1',
      Request: 'PUT /stacks/shop',
      Result: 'done',
    });
    assert.deepEqual(Changes.find(({ Name }) => Name === 'shop_web')?.Difference.toSorted(), [
      'ContainerSpec.Env: -PASSWORD=(hidden) +PASSWORD=(new value)',
      'ContainerSpec.Image: nginx → nginx:2',
      'LogDriver.Options.tag: (hidden) → (new value)',
    ]);
    assert.equal(cluster.written.at(-1)?.ID, ID);
  });

  it('contains no secrets', async () => {
    const { local, host } = cluster;
    const password = passwordOf('shop');
    const container = {
      ...{
        Command: [password],
        Args: [password],
        Labels: { auth: password },
        Healthcheck: { Test: ['CMD', password] },
      },
      Mounts: [
        { Type: 'volume', Target: '/m', VolumeOptions: { DriverConfig: { Options: { o: password } } } },
      ],
    };
    await succeeds(
      local.post('/services/create', serviceSpec('db', undefined, container), {
        'X-Registry-Auth': base64(password),
      }),
    );
    const Labels = {
      'shoal.backup.dump': `mysqldump -p${password}`,
      'shoal.backup.load': `mysql -p${password}`,
    };
    await succeeds(local.post('/services/create', { ...serviceSpec('dumped', undefined), Labels }));
    for (const path of ['/secrets/bank_key', '/configs/bank_settings'])
      await succeeds(local.post(`${path}/versions`, { Data: base64(password) }));
    await succeeds(
      local.post(`/swarm/update?version=${host.store.cluster()!.Version.Index}`, {
        EncryptionConfig: { AutoLockManagers: true },
      }),
    );
    const stored = host.store.cluster()!;
    const Spec = { ...stored.Spec, Labels: { 'shoal.acme.dns.command': `hook --token ${password}` } };
    const ofHook = auditedChanges(host.store, [
      { op: 'update', kind: 'cluster', object: { ...stored, Spec } },
    ]);
    const all = JSON.stringify([await records(), cluster.written, ofHook]);
    assert.match(all, /dns\.command: \(not set\) → \(new value\)/);
    assert.match(all, /the unlock key changed/);
    assert.ok(
      !hasPassword(all, 'shop') && !hasPassword(all, 'bank') && !/SWM(KEY|TKN)|TOP-SECRET/.test(all),
      all,
    );
  });

  it('omits a change that the store refused, and marks a change that was not confirmed', async () => {
    const { local, host, written } = cluster;
    assert.equal((await local.post('/swarm/update?version=999', {})).status, 500);
    assert.equal((await records()).length, 4);
    host.apply = () => {
      throw new ShoalError('no-quorum', 'there is no leader');
    };
    assert.equal((await local.delete('/services/shop_web')).status, 503);
    assert.deepEqual(
      written.slice(4).map(({ Result, Reason }) => [Result, Reason]),
      [['failed', 'there is no leader']],
    );
  });

  it('can be filtered by user, object, result and time, and limited to a number of records', async () => {
    cluster.host.clock.advance(60_000);
    await (await cluster.user({ Stacks: ['shop'] })).delete('/services/bank_web');
    const counts = {
      ...{
        '': 5,
        'user=ci': 1,
        'result=done': 4,
        'object=bank_web': 3,
        'object=secret/shop': 1,
        'limit=2': 2,
        'limit=0': 0,
      },
      ...{ 'since=2026-01-01T00:00:30Z': 1, 'until=2026-01-01T00:00:30Z': 4 },
    };
    for (const [query, count] of Object.entries(counts))
      assert.equal((await records(query)).length, count, query);
    for (const query of ['limit=x', 'result=x', 'since=x'])
      assert.equal((await cluster.local.get(`/audit?${query}`)).status, 400);
  });

  it('has a size limit, never drops a change to record a refusal, and is part of snapshots', () => {
    const { host, written } = cluster;
    const refusal = { ...written[0]!, Result: 'refused', Changes: [] } as const;
    host.apply([], Array(10_000).fill(refusal));
    assert.equal(host.store.auditRecords().length, 4 + keptAuditRecords.refused);
    host.apply([], Array(1_000).fill({ ...written[0]!, Reason: 'x'.repeat(30_000) }));
    const snapshot = host.store.snapshot();
    assert.ok(snapshot.length < 2.6e6, `${snapshot.length} bytes`);
    const copy = new Store();
    copy.restore(host.store.index, snapshot);
    assert.deepEqual(copy.auditRecords(), host.store.auditRecords());
  });
});
