import assert from 'node:assert/strict';
import type { NodeReport } from '../../../../proto/volumes/host-paths.ts';
import { TestVolumes } from '../extensions/volumes/test-volumes.ts';
import type { TestApi } from '../host.ts';
import { succeeds, TwoStacks } from './two-stacks.ts';

describe('access: inspecting host paths', () => {
  const path = '/swarm/volumes/host-paths';
  const body = { Project: 'shop', Paths: ['/srv/data'], Volumes: ['shop_', 'bank_'] };
  let stacks: TwoStacks;
  let cluster: TestVolumes;
  let asked: string[];
  beforeEach(async () => {
    stacks = await TwoStacks.start();
    cluster = new TestVolumes(stacks.local);
    for (const stack of ['shop', 'bank']) cluster.record(`${stack}_data`, 'h1', stack);
    asked = cluster.answerMeasure(() => undefined);
  });
  afterEach(() => stacks.close());

  async function reportOn(client: TestApi, node: string): Promise<NodeReport> {
    const { json } = await succeeds(client.post(path, body));
    return json.find(({ NodeID }: NodeReport) => NodeID === cluster.node(node).ID);
  }

  it('queries no node for a user without the grant bind-mounts, and hides the volumes of other stacks', async () => {
    const { Problem, Volumes } = await reportOn(await stacks.user({ Stacks: ['shop'] }), 'h1');
    assert.match(Problem!, /--grant-add bind-mounts/);
    assert.deepEqual([asked, Volumes.map(({ Name }) => Name)], [[], ['shop_data']]);
  });

  it('reports the reason when a node does not respond', async () => {
    const user = await stacks.user({ Stacks: ['shop'], Grants: ['bind-mounts'] });
    cluster.markDown('h2');
    for (const [node, problem] of Object.entries({ m1: /stock engine/, h1: /did not answer/, h2: /is down/ }))
      assert.match((await reportOn(user, node)).Problem!, problem);
  });

  it('shows no hash of a volume’s options, with which a user could test guesses of a password', async () => {
    const user = await stacks.user({ Stacks: ['shop'] });
    cluster.report('h1', 'shop_share', { IsExternal: true, Options: 'feedc0de' });
    cluster.changeVolume('shop_data', { IgnoredOptions: 'feedc0de' });
    const volumes = ['volumes', 'volumes/shop_data', 'volume-copies'].map((rest) => `/swarm/${rest}`);
    const reads = ['/nodes', ...volumes].map((read) => user.get(read));
    for (const answer of [user.post(path, body), ...reads])
      assert.doesNotMatch((await succeeds(answer)).text, /feedc0de/);
  });

  it('lets a user without that grant record what was sent to the own volumes, and lists no digest', async () => {
    const user = await stacks.user({ Stacks: ['shop'] });
    const Version = { Digest: 'feedc0de' };
    await succeeds(user.post('/swarm/volumes/shop_data/sent', { Version }));
    assert.match((await succeeds(user.get('/swarm/volumes/shop_data/sent'))).text, /feedc0de/);
    for (const read of ['/swarm/volumes', '/swarm/volumes/shop_data'])
      assert.doesNotMatch((await succeeds(user.get(read))).text, /feedc0de/);
    const other = '/swarm/volumes/bank_data';
    const comparison = { Digests: [], MountPoints: [] };
    const refused = [
      user.get(`${other}/sent`),
      user.post(`${other}/sent`, {}),
      user.post(`${other}/compare`, comparison),
    ];
    for (const answer of refused) assert.equal((await answer).status, 403);
  });

  it('rejects relative paths', async () => {
    assert.equal((await stacks.local.post(path, { ...body, Paths: ['data'] })).status, 400);
  });
});
