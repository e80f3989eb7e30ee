/** Tests that a drain empties a node whose tasks depend on each other, and never stops a running task only to wait for a dependency. */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { explain, explainTask, reasonForList } from '../../../../manager/model/task-reason.ts';
import { drainPatienceMs } from '../../../../manager/orchestrator/relocation.ts';
import type { Task, UpdateConfig } from '../../../../proto/objects/objects.ts';
import { isActive, isTerminal } from '../../../../proto/objects/task-state.ts';
import { makeSpec } from '../world/objects.ts';
import { World } from '../world/world.ts';

const drain = { Spec: { Availability: 'drain' } } as const;
const active = { Spec: { Availability: 'active' } } as const;

interface Shape {
  readonly replicas: number;
  readonly update?: UpdateConfig | undefined;
}

function spec(Name: string, { replicas, update }: Shape, dependsOn?: string) {
  const made = makeSpec({
    Name,
    Labels: dependsOn === undefined ? {} : { 'shoal.depends-on': dependsOn },
    Mode: { Replicated: { Replicas: replicas } },
    TaskTemplate: { RestartPolicy: { Condition: 'any', Delay: 1e9 } },
  });
  return update ? { ...made, UpdateConfig: update } : made;
}

const single: Shape = { replicas: 1 };

/** Returns a cluster in which `db` and `web` both run on node n1, and `web` depends on `db`. */
function together(db = single, web = single, condition = 'service_healthy'): World {
  const world = new World(3).setNode('n2', drain).setNode('n3', drain);
  world
    .createService('db', spec('db', db))
    .createService('web', spec('web', web, `db:${condition}`))
    .run();
  assert.equal(world.running('web').length, web.replicas);
  return world.setNode('n2', active).setNode('n3', active).settle();
}

/** Returns the task that will replace a service's running task. */
function nextOf(world: World, service: string): Task {
  return world.active(service).find((task) => task.Status.State !== 'running')!;
}

function leftOn(world: World, ...nodes: readonly (string | undefined)[]): Task[] {
  return world.store
    .list('task')
    .filter((task) => task.NodeID && nodes.includes(task.NodeID) && !isTerminal(task.Status.State));
}

