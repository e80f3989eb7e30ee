import assert from 'node:assert/strict';
import { clientHeader } from '../../../../proto/api/client-header.ts';
import { packageVersion } from '../../../../proto/runtime/version.ts';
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
    const fromShoal = { [clientHeader]: packageVersion() };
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

  it('is refused if it names a release that is too old', async () => {
    Object.assign(api.host, { version: '1.3.0' });
    const create = (Name: string, release: string) =>
      api.post('/services/create', { ...web, Name }, { [clientHeader]: release });
    assert.match((await create('old', '1.1.9')).text, /client of Shoal 1\.1\.9 is too old .* Shoal 1\.3\.0/);
    assert.equal((await api.get('/services/old')).status, 404);
    assert.equal((await create('previous', '1.2.0')).status, 201);
  });
});
