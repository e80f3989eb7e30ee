import assert from 'node:assert/strict';
import { initForVersion, serviceForVersion } from '../../../../manager/api/http/api-versions.ts';
import { TestApi } from '../host.ts';

const ContainerSpec = {
  Image: 'a',
  Sysctls: { 'net.core.somaxconn': '1' },
  Configs: [{ ConfigName: 'c', Runtime: {} }, { ConfigName: 'd' }],
  CapabilityAdd: ['CAP_NET_RAW'],
  Privileges: { NoNewPrivileges: true, CredentialSpec: { File: 'f', Config: 'c' } },
  Healthcheck: { Test: ['CMD'], StartInterval: 1 },
  OomScoreAdj: 5,
  Mounts: [{ Type: 'tmpfs', Target: '/t', TmpfsOptions: { SizeBytes: 1, Options: [['noexec']] } }],
};

const spec = {
  Name: 'web',
  TaskTemplate: {
    ContainerSpec,
    Placement: { MaxReplicas: 2 },
    Resources: { Limits: { Pids: 7, NanoCPUs: 1 } },
  },
  mode: { ReplicatedJob: {} },
};

describe('api: the API version in the request path', () => {
  it('a spec is unchanged when the API version supports all of the spec’s fields', () => {
    assert.deepEqual(serviceForVersion(spec, 46), { body: spec, ignored: [] });
    assert.equal(serviceForVersion(spec, 46).body, spec);
    assert.equal(serviceForVersion('nonsense', 25).body, 'nonsense');
  });

  const cases: [number, string[]][] = [
    [45, ['OomScoreAdj', 'Mounts.*.TmpfsOptions.Options']],
    [43, ['NoNewPrivileges', 'StartInterval', 'OomScoreAdj', 'Options']],
    [
      40,
      [
        'CapabilityAdd',
        'Pids',
        'ReplicatedJob',
        'NoNewPrivileges',
        'StartInterval',
        'OomScoreAdj',
        'Options',
      ],
    ],
    [
      39,
      [
        'Sysctls',
        'CredentialSpec.Config',
        'Configs.*.Runtime',
        'MaxReplicas',
        'CapabilityAdd',
        'Pids',
        'ReplicatedJob',
        'NoNewPrivileges',
        'StartInterval',
        'OomScoreAdj',
        'Options',
      ],
    ],
  ];
  for (const [minor, fields] of cases) {
    it(`the fields that API 1.${minor} does not support are listed`, () => {
      const { body, ignored } = serviceForVersion(spec, minor);
      assert.deepEqual(
        ignored
          .map((text) => text.replace(/ is ignored.*/, ''))
          .map((path, index) => path.endsWith(fields[index]!)),
        fields.map(() => true),
        ignored.join('\n'),
      );
      const again = serviceForVersion(body, minor);
      assert.deepEqual([again.body, again.ignored], [body, []]);
    });
  }

  it('ignoring an unsupported field leaves its sibling fields unchanged', () => {
    const { body } = serviceForVersion(spec, 39) as { body: typeof spec };
    assert.deepEqual(body.TaskTemplate.Resources.Limits, { NanoCPUs: 1 });
    assert.deepEqual(body.TaskTemplate.ContainerSpec.Configs, [{ ConfigName: 'c' }, { ConfigName: 'd' }]);
    assert.deepEqual(body.mode, {});
    const init = initForVersion({ DefaultAddrPool: ['10.0.0.0/8'], SubnetSize: 24, DataPathPort: 5000 }, 39);
    assert.deepEqual(init.body, { DefaultAddrPool: ['10.0.0.0/8'], SubnetSize: 24 });
    assert.equal(initForVersion({ SubnetSize: 24 }, 38).ignored.length, 1);
  });

  it('a field that is too new for the API version causes a warning in a service, but is refused in a config template', async () => {
    const api = await TestApi.start();
    try {
      const web = { Name: 'web', TaskTemplate: { ContainerSpec: { Image: 'a', Sysctls: { a: 'b' } } } };
      const created = await api.post('/v1.39/services/create', web);
      assert.match(created.json.Warnings[0], /Sysctls is ignored: it requires API 1\.40/);
      const stored = (await api.get('/services/web')).json;
      assert.equal(stored.Spec.TaskTemplate.ContainerSpec.Sysctls, undefined);
      const updated = await api.post(`/v1.41/services/web/update?version=${stored.Version.Index}`, web);
      assert.equal(updated.json.Warnings, null);
      const Templating = { Name: 'golang' };
      const config = { Name: 'c', Data: 'eA==', Templating };
      const refused = await api.post('/v1.36/configs/create', config);
      assert.deepEqual(
        [refused.status, refused.json.message],
        [400, 'config templating is not supported on the specified API version: 1.36'],
      );
      assert.equal((await api.post('/v1.37/configs/create', config)).status, 201);
      assert.equal((await api.post('/v1.36/secrets/create', { ...config, Name: 's' })).status, 400);
    } finally {
      await api.close();
    }
  });

  it('swap settings are accepted with every version, and the response says which nodes ignore them', async () => {
    const api = await TestApi.start();
    try {
      const Resources = { Limits: { MemoryBytes: 2 ** 26 }, SwapBytes: 2 ** 25, MemorySwappiness: 10 };
      const web = { Name: 'web', TaskTemplate: { ContainerSpec: { Image: 'a' }, Resources } };
      const created = await api.post('/v1.52/services/create', web);
      assert.match(created.json.Warnings.join(), /SwapBytes and MemorySwappiness have no effect on \S+: /);
      const { Spec, Version } = (await api.get('/v1.52/services/web')).json;
      assert.deepEqual(Spec.TaskTemplate.Resources, Resources);
      // The docker CLI 29.0 sends MemorySwappiness in every spec.
      const without = { ...web.TaskTemplate, Resources: { MemorySwappiness: null } };
      const path = `/v1.51/services/web/update?version=${Version.Index}`;
      const updated = await api.post(path, { ...web, TaskTemplate: without });
      assert.deepEqual([updated.status, updated.json.Warnings], [200, null], updated.text);
    } finally {
      await api.close();
    }
  });
});
