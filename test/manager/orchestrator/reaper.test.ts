import assert from 'node:assert/strict';
import type {
  ConfigId,
  NodeId,
  RevisionId,
  SecretId,
  ServiceId,
  StackId,
  TaskId,
} from '../../../proto/objects/ids.ts';
import { stackLabel } from '../../../proto/objects/objects.ts';
import { makeSpec, makeTask } from './world/objects.ts';
import { World } from './world/world.ts';

const dayMs = 24 * 60 * 60 * 1000;

function service(replicas = 1): World {
  const spec = makeSpec({
    Mode: { Replicated: { Replicas: replicas } },
    TaskTemplate: { RestartPolicy: { Delay: 0 } },
  });
  return new World(2).createService('s', spec).run();
}

function setHistory(world: World, TaskHistoryRetentionLimit: number): World {
  const cluster = world.store.cluster()!;
  const Spec = { ...cluster.Spec, Orchestration: { TaskHistoryRetentionLimit } };
  world.apply([{ op: 'merge', kind: 'cluster', id: cluster.ID, fields: { Spec } }]);
  return world;
}

function fail(world: World, times: number): World {
  for (let count = 0; count < times; count += 1) {
    world.report(world.active('s')[0]!.ID, 'failed').run().pass(1_000);
  }
  return world;
}

function setImage(world: World, Image: string): World {
  return world.updateService('s', (spec) => ({
    ...spec,
    TaskTemplate: { ...spec.TaskTemplate, ContainerSpec: { Image } },
  }));
}

