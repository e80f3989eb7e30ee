/** Tests the remedies for volumes by running their commands with the real client. */

import assert from 'node:assert/strict';
import { statSync } from 'node:fs';
import { LocalVolumes } from '../../../agent/volumes/local-volumes.ts';
import type { ManagedCluster } from '../../../manager/api/api-host.ts';
import { copyOn } from '../../../manager/model/volumes/copies.ts';
import { seriesOf } from '../../../manager/model/volumes/records.ts';
import { problemsOf } from '../../../manager/problems/problems.ts';
import { volumeAdviser } from '../../../manager/volumes/volume-advice.ts';
import type { Remedy } from '../../../proto/api/problems.ts';
import type { Snapshot } from '../../../proto/backup/snapshot-tags.ts';
import { type NodeId, newId } from '../../../proto/objects/ids.ts';
import { stackLabel } from '../../../proto/objects/objects.ts';
import { remedyLine } from '../../../proto/problems/remedies.ts';
import { directoryName, projectServiceLabel } from '../../../proto/syntax/host-directory.ts';
import type { RestoreOperation } from '../../../proto/volumes/backup-requests.ts';
import { oldCopyName } from '../../../proto/volumes/copy-names.ts';
import { waitFor } from '../../agent/wait.ts';
import { runShoal } from '../../cli/clusters/daemon.ts';
import { runRemedy } from '../../cli/diagnosis/run-remedy.ts';
import { plain } from '../../plain.ts';
import { base64, succeeds } from '../api/access/two-stacks.ts';
import { mountingSpec, TestVolumes, volumeMount } from '../api/extensions/volumes/test-volumes.ts';
import { TestApi } from '../api/host.ts';
import { TransferCluster } from './operations/transfer-cluster.ts';

const minute = 60_000;

