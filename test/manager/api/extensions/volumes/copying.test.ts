import assert from 'node:assert/strict';
import { previousFeatureVersion } from '../../../../../manager/model/feature-version.ts';
import { daemonVersionLabel } from '../../../../../proto/objects/node-labels.ts';
import type { VolumeOperation } from '../../../../../proto/objects/volume.ts';
import type { CopyOperation } from '../../../../../proto/volumes/operations.ts';
import { succeeds } from '../../access/two-stacks.ts';
import { TestApi, TestHost } from '../../host.ts';
import { TestVolumes } from './test-volumes.ts';

describe('POST /swarm/volumes/NAME/copy', () => {
  let api: TestApi;
  let cluster: TestVolumes;
  beforeEach(async () => {
    const host = new TestHost();
    host.becomeManager();
    api = await TestApi.start(host);
    cluster = new TestVolumes(api);
    cluster.record('db', 'h1');
  });
  afterEach(() => api.close());

  const copy = (body: object = {}, from = 'db') =>
    api.post(`/swarm/volumes/${from}/copy`, { To: 'twin', ...body });
  const occupy = (Kind: VolumeOperation['Kind']) =>
    cluster.changeVolume('db', { Operation: { ID: 'other', Kind, StartedAt: '', Description: 'busy' } });

  it('starts during a backup of the source, with the pause that the source’s service allows', async () => {
    await cluster.create('postgres', ['db'], { Labels: { 'shoal.backup.max-pause': '5s' } });
    occupy('backup');
    const source = cluster.volume('db');
    assert.equal((await succeeds(copy())).json.Node, 'h1');
    const { MaxPauseMs, StopsUsers } = cluster.volume('twin').Operation as CopyOperation;
    assert.deepEqual({ MaxPauseMs, StopsUsers }, { MaxPauseMs: 5_000, StopsUsers: true });
    assert.deepEqual(cluster.volume('db'), source);
  });

  it('creates a new volume beside the volumes that are mounted with it', async () => {
    cluster.record('uploads', 'h3');
    await cluster.create('app', ['uploads', 'twin']);
    assert.equal((await succeeds(copy())).json.Node, 'h3');
  });

  function downgrade(name: string): void {
    const Description = structuredClone(cluster.node(name).Description);
    Description.Engine.Labels[daemonVersionLabel] = '0.6.0';
    cluster.changeNode(name, { Description });
  }

  const refusals: { reason: RegExp; given?: () => void; body?: object; from?: string }[] = [
    { reason: /db can't be copied to itself/, body: { To: 'db' } },
    { reason: /not a valid name/, body: { To: 'a/b' } },
    { reason: /--max-pause must be a duration of at most an hour/, body: { MaxPause: '2h' } },
    { reason: /volume none not found/, from: 'none' },
    { reason: /db is busy/, given: () => occupy('move') },
    { reason: /db can't be read, because node h1 is down/, given: () => cluster.markDown('h1') },
    { reason: /node h2 is down/, given: () => cluster.markDown('h2'), body: { Node: 'h2' } },
    {
      reason: /node h1 takes no tasks.*--node/,
      given: () => cluster.changeNode('h1', { Spec: { ...cluster.node('h1').Spec, Availability: 'drain' } }),
    },
    { reason: /only pins a slot/, given: () => cluster.record('slot:db.1', 'h1'), from: 'slot:db.1' },
    {
      reason: /Its options put its data elsewhere/,
      given: () => cluster.report('h1', 'nfs', { IsExternal: true }),
      from: 'nfs',
    },
    {
      reason: /twin on node h2 uses a volume driver/,
      given: () => cluster.report('h2', 'twin', { IsExternal: true }),
      body: { Force: true },
    },
    {
      reason: /replacing \/srv would change \/srv\/db/,
      given() {
        cluster.record('twin', 'h1');
        cluster.changeVolume('twin', { Path: '/srv' });
        cluster.changeVolume('db', { Path: '/srv/db' });
      },
      body: { Force: true },
    },
    { reason: /node h1 runs an older release/, given: () => downgrade('h1'), body: { Node: 'h2' } },
    { reason: /node h2 runs an older release/, given: () => downgrade('h2'), body: { Node: 'h2' } },
    {
      reason: /a manager runs an older release/,
      given() {
        const id = api.host.store.cluster()!.ID;
        api.host.apply([
          { op: 'merge', kind: 'cluster', id, fields: { FeatureVersion: previousFeatureVersion } },
        ]);
      },
    },
  ];
  for (const { reason, given, body, from } of refusals)
    it(`refuses with ${reason}`, async () => {
      given?.();
      assert.match((await copy(body, from)).json.message, reason);
      assert.deepEqual(api.host.store.find('volume', 'operation', 'copy'), []);
    });
});
