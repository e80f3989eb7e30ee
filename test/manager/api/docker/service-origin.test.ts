import assert from 'node:assert/strict';
import { clientHeader } from '../../../../proto/api/client-header.ts';
import { TestApi } from '../host.ts';

const web = { Name: 'web', TaskTemplate: { ContainerSpec: { Image: 'nginx:1.27' } } };

describe('api: the client that deploys a service', () => {
  let api: TestApi;
  before(async () => {
    api = await TestApi.start();
  });
  after(() => api.close());
  const inspect = async () => (await api.get('/services/web')).json;

  it('remembers for good that shoal has created or updated a service, and shows that to no client', async () => {
    const fromShoal = { [clientHeader]: '1' };
    const isMarked = (name: string) =>
      api.host.store.find('service', 'name', name)[0]!.Private.IsDeployedByShoal;
    const update = async (headers = {}) => {
      const { Version, Spec } = await inspect();
      const answer = await api.post(`/services/web/update?version=${Version.Index}`, Spec, headers);
      assert.equal(answer.status, 200, answer.text);
    };
    await api.post('/services/create', { ...web, Name: 'own' }, fromShoal);
    await api.post('/services/create', web);
    await update();
    assert.deepEqual([isMarked('own'), isMarked('web')], [true, undefined]);
    await update(fromShoal);
    await update();
    assert.equal(isMarked('web'), true);
    assert.doesNotMatch(JSON.stringify(await inspect()), /DeployedByShoal/);
  });
});