describe('the advice for a volume’s problem', function () {
  this.timeout(60_000);
  let cluster: TestVolumes;
  let saved: Snapshot[];

  const problem = (name = 'orders') =>
    plain(cluster.host.problems.list()).find((one) => one.Kind === 'volume' && one.Object.Name === name);
  const ways = (name?: string) =>
    problem(name)!.Advice.filter(({ Host, IsReadOnly }) => !Host && !IsReadOnly);
  const commands = (name?: string) => ways(name).flatMap(({ Command }) => Command ?? []);
  const run = (remedy: Remedy | undefined) => runRemedy(cluster.api.socketPath, remedy);

  /** Records a backup, and then lets a quarter of an hour pass. */
  function backUp(id: string, mode: Snapshot['mode'] = 'pause'): void {
    cluster.host.clock.advance(minute);
    const time = new Date(cluster.host.clock.now()).toISOString();
    const series = seriesOf(cluster.volume('orders'));
    saved.push({
      id,
      time,
      series,
      mode,
      node: 'h1',
      cluster: 'c',
      stack: '',
      run: id,
      bytes: 1,
      together: [],
    });
    cluster.changeVolume('orders', { Backup: { LastSuccess: { At: time, Snapshot: id, Bytes: 1 } } });
    cluster.host.clock.advance(15 * minute);
  }

  /** No leader runs here, so the client must not wait for the restore. */
  async function startRestore(remedy: Remedy | undefined): Promise<RestoreOperation> {
    await run({ ...remedy!, Command: `${remedy?.Command} --detach` });
    return cluster.volume('orders').Operation as RestoreOperation;
  }

  beforeEach(async () => {
    cluster = new TestVolumes(await TestApi.start());
    saved = [];
    cluster.record('orders', 'h1');
    await succeeds(
      cluster.api.post('/secrets/create', {
        Name: 'keys',
        Data: base64('RESTIC_PASSWORD=x\nAWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b'),
      }),
    );
    const object = cluster.host.store.cluster()!;
    const Labels = { 'shoal.backup.target': 's3:https://s3.test/shoal', 'shoal.backup.secret': 'keys' };
    cluster.host.apply([
      { op: 'update', kind: 'cluster', object: { ...object, Spec: { ...object.Spec, Labels } } },
    ]);
    const { volumeHosts } = (cluster.host.membership() as { cluster: ManagedCluster }).cluster;
    Object.assign(volumeHosts, { request: async () => ({ snapshots: saved, sizes: [] }) });
  });
  afterEach(() => cluster.api.close());

  it('offers no restore when there is no backup, and suggests a node that meets the constraints', async () => {
    await cluster.create('db', ['orders'], { Constraints: ['node.hostname!=h2'] });
    cluster.markDown('h1');
    assert.equal(problem()!.Advice[0]!.Host, 'h1');
    assert.deepEqual(ways(), [
      { Text: 'to discard all its data and start empty', Command: 'shoal volume assign orders h3 --empty' },
    ]);
    await run(ways()[0]);
    assert.equal(problem(), undefined);
  });

  it('offers the data of a host that has joined again as a new node, without speaking of a loss', async () => {
    await cluster.create('db', ['orders']);
    const former = cluster.node('h1');
    cluster.markDown('h1');
    const ID = newId<NodeId>(cluster.host.random);
    cluster.host.apply([{ op: 'create', kind: 'node', object: { ...former, ID } }]);
    const [remedy, ...others] = problem()!.Advice;
    assert.match(
      remedy!.Text,
      /h1 has joined again as a new node; to continue with the data that it has kept/,
    );
    assert.deepEqual([remedy!.Command, others], [`shoal volume assign orders ${ID}`, []]);
    const listed = await runShoal(['-H', `unix://${cluster.api.socketPath}`, 'volume', 'ls']);
    assert.match(listed.stdout + listed.stderr, new RegExp(`host that joined again .*assign orders ${ID}`));
    await run(remedy);
    assert.equal(problem(), undefined);
  });

  it('does not advise removing the volume of an image whose service has not started yet', async () => {
    await cluster.create('db', ['orders']);
    const service = cluster.host.store.find('service', 'name', 'db')[0]!;
    const object = { ...service, Private: { ...service.Private, KeepsData: true as const } };
    cluster.host.apply([{ op: 'update', kind: 'service', object }]);
    for (const name of ['db.data.1', 'gone.data.1']) cluster.record(name, 'h1');
    cluster.markDown('h1');
    assert.doesNotMatch(commands('db.data.1').join(), /volume rm/);
    assert.deepEqual(commands('gone.data.1'), ['shoal volume rm --force gone.data.1']);
  });

  it('offers no command when no node can run the service', async () => {
    await cluster.create('db', ['orders'], { Constraints: ['node.hostname==h1'] });
    cluster.markDown('h1');
    assert.deepEqual(commands(), []);
    assert.match(ways()[0]!.Text, /^no node can run its services/);
  });

  it('lists the backup and its age ahead of an old copy, and the advice does not change as time passes', async () => {
    await cluster.create('db', ['orders']);
    const { clock } = cluster.host;
    cluster.report('h3', oldCopyName('orders', clock.now()));
    backUp('aa11');
    cluster.markDown('h1');
    const before = problem();
    const [first, second, last] = ways().map((one) => remedyLine(one, clock.now()));
    assert.match(
      first!,
      /backup of .* \(the data is 15 minutes old\): shoal volume restore orders aa11 --node h2 --force$/,
    );
    assert.match(second!, /old copy on h3, whose age is unknown/);
    assert.match(last!, /--empty$/);
    clock.advance(10 * minute);
    assert.deepEqual(problem(), before);

    // A node that returns after the backup renames its data to an old copy. The data in that copy is still older than the backup.
    cluster.report('h3', oldCopyName('orders', clock.now()));
    assert.equal((await startRestore(ways()[0])).Target, cluster.node('h2').ID);
  });

  it('counts a copy’s age from its node’s failure, and lists the backup first and then the replaced copies, newest first', async () => {
    await cluster.create('db', ['orders']);
    const { clock } = cluster.host;
    const assign = (Node: string) =>
      succeeds(cluster.api.post('/swarm/volumes/orders/assign', { Node, Empty: true }));
    const markerOf = (Generation: number) => ({ ID: cluster.volume('orders').ID, Generation });
    backUp('aa11');
    cluster.markDown('h1');
    clock.advance(20 * minute);
    await assign('h2');
    cluster.report('h2', 'orders', { Marker: markerOf(2) });
    clock.advance(5 * minute);
    await assign('h3');
    clock.advance(5 * minute);
    cluster.changeNode('h1', { Status: { ...cluster.node('h1').Status, State: 'ready' } });
    cluster.report('h1', oldCopyName('orders', clock.now()));
    cluster.markDown('h3');
    const lines = ways().map((one) => remedyLine(one, clock.now()));
    assert.match(lines[0]!, /restore the backup.*45 minutes old/);
    assert.match(lines[1]!, /the copy on h2, which .* has since got other data.*is 5 minutes old/);
    assert.match(lines[2]!, /the copy on h1, which .* has since got other data.*30 minutes old/);
    assert.match(lines[3]!, /the old copy on h1, whose age is unknown/);
    await run(ways()[2]);
    assert.equal(problem(), undefined);
  });

  it('after a move, lists the old copy ahead of the backup, unless the backup is newer or the data has been replaced', async () => {
    await cluster.create('db', ['orders']);
    const { clock } = cluster.host;
    backUp('aa11');
    const Until = new Date(clock.now()).toISOString();
    const FormerMarker = { ID: cluster.volume('orders').ID, Generation: 1 };
    cluster.report('h3', oldCopyName('orders', clock.now()), { FormerMarker });
    cluster.report('h2', oldCopyName('orders', clock.now() + minute));
    cluster.changeVolume('orders', { Generation: 2, Ended: [{ Generation: 1, Until, IsMoved: true }] });
    cluster.markDown('h1');
    const order = () => ways().flatMap(({ Text }) => /backup|old copy on h\d/.exec(Text) ?? []);
    assert.deepEqual([order(), ways()[0]!.DataFrom], [['old copy on h3', 'backup'], Until]);
    // A 0.3.0 manager does not record why a generation ended.
    cluster.changeVolume('orders', { Generation: 3 });
    assert.deepEqual(order(), ['backup', 'old copy on h3']);
    assert.match(ways()[1]!.Text, /in use until [^(]* \(the volume has since got other data/);
    cluster.changeVolume('orders', { Generation: 2 });
    backUp('bb22');
    assert.deepEqual(order(), ['backup', 'old copy on h3']);
  });

  it('suggests listing the snapshots first when the last backup may contain an empty volume', async () => {
    await cluster.create('db', ['orders']);
    backUp('aa11');
    await succeeds(cluster.api.post('/swarm/volumes/orders/assign', { Node: 'h2', Empty: true }));
    backUp('bb22');
    cluster.markDown('h2');
    assert.equal(problem()!.Advice[1]!.Command, 'shoal volume snapshots orders');
    assert.equal((await startRestore(ways()[0])).Snapshots[0]!.ID, 'bb22');
  });

  it('restores the latest snapshot when the cluster’s record of the last backup is outdated', async () => {
    await cluster.create('db', ['orders']);
    backUp('aa11');
    backUp('bb22');
    const LastSuccess = { At: '2001-01-01T00:00:00.000Z', Snapshot: 'aa11', Bytes: 1 };
    cluster.changeVolume('orders', { Backup: { LastSuccess } });
    cluster.removeNode('h1');
    assert.equal((await startRestore(ways()[1])).Snapshots[0]!.ID, 'bb22');
  });

  it('offers no restore of a dump that no service can load', async () => {
    await cluster.create('db', ['orders'], { Labels: { 'shoal.backup.dump': 'pg_dump' } });
    backUp('aa11', 'dump');
    cluster.markDown('h1');
    assert.match(ways()[0]!.Text, /is a dump.* the label shoal.backup.load/);
    assert.deepEqual(commands(), ['shoal volume assign orders h2 --empty']);
  });

  it('restores a dump by loading it', async () => {
    await cluster.create('db', ['orders'], {
      Labels: { 'shoal.backup.dump': 'pg_dump', 'shoal.backup.load': 'psql' },
    });
    backUp('aa11', 'dump');
    cluster.markDown('h1');
    const { Target, Load } = await startRestore(ways()[0]);
    assert.deepEqual([Target, Load?.Slot], [cluster.node('h2').ID, 1]);
  });

  it('does not promise a restore from a damaged repository', async () => {
    await cluster.create('db', ['orders']);
    backUp('aa11');
    const Check = { At: '', Count: 1, Damage: { Since: saved[0]!.time, Message: 'a pack is missing' } };
    cluster.changeVolume('orders', { Backup: { ...cluster.volume('orders').Backup, Check } });
    cluster.markDown('h1');
    assert.match(problem()!.Remedies[1]!, /damaged.*: shoal volume snapshots orders$/);
    assert.deepEqual(commands(), ['shoal volume assign orders h2 --empty']);
    for (const Command of ['shoal volume snapshots orders --node h2', 'shoal volume ls'])
      assert.match(
        await run({ Text: '', Command }),
        /repository of volume orders is damaged.*a pack is missing/,
      );
  });

  it('first suggests bringing a missing directory back, because that loses no data', async () => {
    await cluster.create('db', ['orders']);
    cluster.report('h1', 'orders', 'none');
    cluster.changeVolume('orders', { Path: '/srv/orders' });
    assert.match(problem()!.Remedies[0]!, /bring \/srv\/orders back on h1/);
  });

  it('offers another copy, and offers an empty volume only on a node that has no copy', async () => {
    await cluster.create('db', ['orders']);
    cluster.report('h2', 'orders');
    cluster.removeNode('h1');
    assert.deepEqual(commands(), ['shoal volume assign orders h2', 'shoal volume assign orders h3 --empty']);
    await run(ways()[1]);
    assert.equal(problem(), undefined);
  });

  it('brings all volumes of one task to the same node', async () => {
    cluster.record('wal', 'h1');
    await cluster.create('db', ['orders', 'wal']);
    cluster.markDown('h1');
    await run(ways('orders').at(-1));
    await run(ways('wal').at(-1));
    assert.deepEqual([cluster.volume('orders').Hostname, cluster.volume('wal').Hostname], ['h2', 'h2']);
  });

  it('names the directories that a restore or a move also affects', async () => {
    const directory = directoryName('shop', '/srv/files');
    cluster.record(directory, 'h1', 'shop');
    cluster.report('h1', directory, { ...copyOn(cluster.node('h1'), directory), Path: '/srv/files' });
    cluster.changeVolume('orders', { Spec: { Name: 'orders', Labels: { [stackLabel]: 'shop' } } });
    cluster.changeVolume(directory, { Path: '/srv/files' });
    const mounts = [volumeMount('orders'), { Type: 'bind', Source: '/srv/files', Target: '/files' }];
    await succeeds(
      cluster.api.post(
        '/services/create',
        mountingSpec('db', mounts, { Labels: { [stackLabel]: 'shop', [projectServiceLabel]: 'db' } }),
      ),
    );
    backUp('aa11');
    saved = saved.map((one) => ({ ...one, together: [directory] }));
    cluster.changeVolume(directory, { Backup: cluster.volume('orders').Backup! });
    const notes = await run({ Text: '', Command: 'shoal node update --availability drain h1' });
    assert.match(notes, new RegExp(`on other nodes: shoal volume move ${directory} h[23]$`, 'm'));
    assert.equal(commands()[1], `shoal volume move orders h2 --with ${directory}`);
    cluster.markDown('h1');
    assert.match(ways()[0]!.Text, new RegExp(`also of ${directory}`));
    assert.deepEqual(
      (await startRestore(ways()[0])).Snapshots.map(({ To }) => To),
      ['orders', directory],
    );
  });

  it('suggests a constraint with the node’s name to resolve a warning about mounts', async () => {
    await cluster.create('web', ['orders'], { Mode: { Replicated: { Replicas: 2 } } });
    const advice = () =>
      plain(cluster.host.problems.list()).flatMap((one) => (one.ID.endsWith('mounts') ? one.Advice : []));
    assert.doesNotMatch(JSON.stringify(advice()), /NODE/);
    const remedies = advice().filter(({ Command }) => Command);
    assert.deepEqual(remedies.map(({ Command }) => Command).sort(), [
      'shoal service update --constraint-add node.hostname==h1 web',
    ]);
    for (const remedy of remedies) await run({ ...remedy, Command: `${remedy.Command} --detach` });
    assert.deepEqual(advice(), []);
  });

  const others: [string, () => unknown][] = [
    ['is missing', () => cluster.report('h1', 'orders', 'none')],
    ['was replaced', () => cluster.report('h1', 'orders')],
    [
      'is on a drained node',
      () => cluster.changeNode('h1', { Spec: { ...cluster.node('h1').Spec, Availability: 'drain' } }),
    ],
  ];
  for (const [state, cause] of others) {
    it(`running the first remedy resolves the problem of a volume that ${state}`, async () => {
      await cluster.create('db', ['orders']);
      cause();
      await run(problem()!.Advice[0]);
      assert.equal(problem(), undefined);
    });
  }

  it('running the suggested commands resolves both a conflict between copies and an unused volume', async () => {
    await cluster.createAmbiguous('queue', 'jobs');
    await run(ways('jobs')[1]);
    cluster.markDown('h1');
    await run(ways('orders')[0]);
    assert.deepEqual([problem('jobs'), problem('orders')], [undefined, undefined]);
  });
});

describe('remedies that copy the data of a volume', function () {
  this.timeout(120_000);
  let cluster: TransferCluster;
  const problems = () =>
    problemsOf(cluster.world.store, cluster.world.now, undefined, [], volumeAdviser).filter(
      ({ Kind }) => Kind === 'volume',
    );
  const remedy = (words: RegExp) => problems()[0]?.Advice.find(({ Text }) => words.test(Text));

  before(async () => {
    cluster = await TransferCluster.start();
  });
  after(() => cluster.close());

  it('the remedies move the data off a drained node, and return to the old copy when the new node is lost', async () => {
    const { world, source, target, socketPath } = cluster;
    world.setNode('n1', { Spec: { Availability: 'drain' } });
    const startMs = Date.now();
    await runRemedy(socketPath, remedy(/to run its services on n2/));
    await cluster.isCompleteOn(target);
    assert.deepEqual(problems(), []);

    world.setNode('n1', { Spec: { Availability: 'active' } });
    await waitFor(() => cluster.oldCopies(source).length > 0, 20_000, 'the old copy');
    await cluster.report(source);
    const volumes = new LocalVolumes(source.engine.engine);
    source.handlers.remove = async (request) => ({
      existed: await volumes.remove((request as { name: string }).name),
    });
    target.kill();
    world.removeNode('n2');
    const back = remedy(/old copy on n1, which was in use until \S+, and discard/);
    const untilMs = Date.parse(back?.DataFrom ?? '');
    assert.ok(startMs < untilMs && untilMs < Date.now(), JSON.stringify(problems()));
    await runRemedy(socketPath, back);
    await waitFor(() => world.nodes('db').join() === 'n1', 20_000, 'the task on n1');
    assert.deepEqual(problems(), []);
    assert.equal(statSync(source.engine.path('data', 'payload')).size, 2 ** 20);
  });
});
