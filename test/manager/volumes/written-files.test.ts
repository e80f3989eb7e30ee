/** Tests where the tasks of a project run before and after a container has written to a mounted file. */

import assert from 'node:assert/strict';
import { newMeta } from '../../../manager/model/change.ts';
import { backupServiceOf } from '../../../manager/model/volumes/backup-policy.ts';
import { splitFileProblems } from '../../../manager/problems/file-problems.ts';
import { asId, type ConfigId } from '../../../proto/objects/ids.ts';
import type { Mount } from '../../../proto/objects/objects.ts';
import { followedFilesLabel } from '../../../proto/volumes/sent-files.ts';
import { makeSpec } from '../orchestrator/world/objects.ts';
import { mount, VolumeWorld } from './volume-world.ts';

const config = 'shop_app.ini-0badcafe';
const written = { Name: `${config}.written`, Sent: { Digest: 'ab', At: '2027-01-01T00:00:00.000Z' } };
const writable: Record<string, string> = { 'shoal.files.writable': '/app.ini' };
const down = { Status: { State: 'down' as const } };

describe('a mounted file without :ro', () => {
  let world: VolumeWorld;

  function add(
    Name: string,
    { Replicas = 1, Mounts = [] as Mount[], Placement = {}, labels = writable } = {},
  ): void {
    const Labels = { 'com.docker.compose.service': Name, ...labels };
    const File = { Name: '/app.ini', UID: '0', GID: '0', Mode: 0o644 };
    const ContainerSpec = { Mounts, Configs: [{ ConfigID: 'c1', ConfigName: config, File }] };
    const TaskTemplate = { ContainerSpec, Placement };
    const spec = { Name, Labels, Mode: { Replicated: { Replicas } }, TaskTemplate };
    world.createService(Name, makeSpec(spec as Parameters<typeof makeSpec>[0])).run();
  }

  beforeEach(() => {
    world = new VolumeWorld();
    const object = { ...newMeta(asId<ConfigId>('c1')), Spec: { Name: config, Labels: {}, Data: '' } };
    world.apply([{ op: 'create', kind: 'config', object }]);
  });

  afterEach('events have triggered every decision', () => assert.deepEqual(world.settle().unsettled(), []));

  it('lets its service fail over while nobody has written to it', () => {
    add('app');
    world.setNode('n1', down).runFor(120_000);
    assert.deepEqual(world.nodes('app'), ['n2']);
  });

  it('keeps its service on the node after a write, also through a drain, and restarts nothing', () => {
    add('app');
    const [task] = world.running('app');
    world.has('n1', written).load('n1').runFor(5_000);
    assert.equal(world.running('app')[0]!.ID, task!.ID);
    world.setNode('n1', { Spec: { Availability: 'drain' } }).runFor(60_000);
    assert.deepEqual(world.nodes('app'), []);
    world.setNode('n1', { Spec: { Availability: 'active' } }).runFor(20_000);
    assert.deepEqual(world.nodes('app'), ['n1']);
  });

  it('brings the service back if the write is reported after a failover', () => {
    add('app');
    world.setNode('n1', down).runFor(120_000);
    world
      .setNode('n1', { Status: { State: 'ready' } })
      .has('n1', written)
      .runFor(20_000);
    assert.deepEqual(world.nodes('app'), ['n1']);
  });

  it('brings the replicas together after a write, unless they are spread on purpose', () => {
    add('app', { Replicas: 2 });
    add('spread', { Replicas: 3, Placement: { MaxReplicas: 1 } });
    world.has('n2', written).runFor(20_000);
    assert.deepEqual(world.nodes('app'), ['n2', 'n2']);
    assert.deepEqual(world.nodes('spread').sort(), ['n1', 'n2', 'n3']);
  });

  it('brings a service that reads it with :ro to the writer’s node, whose copy alone counts', () => {
    add('app');
    add('reader', { labels: { [followedFilesLabel]: '/app.ini' } });
    world.has('n2', written).runFor(20_000);
    assert.deepEqual([world.volume(written.Name), world.nodes('reader')], [undefined, ['n2']]);
    world.has('n1', written).runFor(20_000);
    assert.deepEqual(world.nodes('reader'), ['n1']);
  });

  it('is backed up after a write, unless the service excludes it', () => {
    const labels = { ...writable, 'shoal.backup': '@daily' };
    add('app', { labels: { ...labels, 'shoal.backup.exclude': '/app.ini' } });
    world.has('n1', written).runFor(5_000);
    const saver = () => backupServiceOf(world.store, world.volume(written.Name)!)?.Spec.Name;
    assert.equal(saver(), undefined);
    add('saved', { labels });
    assert.equal(saver(), 'saved');
  });

  it('does not stop another service that can’t run on the writer’s node', () => {
    add('app');
    world.assign('db', 'n2');
    add('db', { Mounts: [mount('db')] });
    add('tied', { Placement: { Constraints: ['node.hostname==n3'] } });
    world.has('n1', written).runFor(20_000);
    assert.deepEqual(
      ['app', 'db', 'tied'].flatMap((name) => world.nodes(name)),
      ['n1', 'n2', 'n3'],
    );
    const [ofDb, ofTied, ...more] = splitFileProblems(world.store, world.volume(written.Name)!);
    assert.match(ofDb!.Cause, /^its .app.ini on node n2 lacks the changes .* can't run on node n1$/);
    assert.match(ofDb!.Advice[0]!.Command!, /volume move db n1$/);
    assert.deepEqual([ofTied!.Object.Name, more], ['tied', []]);
  });

  it('starts the services that share it on the node of one that could not follow, but leaves replicas spread', () => {
    world.assign('db', 'n2');
    add('db', { Mounts: [mount('db')] });
    add('cache', { Mounts: [mount('cache')] });
    add('app');
    add('web', { Replicas: 2 });
    const nodes = ['cache', 'app', 'web'].map((name) => world.nodes(name).sort());
    assert.deepEqual(nodes, [['n2'], ['n2'], ['n1', 'n3']]);
  });

  it('gives a new volume to the node of a service that shares it, and spreads services without data', () => {
    for (const name of ['app', 'worker']) add(name);
    add('db', { Mounts: [mount('db')] });
    assert.deepEqual(
      ['app', 'worker', 'db'].flatMap((name) => world.nodes(name)),
      ['n1', 'n2', 'n1'],
    );
  });

  it('is not claimed by a node that has run none of its tasks', () => {
    add('app');
    world.has('n3', written).runFor(20_000);
    assert.deepEqual([world.volume(written.Name), world.nodes('app')], [undefined, ['n1']]);
  });
});
