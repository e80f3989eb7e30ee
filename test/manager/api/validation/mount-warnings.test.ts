import assert from 'node:assert/strict';
import type { Problem } from '../../../../proto/api/problems.ts';
import { labelsOf, succeeds } from '../access/two-stacks.ts';
import { mountingSpec, TestVolumes, volumeMount } from '../extensions/volumes/test-volumes.ts';
import { TestApi } from '../host.ts';

describe('API: warnings about mounts', () => {
  let cluster: TestVolumes;
  beforeEach(async () => {
    cluster = new TestVolumes(await TestApi.start());
    cluster.record('recorded', 'h1');
    cluster.report('h2', 'by-hand', { IsExternal: true });
  });
  afterEach(() => cluster.api.close());

  const data = volumeMount('data');
  const nfs = volumeMount('nfs', {
    VolumeOptions: { DriverConfig: { Name: 'local', Options: { type: 'nfs' } } },
  });
  const bind = { Type: 'bind', Source: '/srv/db', Target: '/db' };
  const three = { Mode: { Replicated: { Replicas: 3 } } };
  const global = { Mode: { Global: {} } };
  const startFirst = { UpdateConfig: { Order: 'start-first' } };
  const oneHost = { Constraints: ['node.hostname==h1'] };
  const label = (name: string, value: boolean) => ({ Labels: { [`shoal.volume.${name}`]: String(value) } });

  const cases: [string, object[], object, RegExp?][] = [
    ['one replica with a volume', [data], {}],
    [
      'one name under several replicas',
      [data],
      three,
      /different data in volume data .*data-\{\{\.Task\.Slot\}\}/,
    ],
    ['a volume for each replica', [volumeMount('data-{{.Task.Slot}}')], three],
    ['a volume for each node', [volumeMount('data-{{.Node.Hostname}}')], global],
    ['a global service', [data], global, /it is global, so each node has different data in volume data/],
    [
      'replicas on a recorded volume',
      [volumeMount('recorded')],
      three,
      /all of its replicas run on node h1.*node\.hostname==h1/,
    ],
    ['replicas on a recorded volume with a constraint', [volumeMount('recorded')], { ...three, ...oneHost }],
    ['replicas with a constraint to one host', [data, bind], { ...three, ...oneHost }],
    [
      'read-only mounts',
      [
        { ...data, ReadOnly: true },
        { ...bind, ReadOnly: true },
      ],
      { ...three, ...startFirst },
    ],
    ['network volumes', [nfs, volumeMount('by-hand')], three],
    ['an anonymous volume', [{ Type: 'volume', Target: '/tmp' }], { ...three, ...startFirst }],
    ['sticky=false', [data, bind], { ...three, ...startFirst, ...label('sticky', false) }],
    ['sticky=true', [data, bind], { ...three, ...label('sticky', true) }],
    ['no replicas', [bind], { Mode: { Replicated: { Replicas: 0 } } }],
    ['one replica with a writable bind mount', [bind], {}],
    [
      'several replicas with a writable bind mount',
      [bind],
      three,
      /different data in \/srv\/db on each node/,
    ],
    ['a bind mount beside a volume that keeps the task on its node', [bind, data], {}],
    ['a bind mount in a global service', [bind], global],
    ['the Docker socket', [{ ...bind, Source: '/var/run/docker.sock' }], {}],
    [
      'start-first',
      [data],
      startFirst,
      /stop-first instead of start-first.*volume data.*shoal\.volume\.overlap=true/,
    ],
    [
      'a schedule in the labels of the volume',
      [volumeMount('data', { VolumeOptions: { Labels: { 'shoal.backup': '@daily' } } })],
      {},
      /shoal\.backup has no effect as a label of a container or a volume.*deploy\.labels/,
    ],
    ['start-first with overlap', [data], { ...startFirst, ...label('overlap', true) }],
  ];
  for (const [what, mounts, more, warning] of cases) {
    it(`${warning ? 'warns' : 'does not warn'} about ${what}`, async () => {
      const { Warnings = [] } = (
        await succeeds(cluster.api.post('/services/create', mountingSpec('web', mounts, more)))
      ).json;
      const problems: Problem[] = (await cluster.api.get('/swarm/problems')).json;
      const later = problems.filter((one) => one.Kind === 'configuration' && one.Object.Name === 'web');
      assert.deepEqual([Warnings.length, later.length], warning ? [1, 1] : [0, 0], Warnings.join('\n'));
      if (warning) assert.match(Warnings[0], warning);
    });
  }

  it('does not warn that a volume’s data will differ between nodes when only one node can run tasks', async () => {
    for (const name of ['h1', 'h2', 'h3'])
      cluster.changeNode(name, { Spec: { ...cluster.node(name).Spec, Availability: 'drain' } });
    assert.equal((await cluster.create('web', ['data'], global)).json.Warnings, undefined);
  });

  it('the warnings for an update and for its plan are based on the new spec', async () => {
    await cluster.create('web', ['recorded']);
    const { Index } = cluster.host.store.list('service')[0]!.Version;
    for (const verb of ['plan', 'update']) {
      const spec = mountingSpec('web', [volumeMount('recorded')], three);
      const { json } = await succeeds(cluster.api.post(`/services/web/${verb}?version=${Index}`, spec));
      assert.match(json.Warnings.join(), /^service web: all of its replicas run on node h1/, verb);
    }
  });

  it('warns when an update turns off scheduled backups', async () => {
    await cluster.create('web', ['recorded'], { Labels: { 'shoal.backup': '@daily' } });
    const { Index } = cluster.host.store.list('service')[0]!.Version;
    const spec = mountingSpec('web', [volumeMount('recorded')], {});
    const { json } = await succeeds(cluster.api.post(`/services/web/update?version=${Index}`, spec));
    assert.match(
      json.Warnings.join(),
      /scheduled backups stop, because this update removes these labels: shoal\.backup.*in the compose file/,
    );
  });

  it('checks the services of a stack together, in the plan and in the deploy', async () => {
    const Labels = labelsOf('app');
    const Services = [
      mountingSpec('app_web', [data], {
        ...three,
        Labels: { ...Labels, 'com.docker.compose.service': 'web' },
      }),
      mountingSpec('app_db', [data], { Labels }),
    ];
    const body = { Source: '', Compiled: { Services, Networks: [], Secrets: [], Configs: [] } };
    const plan = (await succeeds(cluster.api.post('/stacks/app/plan', body))).json;
    assert.match(plan.Warnings.join(), /^service app_web: all of its replicas run on one node/);
    const done = (await succeeds(cluster.api.put(`/stacks/app?planVersion=${plan.Version}`, body))).json;
    assert.deepEqual(done.Warnings, plan.Warnings);
  });
});
