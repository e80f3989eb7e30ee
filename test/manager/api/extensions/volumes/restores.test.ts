/** Tests which snapshot a restore chooses, and when it loads a dump. Fake nodes return snapshots from a table. */

import assert from 'node:assert/strict';
import type { ManagedCluster } from '../../../../../manager/api/api-host.ts';
import { needsImage } from '../../../../../manager/model/images/image-use.ts';
import { seriesOf } from '../../../../../manager/model/volumes/records.ts';
import type { Snapshot } from '../../../../../proto/backup/snapshot-tags.ts';
import type { RestoreOperation } from '../../../../../proto/volumes/backup-requests.ts';
import { base64, succeeds, TwoStacks } from '../../access/two-stacks.ts';
import { TestVolumes } from './test-volumes.ts';

describe('API: restores of volumes', () => {
  let stacks: TwoStacks;
  let cluster: TestVolumes;
  let saved: Record<string, Snapshot[]>;

  const hoursAgo = (hours: number) => new Date(cluster.host.clock.now() - hours * 3_600_000).toISOString();
  const restore = (name: string, body: object = {}) =>
    stacks.local.post(`/swarm/volumes/${name}/restore`, body);
  const operation = (name: string) => cluster.volume(name).Operation as RestoreOperation;

  /** Adds a snapshot to the volume's current series of backups. */
  function save(name: string, id: string, hours: number, more: Partial<Snapshot> = {}): void {
    const volume = cluster.volume(name);
    const facts = { cluster: 'c', stack: '', run: id, mode: 'pause', bytes: 1, together: [] };
    saved[name] ??= [];
    saved[name].push({
      id,
      time: hoursAgo(hours),
      series: seriesOf(volume),
      node: volume.Hostname,
      ...facts,
      ...more,
    });
  }

  async function refusal(name: string, body: object = {}): Promise<string> {
    const { status, json } = await restore(name, body);
    assert.equal(status, 400);
    return json.message;
  }

  const assignEmpty = (name: string, Node: string) =>
    succeeds(stacks.local.post(`/swarm/volumes/${name}/assign`, { Node, Empty: true }));

  beforeEach(async () => {
    stacks = await TwoStacks.start();
    cluster = new TestVolumes(stacks.local);
    saved = {};
    cluster.record('orders', 'h1');
    await succeeds(stacks.local.post('/secrets/create', { Name: 'keys', Data: base64('RESTIC_PASSWORD=x') }));
    const object = cluster.host.store.cluster()!;
    const Labels = { 'shoal.backup.target': '/mnt/backups', 'shoal.backup.secret': 'keys' };
    cluster.host.apply([
      { op: 'update', kind: 'cluster', object: { ...object, Spec: { ...object.Spec, Labels } } },
    ]);
    Object.assign((cluster.host.membership() as { cluster: ManagedCluster }).cluster.volumeHosts, {
      request: async (_node: string, _kind: string, { name }: { name: string }) => ({
        snapshots: saved[name] ?? [],
      }),
    });
  });
  afterEach(() => stacks.close());

  describe('a restore without a snapshot id', () => {
    for (const mode of ['pause', 'dump']) {
      it(`is refused after assign --empty, and suggests the newest snapshots from before and after the assignment (mode ${mode})`, async () => {
        save('orders', 'aa', 30, { mode });
        save('orders', 'bb', 6, { mode });
        await assignEmpty('orders', 'h2');
        save('orders', 'cc', 0.5, { mode });
        const message = await refusal('orders', { As: 'copy' });
        assert.match(
          message,
          /before that new start is bb, made 6 hours ago on node h1: "shoal volume restore orders bb --as copy"/,
        );
        assert.match(
          message,
          /latest is cc, made 30 minutes ago on node h2: "shoal volume restore orders cc --as copy"/,
        );
        await succeeds(restore('orders', { Snapshot: 'bb', As: 'copy' }));
        await succeeds(restore('orders', { Snapshot: 'cc', As: 'other' }));
      });
    }

    it('uses the latest snapshot when no backup was made after assign --empty', async () => {
      save('orders', 'aa', 6);
      await assignEmpty('orders', 'h2');
      await succeeds(restore('orders', { Force: true }));
      assert.equal(operation('orders').Snapshots[0]?.ID, 'aa');
    });

    it('suggests commands for the last snapshots of a removed volume and of another cluster, and keeps the user’s flags in them', async () => {
      save('orders', 'aa', 9, { cluster: 'lost', series: 'first-0' });
      save('orders', 'bb', 6, { series: 'removed-0' });
      save('orders', 'cc', 3);
      const commands = (await refusal('orders', { Node: 'h2', Force: true })).match(
        /shoal volume restore [^"]*/g,
      );
      assert.deepEqual(
        commands,
        ['bb', 'aa', 'cc'].map((id) => `shoal volume restore orders ${id} --node h2 --force`),
      );
    });

    it('is refused when another volume of the same restore has been recreated with new data', async () => {
      cluster.record('log', 'h1');
      await cluster.create('db', ['orders', 'log']);
      save('orders', 'aa', 6, { run: 'one', together: ['log'] });
      save('log', 'bb', 6, { run: 'one', together: ['orders'], series: 'removed-0' });
      save('orders', 'cc', 3, { run: 'two', together: ['log'] });
      save('log', 'dd', 3, { run: 'two', together: ['orders'] });
      assert.match(await refusal('orders', { Force: true }), /"shoal volume restore log bb --force"/);
      await succeeds(restore('log', { Snapshot: 'bb', Force: true }));
      assert.deepEqual(
        operation('orders').Snapshots.map(({ ID }) => ID),
        ['bb', 'aa'],
      );
    });

    it('succeeds once a snapshot is newer than the last restore, but is refused again after assign --empty', async () => {
      save('orders', 'aa', 9, { series: 'removed-0' });
      save('orders', 'bb', 6);
      const volume = cluster.volume('orders');
      const Restored = { Series: seriesOf(volume), At: hoursAgo(5) };
      cluster.host.apply([{ op: 'update', kind: 'volume', object: { ...volume, Restored } }]);
      assert.match(await refusal('orders', { As: 'copy' }), /The latest is bb/);
      save('orders', 'cc', 4);
      await succeeds(restore('orders', { As: 'copy' }));
      assert.equal(operation('copy').Snapshots[0]?.ID, 'cc');
      await assignEmpty('orders', 'h2');
      save('orders', 'dd', 3);
      assert.match(await refusal('orders', { As: 'other' }), /before that new start is cc.*The latest is dd/);
    });
  });

  describe('a restore of a dump', () => {
    const Labels = { 'shoal.backup.dump': 'pg_dump', 'shoal.backup.load': 'psql' };

    beforeEach(() => {
      save('orders', 'aa', 1, { mode: 'dump' });
    });

    it('lets the service load the dump, and writes the dump to a file only in a new volume', async () => {
      const { json } = await cluster.create('db', ['orders'], { Labels });
      assert.match(await refusal('orders'), /has data. Add --force/);
      await succeeds(restore('orders', { As: 'copy' }));
      await succeeds(restore('orders', { Force: true }));
      assert.deepEqual(
        [operation('copy').Load, operation('orders').Load],
        [undefined, { ServiceID: json.ID, Slot: 1, Volumes: ['orders'] }],
      );
    });

    it('loads the dump with the service of the volume that --as names, and never replaces data by the dump file', async () => {
      for (const name of ['staging', 'plain', 'unused']) cluster.record(name, 'h1');
      const { json } = await cluster.create('staging-db', ['staging'], { Labels });
      await cluster.create('plain-db', ['plain']);
      assert.match(
        await refusal('orders', { As: 'plain', Force: true }),
        /service plain-db has no label shoal.backup.load/,
      );
      assert.match(
        await refusal('orders', { As: 'unused', Force: true }),
        /no service that could load it mounts volume unused/,
      );
      assert.equal((await succeeds(restore('orders', { As: 'staging', Force: true }))).json.IsLoaded, true);
      assert.deepEqual(operation('staging').Load, { ServiceID: json.ID, Slot: 1, Volumes: ['staging'] });
    });

    const named = { 'shoal.backup.dump-of': '/orders' };
    // 0.6.0 saved the dump for both volumes.
    for (const [mode, labels, name, body, expected] of [
      ['pause', named, 'orders', {}, 'orders uploads, loads orders'],
      ['pause', named, 'uploads', {}, 'uploads orders, loads orders'],
      ['pause', named, 'uploads', { Alone: true }, 'uploads, loads undefined'],
      ['dump', {}, 'orders', {}, 'orders, loads orders'],
      ['dump', named, 'orders', {}, 'orders, loads orders'],
      ['dump', {}, 'orders', { With: ['uploads'] }, 'orders uploads, loads orders,uploads'],
      ['dump', named, 'uploads', {}, /stands for \/orders of service db, and not for volume uploads/],
    ] as const) {
      it(`beside a second volume in the mode ${mode}: ${name} ${JSON.stringify({ ...labels, ...body })}`, async () => {
        cluster.record('uploads', 'h1');
        await cluster.create('db', ['orders', 'uploads'], { Labels: { ...Labels, ...labels } });
        save('orders', 'bb', 0, { mode: 'dump', run: 'both', together: ['uploads'] });
        save('uploads', 'cc', 0, { mode, run: 'both', together: ['orders'] });
        if (expected instanceof RegExp) return assert.match(await refusal(name, { Force: true }), expected);
        const { json } = await succeeds(restore(name, { Force: true, ...body }));
        assert.equal(`${json.Volumes.join(' ')}, loads ${operation(name).Load?.Volumes}`, expected);
      });
    }

    it('allows pulling the service’s built image only on the node that loads the dump', async () => {
      await cluster.create('db', ['orders'], { Labels });
      const mayGet = (image: string) =>
        ['h1', 'h2', 'h3'].filter((name) => needsImage(cluster.host.store, cluster.node(name).ID, image));
      await succeeds(restore('orders', { As: 'copy', Node: 'h3' }));
      assert.deepEqual(mayGet('db:1'), []);
      await succeeds(restore('orders', { Force: true, Node: 'h3' }));
      assert.deepEqual([mayGet('db:1'), mayGet('other:1')], [['h3'], []]);
    });

    it('loads a replica’s volume in that replica’s slot', async () => {
      cluster.record('shard-2', 'h1');
      save('shard-2', 'bb', 1, { mode: 'dump' });
      await cluster.create('db', ['shard-{{.Task.Slot}}'], { Labels, Mode: { Replicated: { Replicas: 2 } } });
      await succeeds(restore('shard-2', { Force: true }));
      assert.equal(operation('shard-2').Load?.Slot, 2);
    });

    it('says how to add the label shoal.backup.load when it is missing', async () => {
      await cluster.create('db', ['orders'], { Labels: { 'shoal.backup.dump': 'pg_dump' } });
      assert.match(
        await refusal('orders', { Force: true }),
        /service db has no label shoal.backup.load.*"shoal service update --detach --backup-load '.*' db"/,
      );
    });

    it('in a new cluster, needs a service that mounts the volume, but that service may have no replicas', async () => {
      saved.lost = saved.orders!;
      assert.match(await refusal('lost', { Node: 'h1' }), /no service that could load it mounts volume lost/);
      await cluster.create('db', ['lost'], { Labels, Mode: { Replicated: { Replicas: 0 } } });
      await succeeds(restore('lost', { Node: 'h1' }));
      assert.ok(operation('lost').Load);
    });
  });
});
