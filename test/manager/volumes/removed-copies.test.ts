/** Scheduler and records together: no task starts on the data of a volume that the user has removed. */
import assert from 'node:assert/strict';
import { newRemovedVolume } from '../../../manager/model/volumes/records.ts';
import type { NodeId, RemovedVolumeId } from '../../../proto/objects/ids.ts';
import type { VolumeCopy } from '../../../proto/objects/objects.ts';
import { makeNode } from '../orchestrator/world/objects.ts';
import { mount, VolumeWorld } from './volume-world.ts';

const on = (node: string) => ({ TaskTemplate: { Placement: { Constraints: [`node.hostname==${node}`] } } });

describe('copies of a removed volume', () => {
  let world: VolumeWorld;
  let marked: VolumeCopy;

  /** As `shoal volume rm --force` while these nodes have a copy. */
  function remove(...holders: string[]): void {
    const { ID } = world.volume('data')!;
    const nodes = holders.map((id) => world.store.get('node', id as NodeId)!);
    const removed = newRemovedVolume(world.newId<RemovedVolumeId>(), 'data', undefined, nodes);
    world.apply([
      { op: 'remove', kind: 'volume', id: ID },
      { op: 'create', kind: 'removedVolume', object: { ...removed, VolumeID: ID } },
    ]);
  }

  beforeEach(() => {
    world = new VolumeWorld().assign('data', 'n1');
    marked = world.marked('data');
    world.has('n1', marked).has('n2', { Name: 'data' });
    remove('n1', 'n2');
  });

  it('starts a new service on a node without a copy, also when the copy has no marker', () => {
    world
      .load('n3')
      .add('db', [mount('data')])
      .run();
    assert.deepEqual(world.nodes('db'), ['n3']);
  });

  it('lets a task wait for the only suitable node until its copy is gone', () => {
    world.add('db', [mount('data')], on('n1')).run();
    assert.match(
      world.wait('db'),
      /removed volume data.*shoal volume rm --node n1 data.*volume assign data n1/,
    );
    assert.deepEqual(world.has('n1').run().nodes('db'), ['n1']);
  });

  it('uses a copy again after assign', () => {
    world.add('db', [mount('data')], on('n2')).run();
    assert.deepEqual(world.assign('data', 'n2').run().nodes('db'), ['n2']);
  });

  it('knows a copy by its marker on a machine that has joined since', () => {
    world.has('n1').has('n2').run().has('n3', marked);
    world
      .load('n1')
      .load('n2')
      .add('db', [mount('data')])
      .run();
    assert.match(world.nodes('db').join(), /^n[12]$/);
  });

  /** The machine of n2 leaves the cluster, and joins as node n4. */
  function rejoin(...copies: VolumeCopy[]): VolumeWorld {
    const { Description } = world.store.get('node', 'n2' as NodeId)!;
    world.removeNode('n2').runFor(1_000);
    world.apply([{ op: 'create', kind: 'node', object: makeNode('n4', { Description }) }]);
    return world
      .run()
      .has('n4', ...copies)
      .run();
  }

  it('knows a copy without a marker by the name of its machine, which has left and joined again', () => {
    rejoin({ Name: 'data' })
      .add('db', [mount('data')], on('n2'))
      .run();
    assert.match(world.wait('db'), /node n2 still has data of the removed volume data/);
    assert.deepEqual(world.assign('data', 'n4').run().nodes('db'), ['n4']);
  });

  it('takes a volume for new data when a machine of that name had joined without the copy', () => {
    rejoin()
      .has('n4', { Name: 'data' })
      .load('n2')
      .add('db', [mount('data')])
      .run();
    assert.deepEqual(world.nodes('db'), ['n4']);
  });

  it('waits for the first report of a node that has joined since', () => {
    const { Description } = world.store.get('node', 'n1' as NodeId)!;
    const object = makeNode('n4', { Description: { ...Description, Hostname: 'n4' } });
    world.runFor(1_000).apply([{ op: 'create', kind: 'node', object }]);
    world.add('db', [mount('data')], on('n4')).run();
    assert.match(world.wait('db'), /node n4 has not reported yet/);
    assert.deepEqual(world.has('n4').run().nodes('db'), ['n4']);
  });

  it('takes a volume for new data when its node had deleted the copy before', () => {
    world.has('n2').run().has('n2', { Name: 'data' });
    assert.deepEqual(
      world
        .load('n2')
        .add('db', [mount('data')])
        .run()
        .nodes('db'),
      ['n2'],
    );
  });

  it('does not return to the copy that a service has used before, when it gets the mount back', () => {
    world.add('db', [mount('data')]).run();
    world.has('n3', world.marked('data')).has('n1');
    const { ContainerSpec } = world.store.find('service', 'name', 'db')[0]!.Spec.TaskTemplate;
    world.force('db', { ContainerSpec: { ...ContainerSpec, Mounts: [] } }).runFor(20_000);
    remove('n3');
    assert.deepEqual(world.force('db', { ContainerSpec }).runFor(20_000).nodes('db'), ['n1']);
  });

  it('keeps a global service off the copies, but not a service with sticky=false', () => {
    world.add('agent', [mount('data')], { Mode: { Global: {} } }).run();
    assert.deepEqual(world.nodes('agent'), ['n3']);
    world.add('cache', [mount('data')], { ...on('n1'), Labels: { 'shoal.volume.sticky': 'false' } }).run();
    assert.deepEqual(world.nodes('cache'), ['n1']);
  });
});
