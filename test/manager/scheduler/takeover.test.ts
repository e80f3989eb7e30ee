import assert from 'node:assert/strict';
import { isBlockedByReplaced } from '../../../manager/model/services/blocked-replacement.ts';
import { NodeTable } from '../../../manager/scheduler/node-table.ts';
import { schedule } from '../../../manager/scheduler/scheduler.ts';
import { groupByRevision } from '../../../manager/scheduler/task-groups.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { Task } from '../../../proto/objects/objects.ts';
import { newId, now, type SpecOver, World } from './world.ts';

const mebibyte = 2 ** 20;

function run(world: World): void {
  const pending = world.store.find('task', 'state', 'pending');
  world.apply(schedule(world.store, pending, NodeTable.build(world.store), now, newId));
}

function reserve(MemoryBytes: number): SpecOver {
  return { TaskTemplate: { Resources: { Reservations: { MemoryBytes } } } };
}

function nodesOf(world: World, service: string): string[] {
  return Object.values(world.placements(service)).map((place) => place ?? '');
}

describe('scheduler: a replacement task that starts after the old task has stopped', () => {
  const next = (world: World, ...tasks: string[]): void => {
    for (const task of tasks) {
      const TakesOver = world.task(task).ID;
      world.waiting('web', 1, { DesiredState: 'ready', Private: { TakesOver } });
    }
    run(world);
  };

  it('reuses the old task’s resources and port, and no other task can take them', () => {
    const spec = {
      ...reserve(700 * mebibyte),
      EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 80, PublishMode: 'host' as const }] },
    };
    const node = { Description: { Resources: { MemoryBytes: 1024 * mebibyte } } };
    const world = new World().node('h1', node).node('h2', node).service('web', spec);
    world.running('web', 'h1').running('web', 'h2');
    next(world, 'web.2', 'web.1');
    assert.deepEqual(nodesOf(world, 'web').slice(2), ['h2', 'h1']);
    world.service('db', reserve(400 * mebibyte)).waiting('db');
    run(world);
    assert.match(nodesOf(world, 'db')[0]!, /insufficient memory/);
  });

  it('is scheduled like other tasks of its revision when it can’t reuse the old task’s resources', () => {
    const groupsOf = (spec: SpecOver): number => {
      const world = new World().node('h1').service('web', spec).running('web', 'h1').running('web', 'h1');
      for (const task of ['web.1', 'web.2'])
        world.waiting('web', 1, { DesiredState: 'ready', Private: { TakesOver: world.task(task).ID } });
      const pending = world.store.find('task', 'state', 'pending');
      return groupByRevision(world.store, pending, NodeTable.build(world.store)).length;
    };
    assert.deepEqual([groupsOf({}), groupsOf(reserve(mebibyte))], [1, 2]);
  });

  it('is placed on the node with the fewest tasks of the service, not counting the old task', () => {
    const world = new World().node('h1').node('h2').service('web');
    world.running('web', 'h1').running('web', 'h1');
    next(world, 'web.1');
    assert.deepEqual(nodesOf(world, 'web').slice(2), ['h2']);
  });

  it('is counted instead of the old task once it has started, even in an incrementally updated node table', () => {
    const world = new World().node('h1').service('web').running('web', 'h1');
    const table = NodeTable.build(world.store);
    world.store.onCommit((commit) => {
      if (commit.kind === 'changed') for (const event of commit.events) table.apply(event, world.store);
    });
    const replicas = () => table.nodes.get('h1' as NodeId)!.activeTasks;
    assert.equal(replicas(), 1);
    next(world, 'web.1');
    assert.equal(replicas(), 1);
    const { ID: id } = world.task('web.2');
    world.apply([{ op: 'merge', kind: 'task', id, fields: { DesiredState: 'shutdown' } }]);
    assert.equal(replicas(), 1, 'it was called off');
    world.apply([{ op: 'remove', kind: 'task', id }]);
    assert.equal(replicas(), 1);
  });
  it('names the old task as its reason for waiting when it must start before the old task stops', () => {
    const spec = {
      ...reserve(700 * mebibyte),
      EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 80, PublishMode: 'host' as const }] },
    };
    const node = { Description: { Resources: { MemoryBytes: 1024 * mebibyte } } };
    const world = new World().node('h1', node).service('web', spec).running('web', 'h1', { Slot: 1 });
    world.waiting('web', 1, { Slot: 1 });
    // A second replica finds no node either, but its reason must not suggest stopping another replica.
    world.waiting('web', 1, { Slot: 2 });
    run(world);
    const [, next, further] = nodesOf(world, 'web');
    assert.match(next!, /insufficient memory.*; the old task holds .*update order stop-first$/);
    assert.match(further!, /insufficient memory[^;]*$/);
    const blocked = () => world.store.list('task').filter(isBlockedByReplaced);
    assert.deepEqual(
      blocked().map(({ Status }) => Status.Err),
      [next],
    );
    // A 0.2.0 leader stored the reason only as text.
    const [
      {
        ID: id,
        Status: { BlockedAt: _, ...Status },
      },
    ] = blocked() as [Task];
    world.apply([{ op: 'merge', kind: 'task', id, fields: { Status } }]);
    run(world);
    assert.equal(blocked().length, 1);
  });
});
