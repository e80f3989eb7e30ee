/** Tests plans for removing and moving a volume, and requests that require a plan's version. */
import assert from 'node:assert/strict';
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

  it("the plan for removing a node lists the node's volumes", async () => {
    assert.match((await plan('/nodes/h1/remove/plan')).Effects.join(' '), /volumes stays on h1.*: db\.$/);
  });
});
