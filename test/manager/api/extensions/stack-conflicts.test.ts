/** Tests deploys, rollbacks and removals when another writer changes the stack between the plan and the commit. */
import assert from 'node:assert/strict';
import { stackLabel } from '../../../../proto/objects/objects.ts';
import { TestApi } from '../host.ts';

const Labels = { [stackLabel]: 'shop' };

function stack(Image: string, names = ['web'], network?: string) {
  const Networks = network ? [{ Target: network }] : [];
  return {
    Source: `${Image} ${names}`,
    Compiled: {
      Services: names.map((name) => ({
        Name: `shop_${name}`,
        Labels,
        TaskTemplate: { ContainerSpec: { Image }, Networks },
      })),
      Networks: network ? [{ Name: network, Labels, DriverConfiguration: { Name: 'overlay' } }] : [],
      Secrets: [],
      Configs: [],
    },
  };
}

describe('api: a stack that another client changes concurrently', () => {
  let api: TestApi;
  beforeEach(async () => {
    api = await TestApi.start();
  });
  afterEach(() => api.close());

  /** Runs `other` just before each of the next `times` commits. */
  function beforeCommits(times: number, other: (count: number) => Promise<unknown>): void {
    const membership = api.host.membership();
    assert.equal(membership.kind, 'manager');
    const { cluster } = membership;
    let count = 0;
    let isOther = false;
    const propose: typeof cluster.propose = async (changes, audit) => {
      if (!isOther && changes.length > 0 && count < times) {
        count += 1;
        isOther = true;
        await other(count);
        isOther = false;
      }
      return cluster.propose(changes, audit);
    };
    api.host.become({ kind: 'manager', cluster: { ...cluster, propose } });
  }
  const deploy = (body: object, query = '') => api.put(`/stacks/shop${query}`, body);
  const images = () =>
    api.host.store.list('service').map(({ Spec }) => Spec.TaskTemplate.ContainerSpec.Image);

  it('a deploy is applied after the concurrent deploy', async () => {
    await deploy(stack('web:1'));
    beforeCommits(3, (count) => deploy(stack(`other:${count}`)));
    const answer = await deploy(stack('web:2'));
    assert.equal(answer.status, 200, answer.text);
    assert.deepEqual(images(), ['web:2']);
    assert.equal((await api.get('/stacks/shop/history')).json.length, 5);
  });

  it('a deploy updates the stack when the concurrent deploy has just created it', async () => {
    beforeCommits(1, () => deploy(stack('web:1')));
    const answer = await deploy(stack('web:2'));
    assert.deepEqual(answer.json.Updated, [{ Kind: 'service', Name: 'shop_web' }], answer.text);
  });

  it('a deploy creates the stack again when the other client has just removed it', async () => {
    await deploy(stack('web:1'));
    beforeCommits(1, () => api.delete('/stacks/shop'));
    const answer = await deploy(stack('web:2'));
    assert.deepEqual(answer.json.Created, [{ Kind: 'service', Name: 'shop_web' }], answer.text);
  });

  it('a deploy that requires a specific plan is refused', async () => {
    await deploy(stack('web:1'));
    const { Version } = (await api.post('/stacks/shop/plan', stack('web:2'))).json;
    beforeCommits(1, () => deploy(stack('web:3')));
    const answer = await deploy(stack('web:2'), `?planVersion=${Version}`);
    assert.match(answer.json.message, /stack shop was changed .* nothing was done.* check the new plan/);
    assert.deepEqual(images(), ['web:3']);
  });

  it('a deploy fails after ten conflicting attempts, and the error says why', async () => {
    await deploy(stack('web:1'));
    beforeCommits(100, (count) => deploy(stack(`other:${count}`)));
    const answer = await deploy(stack('web:2'));
    assert.match(answer.json.message, /update out of sequence: stack shop was changed .* nothing was done/);
    assert.deepEqual(images(), ['other:10']);
  });

  it('a rollback is applied after the concurrent deploy', async () => {
    for (const image of ['web:1', 'web:2']) await deploy(stack(image));
    beforeCommits(1, () => deploy(stack('web:3')));
    const answer = await api.post('/stacks/shop/rollback?to=1', {});
    assert.equal(answer.status, 200, answer.text);
    assert.deepEqual(images(), ['web:1']);
  });

  for (const network of [undefined, 'shop_back']) {
    it(`a removal also removes a service that the concurrent deploy added, ${network ? 'on the stack’s' : 'without a'} network`, async () => {
      await deploy(stack('web:1', ['web'], network));
      beforeCommits(1, () => deploy(stack('web:1', ['web', 'db'], network)));
      const answer = await api.delete('/stacks/shop');
      assert.equal(answer.status, 200, answer.text);
      assert.ok(answer.json.Removed.some(({ Name }: { Name: string }) => Name === 'shop_db'));
      assert.deepEqual((await api.get('/stacks')).json, []);
    });
  }
});
