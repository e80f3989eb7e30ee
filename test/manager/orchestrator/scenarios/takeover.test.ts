/** Tests which tasks a stop-first update stops, and when. */
import assert from 'node:assert/strict';
import type { TaskId } from '../../../../proto/objects/ids.ts';
import { makeSpec } from '../world/objects.ts';
import { World } from '../world/world.ts';

function service(Replicas: number, Parallelism = 1): World {
  const spec = makeSpec({ Mode: { Replicated: { Replicas } }, UpdateConfig: { Parallelism } });
  return new World(3).createService('s', spec).run();
}

function setImage(world: World, Image: string): World {
  return world.updateService('s', (spec) => ({
    ...spec,
    TaskTemplate: { ...spec.TaskTemplate, ContainerSpec: { Image } },
  }));
}

function images(world: World): string[] {
  return world.active('s').map((task) => world.image(task));
}

describe('manager/orchestrator: replacing a task in a stop-first update', () => {
  /** Starts an update to web:2. Returns the cluster, the serving task, and the replacement task, which already has a node. */
  function swapping(replicas = 1): [World, TaskId, TaskId] {
    const world = service(replicas);
    setImage(world, 'web:2').settle().schedule().settle();
    const next = world.active('s').find((task) => world.image(task) === 'web:2')!;
    return [world, next.Private.TakesOver!, next.ID];
  }
  const desired = (world: World, ...ids: TaskId[]) => ids.map((id) => world.task(id).DesiredState);

  it('the old task serves until the new one is prepared, however long that takes', () => {
    const [world, old, next] = swapping();
    world.report(next, 'preparing').settle().pass(600_000);
    assert.deepEqual(desired(world, old, next), ['running', 'ready']);
    world.report(next, 'ready').settle();
    assert.deepEqual(desired(world, old, next), ['shutdown', 'ready']);
  });

  it('the new task starts when the old one has stopped', () => {
    const [world, old, next] = swapping();
    world.report(next, 'ready').settle();
    world.report(old, 'shutdown').settle();
    assert.deepEqual(desired(world, old, next), ['shutdown', 'running']);
  });

  it('the old task is not stopped when its replacement can’t be prepared', () => {
    const [world, old, next] = swapping();
    world.rejectTwice(next).settle().pass(600_000);
    assert.equal(world.service('s').UpdateStatus?.State, 'paused');
    assert.deepEqual(
      world
        .run()
        .active('s')
        .map(({ ID }) => ID),
      [old],
    );
    setImage(world, 'web:3').runFor(30_000);
    assert.deepEqual(images(world), ['web:3']);
  });

  it('the new task starts at once when the old task has failed', () => {
    const [world, old, next] = swapping();
    world.report(old, 'failed').settle();
    assert.deepEqual(desired(world, old, next), ['shutdown', 'running']);
  });

  it('a paused update does not stop serving tasks, even when their replacements are prepared', () => {
    const world = service(2, 2);
    const before = world.active('s').map(({ ID }) => ID);
    setImage(world, 'web:2').settle().schedule().settle();
    const [first, second] = world.active('s').filter(({ ID }) => !before.includes(ID));
    world.rejectTwice(first!.ID).settle().report(second!.ID, 'ready').run();
    assert.deepEqual(
      world.active('s').map(({ ID }) => ID),
      before,
    );
  });

  it('the new task does not wait forever for an old task that does not stop', () => {
    const [world, old, next] = swapping();
    world.report(next, 'ready').settle().pass(59_000);
    assert.deepEqual(desired(world, old, next), ['shutdown', 'ready']);
    world.pass(1_000);
    assert.deepEqual(desired(world, old, next), ['shutdown', 'running']);
    assert.equal(world.task(old).Status.State, 'running');
  });

  it('with routes, the new task waits for the grace periods of the requests and of the program', () => {
    const specOf = (Image: string) =>
      makeSpec({
        Labels: { 'shoal.route': 'a.test=80' },
        TaskTemplate: { ContainerSpec: { Image, StopGracePeriod: 70e9 } },
      });
    const world = new World(1).createService('s', specOf('web:1')).run();
    const old = world.active('s')[0]!.ID;
    world
      .updateService('s', () => specOf('web:2'))
      .settle()
      .schedule()
      .settle();
    const next = world.active('s').find(({ ID }) => ID !== old)!.ID;
    world.report(next, 'ready').settle().pass(149_000);
    assert.deepEqual(desired(world, old, next), ['shutdown', 'ready']);
    assert.deepEqual(desired(world.pass(1_000), old, next), ['shutdown', 'running']);
  });

  it('no serving task is stopped while a task from an earlier update is still starting', () => {
    const [world, old, next] = swapping(2);
    world.report(next, 'ready').settle().report(old, 'shutdown');
    setImage(world, 'web:3').settle();
    assert.equal(world.running('s').length, 1);
  });
});
