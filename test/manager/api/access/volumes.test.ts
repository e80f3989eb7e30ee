import assert from 'node:assert/strict';
import type { ListedVolume } from '../../../../proto/api/volumes.ts';
import { mountingSpec, TestVolumes, volumeMount } from '../extensions/volumes/test-volumes.ts';
import type { TestApi } from '../host.ts';
import { labelsOf, succeeds, TwoStacks } from './two-stacks.ts';

describe('access: volumes', () => {
  let stacks: TwoStacks;
  let cluster: TestVolumes;
  let shop: TestApi;
  beforeEach(async () => {
    stacks = await TwoStacks.start();
    cluster = new TestVolumes(stacks.local);
    for (const stack of ['shop', 'bank']) cluster.record(`${stack}_data`, 'h1', stack);
    await cluster.createAmbiguous('bank_queue', 'bank_jobs', { Labels: labelsOf('bank') });
    shop = await stacks.user({ Stacks: ['shop'] });
  });
  afterEach(() => stacks.close());

  const names = async (client: TestApi) =>
    (await succeeds(client.get('/swarm/volumes'))).json.map(({ Name }: ListedVolume) => Name);
  const assign = (client: TestApi, name: string) =>
    client.post(`/swarm/volumes/${name}/assign`, { Node: 'h3', Empty: true });
  const mount = (client: TestApi, source: string) =>
    client.post(
      '/services/create',
      mountingSpec('shop_new', [volumeMount(source)], { Labels: labelsOf('shop') }),
    );

  it('a viewer sees all volumes and changes none', async () => {
    const viewer = await stacks.user({ Name: 'eve', Role: 'view' });
    assert.deepEqual(await names(viewer), ['shop_data', 'bank_data', 'bank_jobs']);
    assert.equal((await assign(viewer, 'shop_data')).status, 403);
  });

  it("a viewer can’t move, import or export a volume, and no user can do so with another stack's volume", async () => {
    const viewer = await stacks.user({ Name: 'eve', Role: 'view' });
    for (const verb of ['move', 'cancel', 'import', 'export']) {
      assert.equal((await viewer.post(`/swarm/volumes/shop_data/${verb}`, {})).status, 403, verb);
      assert.equal((await shop.post(`/swarm/volumes/bank_data/${verb}`, {})).status, 403, verb);
    }
    await succeeds(shop.post('/swarm/volumes/shop_data/move', { Node: 'h3' }));
    await succeeds(shop.post('/swarm/volumes/shop_data/cancel'));
  });

  it('a copy needs the stacks of both volumes, and a refusal doesn’t show whether the other volume exists', async () => {
    const copy = (client: TestApi, from: string, To: string) =>
      client.post(`/swarm/volumes/${from}/copy`, { To, Force: true });
    const previews = await stacks.user({ Name: 'previews', Stacks: ['shop-pr-*'] });
    cluster.record('shop-pr-1_data', 'h1', 'shop-pr-1');
    for (const from of ['shop_data', cluster.volume('shop_data').ID])
      assert.equal((await copy(previews, from, 'shop-pr-2_data')).status, 403);
    const refusals = [];
    for (const to of ['shop_data', 'shop_none']) {
      const { status, text } = await copy(previews, 'shop-pr-1_data', to);
      refusals.push(`${status} ${text.replace(to, 'NAME')}`);
    }
    assert.match(refusals[0]!, /^403 /);
    assert.equal(refusals[1], refusals[0]);
    assert.equal((await copy(previews, 'shop-pr-1_data', cluster.volume('shop_data').ID)).status, 403);
    const viewer = await stacks.user({ Name: 'eve', Role: 'view' });
    assert.equal((await copy(viewer, 'shop_data', 'shop_new')).status, 403);
    await succeeds(copy(previews, 'shop-pr-1_data', 'shop-pr-2_data'));
    assert.deepEqual(await names(previews), ['shop-pr-1_data', 'shop-pr-2_data']);
  });

  it('only a user of the volume’s stack can convert it, and a refusal names no other stack’s service', async () => {
    cluster.installDrbd('h1', 'h2');
    const convert = (client: TestApi, name: string) =>
      client.post(`/swarm/volumes/${name}/update`, { Copies: 2 });
    const viewer = await stacks.user({ Name: 'eve', Role: 'view' });
    const guest = await stacks.user({ Name: 'guest', Stacks: ['shop'], Grants: ['volume:bank_data'] });
    for (const client of [viewer, shop, guest])
      assert.equal((await convert(client, 'bank_data')).status, 403);
    assert.equal(cluster.volume('bank_data').Operation, undefined);
    await succeeds(convert(shop, 'shop_data'));
    cluster.record('shop_logs', 'h1', 'shop');
    const Labels = { ...labelsOf('bank'), 'shoal.volume.copies': '1' };
    await cluster.create('bank_reports', ['shop_logs'], { Labels });
    assert.match((await convert(shop, 'shop_logs')).json.message, /service of another stack asks for 1/);
  });

  it('a user can’t convert a volume that is mounted together with another stack’s volume', async () => {
    cluster.installDrbd('h1', 'h2');
    await cluster.create('bank_reports', ['shop_data', 'bank_data'], { Labels: labelsOf('bank') });
    assert.equal((await shop.post('/swarm/volumes/shop_data/update', { Copies: 2 })).status, 403);
    assert.equal(cluster.volume('bank_data').Operation, undefined);
  });

  it("another stack's volumes are hidden, and requests for them fail as if they did not exist", async () => {
    assert.deepEqual(await names(shop), ['shop_data']);
    const refusals = ['bank_data', 'bank_jobs', 'bank_none'].map(async (name) => {
      const answers = [
        await shop.get(`/swarm/volumes/${name}`),
        await assign(shop, name),
        await shop.delete(`/swarm/volumes/${name}`),
      ];
      return answers.map(({ status, text }) => `${status} ${text.replace(name, 'NAME')}`).join();
    });
    const [first, ...others] = await Promise.all(refusals);
    assert.match(first!, /^403 .*,403 .*,403 /s);
    assert.deepEqual(others, [first, first]);
    assert.equal((await shop.get(`/swarm/volumes/${cluster.volume('bank_data').ID}`)).status, 403);
  });

  it("responses about a user's volume hide the other stacks' services that mount the volume, and hide those services' volumes", async () => {
    await cluster.create('bank_reports', ['shop_data', 'bank_data'], {
      Labels: labelsOf('bank'),
      Constraints: ['node.hostname==h1'],
    });
    assert.doesNotMatch((await succeeds(shop.get('/swarm/volumes/shop_data'))).text, /bank/);
    assert.match((await shop.delete('/swarm/volumes/shop_data')).text, /in use by shop_web\./);
    assert.doesNotMatch((await succeeds(assign(shop, 'shop_data'))).text, /bank/);
  });

  it('a grant for a volume lets a user see and mount the volume, but not change it', async () => {
    const guest = await stacks.user({ Name: 'guest', Stacks: ['shop'], Grants: ['volume:bank_data'] });
    assert.deepEqual(await names(guest), ['shop_data', 'bank_data']);
    await succeeds(mount(guest, 'bank_data'));
    assert.equal((await assign(guest, 'bank_data')).status, 403);
  });

  it('a user can’t mount another stack’s volume, even when the volume’s name has the prefix of the user’s stack', async () => {
    for (const name of ['shop_old', 'shop_part-2', 'shop_new']) cluster.record(name, 'h2', 'bank');
    for (const source of [
      'shop_old',
      'shop_old.old-20260101-000000',
      'shop_part-{{.Task.Slot}}',
      '{{.Service.Name}}',
    ])
      assert.match((await mount(shop, source)).json.message, /from outside of its stack/, source);
    await succeeds(mount(shop, 'shop_other-{{.Task.Slot}}'));
  });

  it('the audit log records who assigned a volume, and the volume’s old and new node', async () => {
    await succeeds(assign(shop, 'shop_data'));
    const { User, Request, Changes } = stacks.written.at(-1)!;
    assert.deepEqual([User, Request], ['ci', 'POST /swarm/volumes/shop_data/assign']);
    assert.deepEqual(Changes, [
      {
        Action: 'update',
        Kind: 'volume',
        Name: 'shop_data',
        Difference: ['Node: h1 → h3', 'Generation: 1 → 2'],
      },
    ]);
  });
});