describe('manager/orchestrator/reaper', () => {
  it('keeps five tasks per slot, including the running task, and removes the oldest', () => {
    const world = service();
    const first = world.active('s')[0]!.ID;
    fail(world, 4);
    assert.equal(world.tasks('s').length, 5);
    assert.ok(world.task(first));
    fail(world, 3);
    assert.equal(world.tasks('s').length, 5);
    assert.equal(world.task(first), undefined);
  });

  it('keeps only five replaced tasks per slot on nodes that are down, although those tasks never report that they stopped', () => {
    const world = service();
    const lost = Array.from({ length: 8 }, (_, at) =>
      makeTask(`lost${at}`, 's', {
        Slot: 1,
        NodeID: 'n1',
        DesiredState: 'shutdown',
        Status: { State: 'assigned' },
      }),
    );
    world.apply(lost.map((object) => ({ op: 'create', kind: 'task', object })));
    assert.equal(world.settle().tasks('s').length, 9, 'their node is to say what became of them');
    world.setNode('n1', { Status: { State: 'down' } }).settle();
    world.newLeader();
    world.settle();
    const left = world.tasks('s').filter((task) => task.DesiredState === 'shutdown');
    assert.ok(left.length <= 6, `${left.length} are left`);
    assert.equal(world.active('s').length, 1);
  });

  it('removes a stack when the stack’s last object is removed', () => {
    const Labels = { [stackLabel]: 'app' };
    const meta = { Version: { Index: 0 }, CreatedAt: '', UpdatedAt: '' };
    const world = new World(2).createService('s', makeSpec({ Labels })).run();
    const named = (ID: string) => ({ ...meta, ID, Spec: { Name: ID, Labels, Data: '' } }) as never;
    world.apply([
      { op: 'create', kind: 'secret', object: named('secret') },
      { op: 'create', kind: 'config', object: named('config') },
      {
        op: 'create',
        kind: 'stack',
        object: { ...meta, ID: 'app' as StackId, Spec: { Name: 'app', Labels: {} }, Source: '', History: [] },
      },
    ]);
    world.apply([{ op: 'remove', kind: 'secret', id: 'secret' as SecretId }]);
    world.removeService('s').run();
    assert.equal(world.store.count('stack'), 1);
    world.apply([{ op: 'remove', kind: 'config', id: 'config' as ConfigId }]);
    world.settle();
    assert.equal(world.store.count('stack'), 0);
  });

  it('applies a changed history limit, and keeps all tasks when the limit is negative', () => {
    const world = setHistory(service(), -1);
    assert.equal(fail(world, 12).tasks('s').length, 13);
    setHistory(world, 3).settle();
    assert.equal(world.tasks('s').length, 3);
    setHistory(world, 0).settle();
    assert.equal(world.tasks('s').length, 1);
    assert.equal(world.running('s').length, 1);
  });

  it('keeps 5,000 tasks of a slot with a limit of 5,000, and removes the oldest', () => {
    const world = fail(setHistory(service(), 5_000), 1);
    const ended = world.tasks('s').find(({ Status }) => Status.State === 'failed')!;
    // Any cause other than 'move' makes the orchestrator read the whole slot on every task event, which is slow with 5,000 tasks.
    const Private = { ...ended.Private, Cause: 'move' } as const;
    const copies = Array.from({ length: 5_000 }, (_, at) => ({
      ...ended,
      Private,
      ID: `old${at}` as TaskId,
    }));
    world.apply(copies.map((object) => ({ op: 'create', kind: 'task', object })));
    world.settle();
    assert.deepEqual([world.tasks('s').length, world.running('s').length], [5_000, 1]);
    assert.equal(world.store.get('task', ended.ID), undefined);
    setHistory(world, 5).settle();
    assert.equal(world.tasks('s').length, 5);
  });

  it('keeps the tasks that the restart policy needs for counting attempts', () => {
    const spec = makeSpec({ TaskTemplate: { RestartPolicy: { MaxAttempts: 7, Delay: 0 } } });
    const world = setHistory(new World(2), 0).createService('s', spec).run();
    fail(world, 7);
    assert.equal(world.tasks('s').length, 8);
    world.report(world.active('s')[0]!.ID, 'failed').runFor(60_000);
    assert.equal(world.active('s').length, 0);
  });

  it('keeps the last task of a finished slot when the history limit is 0, so that the slot is not restarted', () => {
    const spec = makeSpec({ TaskTemplate: { RestartPolicy: { Condition: 'none' } } });
    const world = setHistory(new World(1), 0).createService('s', spec).run();
    world.report(world.active('s')[0]!.ID, 'complete').runFor(60_000);
    world.newLeader();
    assert.equal(world.runFor(60_000).tasks('s').length, 1);
    assert.equal(world.active('s').length, 0);
  });

  it('keeps a task that still runs, however old', () => {
    const world = setHistory(service(), 0);
    const [old] = world.active('s');
    world.setNode(old!.NodeID!, { Status: { State: 'down' } }).run();
    assert.ok(world.task(old!.ID));
  });

  it('removes a removed service’s unassigned tasks at once, and its assigned tasks when they have stopped', () => {
    const world = new World(1)
      .createService('s', makeSpec({ Mode: { Replicated: { Replicas: 2 } } }))
      .settle();
    const [first, second] = world.active('s');
    world.schedule().settle();
    world.scale('s', 3).settle();
    world.removeService('s').settle();
    assert.deepEqual(
      world.tasks('s').map((task) => task.ID),
      [first!.ID, second!.ID],
    );
    world.report(first!.ID, 'shutdown').settle();
    assert.deepEqual(
      world.tasks('s').map((task) => task.ID),
      [second!.ID],
    );
    world.report(second!.ID, 'failed').settle();
    assert.equal(world.store.count('task'), 0);
  });

  it('a new leader removes leftover tasks, and keeps running tasks and the task history', () => {
    const world = fail(service(2), 1);
    const kept = world.tasks('s').map(({ ID }) => ID);
    const gone = {
      ServiceID: 'gone' as ServiceId,
      RevisionID: 'gone-1' as RevisionId,
      DesiredState: 'remove',
    };
    const left = (id: string, over: object) =>
      world.apply([{ op: 'create', kind: 'task', object: makeTask(id, 's', { ...gone, ...over } as never) }]);
    const state = (State: string) => ({ Status: { State } });
    left('runs', { Slot: 1, NodeID: 'n1', ...state('running') });
    left('ended', { Slot: 2, NodeID: 'n1', ...state('complete') });
    left('unassigned', { Slot: 3, NodeID: undefined, ...state('pending') });
    left('scaled', { ServiceID: 's', RevisionID: 's-1', Slot: 9, NodeID: 'n1', ...state('shutdown') });
    world.newLeader();
    world.settle();
    const ids = world.store.list('task').map(({ ID }) => ID);
    assert.deepEqual(ids.sort(), [...kept, 'runs'].sort());
  });

  it('orphans the tasks of a node that has been down for a day, even across leader changes', () => {
    const world = service();
    const [old] = world.active('s');
    world.setNode(old!.NodeID!, { Status: { State: 'down' } }).run();
    world.pass(dayMs / 2);
    world.newLeader();
    world.settle().pass(dayMs / 2 - 1);
    assert.equal(world.task(old!.ID).Status.State, 'running');
    world.pass(1);
    assert.equal(world.task(old!.ID).Status.State, 'orphaned');
    assert.match(world.task(old!.ID).Status.Err!, /down for 24 hours/);
  });

  it('restarts the orphan timeout when the node comes back and goes down again', () => {
    const world = service();
    const [old] = world.active('s');
    world
      .setNode(old!.NodeID!, { Status: { State: 'down' } })
      .run()
      .pass(dayMs - 1_000);
    world.setNode(old!.NodeID!, { Status: { State: 'ready' } }).settle();
    world
      .setNode(old!.NodeID!, { Status: { State: 'down' } })
      .settle()
      .pass(dayMs - 1_000);
    assert.equal(world.task(old!.ID).Status.State, 'running');
    world.pass(1_000);
    assert.equal(world.task(old!.ID).Status.State, 'orphaned');
  });

  it('removes a removed service’s tasks when their node was removed too', () => {
    const world = service(2);
    world.setNode('n1', { Status: { State: 'down' } }).run();
    world.removeService('s').run();
    assert.ok(world.store.count('task') > 0, 'the dead node may come back');
    world.apply([{ op: 'remove', kind: 'node', id: 'n1' as NodeId }]);
    world.settle();
    assert.equal(world.store.count('task'), 0);
    assert.equal(world.store.count('revision'), 0);
  });

  it('keeps the last ten revisions, and every revision that has tasks', () => {
    const world = setHistory(service(), -1);
    world.updateService('s', (spec) => ({
      ...spec,
      UpdateConfig: { Parallelism: 1, FailureAction: 'pause' },
    }));
    for (let version = 2; version <= 20; version += 1) {
      world.updateService('s', (spec) => ({ ...spec, Labels: { version: `${version}` } })).settle();
    }
    const numbers = () => world.store.find('revision', 'service', 's').map((revision) => revision.Number);
    assert.deepEqual(numbers(), [1, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21]);
    setHistory(world, 0);
    setImage(world, 'web:2').runFor(20_000);
    assert.deepEqual(numbers(), [13, 14, 15, 16, 17, 18, 19, 20, 21, 22]);
  });
});
