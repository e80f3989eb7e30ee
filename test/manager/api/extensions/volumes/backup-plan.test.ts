/** Tests which volumes the managers name for --backup-first, and when they refuse the deploy. */
import assert from 'node:assert/strict';
import type { VolumeToSave } from '../../../../../proto/api/stacks.ts';
import { labelsOf, succeeds, TwoStacks } from '../../access/two-stacks.ts';
import { mountingSpec, TestVolumes, volumeMount } from './test-volumes.ts';

describe('API: the volumes to back up before a deploy', () => {
  let stacks: TwoStacks;
  let cluster: TestVolumes;

  const service = (mount: object, { Labels = {}, ...more }: { Labels?: object; Mode?: object } = {}) =>
    mountingSpec('wiki_db', [mount], { ...more, Labels: { ...labelsOf('wiki'), ...Labels } });
  const three = { Mode: { Replicated: { Replicas: 3 } } };
  const excluded = { ...three, Labels: { 'shoal.backup.exclude': '/loose' } };

  async function plan(Services: object[]): Promise<string> {
    const Compiled = { Services, Networks: [], Secrets: [], Configs: [] };
    const { status, json } = await stacks.local.post('/stacks/wiki/backup/plan', { Source: '', Compiled });
    if (status !== 200) return json.message;
    const owner = (id?: string) => (id === cluster.node('h2').ID ? ' on h2' : '');
    return (json as VolumeToSave[]).map(({ Name, AssignTo }) => Name + owner(AssignTo)).join();
  }

  beforeEach(async () => {
    stacks = await TwoStacks.start();
    cluster = new TestVolumes(stacks.local);
    for (const name of ['owned', 'part-1', 'part-3']) cluster.record(name, 'h1', 'wiki');
    cluster.record('away', 'h3', 'wiki');
    cluster.markDown('h3');
    cluster.report('h2', 'loose');
    cluster.report('h1', 'share', { IsExternal: true });
    for (const node of ['h1', 'h2']) cluster.report(node, 'twice');
    const object = cluster.host.store.cluster()!;
    const Labels = { 'shoal.backup.target': '/mnt/backups', 'shoal.backup.secret': 'backup' };
    cluster.host.apply([
      { op: 'update', kind: 'cluster', object: { ...object, Spec: { ...object.Spec, Labels } } },
    ]);
  });
  afterEach(() => stacks.close());

  const cases: [string, object, RegExp][] = [
    ['a new service on an existing volume', service(volumeMount('owned')), /^owned$/],
    ['a volume that does not exist yet', service(volumeMount('fresh')), /^$/],
    ['a read-only mount', service(volumeMount('owned', { ReadOnly: true })), /^$/],
    ['a network volume', service(volumeMount('share')), /^$/],
    ['a volume for each replica', service(volumeMount('part-{{.Task.Slot}}'), three), /^part-1,part-3$/],
    ['a volume that one node has', service(volumeMount('loose')), /^loose on h2$/],
    ['a volume that two nodes have', service(volumeMount('twice')), /no owner.*volume assign twice NODE/],
    ['a volume on a node that is down', service(volumeMount('away')), /node h3 is down/],
    [
      'a cache of a global service',
      service(volumeMount('loose'), { Mode: { Global: {} } }),
      /add \/loose to the label shoal.backup.exclude/,
    ],
    ['an excluded cache', service(volumeMount('loose'), excluded), /^$/],
  ];
  for (const [title, spec, expected] of cases)
    it(title, async () => assert.match(await plan([spec]), expected));

  it('includes the volumes of present services that the file no longer has', async () => {
    await succeeds(stacks.local.post('/services/create', service(volumeMount('owned'))));
    assert.equal(await plan([]), 'owned');
  });

  it('refuses the anonymous volume of a present service, unless the file excludes it', async () => {
    const anonymous = { Type: 'volume', Target: '/loose' };
    await succeeds(stacks.local.post('/services/create', service(anonymous)));
    assert.match(await plan([service(anonymous)]), /^\/loose could not be backed up/);
    assert.equal(await plan([service(anonymous, excluded)]), '');
  });
});
