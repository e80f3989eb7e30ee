/** Tests how leftover volume data on nodes is listed and removed, and how updates warn about such data. */
import assert from 'node:assert/strict';
import type { ManagedCluster } from '../../../../../manager/api/api-host.ts';
import type { OtherCopy } from '../../../../../proto/api/volumes.ts';
import { runShoal } from '../../../../cli/clusters/daemon.ts';
import { runRemedy } from '../../../../cli/diagnosis/run-remedy.ts';
import { succeeds } from '../../access/two-stacks.ts';
import { TestApi, testTask } from '../../host.ts';
import { mountingSpec, TestVolumes, volumeMount } from './test-volumes.ts';

describe('API: leftover copies of volumes', function () {
  this.timeout(60_000);
  let cluster: TestVolumes;
  const old = 'data.old-20260131-093000';
  const listed = async () =>
    ((await succeeds(cluster.api.get('/swarm/volume-copies'))).json as OtherCopy[])
      .map(({ Name, Node, Status }) => `${Name} ${Node} ${Status}`)
      .sort();
  const remove = (name: string, node: string, force = false) =>
    cluster.api.delete(`/swarm/volumes/${name}/copies/${node}?force=${force}`);

  beforeEach(async () => {
    cluster = new TestVolumes(await TestApi.start());
    cluster.record('data', 'h1');
    cluster.report('h2', 'data', { Marker: { ID: cluster.volume('data').ID, Generation: 1 } });
    cluster.changeVolume('data', { Generation: 2, Seen: 'volume' });
    cluster.report('h3', old);
  });
  afterEach(() => cluster.api.close());

  it('lists copies that the cluster or a stack left behind, but not the volumes of standalone containers', async () => {
    cluster.report('h3', 'private');
    for (const name of ['shop_left', 'shop_state']) cluster.report('h3', name, { Stack: 'shop' });
    const NodeID = cluster.node('h3').ID;
    cluster.report('h3', `shop_of-${NodeID}`, { Stack: 'shop' });
    const agent = await cluster.create('agent', ['shop_state', 'shop_of-{{.Task.Slot}}'], {
      Mode: { Global: {} },
    });
    cluster.host.apply([
      { op: 'create', kind: 'task', object: testTask(cluster.host, agent.json.ID, { NodeID }) },
    ]);
    assert.deepEqual(await listed(), [
      'data h2 outdated',
      `${old} h3 old`,
      'shop_left h3 unused',
      `shop_of-${NodeID} h3 in-use`,
      'shop_state h3 in-use',
    ]);
    assert.match((await remove('shop_state', 'h3', true)).json.message, /is in use/);
  });

  it('`volume ls` shows leftover copies and the commands that remove them, except with -q or --format', async () => {
    const shoal = (line: string) => runShoal(['-H', `unix://${cluster.api.socketPath}`, ...line.split(' ')]);
    const { stdout, stderr } = await shoal('volume ls');
    assert.equal(stdout.trim().split('\n').length, 2);
    assert.match(stderr, /data +h2 .*outdated copy.*\n.* h3 .*old copy, kept until 2026-02-07/);
    for (const flag of ['-q', '--format {{.Name}}'])
      assert.deepEqual(await shoal(`volume ls ${flag}`), { status: 0, stdout: 'data\n', stderr: '' });
    const asked: string[] = [];
    const membership = cluster.host.membership();
    assert(membership.kind === 'manager');
    Object.assign(membership.cluster.volumeHosts, {
      request: async (node: string, kind: string, { name }: { name: string }) =>
        asked.push(`${kind} ${name} ${node}`),
    });
    for (const [, command] of stderr.matchAll(/shoal (volume rm .*)/g))
      assert.equal((await shoal(command!)).status, 0);
    assert.deepEqual(asked, [
      `remove data ${cluster.node('h2').ID}`,
      `remove ${old} ${cluster.node('h3').ID}`,
    ]);
  });

  it('refuses to remove a volume’s current data, and needs force to remove a copy that could replace lost data', async () => {
    assert.match((await remove('data', 'h1', true)).json.message, /current data.*shoal volume rm data/);
    assert.match((await remove('data', 'h3')).json.message, /node h3 has no copy/);
    cluster.markDown('h1');
    assert.match((await remove('data', 'h2')).json.message, /may be the only data left.*--force/);
    assert.match((await remove(old, 'h3')).json.message, /may be the only data left/);
  });

  it('when a copy blocks `assign --empty`, suggests the command that removes the copy, even while the volume’s data is lost', async () => {
    cluster.markDown('h1');
    const { volumeHosts } = (cluster.host.membership() as { cluster: ManagedCluster }).cluster;
    Object.assign(volumeHosts, { request: async () => cluster.report('h2', 'data', 'none') });
    const assign = () => cluster.api.post('/swarm/volumes/data/assign', { Node: 'h2', Empty: true });
    const Command = /`(shoal .*)`/.exec((await assign()).json.message)?.[1] ?? '';
    await runRemedy(cluster.api.socketPath, { Text: '', Command });
    await succeeds(assign());
  });

  it('warns when a deploy adopts a copy that may belong to a removed volume', async () => {
    const warnings = async (name: string) =>
      ((await cluster.create(name, [name])).json.Warnings ?? []).join();
    // A 0.3.0 manager removes the volume's record without noting which nodes still have copies.
    cluster.record('wiki', 'h2');
    cluster.host.apply([{ op: 'remove', kind: 'volume', id: cluster.volume('wiki').ID }]);
    assert.match(await warnings('wiki'), /^service wiki: .* volume wiki on node h2.*"shoal volume rm wiki"/);

    // The volume's machine has left the cluster. When the machine joins again, the cluster treats it as a different node.
    cluster.record('files', 'h3');
    cluster.removeNode('h3');
    await succeeds(cluster.api.delete('/swarm/volumes/files?force=true'));
    cluster.report('h2', 'files');
    assert.match(await warnings('files'), /volume files on node h2/);

    cluster.report('h2', 'of-compose');
    assert.deepEqual([await warnings('of-compose'), await warnings('data')], ['', '']);
  });

  it('after a volume is removed with force, lists its remaining copies as "removed"', async () => {
    cluster.markDown('h1');
    const { Warnings } = (await succeeds(cluster.api.delete('/swarm/volumes/data?force=true'))).json;
    assert.match(Warnings[1], /stays on node h2, and is not used again.*shoal volume rm --node h2 data/);
    assert.deepEqual(await listed(), ['data h1 removed', 'data h2 removed', `${old} h3 old`]);
  });

  it('needs force to remove an unrecorded volume on a node that is down, and then lists that copy as "removed"', async () => {
    cluster.report('h3', 'shop_left', { Stack: 'shop' });
    cluster.markDown('h3');
    assert.match((await remove('shop_left', 'h3')).json.message, /while that node is down/);
    await succeeds(remove('shop_left', 'h3', true));
    assert.equal((await listed()).at(-1), 'shop_left h3 removed');
  });

  it('says where the old data stays when an update or a rollback mounts a different volume at the same path', async () => {
    const version = async () => (await cluster.api.get('/services/db')).json.Version.Index;
    await cluster.create('db', ['data']);
    const spec = mountingSpec('db', [volumeMount('next', { Target: '/data' })]);
    const updated = await succeeds(cluster.api.post(`/services/db/update?version=${await version()}`, spec));
    assert.match(
      updated.json.Warnings.join(),
      /\/data was mounted from volume data, which keeps its data on node h1; it is now the empty volume next.*volume copy --force data next/,
    );
    cluster.record('next', 'h2');
    const back = await succeeds(
      cluster.api.post(`/services/db/rollback?to=1&version=${await version()}`, {}),
    );
    assert.match(
      back.json.Warnings.join(),
      /was mounted from volume next, which keeps its data on node h2; it is now volume data/,
    );
  });
});
