/** Tests which volumes the managers name for --backup-first, and which data they name as unsaved. */
import assert from 'node:assert/strict';
import type { DeployBackups } from '../../../../../proto/api/stacks.ts';
import type { NodeId } from '../../../../../proto/objects/ids.ts';
import type { PathState } from '../../../../../proto/volumes/host-paths.ts';
import { labelsOf, succeeds, TwoStacks } from '../../access/two-stacks.ts';
import { testTask } from '../../host.ts';
import { mountingSpec, TestVolumes, volumeMount } from './test-volumes.ts';

describe('API: the volumes to back up before a deploy', () => {
  let stacks: TwoStacks;
  let cluster: TestVolumes;

  const service = (mount: object, { Labels = {}, ...more }: Record<string, object> = {}) =>
    mountingSpec('wiki_db', [mount].flat(), { ...more, Labels: { ...labelsOf('wiki'), ...Labels } });
  const three = { Mode: { Replicated: { Replicas: 3 } } };
  const global = { Mode: { Global: {} } };
  const excluded = { ...three, Labels: { 'shoal.backup.exclude': '/loose' } };
  const bind = (Source: string) => ({ Type: 'bind', Source, Target: Source });
  const onWorkers = { Constraints: ['node.role==worker'] };

  const data: PathState = { Kind: 'directory' };
  const share: PathState = { Kind: 'directory', IsShared: true };
  const paths: Record<string, Record<string, PathState>> = {
    h1: { '/twice': data, '/share': share },
    h2: { '/twice': data, '/share': share, '/pages': data, '/pages/index': { Kind: 'file' } },
  };

  /** Answers as a node would. Each image declares the volume /loose. */
  async function request(id: NodeId, kind: string, { name = '', path = '', Paths = [''] }) {
    const node = cluster.host.store.get('node', id)!.Description.Hostname;
    if (kind === 'add-directory') return cluster.report(node, name, { Path: path });
    if (kind === 'image-volumes') return { paths: ['/loose/'] };
    const states = Paths.map((asked) => [asked, paths[node]?.[asked] ?? { Kind: 'missing' }]);
    return { Paths: Object.fromEntries(states) };
  }

  /** Returns the volumes with their nodes, and then the unsaved data. */
  async function plan(Services: object[]): Promise<string> {
    const Compiled = { Services, Networks: [], Secrets: [], Configs: [] };
    const { json } = await succeeds(
      stacks.local.post('/stacks/wiki/backup/prepare', { Source: '', Compiled }),
    );
    const { Volumes, Unsaved } = json as DeployBackups;
    const volumes = Volumes.map((name) => cluster.volume(name));
    return [
      ...volumes.map(({ Path, Spec, Hostname }) => `${Path ?? Spec.Name} on ${Hostname}`),
      ...Unsaved,
    ].join();
  }

  beforeEach(async () => {
    stacks = await TwoStacks.start();
    cluster = new TestVolumes(stacks.local);
    for (const name of ['owned', 'part-1', 'part-3']) cluster.record(name, 'h1', 'wiki');
    const membership = cluster.host.membership();
    assert(membership.kind === 'manager');
    Object.assign(membership.cluster.volumeHosts, { request });
    cluster.report('h1', 'disk', { IsExternal: true, IsOnNode: true });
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

  it('saves a removed stack’s volumes on one node together, so that a restore brings back all parts of a database', async () => {
    cluster.record('apart', 'h2', 'wiki');
    const { json } = await succeeds(
      stacks.local.post('/swarm/volumes/owned/backup?deploy=true&with=owned,part-1,apart', {}),
    );
    assert.deepEqual(json.Volumes, ['owned', 'part-1']);
  });

  const cases: [string, object, RegExp][] = [
    ['a new service on an existing volume', service(volumeMount('owned')), /^owned on h1$/],
    ['a volume that does not exist yet', service(volumeMount('fresh')), /^$/],
    ['a read-only mount', service(volumeMount('owned', { ReadOnly: true })), /^$/],
    ['a network volume', service(volumeMount('share')), /^$/],
    [
      'a volume for each replica',
      service(volumeMount('part-{{.Task.Slot}}'), three),
      /^part-1 on h1,part-3 on h1$/,
    ],
    ['a volume that one node has', service(volumeMount('loose'), three), /^loose on h2$/],
    ['a volume that two nodes have', service(volumeMount('twice')), /no owner.*volume assign twice NODE/],
    [
      'a volume beside one on another disk',
      service([volumeMount('disk'), volumeMount('owned')]),
      /^owned on h1,volume disk has options/,
    ],
    ['a cache of a global service', service(volumeMount('loose'), global), /add \/loose to the label/],
    ['an excluded cache', service(volumeMount('loose'), excluded), /^$/],
    ['a path that one node has', service(bind('/pages'), { ...onWorkers, ...three }), /^\/pages on h2$/],
    ['a file in that path', service([bind('/pages/index'), bind('/pages')], onWorkers), /^\/pages on h2$/],
    ['a path that no node has', service(bind('/fresh'), onWorkers), /^$/],
    [
      'a path on a node that is down',
      service(bind('/fresh'), { Constraints: ['node.hostname==h3'] }),
      /h3 is down/,
    ],
    ['a path on a file server', service(bind('/share'), onWorkers), /^$/],
    ['a path that two nodes have', service(bind('/twice'), onWorkers), /^\/twice has data on nodes h1.* h2/],
    [
      'that path beside a volume',
      service([bind('/twice'), volumeMount('owned')]),
      /^owned on h1,\/twice on h1$/,
    ],
    [
      'a path of a global service',
      service(bind('/pages'), { ...onWorkers, ...global }),
      /add \/pages to the label/,
    ],
    ['a path on a node that can’t be asked', service(bind('/fresh')), /^\/fresh may have data, but node m1/],
  ];
  for (const [title, spec, expected] of cases)
    it(title, async () => assert.match(await plan([spec]), expected));

  it('includes the volumes of present services that the file no longer has', async () => {
    await succeeds(stacks.local.post('/services/create', service(volumeMount('owned'))));
    assert.equal(await plan([]), 'owned on h1');
  });

  it('names the copies of a recorded volume that other replicas have', async () => {
    const spread = service(volumeMount('owned'), { ...three, Labels: { 'shoal.volume.sticky': 'true' } });
    await succeeds(stacks.local.post('/services/create', spread));
    assert.match(await plan([spread]), /^owned on h1,in service wiki_db, each node has its own volume owned/);
  });

  it('includes the volumes that a removed service had for its image, unless the file excludes them', async () => {
    for (const name of ['wiki_db.data.1', 'wiki_db.loose.1', 'wiki_db2.data.1'])
      cluster.record(name, 'h1', 'wiki');
    assert.equal(await plan([service([], excluded)]), 'wiki_db.data.1 on h1');
  });

  for (const [what, mounts] of Object.entries({
    'anonymous volume': [{ Type: 'volume', Target: '/loose' }],
    'VOLUME of the image': [],
  })) {
    it(`names the ${what} of a service that Docker has created, unless the file excludes it`, async () => {
      const { json } = await succeeds(stacks.local.post('/services/create', service(mounts)));
      const object = testTask(cluster.host, json.ID, { NodeID: cluster.node('h1').ID });
      cluster.host.apply([{ op: 'create', kind: 'task', object }]);
      assert.match(await plan([service(mounts)]), /^in service wiki_db, \/loose has no fixed name/);
      assert.equal(await plan([service(mounts, excluded)]), '');
    });
  }
});