describe('manager/orchestrator: a drain of tasks that depend on each other', () => {
  it('moves the dependency first, and keeps the dependent task running until the moved dependency runs', () => {
    const world = together();
    const [web] = world.active('web');
    world.setNode('n1', drain).settle().schedule().settle();
    world.report(nextOf(world, 'web').ID, 'ready').settle();
    assert.equal(world.task(web!.ID).DesiredState, 'running', 'db is about to move');
    const next = nextOf(world, 'db');
    world.report(next.ID, 'ready').settle();
    const [old] = world.tasks('db');
    world.report(old!.ID, 'shutdown').settle();
    assert.equal(world.task(web!.ID).DesiredState, 'running', 'db does not run');
    world.report(next.ID, 'running').settle();
    assert.equal(world.task(web!.ID).DesiredState, 'shutdown');
    world.run();
    assert.deepEqual(leftOn(world, 'n1'), []);
  });

  it('starts the replacement of an already stopped task even when the dependency has failed in the meantime', () => {
    const world = together();
    const [old] = world.active('web');
    world.updateService('web', (one) => ({ ...one, TaskTemplate: { ...one.TaskTemplate, ForceUpdate: 1 } }));
    world.settle().schedule().settle();
    const next = nextOf(world, 'web');
    world.report(next.ID, 'ready').settle();
    assert.equal(world.task(old!.ID).DesiredState, 'shutdown');
    world.report(world.active('db')[0]!.ID, 'failed').settle();
    world.report(old!.ID, 'shutdown').settle();
    assert.equal(world.task(next.ID).DesiredState, 'running');
  });

  for (const [what, change] of [
    ['fits nowhere', (world: World) => world],
    ['was removed', (world: World) => world.removeService('db')],
    ['was scaled to 0', (world: World) => world.scale('db', 0)],
  ] as const) {
    it(`does not wait for a dependency that ${what}`, () => {
      for (const replicas of [1, 2]) {
        const world = together(single, { replicas });
        const bound = { Constraints: ['node.id==n1'] };
        world.updateService('db', (one) => ({
          ...one,
          TaskTemplate: { ...one.TaskTemplate, Placement: bound },
        }));
        world.runFor(20_000).setNode('n1', drain).settle().schedule().settle();
        // The next task of `web` is prepared only after `db` has stopped.
        change(world).settle().schedule().pass(drainPatienceMs).settle();
        for (const task of world.tasks('db')) if (!isActive(task)) world.report(task.ID, 'shutdown');
        assert.equal(world.running('db').length, 0);
        world.runFor(10_000);
        assert.deepEqual(leftOn(world, 'n1'), []);
        assert.equal(world.running('web').length, replicas);
        assert.deepEqual(world.unsettled(), []);
      }
    });
  }

  it('reports why each remaining task is still on the node', () => {
    const world = together(single, { replicas: 2 });
    world.setNode('n1', drain).settle().schedule().settle();
    const why = (task: Task) => explainTask(world.store, world.task(task.ID), world.now);
    const [first, second] = world.running('web');
    const [db] = world.active('db');
    const [next, nextDb] = [nextOf(world, 'web'), nextOf(world, 'db')];
    assert.equal(
      why(db!),
      `node n1 is drained; task ${nextDb.ID} will replace this task and is assigned: waiting for node ${nextDb.NodeID} to accept the task since ${nextDb.Status.Timestamp}`,
    );
    world.report(next.ID, 'ready').settle();
    assert.equal(
      why(first!),
      `node n1 is drained; task ${next.ID} will replace this task and is ready: waiting for dependency db (service_healthy): none of its tasks on nodes that are not drained is running and healthy`,
    );
    assert.equal(
      why(second!),
      'node n1 is drained; waiting for its turn: the service moves 1 of its tasks at a time',
    );
    assert.match(reasonForList(world.store, second!, world.now), /^node n1 is drained/);
  });

  it('the replacement of a failed task still waits until its dependency runs', () => {
    const world = together();
    world.setNode('n1', drain).settle().schedule().settle();
    const next = nextOf(world, 'db');
    world.report(next.ID, 'ready').settle();
    world.report(world.tasks('db')[0]!.ID, 'shutdown').settle();
    world.report(world.active('web')[0]!.ID, 'failed').settle().schedule().settle().pass(60_000);
    assert.deepEqual(
      world.active('web').map((task) => task.DesiredState),
      ['ready'],
    );
    world.run();
    assert.equal(world.running('web').length, 1);
  });

  it('ends with every replica running after any order of events, and never stops a task whose replacement would have to wait', async () => {
    const update = fc.option(
      fc.record({
        Parallelism: fc.constantFrom(0, 1, 2),
        Order: fc.constantFrom('stop-first' as const, 'start-first' as const),
      }),
      { nil: undefined },
    );
    const shape = (most: number) => fc.record({ replicas: fc.integer({ min: 1, max: most }), update });
    const step = fc.oneof(
      { weight: 8, arbitrary: fc.nat(20) },
      { weight: 1, arbitrary: fc.constantFrom('schedule' as const, 'pass' as const, 'drain' as const) },
    );
    const condition = fc.constantFrom('service_started', 'service_healthy');
    const steps = fc.array(step, { maxLength: 80, size: 'max' });
    await fc.assert(
      fc.property(shape(2), shape(3), condition, steps, (db, web, of, then) => {
        const world = together(db, web, of).setNode('n1', drain).settle();
        for (const one of then) {
          if (one === 'schedule') world.schedule();
          else if (one === 'pass') world.pass(700);
          else if (one === 'drain') world.setNode('n2', drain);
          else {
            const able = world.workable();
            if (able.length > 0) world.work(able[one % able.length]!);
          }
          world.settle();
          assert.deepEqual(downAndHeld(world), []);
          for (const task of leftOn(world, 'n1'))
            assert.equal(explain(world.store, task, world.now).kind, 'cause', task.Status.State);
        }
        world.runFor(30_000);
        assert.deepEqual(leftOn(world, 'n1', then.includes('drain') ? 'n2' : undefined), []);
        assert.equal(world.running('web').length, web.replicas);
        assert.deepEqual(world.unsettled(), []);
      }),
      { numRuns: 60 },
    );
  });
});

/** Returns the slots in which all old tasks have stopped while the next task still has to wait. */
function downAndHeld(world: World): string[] {
  return [...world.bySlot('web')].flatMap(([slot, tasks]) => {
    const isHeld = tasks.every(
      ({ DesiredState, Status }) => DesiredState === 'ready' && Status.State === 'ready',
    );
    const before = world.store.find('task', 'slot', slot).filter((task) => !isActive(task));
    return isHeld && before.every((task) => isTerminal(task.Status.State)) ? [slot] : [];
  });
}
