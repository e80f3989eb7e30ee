import assert from 'node:assert/strict';
import { previousFeatureVersion } from '../../../../manager/model/feature-version.ts';
import { TestApi } from '../host.ts';

describe('api: a service with container settings', () => {
  let api: TestApi;
  beforeEach(async () => {
    api = await TestApi.start();
  });
  afterEach(() => api.close());

  const create = (settings: object) =>
    api.post('/services/create', {
      Name: 'web',
      Labels: { 'shoal.container': JSON.stringify(settings) },
      TaskTemplate: { ContainerSpec: { Image: 'web' } },
    });

  it('gets access to the host only if the cluster allows that', async () => {
    assert.equal((await create({ DeviceCgroupRules: ['b *:* rwm'] })).status, 403);
    assert.equal((await create({ CpuShares: 512 })).status, 201);
  });

  it('is refused, as a job’s time limit is, while an older manager may become the leader', async () => {
    const { ID } = api.host.store.cluster()!;
    api.host.apply([
      { op: 'merge', kind: 'cluster', id: ID, fields: { FeatureVersion: previousFeatureVersion } },
    ]);
    assert.match((await create({ CpuShares: 512 })).json.message, /needs newer managers/);
    const job = {
      Name: 'job',
      Labels: { 'shoal.job.timeout': '1h' },
      Mode: { ReplicatedJob: {} },
      TaskTemplate: { ContainerSpec: { Image: 'job' } },
    };
    assert.match((await api.post('/services/create', job)).json.message, /job.timeout needs newer managers/);
  });
});
