import assert from 'node:assert/strict';
import type { ServiceWhy } from '../../../../proto/api/services.ts';
import { dataPlaneLabel, engineIdLabel } from '../../../../proto/objects/node-labels.ts';
import { TestApi, testTask } from '../host.ts';

const spec = (Image: string) => ({ Name: 'web', TaskTemplate: { ContainerSpec: { Image } } });

describe('api: the explanation for `shoal why`', () => {
  let api: TestApi;
  beforeEach(async () => {
    api = await TestApi.start();
  });
  afterEach(() => api.close());

  it('says how to continue a paused update', async () => {
    const { ID: id } = (await api.post('/services/create', spec('web:1'))).json;
    const { Version } = (await api.get('/services/web')).json;
    await api.post(`/services/web/update?version=${Version.Index}`, spec('web:2'));
    const UpdateStatus = { State: 'paused' as const, Message: 'update paused due to x', StartedAt: '' };
    api.host.apply([{ op: 'merge', kind: 'service', id, fields: { UpdateStatus } }]);
    const { Reasons } = (await api.get('/services/web/why')).json as ServiceWhy;
    assert.match(Reasons[0]!, /^update paused due to x\. .*`shoal service rollback web`$/);
  });

  it('names the node of a task if that node fails a self-test', async () => {
    const { host } = api;
    const reasons = async () => ((await api.get('/services/web/why')).json as ServiceWhy).Reasons.join('\n');
    const { ID } = (await api.post('/services/create', spec('web:1'))).json;
    const FailedTests = [{ Test: 'names', Subject: '', Detail: '', Since: '2026-01-01T00:00:00Z' } as const];
    const { Description: old } = host.store.get('node', host.nodeId)!;
    const Labels = { [engineIdLabel]: 'engine', [dataPlaneLabel]: 'vxlan' };
    const Description = { ...old, Engine: { ...old.Engine, Labels } };
    host.apply([{ op: 'merge', kind: 'node', id: host.nodeId, fields: { Description, FailedTests } }]);
    assert.doesNotMatch(await reasons(), /impaired/);
    host.apply([{ op: 'create', kind: 'task', object: testTask(host, ID) }]);
    assert.match(await reasons(), /it has a task on node m1, which is impaired: DNS queries/);
  });
});
