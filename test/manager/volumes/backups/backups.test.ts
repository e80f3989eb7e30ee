/** Tests what the leader asks a node to save, and how it reports what is not saved. The node's responses are simulated. */
import assert from 'node:assert/strict';
import { visibleObject } from '../../../../manager/model/access/visibility.ts';
import type { Change } from '../../../../manager/model/change.ts';
import { backupStatuses } from '../../../../manager/model/volumes/backup-status.ts';
import { backupProblems } from '../../../../manager/problems/backup-problems.ts';
import { newStack } from '../../../../manager/stack/deployments.ts';
import { VolumeOperations } from '../../../../manager/volumes/operations/operations.ts';
import { runners } from '../../../../manager/volumes/runners.ts';
import type { Problem } from '../../../../proto/api/problems.ts';
import type { Caller } from '../../../../proto/objects/access.ts';
import { newId } from '../../../../proto/objects/ids.ts';
import { quotedOutput } from '../../../../proto/syntax/program-output.ts';
import type { BackupRequest } from '../../../../proto/volumes/backup-requests.ts';
import { waitFor } from '../../../agent/wait.ts';
import { base64, succeeds } from '../../api/access/two-stacks.ts';
import { mountingSpec, TestVolumes, volumeMount } from '../../api/extensions/volumes/test-volumes.ts';
import { TestApi, testTask } from '../../api/host.ts';

const [db, uploads] = [volumeMount('db'), volumeMount('uploads')];
const dump = { 'shoal.backup.dump': 'pg_dump' };
const withOptions = (Options: object) =>
  volumeMount('other', { VolumeOptions: { DriverConfig: { Name: 'local', Options } } });

