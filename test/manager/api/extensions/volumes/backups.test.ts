/** Tests the backup API and the leader's schedule with an in-memory store. Fake nodes return snapshots from a table. */

import assert from 'node:assert/strict';
import type { ManagedCluster } from '../../../../../manager/api/api-host.ts';
import { backupScheduler } from '../../../../../manager/volumes/backups/backup-scheduler.ts';
import type { ListedSnapshot } from '../../../../../proto/api/backups.ts';
import type { Problem } from '../../../../../proto/api/problems.ts';
import type { Snapshot } from '../../../../../proto/backup/snapshot-tags.ts';
import { type NewId, newId } from '../../../../../proto/objects/ids.ts';
import type { RestoreOperation } from '../../../../../proto/volumes/backup-requests.ts';
import { base64, labelsOf, succeeds, TwoStacks } from '../../access/two-stacks.ts';
import type { Answer, TestApi } from '../../host.ts';
import { mountingSpec, TestVolumes, volumeMount } from './test-volumes.ts';

function snapshot(id: string, stack: string, more: Partial<Snapshot> = {}): Snapshot {
  const facts = { series: '', cluster: 'c', run: id, mode: 'pause', node: 'h1', bytes: 1, together: [] };
  return { id, time: '2025-12-31T00:00:00.000Z', stack, ...facts, ...more };
}

const saved: Readonly<Record<string, Snapshot[]>> = {
  shop_data: [snapshot('aa11', 'shop'), snapshot('aa22', 'shop')],
  bank_data: [snapshot('bb11', 'bank')],
  shop_eu_data: [snapshot('cc11', 'shop_eu')],
  pg: [snapshot('dd11', '', { run: 'one', together: ['wal'] }), snapshot('dd22', '', { together: ['wal'] })],
  wal: [snapshot('ee11', '', { run: 'one', together: ['pg'] })],
};

