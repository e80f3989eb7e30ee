import assert from 'node:assert/strict';
import type { ServiceWhy } from '../../../../proto/api/services.ts';
import { TestApi } from '../host.ts';

describe('api: the explanation for `shoal why`', () => {
  let api: TestApi;
  beforeEach(async () => {
    api = await TestApi.start();
  });
  afterEach(() => api.close());

  it('says how to continue a paused update', async () => {
    const spec = (Image: string) => ({ Name: 'web', TaskTemplate: { ContainerSpec: { Image } } });
    const { ID: id } = (await api.post('/services/create', spec('web:1'))).json;
    const { Version } = (await api.get('/services/web')).json;
    await api.post(`/services/web/update?version=${Version.Index}`, spec('web:2'));
    const UpdateStatus = { State: 'paused' as const, Message: 'update paused due to x', StartedAt: '' };
    api.host.apply([{ op: 'merge', kind: 'service', id, fields: { UpdateStatus } }]);
    const { Reasons } = (await api.get('/services/web/why')).json as ServiceWhy;
    assert.match(Reasons[0]!, /^update paused due to x\. .*`shoal service rollback web`$/);
  });
});