describe('a backup of a service’s volumes', () => {
  let api: TestApi;
  let cluster: TestVolumes;
  let operations: VolumeOperations;
  let requests: BackupRequest[];
  let imageVolumes: string[];
  /** The volume that the node can't save. */
  let broken: string;
  let failure: string;

  function answer(request: BackupRequest) {
    requests.push(request);
    const names = request.volumes.map(({ name }) => name);
    return {
      saved: names.filter((name) => name !== broken).map((name) => ({ name, snapshot: 'aa11', bytes: 1 })),
      failed: [{ name: broken, error: failure }],
    };
  }

  /** Returns the backup's error. */
  async function backUp(query = ''): Promise<string | undefined> {
    await succeeds(api.post(`/swarm/volumes/db/backup${query}`));
    await waitFor(() => !cluster.volume('db').Operation, 10_000);
    return cluster.volume('db').Outcome?.Error;
  }

  async function start(mounts: readonly object[], Labels: object = {}): Promise<void> {
    const { json } = await succeeds(api.post('/services/create', mountingSpec('app', mounts, { Labels })));
    const { host } = cluster;
    const task = testTask(host, json.ID, { NodeID: cluster.node('h1').ID });
    const Status = { ...task.Status, State: 'running', ContainerStatus: { ContainerID: 'c1' } };
    host.apply([{ op: 'create', kind: 'task', object: { ...task, Status } } as Change]);
  }

  const asked = () =>
    requests
      .map(
        ({ method, volumes }) =>
          `${method.mode} ${volumes.map(({ name, repository }) => repository ?? name)}`,
      )
      .join('; ');

  beforeEach(async () => {
    api = await TestApi.start();
    cluster = new TestVolumes(api);
    [requests, imageVolumes, broken] = [[], [], ''];
    failure = 'the disk is full';
    const { host } = cluster;
    const { store, clock, random, log, nodeId } = host;
    await succeeds(api.post('/secrets/create', { Name: 'backup', Data: base64('RESTIC_PASSWORD=hunter2') }));
    const object = store.cluster()!;
    const Labels = { 'shoal.backup.target': '/mnt/backups', 'shoal.backup.secret': 'backup' };
    host.apply([{ op: 'update', kind: 'cluster', object: { ...object, Spec: { ...object.Spec, Labels } } }]);
    for (const name of ['db', 'uploads']) cluster.record(name, 'h1');
    const membership = host.membership();
    assert(membership.kind === 'manager');
    const request = async (_node: string, kind: string, body: BackupRequest) =>
      kind === 'backup' ? answer(body) : { paths: imageVolumes };
    const hosts = Object.assign(membership.cluster.volumeHosts, { request });
    const propose = (changes: readonly Change[]) => membership.cluster.propose(changes);
    const context = { store, propose, hosts, clock, random, log, selfNodeId: nodeId, members: () => [] };
    operations = new VolumeOperations(context, runners);
    store.onCommit((commit) => operations.onCommit(commit));
  });
  afterEach(() => {
    operations.stop();
    return api.close();
  });

  const cases: [what: string, mounts: object[], labels: object, asked: string, error?: RegExp][] = [
    [
      'a dump of the only volume',
      [db, { ...uploads, ReadOnly: true }],
      { ...dump, 'shoal.backup.exclude': '/uploads' },
      'dump db',
    ],
    ['a dump and two volumes', [db, uploads], dump, 'dump app.dump; pause db,uploads'],
    [
      'a dump of a named mount',
      [db, uploads],
      { ...dump, 'shoal.backup.dump-of': '/db/' },
      'dump db; pause uploads',
    ],
    [
      'a dump and an excluded mount',
      [db, uploads],
      { ...dump, 'shoal.backup.exclude': '/uploads' },
      'dump app.dump; pause db',
    ],
    ['a volume on NFS', [db, withOptions({ type: 'nfs', device: ':/data' })], {}, 'pause db'],
    ['a volume in memory', [db, withOptions({ type: 'tmpfs', device: 'tmpfs' })], {}, 'pause db'],
    [
      'a volume on another disk',
      [db, withOptions({ type: 'ext4', device: '/dev/sdb' })],
      {},
      'pause db',
      /volume other has options that mount a directory or a disk/,
    ],
    [
      'a bound volume without a record',
      [db, withOptions({ o: 'bind', device: '/srv/a' })],
      {},
      'pause db',
      /\/srv\/a.*not backed up/,
    ],
    [
      'a path without a record',
      [db, { Type: 'bind', Source: '/srv/a', Target: '/a' }],
      {},
      'pause db',
      /\/srv\/a.*not backed up/,
    ],
    [
      'an anonymous volume',
      [db, { Type: 'volume', Target: '/a' }],
      {},
      'pause db',
      /the volume at \/a has no name/,
    ],
    [
      'an excluded anonymous volume',
      [db, { Type: 'volume', Target: '/a' }],
      { 'shoal.backup.exclude': '/a' },
      'pause db',
    ],
  ];
  for (const [what, mounts, labels, expected, error] of cases) {
    it(`with ${what} asks for "${expected}", and ${error ? 'fails' : 'succeeds'}`, async () => {
      await start(mounts, labels);
      assert.match((await backUp()) ?? '', error ?? /^$/);
      assert.equal(asked(), expected);
    });
  }

  it('fails for an image’s VOLUME without a mount, which is then listed as a problem', async () => {
    imageVolumes = ['/db', '/logs'];
    await start([db]);
    assert.match((await backUp()) ?? '', /^in service app, the volume at \/logs has no name/);
    assert.equal(cluster.volume('db').Backup?.LastSuccess?.Snapshot, 'aa11');
    const problems = (await api.get('/swarm/problems')).json as Problem[];
    assert.match(problems.find(({ Kind }) => Kind === 'backup')?.Cause ?? '', /its backup failed.*\/logs/);
    assert.equal(await backUp('?deploy=true'), undefined);
  });

  it('fails for a volume that was created by hand with a directory of the node, but not with a file server', async () => {
    cluster.report('h1', 'share', { IsExternal: true });
    cluster.report('h1', 'bound', { IsExternal: true, IsOnNode: true });
    await start([db, volumeMount('share'), volumeMount('bound')]);
    assert.match((await backUp()) ?? '', /^in service app, volume bound has options[^;]*$/);
  });

  it('saves the other volumes when one can’t be saved, and names that one', async () => {
    broken = 'uploads';
    await start([db, uploads]);
    assert.equal(await backUp(), 'volume uploads could not be saved: on node h1: the disk is full');
    const states = ['db', 'uploads'].map((name) => Object.keys(cluster.volume(name).Backup ?? {}));
    assert.deepEqual(states, [['LastSuccess'], ['LastError']]);
  });

  it('shows the output of a failed dump to those who may run it, but not in problems', async () => {
    broken = 'db';
    failure = `the dump command exited with status 1${quotedOutput('bad password swordfish')}`;
    await start([db], dump);
    await backUp();
    const { json } = await succeeds(api.get('/swarm/volumes/db'));
    assert.match(json.Outcome.Error, /status 1 \(last output: bad password swordfish\)$/);
    const { store, clock } = cluster.host;
    const viewer: Caller = { Name: 'watcher', Role: 'view', Stacks: [], Grants: [] };
    const problems = backupStatuses(store, clock.now()).flatMap(backupProblems);
    for (const shown of [visibleObject(store, viewer, 'volume', cluster.volume('db')), problems]) {
      assert.match(JSON.stringify(shown), /exited with status 1/);
      assert.doesNotMatch(JSON.stringify(shown), /swordfish/);
    }
  });

  it('keeps the snapshots that were made for a deploy', async () => {
    const Backups = [{ Volume: 'db', Snapshot: 'bb22', At: '', Deployment: 1 }];
    const object = { ...newStack(newId(cluster.host.random), 'shop', ''), Backups };
    cluster.host.apply([{ op: 'create', kind: 'stack', object }]);
    await backUp();
    assert.deepEqual(requests[0]?.volumes[0]?.upkeep?.kept, ['bb22']);
  });

  it('keeps all snapshots of a volume whose service was removed', async () => {
    await backUp();
    assert.deepEqual(requests[0]?.retention, {});
  });
});
