/** Tests that unusual specs from existing clients are accepted as in Docker, with warnings. */
import assert from 'node:assert/strict';
import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import { TestApi } from './host.ts';

const web = {
  Name: 'web',
  TaskTemplate: { ContainerSpec: { Image: 'nginx:1.27' } },
  Mode: { Replicated: { Replicas: 2 } },
};

function withTemplate(fields: object): object {
  return { ...web, TaskTemplate: { ...web.TaskTemplate, ...fields } };
}

describe('api: unusual service specs from existing clients', () => {
  let api: TestApi;
  beforeEach(async () => {
    api = await TestApi.start();
  });
  afterEach(() => api.close());
  const createOf = async (spec: unknown): Promise<string> => {
    const answer = await api.post('/services/create', spec);
    assert.equal(answer.status, 201, answer.text);
    return answer.json.ID;
  };
  const inspect = async (id: string) => (await api.get(`/services/${id}`)).json;

  it('field names are accepted in any letter case, as in Docker, and map keys stay unchanged', async () => {
    await createOf({ name: 'web', LABELS: { Name: 'x' }, mode: { replicated: { REPLICAS: 3 } }, ...web });
    const { Spec } = await inspect('web');
    assert.deepEqual([Spec.Labels, Spec.Mode], [{ Name: 'x' }, { Replicated: { Replicas: 2 } }]);
    const typo = await api.post('/services/create', { ...web, Name: 'b', mode: { repliccated: {} } });
    assert.deepEqual(typo.json.Warnings, ['unknown field ignored: ServiceSpec.Mode.repliccated']);
  });

  it('an obsolete field causes a warning, and an update may have the version in its body', async () => {
    const EndpointSpec = { ExposedPorts: [{ Protocol: 'tcp', Port: 6379 }] };
    const created = await api.post('/services/create', { ...web, EndpointSpec });
    assert.match(created.json.Warnings[0], /ExposedPorts has no effect/);
    const { Version } = await inspect('web');
    const version = Version.Index;
    const updated = await api.post(`/services/web/update?version=${version}`, {
      ...web,
      EndpointSpec,
      version,
    });
    assert.match(updated.json.Warnings[0], /ExposedPorts has no effect/);
  });

  it('mounts that the engine will refuse are accepted, as in Docker, but cause a warning', async () => {
    const Mounts = [
      { Type: 'volume', Target: 'data' },
      { Type: 'bind', Source: 'here', Target: '/x' },
    ];
    const created = await api.post(
      '/services/create',
      withTemplate({ ContainerSpec: { Image: 'a', Mounts } }),
    );
    assert.equal(created.status, 201);
    assert.match(created.json.Warnings[0], /rejected.*mount path must be absolute: "data"/);
    assert.match(created.json.Warnings[1], /rejected.*source must be an absolute path: "here"/);
  });

  it('a request for a named generic resource is met by any one resource of that kind, as in Docker', async () => {
    const GenericResources = [{ NamedResourceSpec: { Kind: 'gpu', Value: 'left' } }];
    const created = await api.post(
      '/services/create',
      withTemplate({ Resources: { Reservations: { GenericResources } } }),
    );
    assert.match(
      created.json.Warnings[0],
      /reserve an amount of gpu: the task gets any free unit, not necessarily left/,
    );
    assert.deepEqual((await inspect('web')).Spec.TaskTemplate.Resources, {
      Reservations: { GenericResources },
    });
  });

  /** Reads the spec and sends it back, as a client does. Returns the stored spec. */
  async function edit(change: (spec: ServiceSpec) => object, headers = {}): Promise<ServiceSpec> {
    const { Spec, Version } = await inspect('web');
    const answer = await api.post(`/services/web/update?version=${Version.Index}`, change(Spec), headers);
    assert.equal(answer.status, 200, answer.text);
    return api.host.store.list('service')[0]!.Spec;
  }

  const inTemplate = (spec: ServiceSpec, Networks: object[]) => ({
    ...spec,
    TaskTemplate: { ...spec.TaskTemplate, Networks },
  });
  const other = [{ Target: 'other' }];
  for (const [client, change, expected] of [
    ['doesn’t know that field', ({ Networks: _, ...spec }) => spec, 'first'],
    ['sends both fields back', (spec) => spec, 'first'],
    ['edits that field', (spec) => ({ ...spec, Networks: other }), 'other'],
    ['edits the template', (spec) => inTemplate(spec, other), 'other'],
    ['edits both fields', (spec) => ({ ...inTemplate(spec, other), Networks: other }), 'other'],
    ['sends an empty list in the template', (spec) => inTemplate(spec, []), 'first'],
    ['sends an empty list in that field', (spec) => ({ ...spec, Networks: [] }), 'first'],
  ] satisfies [string, (spec: ServiceSpec) => object, string][]) {
    it(`a service with the deprecated field Networks has the right network after an update that ${client}`, async () => {
      for (const Name of ['first', 'other']) await api.post('/networks/create', { Name, Driver: 'overlay' });
      await createOf({ ...web, Networks: [{ Target: 'first' }] });
      const Target = (await api.get(`/networks/${expected}`)).json.Id;
      assert.deepEqual((await edit(change)).TaskTemplate.Networks, [{ Target }]);
    });
  }

  it('the fields that Portainer and CapRover add are dropped with a warning', async () => {
    const Mounts = [{ Type: 'bind', Source: '/tmp', Target: '/d', $$hashKey: 'object:1' }];
    const Resources = { Reservation: { MemoryBytes: 104_857_600 } };
    const body = { registryId: 0, ...withTemplate({ ContainerSpec: { Image: 'a', Mounts }, Resources }) };
    const { Warnings } = (await api.post('/services/create', body)).json;
    assert.match(
      Warnings[0],
      /^unknown fields ignored: \S+registryId, \S+hashKey, \S+Resources\.Reservation$/,
    );
    assert.doesNotMatch(JSON.stringify(api.host.store.list('service')), /registryId|hashKey|Reservation/);
    const network = await api.post('/networks/create', { Name: 'net', Driver: 'overlay', Extra: 1 });
    assert.equal(network.json.Warning, 'unknown field ignored: NetworkCreateRequest.Extra');
  });

  it('a request without a field for warnings logs the names of its unknown fields, but not their values', async () => {
    const logged: unknown[] = [];
    Object.assign(api.host, { log: { ...api.host.log, warn: (...line: unknown[]) => logged.push(line) } });
    const answer = await api.post('/secrets/create', { Name: 'a', Data: 'eA==', Value: 'hush' });
    assert.equal(answer.status, 201);
    assert.deepEqual(logged, [
      [{ request: 'POST /secrets/create' }, 'unknown field ignored: SecretSpec.Value'],
    ]);
  });

  it('a field __proto__ is dropped like any unknown field, and refused on Shoal’s own paths', async () => {
    const withProto = (body: object) =>
      JSON.stringify(body).replace('{', '{"__proto__":{"Labels":{"a":"b"}},');
    const created = await api.send('POST', '/services/create', withProto(web));
    assert.deepEqual(created.json.Warnings, ['unknown field ignored: ServiceSpec.__proto__']);
    assert.deepEqual((await inspect('web')).Spec.Labels, {});
    const refused = await api.send('PUT', '/stacks/app', withProto({ Source: '', Compiled: {} }));
    assert.equal(refused.json.message, 'Stack.__proto__: this name is not allowed');
  });

  it('an unknown filter of events is ignored, as in Docker', async () => {
    const filters = encodeURIComponent(JSON.stringify({ scope: ['swarm'], colour: ['red'] }));
    assert.equal((await api.get(`/events?since=0&until=1&filters=${filters}`)).status, 200);
  });

  it('a forced update changes a counter that Ansible has set to 17 digits', async () => {
    const text = JSON.stringify(withTemplate({ ForceUpdate: 1 })).replace(
      'Update":1',
      'Update": 17672345678901232',
    );
    await api.send('POST', '/services/create', text);
    const before = (await inspect('web')).Spec.TaskTemplate.ForceUpdate;
    const { TaskTemplate } = await edit(() => withTemplate({ ForceUpdate: before + 1 }));
    assert.deepEqual([before, TaskTemplate.ForceUpdate], [672_345_678_901_232, 672_345_678_901_233]);
  });

  it('a mount without a type is a bind mount, unless its source is a name', async () => {
    const Mounts = [
      { Source: '/tmp', Target: '/a' },
      { Source: 'data', Target: '/b' },
    ];
    await createOf(withTemplate({ ContainerSpec: { Image: 'a', Mounts } }));
    const stored = (await edit((spec) => spec)).TaskTemplate.ContainerSpec.Mounts!;
    assert.deepEqual(
      stored.map(({ Type }) => Type),
      ['bind', 'volume'],
    );
  });

  it('a service has a previous spec after an update of only its credentials, as Shepherd expects', async () => {
    await createOf(web);
    await edit((spec) => spec, { 'X-Registry-Auth': btoa('{"password":"hush"}') });
    assert.equal((await inspect('web')).PreviousSpec.TaskTemplate.ContainerSpec.Image, 'nginx:1.27');
  });

  it('new credentials after an update show no change of the image, and a rollback still undoes that update', async () => {
    const images = async () => {
      const [listed] = (await api.get('/services')).json;
      const { PreviousSpec, Spec } = await inspect('web?insertDefaults=true');
      assert.deepEqual(PreviousSpec, listed.PreviousSpec);
      return [PreviousSpec, Spec].map(({ TaskTemplate }) => TaskTemplate.ContainerSpec.Image);
    };
    const rollBack = async () =>
      api.post(`/services/web/update?rollback=previous&version=${(await inspect('web')).Version.Index}`, web);
    await createOf(web);
    await edit((spec) => ({ ...spec, TaskTemplate: { ContainerSpec: { Image: 'nginx:1.28' } } }));
    await edit((spec) => spec, { 'X-Registry-Auth': btoa('{"password":"hush"}') });
    assert.deepEqual(await images(), ['nginx:1.28', 'nginx:1.28']);
    await rollBack();
    assert.deepEqual(await images(), ['nginx:1.28', 'nginx:1.27']);
    await rollBack();
    assert.deepEqual(await images(), ['nginx:1.27', 'nginx:1.28']);
  });
});
