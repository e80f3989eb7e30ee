/** Tests the scheduler and the volume records together: no task may start on the data of a removed volume. */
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

  /** Simulates `shoal volume rm --force` while the nodes in `holders` have a copy. */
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

  it('a new service starts on a node without a copy, even when the copy has no marker', () => {
    world
      .load('n3')
      .add('db', [mount('data')])
      .run();
    assert.deepEqual(world.nodes('db'), ['n3']);
  });

  it('a task waits until the copy is gone when the only suitable node has a copy', () => {
    world.add('db', [mount('data')], on('n1')).run();
    assert.match(
      world.wait('db'),
      /removed volume data.*shoal volume rm --node n1 data.*volume assign data n1/,
    );
    assert.deepEqual(world.has('n1').run().nodes('db'), ['n1']);
  });

  it('a copy is used again after `volume assign` names its node', () => {
    world.add('db', [mount('data')], on('n2')).run();
    assert.deepEqual(world.assign('data', 'n2').run().nodes('db'), ['n2']);
  });

  it('a copy is recognized by its marker on a machine that joined after the removal', () => {
    world.has('n1').has('n2').run().has('n3', marked);
    world
      .load('n1')
      .load('n2')
      .add('db', [mount('data')])
      .run();
    assert.match(world.nodes('db').join(), /^n[12]$/);
  });

  /** Makes the machine of n2 leave the cluster and join again as node n4. */
  function rejoin(...copies: VolumeCopy[]): VolumeWorld {
    const { Description } = world.store.get('node', 'n2' as NodeId)!;
    world.removeNode('n2').runFor(1_000);
    world.apply([{ op: 'create', kind: 'node', object: makeNode('n4', { Description }) }]);
    return world
      .run()
      .has('n4', ...copies)
      .run();
  }

  it('an unmarked copy is recognized by its machine’s name when the machine has left and joined again', () => {
    rejoin({ Name: 'data' })
      .add('db', [mount('data')], on('n2'))
      .run();
    assert.match(world.wait('db'), /node n2 still has data of the removed volume data/);
    assert.deepEqual(world.assign('data', 'n4').run().nodes('db'), ['n4']);
  });

  it('a volume is treated as new when it appears after the machine has rejoined without the old copy', () => {
    rejoin()
      .has('n4', { Name: 'data' })
      .load('n2')
      .add('db', [mount('data')])
      .run();
    assert.deepEqual(world.nodes('db'), ['n4']);
  });

  it('a task waits for the first volume report of a node that joined after the removal', () => {
    const { Description } = world.store.get('node', 'n1' as NodeId)!;
    const object = makeNode('n4', { Description: { ...Description, Hostname: 'n4' } });
    world.runFor(1_000).apply([{ op: 'create', kind: 'node', object }]);
    world.add('db', [mount('data')], on('n4')).run();
    assert.match(world.wait('db'), /node n4 has not reported yet/);
    assert.deepEqual(world.has('n4').run().nodes('db'), ['n4']);
  });

  it('a volume is treated as new when it appears after its node has deleted the old copy', () => {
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

  it('a service that mounts the volume again does not get its old copy back', () => {
    world.add('db', [mount('data')]).run();
    world.has('n3', world.marked('data')).has('n1');
    const { ContainerSpec } = world.store.find('service', 'name', 'db')[0]!.Spec.TaskTemplate;
    world.force('db', { ContainerSpec: { ...ContainerSpec, Mounts: [] } }).runFor(20_000);
    remove('n3');
    assert.deepEqual(world.force('db', { ContainerSpec }).runFor(20_000).nodes('db'), ['n1']);
  });

  it('a global service does not start on nodes with a copy, unless it has sticky=false', () => {
    world.add('agent', [mount('data')], { Mode: { Global: {} } }).run();
    assert.deepEqual(world.nodes('agent'), ['n3']);
    world.add('cache', [mount('data')], { ...on('n1'), Labels: { 'shoal.volume.sticky': 'false' } }).run();
    assert.deepEqual(world.nodes('cache'), ['n1']);
  });
});