describe('API: backups of volumes', () => {
  let stacks: TwoStacks;
  let cluster: TestVolumes;
  let admin: TestApi;

  const restore = (name: string, body: object = {}, client = admin) =>
    client.post(`/swarm/volumes/${name}/restore`, body);
  const restored = (name: string) =>
    (cluster.volume(name).Operation as RestoreOperation).Snapshots.map(({ To, ID }) => `${To} ${ID}`);
  async function refused(request: Promise<Answer>, status: number, message: RegExp): Promise<void> {
    const answer = await request;
    assert.match(answer.text, message);
    assert.equal(answer.status, status);
  }
  function setTarget(target: string): void {
    const object = cluster.host.store.cluster()!;
    const Labels = { 'shoal.backup.target': target, 'shoal.backup.secret': target && 'backup' };
    cluster.host.apply([
      { op: 'update', kind: 'cluster', object: { ...object, Spec: { ...object.Spec, Labels } } },
    ]);
  }

  beforeEach(async () => {
    stacks = await TwoStacks.start();
    admin = stacks.local;
    cluster = new TestVolumes(admin);
    for (const stack of ['shop', 'bank']) cluster.record(`${stack}_data`, 'h1', stack);
    await succeeds(
      admin.post('/secrets/create', { Name: 'backup', Data: base64('RESTIC_PASSWORD=hunter2') }),
    );
    setTarget('/mnt/backups');
    const request = async (_node: string, _kind: string, { name }: { name: string }) => ({
      snapshots: saved[name] ?? [],
    });
    Object.assign((cluster.host.membership() as { cluster: ManagedCluster }).cluster.volumeHosts, {
      request,
    });
  });
  afterEach(() => stacks.close());

  it('refuses a backup without a target, and stores no credentials in the operation', async () => {
    await succeeds(admin.post('/swarm/volumes/shop_data/backup'));
    await refused(admin.post('/swarm/volumes/shop_data/backup'), 409, /is being backed up/);
    await succeeds(restore('bank_data', { Force: true }));
    assert.doesNotMatch(JSON.stringify([cluster.host.store.list('volume'), stacks.written]), /hunter2/);
    setTarget('');
    await refused(admin.post('/swarm/volumes/shop_data/backup'), 400, /no backup target/);
  });

  it('a restore uses the latest snapshot, or the only snapshot with the given id prefix', async () => {
    await refused(restore('shop_data', { Snapshot: 'aa', Force: true }), 400, /several snapshots/);
    await refused(restore('shop_data', { Snapshot: 'ff', Force: true }), 404, /has no snapshot ff/);
    await refused(restore('other', { Node: 'h2' }), 404, /no snapshots in \/mnt\/backups on node h2/);
    await succeeds(restore('shop_data', { Snapshot: 'aa1', As: 'first' }));
    await succeeds(restore('shop_data', { Force: true }));
    assert.deepEqual([restored('first'), restored('shop_data')], [['first aa11'], ['shop_data aa22']]);
  });

  it('a restore needs --force while the volume’s node is down, but not after that node was removed', async () => {
    cluster.markDown('h1');
    await refused(restore('shop_data', { Node: 'h2' }), 400, /has data. Add --force/);
    cluster.removeNode('h1');
    await refused(restore('shop_data'), 400, /node h1 is not in the cluster: choose another one with --node/);
    await succeeds(restore('shop_data', { Node: 'h2' }));
  });

  it('restoring an unknown volume adds the volume to the stack that is named in the snapshot', async () => {
    cluster.report('h2', 'pg');
    await refused(restore('pg', { Node: 'h2' }), 400, /has data. Add --force/);
    const { json } = await succeeds(restore('pg', { Node: 'h2', Force: true }));
    assert.deepEqual([json.LeftOut, cluster.volume('pg').Operation?.StopsUsers], [['wal'], true]);
    await succeeds(admin.delete('/stacks/shop'));
    await succeeds(restore('shop_eu_data', { Node: 'h2' }));
    assert.deepEqual(cluster.volume('shop_eu_data').Spec.Labels, labelsOf('shop_eu'));
  });

  for (const [body, expected] of [
    [{}, ['pg dd11']],
    [{ With: ['wal'] }, ['pg dd11', 'wal ee11']],
    [{ Node: 'h2' }, /Add --with wal/],
  ] as const) {
    it(`when a host directory is mounted together with the volume, a restore overwrites the directory only if the request names it: ${JSON.stringify(body)}`, async () => {
      for (const name of ['pg', 'wal']) cluster.record(name, 'h1');
      await cluster.create('db', ['pg', 'wal']);
      cluster.changeVolume('wal', { Path: '/srv/wal' });
      const answer = restore('pg', { Snapshot: 'dd11', Force: true, ...body });
      if (expected instanceof RegExp) return void (await refused(answer, 400, expected));
      await succeeds(answer);
      assert.deepEqual(restored('pg'), expected);
    });
  }

  it('restores volumes that are mounted together only from snapshots taken at the same time', async () => {
    for (const name of ['pg', 'wal']) cluster.record(name, 'h1');
    await cluster.create('db', ['pg', 'wal']);
    await refused(restore('pg', { Force: true }), 400, /its own snapshot from that time is missing.*--alone/);
    await succeeds(restore('pg', { Snapshot: 'dd11', Force: true }));
    assert.deepEqual(restored('wal'), ['pg dd11', 'wal ee11']);
  });

  it('a user who is limited to one stack can’t access the backups of other stacks', async () => {
    const shop = await stacks.user({ Stacks: ['shop'], Grants: ['volume:bank_data'] });
    const ids = async (name: string) =>
      (await succeeds(shop.get(`/swarm/volumes/${name}/snapshots?node=h2`))).json.map(
        ({ ID }: ListedSnapshot) => ID,
      );
    assert.deepEqual(
      [await ids('shop_data'), await ids('bank_data'), await ids('shop_eu_data')],
      [['aa11', 'aa22'], [], []],
    );
    await refused(shop.get('/swarm/volumes/pg/snapshots'), 403, /no access/);
    await refused(shop.post('/swarm/volumes/bank_data/backup'), 403, /no access/);
    await refused(restore('bank_data', { As: 'shop_copy' }, shop), 403, /no access/);
    await refused(restore('shop_eu_data', { As: 'shop_copy', Node: 'h2' }, shop), 404, /has no snapshots/);
    for (const As of ['bank_data', 'bank_new', 'plain'])
      await refused(restore('shop_data', { As, Force: true }, shop), 403, /no access/);
    await refused(restore('shop_x%2F..%2Fbank', { Node: 'h2' }, shop), 400, /not the name of a volume/);
    await succeeds(restore('shop_data', { As: 'shop_copy' }, shop));
    assert.deepEqual(cluster.volume('shop_copy').Spec.Labels, labelsOf('shop'));
  });

  describe('the backup schedule', () => {
    /** Proposes the changes for all reconciler keys in one log entry, as the leader's loop does. */
    function reconcile(): void {
      const { store, clock, random } = cluster.host;
      for (let round = 0; round < 5; round += 1) {
        const changes = backupScheduler
          .allKeys(store)
          .flatMap(
            (key) =>
              backupScheduler.reconcile(store, key, clock.now(), (() => newId(random)) as NewId).changes,
          );
        if (changes.length === 0) return;
        cluster.host.apply(changes);
      }
      assert.fail('it did not come to rest');
    }
    const report = async (client = admin): Promise<string[]> =>
      ((await succeeds(client.get('/swarm/problems'))).json as Problem[])
        .filter(({ Kind }) => Kind === 'backup')
        .map((problem) => `${problem.Object.Name}: ${problem.Cause}`);

    it('starts a single operation when the backup is due for several volumes that are mounted together', async () => {
      for (const name of ['pg', 'wal']) cluster.record(name, 'h1');
      await cluster.create('db', ['pg', 'wal'], { Labels: { 'shoal.backup': '@hourly' } });
      reconcile();
      assert.deepEqual(
        [cluster.volume('wal').Operation, cluster.volume('wal').Backup?.Schedule?.DueAt],
        [undefined, '2026-01-01T01:00:00.000Z'],
      );
      cluster.host.clock.advance(3 * 3_600_000);
      assert.deepEqual(
        await report(),
        ['pg', 'wal'].map(
          (name) =>
            `${name}: its backup was due at 2026-01-01T01:00:00.000Z and has not run; none has succeeded yet`,
        ),
      );
      assert.deepEqual(await report(await stacks.user({ Stacks: ['shop'] })), []);
      reconcile();
      assert.equal(cluster.volume('pg').Operation?.Kind, 'backup');
      assert.deepEqual(cluster.volume('wal').Operation, cluster.volume('pg').Operation);
      assert.equal(cluster.volume('shop_data').Backup, undefined);
    });

    it('refuses services that disagree about a volume, but goes on with those that are stored', async () => {
      const hourly = { 'shoal.backup': '@hourly' };
      const longer = { ...hourly, 'shoal.backup.keep': '50' };
      const create = (name: string, mounts: object[], Labels: object) =>
        admin.post('/services/create', mountingSpec(name, mounts, { Labels }));
      for (const name of ['pg', 'wal']) cluster.record(name, 'h1');
      await cluster.create('db', ['pg', 'wal'], { Labels: hourly });
      const wal = volumeMount('wal');
      await refused(
        create('other', [wal], longer),
        400,
        /backups of volume wal, and has other values for shoal.backup.keep\./,
      );
      await succeeds(create('reader', [{ ...wal, ReadOnly: true }], longer));
      await succeeds(create('excluding', [wal], { ...longer, 'shoal.backup.exclude': '/wal' }));
      await succeeds(create('other', [wal], hourly));
      const other = () => cluster.host.store.find('service', 'name', 'other')[0]!;
      const Spec = { ...other().Spec, Labels: longer };
      cluster.host.apply([{ op: 'update', kind: 'service', object: { ...other(), Spec } }]);
      const changed = mountingSpec('other', [wal], { Labels: { ...longer, team: 'shop' } });
      await succeeds(admin.post(`/services/other/update?version=${other().Version.Index}`, changed));
      reconcile();
      assert.equal(cluster.volume('wal').Backup?.Schedule?.Text, '@hourly');
      assert.match((await report()).join(), /other: its backup labels are ignored, because service db also/);
    });

    it('does not back up another stack’s volume, and reports each schedule that backs up nothing', async () => {
      const Labels = { ...labelsOf('shop'), 'shoal.backup': '@hourly' };
      await cluster.create('shop_guest', ['bank_data'], { Labels });
      await cluster.create('shop_many', ['shop_cache'], { Labels, Mode: { Replicated: { Replicas: 2 } } });
      await cluster.create('shop_none', [], { Labels });
      reconcile();
      assert.equal(cluster.volume('bank_data').Backup, undefined);
      assert.deepEqual(
        (await report()).map((text) => text.split('it has a backup schedule, but ')[1]),
        [
          'volume bank_data belongs to another stack, so it is not backed up',
          'volume shop_cache is not recorded on one node, so it is not backed up',
          'it mounts no named volume',
        ],
      );
      setTarget('');
      assert.match((await report())[0]!, /but the cluster has no backup target$/);
    });
  });
});
