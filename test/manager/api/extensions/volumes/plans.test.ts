/** Tests plans for removing and moving a volume, and requests that require a plan's version. */
import assert from 'node:assert/strict';
import { volumeRestore } from '../../../../../manager/api/extensions/volumes/intents.ts';
import { deployBody } from '../../../../../proto/api/stacks.ts';
import type { Snapshot } from '../../../../../proto/backup/snapshot-tags.ts';
import { stackLabel } from '../../../../../proto/objects/objects.ts';
import { compile } from '../../../../cli/compose/compiler/files.ts';
import { succeeds } from '../../access/two-stacks.ts';
import { TestApi } from '../../host.ts';
import { TestVolumes } from './test-volumes.ts';

describe('api: plans for volumes', () => {
  let api: TestApi;
  let volumes: TestVolumes;
  beforeEach(async () => {
    api = await TestApi.start();
    volumes = new TestVolumes(api);
    volumes.record('db', 'h1');
  });
  afterEach(() => api.close());

  const plan = async (path: string, body = {}) => (await succeeds(api.post(path, body))).json;
  const changes: Record<string, () => void> = {
    'its data was replaced': () => volumes.changeVolume('db', { Generation: 2 }),
    'it was removed and created again': () => {
      api.host.apply([{ op: 'remove', kind: 'volume', id: volumes.volume('db').ID }]);
      volumes.record('db', 'h1');
    },
    'its node is back, and would delete the data': () =>
      volumes.changeNode('h1', { Status: { ...volumes.node('h1').Status, State: 'ready' } }),
  };
  for (const [title, change] of Object.entries(changes)) {
    it(`refuses a planned removal when ${title}`, async () => {
      volumes.markDown('h1');
      const { Version } = await plan('/swarm/volumes/db/remove/plan?force=true');
      change();
      const { status, text } = await api.delete(`/swarm/volumes/db?force=true&planVersion=${Version}`);
      assert.deepEqual([status, volumes.volume('db').Operation], [409, undefined]);
      assert.match(text, /plan is out of date/);
    });
  }

  it('the plan for a removal says whether data will be deleted, and which copies will stay', async () => {
    volumes.report('h2', 'db');
    const { DeletesData, Effects } = await plan('/swarm/volumes/db/remove/plan');
    assert.equal(DeletesData, true);
    assert.match(Effects.join(' '), /on node h1 is deleted.*copies on these nodes stay.*: h2\.$/);
    volumes.markDown('h1');
    assert.match((await plan('/swarm/volumes/db/remove/plan')).Refusal, /h1 is down/);
    const forced = await plan('/swarm/volumes/db/remove/plan?force=true');
    assert.deepEqual([forced.DeletesData, forced.Refusal], [false, undefined]);
    await succeeds(api.delete(`/swarm/volumes/db?force=true&planVersion=${forced.Version}`));
    assert.equal(volumes.volume('db'), undefined);
  });

  it('the plan for a move lists the target nodes, and the move is refused when a volume outside the plan would have to move too', async () => {
    volumes.markDown('h2');
    const { Targets, NodeID, Version } = await plan('/swarm/volumes/db/move/plan');
    assert.equal(NodeID, volumes.node('h3').ID);
    assert.equal(Targets.find(({ Name }: { Name: string }) => Name === 'h2').Refusal, 'node h2 is down');
    volumes.record('wal', 'h1');
    await volumes.create('postgres', ['db', 'wal']);
    const move = (version: string) =>
      api.post(`/swarm/volumes/db/move?planVersion=${version}`, { Node: NodeID });
    assert.equal((await move(Version)).status, 409);
    const next = await plan('/swarm/volumes/db/move/plan');
    assert.match(next.Effects.join(' '), /^Moves db, wal from node h1 to node h3\..*start on h3: postgres\./);
    assert.deepEqual((await move(next.Version)).json.Volumes, ['db', 'wal']);
  });

  it('the plan for a restore promises an old copy only if a node still has the data', () => {
    const snapshot = { id: 'aa11', mode: 'pause', together: [] } as unknown as Snapshot;
    const effects = () =>
      volumeRestore(api.host.store, [{ from: 'db', to: 'db', snapshot }], volumes.node('h2')).effects.join(
        ' ',
      );
    assert.match(effects(), /remain only in an old copy/);
    volumes.report('h1', 'db', 'none');
    assert.match(effects(), /are lost, because node h1 no longer has them/);
    volumes.removeNode('h1');
    assert.match(effects(), /keeps no copy of them, because node h1 was removed/);
  });

  it('the plan for removing a stack lists its unused volumes, its anonymous volumes and its history', async () => {
    await succeeds(api.put('/stacks/app', deployBody(compile('services: {web: {image: web}}'), false)));
    volumes.record('app_unused', 'h2', 'app');
    const Mounts = [{ Type: 'volume', Target: '/cache' }];
    const TaskTemplate = { ContainerSpec: { Image: 'web', Mounts } };
    await succeeds(
      api.post('/services/create', { Name: 'app_old', Labels: { [stackLabel]: 'app' }, TaskTemplate }),
    );
    const { KeptVolumes, Losses } = await plan('/stacks/app/remove/plan');
    assert.deepEqual(KeptVolumes, [{ Name: 'app_unused', Node: 'h2' }]);
    assert.match(
      Losses.join('\n'),
      /^the anonymous volumes of service app_old at \/cache.*\n.*history of stack app/,
    );
  });

  it("the plan for removing a node lists the node's volumes", async () => {
    assert.match((await plan('/nodes/h1/remove/plan')).Effects.join(' '), /volumes stays on h1.*: db\.$/);
  });
});
