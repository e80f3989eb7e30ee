import assert from 'node:assert/strict';
import { blockedReason } from '../../../manager/model/services/blocked-replacement.ts';
import { slotsAtATime } from '../../../manager/orchestrator/batching.ts';
import type { Task, UpdateConfig } from '../../../proto/objects/objects.ts';
import { makeSpec } from './world/objects.ts';
import { World } from './world/world.ts';

function setImage(world: World, Image: string): World {
  return world.updateService('s', (spec) => ({
    ...spec,
    TaskTemplate: { ...spec.TaskTemplate, ContainerSpec: { Image } },
  }));
}

function images(world: World): string[] {
  return world.active('s').map((task) => world.image(task));
}

function status(world: World): [string | undefined, string | undefined] {
  const { State, Message } = world.service('s').UpdateStatus ?? {};
  return [State, Message];
}

describe('update: a new task is blocked because the old task in its slot holds the resources', () => {
  /** Starts an update to web:2, whose new task finds no node because the old task holds its resources. */
  function blocked(update: Partial<UpdateConfig>): World {
    const spec = makeSpec({ Mode: { Replicated: { Replicas: 1 } } });
    const UpdateConfig = { Parallelism: 1, ...update };
    const world = new World(3).createService('s', { ...spec, UpdateConfig }).run();
    return block(setImage(world, 'web:2').settle());
  }
  function block(world: World): World {
    const { ID: id, Status } = world.active('s').find((task) => world.image(task) === 'web:2')!;
    const Err = blockedReason('no suitable node (host port 80/tcp already in use on 1 node)');
    world.apply([
      { op: 'merge', kind: 'task', id, fields: { Status: { ...Status, Err, BlockedAt: Status.Timestamp } } },
    ]);
    return world.settle();
  }

  it('the blocked task counts as a failure of a start-first update', () => {
    const world = blocked({ Order: 'start-first' }).pass(4_999);
    assert.equal(status(world)[0], 'updating');
    world.pass(1);
    const [state, message] = status(world);
    assert.equal(state, 'paused');
    assert.match(message!, /host port 80\/tcp already in use.*use the update order stop-first$/);
    assert.deepEqual(
      world.running('s').map((task) => world.image(task)),
      ['web:1'],
    );
  });

  it('the task no longer counts as blocked when a later status still has the blocked mark', () => {
    const world = blocked({ Order: 'start-first' }).pass(1);
    const { ID: id, Status } = world.active('s').find((task) => world.image(task) === 'web:2')!;
    const later = { ...Status, Timestamp: new Date(world.now).toISOString(), Err: 'no suitable node' };
    world.apply([{ op: 'merge', kind: 'task', id, fields: { Status: later } }]);
    assert.equal(status(world.pass(60_000))[0], 'updating');
  });

  it('only a limited number of blocked tasks is handled at a time', () => {
    const count = slotsAtATime + 10;
    const world = new World(1).createService('s', {
      ...makeSpec({ Mode: { Replicated: { Replicas: count } } }),
      UpdateConfig: { Order: 'start-first', Parallelism: 0 },
    });
    const report = (tasks: readonly Task[], status: Partial<Task['Status']>, NodeID?: Task['NodeID']) =>
      world.apply(
        tasks.map(({ ID: id, Status }) => {
          const fields = { Status: { ...Status, ...status }, ...(NodeID ? { NodeID } : {}) };
          return { op: 'merge', kind: 'task', id, fields };
        }),
      );
    report(world.settle().active('s'), { State: 'running' }, world.store.list('node')[0]!.ID);
    setImage(world.settle(), 'web:2').settle();
    const waiting = world.active('s').filter((task) => world.image(task) === 'web:2');
    report(waiting, { Err: blockedReason('no suitable node'), BlockedAt: waiting[0]!.Status.Timestamp });
    world.now += 60_000;
    const ended = world
      .unsettled()
      .filter((change) => change.op === 'merge' && JSON.stringify(change).includes('"rejected"'));
    assert.equal(waiting.length, count);
    assert.equal(ended.length, slotsAtATime);
  });

  it('the update is rolled back when its failure action is rollback', () => {
    const world = blocked({ Order: 'start-first', FailureAction: 'rollback' }).pass(5_000).runFor(20_000);
    assert.equal(status(world)[0], 'rollback_completed');
    assert.deepEqual(images(world), ['web:1']);
  });

  it('the update continues when its order is changed to stop-first', () => {
    const world = blocked({ Order: 'start-first' });
    world.updateService('s', (spec) => ({
      ...spec,
      UpdateConfig: { Parallelism: 1, Order: 'stop-first' },
    }));
    block(world.settle()).pass(5_000);
    world.runFor(20_000);
    assert.equal(status(world)[0], 'completed');
    assert.deepEqual(images(world), ['web:2']);
  });
});
