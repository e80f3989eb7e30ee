import assert from 'node:assert/strict';
import type { NodeId } from '../../../proto/objects/ids.ts';
import { makeNode, makeSpec, makeTask } from './world/objects.ts';
import { World } from './world/world.ts';

function service(nodes = 3, constraints: string[] = []): World {
  const spec = makeSpec({ TaskTemplate: { Placement: { Constraints: constraints } } });
  return new World(nodes).createService('s', { ...spec, Mode: { Global: {} } }).run();
}

function nodes(world: World): string[] {
  return world
    .active('s')
    .map((task) => task.NodeID as string)
    .sort();
}

describe('manager/orchestrator/global', () => {
  it('runs one task on each node, including nodes that join later', () => {
    const world = service(2);
    assert.deepEqual(nodes(world), ['n1', 'n2']);
    world.apply([{ op: 'create', kind: 'node', object: makeNode('n3') }]);
    assert.deepEqual(nodes(world.run()), ['n1', 'n2', 'n3']);
    assert.equal(world.running('s').length, 3);
  });

  it('stops tasks on nodes that are down, drained or removed, and starts them again when a node returns', () => {
    const world = service();
    world.setNode('n1', { Status: { State: 'down' } }).run();
    assert.deepEqual(nodes(world), ['n2', 'n3']);
    world.setNode('n2', { Spec: { Availability: 'drain' } }).run();
    assert.deepEqual(nodes(world), ['n3']);
    world.setNode('n1', { Status: { State: 'ready' } }).run();
    world.setNode('n2', { Spec: { Availability: 'active' } }).run();
    assert.deepEqual(nodes(world), ['n1', 'n2', 'n3']);
    world.apply([{ op: 'remove', kind: 'node', id: 'n3' as NodeId }]);
    assert.deepEqual(nodes(world.run()), ['n1', 'n2']);
  });

  it('restarts an exited task at a user’s request, exactly once and on the same node', () => {
    const spec = makeSpec({ TaskTemplate: { RestartPolicy: { Condition: 'none' } } });
    const world = new World(2).createService('s', { ...spec, Mode: { Global: {} } }).run();
    const onFirst = () => world.running('s').find(({ NodeID }) => NodeID === 'n1')!;
    const { ID } = onFirst();
    assert.deepEqual(nodes(world.report(ID, 'failed').run()), ['n2']);
    const Private = { ...world.task(ID).Private, IsRestartRequested: true as const };
    world.apply([{ op: 'merge', kind: 'task', id: ID, fields: { Private } }]);
    assert.deepEqual([nodes(world.run()), world.tasks('s').length], [['n1', 'n2'], 3]);
    assert.deepEqual(nodes(world.report(onFirst().ID, 'failed').run()), ['n2']);
  });

  it('removes the tasks of a removed service once they have stopped', () => {
    const world = service(2);
    world.removeService('s').settle();
    assert.deepEqual(
      world.tasks('s').map(({ DesiredState }) => DesiredState),
      ['remove', 'remove'],
    );
    assert.equal(world.run().tasks('s').length, 0);
  });

  it('keeps an existing task on a paused node, but starts no new task there', () => {
    const world = service(2);
    world.setNode('n1', { Spec: { Availability: 'pause' } }).run();
    assert.deepEqual(nodes(world), ['n1', 'n2']);
    const [task] = world.active('s').filter((one) => one.NodeID === 'n1');
    world.report(task!.ID, 'failed').runFor(20_000);
    assert.deepEqual(nodes(world), ['n2']);
    world.setNode('n1', { Spec: { Availability: 'active' } }).runFor(20_000);
    assert.deepEqual(nodes(world), ['n1', 'n2']);
  });

  it('starts and stops tasks when constraints or node labels change', () => {
    const world = service(2, ['node.labels.zone==a']);
    assert.deepEqual(nodes(world), []);
    world.setNode('n1', { Spec: { Labels: { zone: 'a' } } }).run();
    assert.deepEqual(nodes(world), ['n1']);
    world.setNode('n1', { Spec: { Labels: {} } }).run();
    assert.deepEqual(nodes(world), []);
  });

  it('restarts a task on the same node after the restart delay', () => {
    const world = service(2);
    const [task] = world.active('s');
    world.report(task!.ID, 'failed').settle();
    const next = world.active('s').find((one) => one.NodeID === task!.NodeID);
    assert.equal(next?.DesiredState, 'ready');
    assert.equal(world.runFor(6_000).running('s').length, 2);
  });

  it('stops restarting a task after the maximum number of attempts', () => {
    const spec = makeSpec({
      TaskTemplate: { RestartPolicy: { Condition: 'on-failure', MaxAttempts: 1, Delay: 0 } },
    });
    const world = new World(1).createService('s', { ...spec, Mode: { Global: {} } }).run();
    for (let fall = 0; fall < 2; fall += 1) world.report(world.active('s')[0]!.ID, 'failed').run();
    assert.equal(world.runFor(60_000).active('s').length, 0);
    world.newLeader();
    assert.equal(world.runFor(60_000).active('s').length, 0);
  });

  it('starts a task on a node that is active again after a drain, even when the restart attempts are used up', () => {
    const spec = makeSpec({ TaskTemplate: { RestartPolicy: { MaxAttempts: 1, Delay: 0 } } });
    const world = new World(1).createService('s', { ...spec, Mode: { Global: {} } }).run();
    world.report(world.active('s')[0]!.ID, 'failed').run();
    world.setNode('n1', { Spec: { Availability: 'drain' } }).run();
    assert.deepEqual(nodes(world), []);
    world.setNode('n1', { Spec: { Availability: 'active' } }).run();
    assert.equal(world.running('s').length, 1);
  });

  it('replaces a task that was removed', () => {
    const world = service(2);
    const [task] = world.active('s');
    world.apply([{ op: 'remove', kind: 'task', id: task!.ID }]);
    assert.deepEqual(nodes(world.run()), ['n1', 'n2']);
  });

  it('restarts a failed task without affecting another global service on the same node', () => {
    const world = service(2);
    world.createService('r', { ...makeSpec({ Name: 'other' }), Mode: { Global: {} } }).run();
    world.report(world.active('s')[0]!.ID, 'failed').runFor(10_000);
    assert.deepEqual(nodes(world), ['n1', 'n2']);
    assert.equal(world.running('r').length, 2);
    assert.equal(world.tasks('r').length, 2);
  });

  /** Calls the function `happens` while there is no leader. */
  function behind(world: World, happens: () => void): World {
    happens();
    world.newLeader();
    return world;
  }

  it('a new leader restarts tasks that ended while there was no leader', () => {
    for (const state of ['failed', 'rejected'] as const) {
      const world = service(2);
      behind(world, () => world.report(world.active('s')[0]!.ID, state)).runFor(10_000);
      assert.deepEqual(nodes(world), ['n1', 'n2']);
      assert.equal(world.running('s').length, 2);
    }
  });

  it('a new leader keeps only one of two tasks on the same node', () => {
    const world = service(1);
    const object = makeTask('extra', 's', { NodeID: 'n1' as NodeId });
    behind(world, () => world.apply([{ op: 'create', kind: 'task', object }])).run();
    assert.equal(world.running('s').length, 1);
  });

  it('a new leader stops tasks on nodes that were drained or removed in the meantime', () => {
    const world = service(3);
    behind(world, () => {
      world.setNode('n1', { Spec: { Availability: 'drain' } });
      world.apply([{ op: 'remove', kind: 'node', id: 'n2' as NodeId }]);
    }).run();
    assert.deepEqual(nodes(world), ['n3']);
  });

  it('updates one node at a time', () => {
    const world = service(3);
    world.updateService('s', (spec) => ({
      ...spec,
      TaskTemplate: { ...spec.TaskTemplate, ContainerSpec: { Image: 'web:2' } },
    }));
    world.settle();
    assert.equal(world.active('s').filter((task) => world.image(task) === 'web:2').length, 1);
    world.runFor(30_000);
    assert.ok(world.running('s').every((task) => world.image(task) === 'web:2'));
    assert.equal(world.service('s').UpdateStatus?.State, 'completed');
  });

  it('updates a node that was paused or down during the update once the node is available again', () => {
    for (const away of [{ Status: { State: 'down' } }, { Spec: { Availability: 'pause' } }] as const) {
      const world = service(2);
      world.setNode('n1', away).run();
      world.updateService('s', (spec) => ({
        ...spec,
        TaskTemplate: { ...spec.TaskTemplate, ContainerSpec: { Image: 'web:2' } },
      }));
      world.runFor(30_000);
      assert.equal(world.service('s').UpdateStatus?.State, 'completed');
      world.setNode('n1', { Status: { State: 'ready' }, Spec: { Availability: 'active' } }).runFor(30_000);
      assert.deepEqual(
        world.running('s').map((task) => world.image(task)),
        ['web:2', 'web:2'],
      );
    }
  });
});
