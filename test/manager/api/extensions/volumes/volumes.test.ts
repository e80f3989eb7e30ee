import assert from 'node:assert/strict';
import type { InspectedVolume, ListedVolume } from '../../../../../proto/api/volumes.ts';
import { succeeds } from '../../access/two-stacks.ts';
import { TestApi, testTask } from '../../host.ts';
import { TestVolumes } from './test-volumes.ts';

describe('API: volumes', () => {
  let cluster: TestVolumes;
  beforeEach(async () => {
    cluster = new TestVolumes(await TestApi.start());
    cluster.record('data', 'h1', 'shop');
    await cluster.create('db', ['data']);
  });
  afterEach(() => cluster.api.close());

  const list = async (filters: object = {}): Promise<ListedVolume[]> =>
    (await succeeds(cluster.api.get(`/swarm/volumes?filters=${encodeURIComponent(JSON.stringify(filters))}`)))
      .json;
  const inspect = async (name: string): Promise<InspectedVolume> =>
    (await succeeds(cluster.api.get(`/swarm/volumes/${name}`))).json;
  const assign = (name: string, Node: string, Empty = false) =>
    cluster.api.post(`/swarm/volumes/${name}/assign`, { Node, Empty });
  const moving = { ID: 'op', Kind: 'move', StartedAt: '', Description: 'being moved to node h2' } as const;

  describe('list and inspect', () => {
    const states: [string, () => void, RegExp | undefined][] = [
      ['ready', () => {}, undefined],
      ['reserved', () => cluster.changeVolume('data', { IsReserved: true }), undefined],
      ['busy', () => cluster.changeVolume('data', { Operation: moving }), undefined],
      [
        'node-down',
        () => cluster.markDown('h1'),
        /h1, which is down.*start the host h1.*assign data h2 --empty/,
      ],
      [
        'node-removed',
        () => cluster.removeNode('h1'),
        /h1, which is not in the cluster.*join that machine.*assign data h2 --empty/,
      ],
      ['missing', () => cluster.report('h1', 'data', 'none'), /h1 no longer has it/],
      ['replaced', () => cluster.report('h1', 'data'), /recreated.*shoal volume assign data h1"/],
    ];
    for (const [state, cause, problem] of states) {
      it(`shows the state ${state}`, async () => {
        cause();
        const [{ State, Node, Problem }] = (await list()) as [ListedVolume];
        assert.deepEqual([State, Node], [state, 'h1']);
        assert.match(JSON.stringify(Problem) ?? '', problem ?? /^$/);
      });
    }

    it('lists an unrecorded volume only while a task waits for the user to choose one of the volume’s copies', async () => {
      await cluster.createAmbiguous('queue', 'jobs');
      for (const node of ['h1', 'h2']) cluster.report(node, 'other');
      assert.deepEqual(
        (await list()).map(({ Name, State }) => `${Name} ${State}`),
        ['data ready', 'jobs ambiguous'],
      );
      assert.equal((await inspect('other')).State, 'unrecorded');
      assert.equal((await cluster.api.get('/swarm/volumes/unknown')).status, 404);
    });

    it('shows whether each copy is current, outdated, unused or unknown', async () => {
      const { ID } = cluster.volume('data');
      cluster.changeVolume('data', { Generation: 2 });
      cluster.report('h1', 'data', { Marker: { ID, Generation: 2 } });
      cluster.report('h2', 'data', { Marker: { ID, Generation: 1 } });
      cluster.report('h3', 'data');
      const statuses = async () => (await inspect(ID)).Copies.map(({ Node, Status }) => `${Node} ${Status}`);
      assert.deepEqual(await statuses(), ['h1 current', 'h2 outdated', 'h3 unknown']);
      cluster.report('h1', 'data', { Marker: { ID, Generation: 1 } });
      cluster.report('h3', 'data', { Marker: { ID, Generation: 0 } });
      assert.deepEqual(await statuses(), ['h1 outdated', 'h2 outdated', 'h3 unused']);
    });

    it('a per-slot volume counts as in use only while the service has that slot', async () => {
      const { ID } = (
        await cluster.create('kv', ['kv-{{.Task.Slot}}'], { Mode: { Replicated: { Replicas: 2 } } })
      ).json;
      for (const slot of [1, 2, 3]) cluster.record(`kv-${slot}`, 'h2');
      const unused = async () => (await list({ dangling: ['true'] })).map(({ Name }) => Name);
      assert.deepEqual(await unused(), ['kv-3']);
      cluster.host.apply(
        [1, 3].map((Slot) => ({ op: 'create', kind: 'task', object: testTask(cluster.host, ID, { Slot }) })),
      );
      assert.deepEqual(await unused(), ['kv-2']);
    });

    it('filters the list, and rejects unknown filters and states', async () => {
      cluster.record('logs', 'h2');
      cluster.markDown('h2');
      const filters = [
        { name: ['^lo'] },
        { node: ['h2'] },
        { state: ['node-down'] },
        { stack: ['shop'] },
        { service: ['db'] },
      ];
      const found = await Promise.all(filters.map(list));
      assert.deepEqual(
        found.map((rows) => rows.map(({ Name }) => Name).join()),
        ['logs', 'logs', 'logs', 'data', 'data'],
      );
      for (const wrong of ['{"size":["1"]}', '{"state":["fine"]}'])
        assert.equal((await cluster.api.get(`/swarm/volumes?filters=${wrong}`)).status, 400, wrong);
    });

    it('responses about nodes omit the nodes’ volume reports', async () => {
      assert.doesNotMatch((await cluster.api.get('/nodes')).text, /"data"/);
    });
  });

  describe('sizes', () => {
    const changedAt = '2025-12-31T00:00:00.000Z';

    it('queries only nodes that are up and report volumes, and only when sizes are requested', async () => {
      const asked = cluster.answerMeasure((node) => (node === 'h1' ? { bytes: 7, changedAt } : undefined));
      for (const [name, node] of [
        ['a1', 'h2'],
        ['a2', 'h3'],
        ['a3', 'm1'],
        ['slot:a.1', 'h1'],
      ])
        cluster.record(name!, node!);
      cluster.markDown('h3');
      await list();
      await inspect('data');
      assert.deepEqual(asked, []);
      const { json } = await succeeds(cluster.api.get('/swarm/volumes?size=true'));
      assert.deepEqual(asked, ['h1 data', 'h2 a1']);
      const none = undefined;
      assert.deepEqual(
        json.map(({ Size }: ListedVolume) => Size),
        [7, none, none, none, none],
      );
    });

    it('responds without sizes when a node does not answer', async () => {
      const membership = cluster.host.membership();
      assert(membership.kind === 'manager');
      Object.assign(membership.cluster.volumeHosts, { request: () => new Promise(() => {}) });
      const timer = setInterval(() => cluster.host.clock.fire(), 10);
      const { json } = await succeeds(cluster.api.get('/swarm/volumes?size=true')).finally(() =>
        clearInterval(timer),
      );
      assert.deepEqual([json[0].Name, json[0].Size], ['data', undefined]);
    });

    it('measures each of many volumes once, in a few requests', async () => {
      const asked = cluster.answerMeasure(() => ({ bytes: 7, changedAt }));
      for (let at = 1; at < 10; at++) cluster.record(`v${at}`, 'h1');
      const { json } = await succeeds(cluster.api.get('/swarm/volumes?size=true'));
      assert.deepEqual(
        json.map(({ Size }: ListedVolume) => Size),
        Array(10).fill(7),
      );
      assert.deepEqual(asked, ['h1 data,v4,v8', 'h1 v1,v5,v9', 'h1 v2,v6', 'h1 v3,v7']);
    });
  });

  describe('remove', () => {
    beforeEach(() => cluster.record('old', 'h2'));
    const remove = (name: string, force = false) =>
      cluster.api.delete(`/swarm/volumes/${name}?force=${force}`);

    it('refuses a volume that a service mounts or that has an operation in progress, even with force', async () => {
      cluster.changeVolume('old', { Operation: moving });
      for (const node of ['h1', 'h2']) cluster.markDown(node);
      assert.match((await remove('data', true)).json.message, /volume data is in use by db\./);
      assert.match((await remove('old', true)).json.message, /volume old is being moved/);
      assert.equal((await list()).length, 2);
    });

    const obstacles: [string, () => void][] = [
      ['is down', () => cluster.markDown('h2')],
      ['is not in the cluster', () => cluster.removeNode('h2')],
      ['is a stock engine', () => cluster.changeVolume('old', { NodeID: cluster.node('m1').ID })],
    ];
    for (const [obstacle, cause] of obstacles) {
      it(`needs force to remove the record of a volume whose node ${obstacle}, and says where the data stays`, async () => {
        cause();
        cluster.report('h3', 'old');
        assert.match((await remove('old')).json.message, new RegExp(`${obstacle}.*--force`));
        const { Warnings } = (await succeeds(remove('old', true))).json;
        assert.match(
          Warnings.join('\n'),
          /^the data of volume old stays on node (h2|m1).*\na copy .* stays on node h3/s,
        );
        assert.equal(cluster.volume('old'), undefined);
      });
    }

    it('unpins a slot that no longer exists after scaling down, but not a slot that is still in use', async () => {
      await cluster.create('cache', [], { Labels: { 'shoal.volume.sticky': 'true' } });
      for (const slot of [1, 2]) cluster.record(`slot:cache.${slot}`, 'm1');
      assert.match((await remove('slot:cache.1')).json.message, /in use by cache\.1.*shoal volume assign/);
      assert.deepEqual((await succeeds(remove('slot:cache.2'))).json.Warnings, []);
    });

    it('stops waiting when a removed service’s task does not stop', async () => {
      const { ID } = (await cluster.create('last', ['old'])).json;
      const object = testTask(cluster.host, ID, { NodeID: cluster.node('h2').ID });
      cluster.host.apply([{ op: 'create', kind: 'task', object }]);
      await succeeds(cluster.api.delete('/services/last'));
      const timer = setInterval(() => cluster.host.clock.fire(), 10);
      const { json } = await remove('old').finally(() => clearInterval(timer));
      assert.match(json.message, new RegExp(`in use by task ${object.ID} on node h2`));
      assert.equal(cluster.volume('old').Operation, undefined);
    });

    it('tells the user to use the engine to remove an unrecorded volume', async () => {
      cluster.report('h3', 'plain');
      assert.match((await remove('plain')).json.message, /not found .* on the engine of h3/);
    });
  });

  describe('assign', () => {
    const owner = (name = 'data') => `${cluster.volume(name).Hostname} ${cluster.volume(name).Generation}`;

    const refusals: [string, () => void, [string, string, boolean?], RegExp][] = [
      [
        'a node without a copy',
        () => {},
        ['data', 'h2'],
        /h2 has no copy.*shoal volume move data h2.*--empty/,
      ],
      [
        'a node without a copy while another has one',
        () => {
          cluster.removeNode('h1');
          cluster.report('h3', 'data');
        },
        ['data', 'h2'],
        /a node that has one \(h3\)/,
      ],
      [
        '--empty on a node with a copy',
        () => cluster.report('h2', 'data'),
        ['data', 'h2', true],
        /Leave out --empty.*`shoal volume rm --node h2 data`/,
      ],
      [
        '--empty on the owner, which has the data',
        () => {},
        ['data', 'h1', true],
        /Leave out --empty.*docker volume rm data/,
      ],
      [
        'the owner that lost it, without --empty',
        () => cluster.report('h1', 'data', 'none'),
        ['data', 'h1'],
        /h1 has no copy of volume data: add --empty/,
      ],
      [
        'a network volume',
        () => cluster.report('h2', 'data', { IsExternal: true }),
        ['data', 'h2'],
        /not tied to a node/,
      ],
      [
        'during an operation',
        () => cluster.changeVolume('data', { Operation: moving }),
        ['data', 'h2', true],
        /is being moved to node h2/,
      ],
      ['an unknown node', () => {}, ['data', 'h9', true], /node h9 not found/],
      ['a name that no volume can have', () => {}, ['a%20b', 'h2', true], /not a valid name/],
      ['a slot that is not pinned', () => {}, ['slot:db.1', 'h2'], /not found/],
    ];
    for (const [what, cause, request, message] of refusals) {
      it(`refuses ${what}`, async () => {
        cause();
        const { index } = cluster.host.store;
        const { status, json } = await assign(...request);
        assert.ok(status >= 400 && status < 500, `${status}`);
        assert.match(json.message, message);
        assert.equal(cluster.host.store.index, index);
      });
    }

    it('refuses a volume when all services that mount it have shoal.volume.sticky=false', async () => {
      await cluster.create('cache', ['tmp'], { Labels: { 'shoal.volume.sticky': 'false' } });
      assert.match((await assign('tmp', 'h2', true)).json.message, /shoal\.volume\.sticky=false/);
    });

    it('rejects a body with a missing, wrong or unknown field', async () => {
      for (const body of [null, {}, { Node: 'h2', Empty: 'yes' }, { Node: 'h2', empty: true }])
        assert.match((await cluster.api.post('/swarm/volumes/data/assign', body)).text, /the body must be/);
    });

    it('switches to another node’s copy, and names the abandoned copy', async () => {
      cluster.report('h2', 'data');
      const { json } = await succeeds(assign('data', 'h2'));
      assert.deepEqual(
        [json.IsChanged, json.GivenUp[0].Node, json.GivenUp.length, json.Warnings],
        [true, 'h1', 1, []],
      );
      assert.deepEqual([owner(), cluster.volume('data').Seen], ['h2 2', undefined]);
    });

    it('changes nothing when the target node already owns the volume and has the recorded copy', async () => {
      assert.equal((await succeeds(assign('data', 'h1'))).json.IsChanged, false);
      assert.equal(owner(), 'h1 1');
    });

    it('can assign a volume to its current owner when the loss of the volume is known only from the node’s report', async () => {
      cluster.report('h1', 'data', 'none');
      cluster.changeVolume('data', { Seen: undefined as never });
      await succeeds(assign('data', 'h1', true));
      assert.equal(owner(), 'h1 2');
    });

    it('can assign a volume to its current owner when only that node knows that the volume was recreated', async () => {
      cluster.report('h1', 'data');
      cluster.changeVolume('data', { Seen: 'volume' });
      await succeeds(assign('data', 'h1'));
      assert.equal(owner(), 'h1 2');
    });

    it('can assign a volume to its current owner after the volume was recreated or lost on that node', async () => {
      cluster.report('h1', 'data');
      await succeeds(assign('data', 'h1'));
      assert.deepEqual([owner(), (await inspect('data')).State], ['h1 2', 'ready']);
      cluster.changeVolume('data', { Seen: 'volume' });
      cluster.report('h1', 'data', 'none');
      await succeeds(assign('data', 'h1', true));
      assert.deepEqual([owner(), (await inspect('data')).State], ['h1 3', 'ready']);
    });

    it('when there are several copies, records the chosen copy in the stack of the volume’s service', async () => {
      await cluster.createAmbiguous('queue', 'jobs', { Labels: { 'com.docker.stack.namespace': 'mail' } });
      assert.equal((await succeeds(assign('jobs', 'h2'))).json.GivenUp[0].Node, 'h1');
      assert.deepEqual([owner('jobs'), (await inspect('jobs')).Stack], ['h2 1', 'mail']);
    });

    it('ends an operation whose node was removed', async () => {
      cluster.changeVolume('data', { Operation: moving });
      cluster.removeNode('h1');
      await succeeds(assign('data', 'h2', true));
      const { Operation, Outcome } = await inspect('data');
      assert.deepEqual([Operation, Outcome?.ID], [undefined, 'op']);
      assert.match(Outcome!.Error!, /its node was removed/);
    });

    it('moves a pinned slot to another node without needing --empty', async () => {
      await cluster.create('cache', [], { Labels: { 'shoal.volume.sticky': 'true' } });
      cluster.record('slot:cache.1', 'h1');
      const { json } = await succeeds(assign('slot:cache.1', 'm1'));
      assert.deepEqual([owner('slot:cache.1'), json.GivenUp, json.Warnings], ['m1 2', [], []]);
    });

    it('warns when the node reports no volumes, is down, or is excluded by constraints', async () => {
      assert.match(
        (await succeeds(assign('data', 'm1'))).json.Warnings.join(),
        /^node m1 does not report its volumes/,
      );
      await cluster.create('reader', ['data'], { Constraints: ['node.hostname!=h2'] });
      cluster.markDown('h2');
      assert.deepEqual((await succeeds(assign('data', 'h2', true))).json.Warnings, [
        "node h2 is down, so tasks that use data can't start",
        'the constraints of reader exclude node h2, so its tasks wait until the constraints are changed',
      ]);
    });

    it('names the other volumes that must move too, but does not move them', async () => {
      cluster.record('wal', 'h1');
      await cluster.create('archiver', ['data', 'wal']);
      const { Warnings } = (await succeeds(assign('data', 'h2', true))).json;
      assert.match(Warnings.join(), /^volume wal .* still on node h1.*`shoal volume assign wal h2 --empty`$/);
      assert.equal(owner('wal'), 'h1 1');
      assert.deepEqual((await succeeds(assign('wal', 'h2', true))).json.Warnings, []);
    });
  });
});
