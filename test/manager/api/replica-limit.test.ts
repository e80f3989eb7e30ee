/** Tests that the cluster's replica limit applies to every request that creates or changes a service. */
import assert from 'node:assert/strict';
import { createServiceChanges } from '../../../manager/model/services/service-changes.ts';
import { newId } from '../../../proto/objects/ids.ts';
import { type ServiceMode, stackLabel } from '../../../proto/objects/objects.ts';
import { maxReplicasLabel } from '../../../proto/options/cluster-settings.ts';
import { type Answer, TestApi } from './host.ts';

const limit = 100;
const specOf = (Mode: ServiceMode, Labels: Record<string, string> = {}, Name = 'web') => ({
  Name,
  Labels,
  TaskTemplate: { ContainerSpec: { Image: 'nginx' } },
  Mode,
});
const replicated = (Replicas: number): ServiceMode => ({ Replicated: { Replicas } });
const job = (MaxConcurrent: number, TotalCompletions: number): ServiceMode => ({
  ReplicatedJob: { MaxConcurrent, TotalCompletions },
});

describe('api: the replica limit', () => {
  let api: TestApi;
  beforeEach(async () => {
    api = await TestApi.start();
    setLimit(limit);
  });
  afterEach(() => api.close());

  function setLimit(count: number, more: Record<string, string> = {}): void {
    const cluster = api.host.store.cluster()!;
    const Labels = { [maxReplicasLabel]: String(count), ...more };
    const object = { ...cluster, Spec: { ...cluster.Spec, Labels } };
    api.host.apply([{ op: 'update', kind: 'cluster', object }]);
  }

  /** Stores the spec directly, as an earlier release without the limit would have done. */
  const store = (spec: ReturnType<typeof specOf>): number =>
    api.host.apply(createServiceChanges(spec, 0, () => newId(api.host.random)).changes);

  async function update(spec: ReturnType<typeof specOf>, query = ''): Promise<Answer> {
    const { ID, Version } = (await api.get(`/services/${spec.Name}`)).json;
    return api.post(`/services/${ID}/update?version=${Version.Index}${query}`, spec);
  }

  function assertRefused(answer: Answer, what: RegExp): void {
    assert.equal(answer.status, 400, answer.text);
    assert.match(answer.json.message, what);
    assert.match(answer.json.message, /service web .* allows 100 .*swarm update --max-replicas/);
  }

  const above: [what: string, mode: ServiceMode, labels: Record<string, string>, named: RegExp][] = [
    ['replicas', replicated(1_000_000_000), {}, /1000000000 replicas/],
    ['one more than allowed', replicated(101), {}, /101 replicas/],
    ['tasks of a job at a time', job(101, 5), {}, /MaxConcurrent of 101/],
    ['completions of a job', job(1, 101), {}, /TotalCompletions of 101/],
    ['replicas by load', replicated(1), { 'shoal.autoscale.max': '101' }, /shoal\.autoscale\.max of 101/],
  ];
  for (const [what, mode, labels, named] of above) {
    it(`applies to ${what} in new and existing services`, async () => {
      assertRefused(await api.post('/services/create', specOf(mode, labels)), named);
      store(specOf(mode.ReplicatedJob ? job(1, 1) : replicated(1)));
      assertRefused(await update(specOf(mode, labels)), named);
    });
  }

  it('applies to stacks, plans and imports, and the error includes the position in the file', async () => {
    const spec = specOf(replicated(101), { [stackLabel]: 'shop' });
    const Compiled = { Services: [spec], Networks: [], Secrets: [], Configs: [] };
    const body = {
      Source: 'services: {}',
      Compiled: { ...Compiled, Places: { 'service web': 'shop.yml:7: services.web' } },
    };
    for (const answer of [await api.put('/stacks/shop', body), await api.post('/stacks/shop/plan', body)]) {
      assertRefused(answer, /^shop\.yml:7: services\.web: service web asks for 101 replicas/);
    }
    const objects = { Networks: [], Configs: [], Secrets: [], Services: [spec], NodeLabels: {} };
    const imported = await api.post('/swarm/import', { Origin: 'old', DryRun: false, ...objects });
    assert.match(imported.json.refused[0].reason, /asks for 101 replicas/);
    assert.equal(api.host.store.count('service'), 0);
  });

  it('a service that is above the limit can be updated as long as it does not grow', async () => {
    store(specOf(replicated(500)));
    const changed = specOf(replicated(500), { changed: 'yes' });
    assert.equal((await update(changed)).status, 200);
    assertRefused(await update(specOf(replicated(501))), /501 replicas/);
    assert.equal((await update(specOf(replicated(400)))).status, 200);
    assertRefused(await update(specOf(replicated(500))), /500 replicas/);
    // The rollback would return to 500 replicas.
    assertRefused(await update(specOf(replicated(400)), '&rollback=previous'), /500 replicas/);
    assert.equal((await update(specOf(replicated(100)))).status, 200);
  });

  it('a stack rollback is refused when it would exceed the limit or restore privileges that are no longer allowed', async () => {
    const labels = { [stackLabel]: 'shop' };
    const deploy = async (mode: ServiceMode, more = {}) => {
      const Services = [specOf(mode, { ...labels, ...more })];
      const answer = await api.put('/stacks/shop', { Source: String(Math.random()), Compiled: { Services } });
      assert.equal(answer.status, 200, answer.text);
    };
    setLimit(500, { 'shoal.allow-privileges': 'all' });
    await deploy(replicated(500));
    await deploy(replicated(2), { 'shoal.privileged': 'true' });
    await deploy(replicated(2));
    setLimit(limit);
    assertRefused(await api.post('/stacks/shop/rollback?to=1'), /500 replicas/);
    for (const answer of [
      await api.post('/stacks/shop/rollback?to=2'),
      await update(specOf(replicated(2), labels), '&rollback=previous'),
    ]) {
      assert.equal(answer.status, 403, answer.text);
      assert.match(answer.json.message, /--allow-privileges/);
    }
  });

  it('comes from the cluster’s settings', async () => {
    setLimit(102);
    assert.equal((await api.post('/services/create', specOf(replicated(102)))).status, 201);
  });
});
