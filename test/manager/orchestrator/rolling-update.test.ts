import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import type { SecretId } from '../../../proto/objects/ids.ts';
import type { ServiceSpec, UpdateConfig } from '../../../proto/objects/objects.ts';
import { makeSpec } from './world/objects.ts';
import { World } from './world/world.ts';

const second = 1e9;

interface Options {
  readonly replicas?: number;
  readonly update?: Partial<UpdateConfig>;
  readonly rollback?: Partial<UpdateConfig>;
  readonly nodes?: number;
}

function service({ replicas = 4, update, rollback, nodes = 3 }: Options = {}): World {
  const spec = makeSpec({ Mode: { Replicated: { Replicas: replicas } } });
  const full: ServiceSpec = {
    ...spec,
    ...(update ? { UpdateConfig: { Parallelism: 1, ...update } } : {}),
    ...(rollback ? { RollbackConfig: { Parallelism: 1, ...rollback } } : {}),
  };
  return new World(nodes).createService('s', full).run();
}

function setImage(world: World, Image: string): World {
  return world.updateService('s', (spec) => ({
    ...spec,
    TaskTemplate: { ...spec.TaskTemplate, ContainerSpec: { Image } },
  }));
}

function images(world: World): string[] {
  return world
    .active('s')
    .map((task) => world.image(task))
    .sort();
}

function status(world: World): [string | undefined, string | undefined] {
  const { State, Message } = world.service('s').UpdateStatus ?? {};
  return [State, Message];
}

/** Lets all tasks start successfully, except that tasks with the image `image` fail. */
function runWithout(world: World, image: string, durationMs: number): World {
  for (let passed = 0; passed < durationMs; passed += 500) {
    for (let step = 0; step < 200; step += 1) {
      world.settle().schedule().settle();
      const [task] = world.workable();
      if (!task) break;
      const fails = world.image(task) === image && task.DesiredState === 'running';
      if (fails) world.report(task.ID, 'failed');
      else world.work(task);
    }
    world.pass(500);
  }
  return world;
}

describe('manager/orchestrator/rolling-update', () => {
  it('replaces tasks one by one by default, and reports the progress', () => {
    const world = service();
    setImage(world, 'web:2').settle();
    assert.deepEqual(status(world), ['updating', 'update in progress']);
    assert.deepEqual(images(world), ['web:1', 'web:1', 'web:1', 'web:1', 'web:2']);
    world.run();
    assert.deepEqual(images(world), ['web:2', 'web:2', 'web:2', 'web:2']);
    assert.equal(status(world)[0], 'updating', 'the last task is still watched');
    world.pass(4_999);
    assert.equal(status(world)[0], 'updating');
    world.pass(1);
    assert.deepEqual(status(world), ['completed', 'update completed']);
    assert.equal(world.service('s').UpdateStatus?.CompletedAt, new Date(world.now).toISOString());
  });

  it('updates as many tasks at a time as the parallelism allows, and all tasks at once when the parallelism is 0', () => {
    for (const [Parallelism, expected] of [
      [1, 1],
      [2, 2],
      [3, 3],
      [0, 4],
    ] as const) {
      const world = service({ update: { Parallelism } });
      setImage(world, 'web:2').settle();
      assert.equal(images(world).filter((image) => image === 'web:2').length, expected);
    }
  });

  it('waits for the update delay between tasks, even across a change of leader', () => {
    const world = service({ update: { Delay: 10 * second } });
    setImage(world, 'web:2').run();
    const count = () => images(world).filter((image) => image === 'web:2').length;
    assert.equal(count(), 1);
    world.pass(6_000);
    world.newLeader();
    world.settle().pass(3_999);
    assert.equal(count(), 1);
    world.pass(1);
    assert.equal(count(), 2);
  });

  it('start-first: the old task keeps running when the new task fails just before the old task would be stopped', () => {
    const world = service({ replicas: 1, update: { Order: 'start-first' } });
    const [old] = world.active('s');
    setImage(world, 'web:2').settle().schedule().settle();
    const next = world.active('s').find((task) => task.ID !== old!.ID)!;
    world.report(next.ID, 'running');
    // The leader decides while the new task runs, but the decision is committed only after that task has failed.
    const late = world.unsettled();
    assert.ok(late.some((change) => change.op === 'merge' && change.id === old!.ID));
    world.report(next.ID, 'failed');
    world.apply(late);
    assert.equal(world.task(old!.ID).DesiredState, 'running');
    world.settle();
    assert.equal(world.task(old!.ID).DesiredState, 'running');
  });

  it('start-first: the old task stops when the new one runs', () => {
    const world = service({ replicas: 1, update: { Order: 'start-first' } });
    const [old] = world.active('s');
    setImage(world, 'web:2').settle().schedule().settle();
    const next = world.active('s').find((task) => task.ID !== old!.ID);
    assert.equal(next?.DesiredState, 'running');
    assert.equal(world.task(old!.ID).DesiredState, 'running');
    world.report(next!.ID, 'running').settle();
    assert.equal(world.task(old!.ID).DesiredState, 'shutdown');
    assert.deepEqual(
      world.active('s').map((task) => task.ID),
      [next!.ID],
    );
  });

  it('start-first: the old tasks keep running when a new task fails and the update pauses', () => {
    const world = service({ replicas: 2, update: { Order: 'start-first' } });
    setImage(world, 'web:2');
    runWithout(world, 'web:2', 20_000);
    assert.equal(status(world)[0], 'paused');
    assert.deepEqual(
      world.running('s').map((task) => world.image(task)),
      ['web:1', 'web:1'],
    );
  });

  it('pauses after a failure, names the failed task, and stays paused', () => {
    const world = service();
    setImage(world, 'web:2');
    runWithout(world, 'web:2', 1_000);
    const failed = world.tasks('s').find((task) => task.Private.Cause === 'update');
    assert.deepEqual(status(world), [
      'paused',
      `update paused due to failure or early termination of task ${failed?.ID}`,
    ]);
    runWithout(world, 'web:2', 60_000);
    assert.equal(status(world)[0], 'paused');
    assert.equal(images(world).filter((image) => image === 'web:1').length, 3);
  });

  it('counts a task’s exit as a failure only within the monitoring period', () => {
    for (const [ranMs, expected] of [
      [2_000, 'paused'],
      [2_001, 'updating'],
    ] as const) {
      const world = service({ replicas: 2, update: { Monitor: 2 * second, Delay: 60 * second } });
      setImage(world, 'web:2').run();
      const updated = world.running('s').find((task) => world.image(task) === 'web:2');
      world.pass(ranMs);
      world.report(updated!.ID, 'complete').settle();
      assert.equal(status(world)[0], expected);
    }
  });

  it('tolerates failed tasks up to the maximum failure ratio', () => {
    for (const [MaxFailureRatio, expected] of [
      [0.24, 'paused'],
      [0.25, 'completed'],
    ] as const) {
      const world = service({ update: { MaxFailureRatio } });
      setImage(world, 'web:2').settle().schedule().settle();
      const first = world.active('s').find((task) => world.image(task) === 'web:2');
      world.report(first!.ID, 'failed').settle();
      assert.equal(status(world)[0], expected === 'paused' ? 'paused' : 'updating');
      world.runFor(30_000);
      assert.equal(status(world)[0], expected);
    }
  });

  it('does not count a lost node as a failure of the update', () => {
    const world = service({ replicas: 2 });
    setImage(world, 'web:2').settle().schedule().settle();
    const first = world.active('s').find((task) => world.image(task) === 'web:2');
    world.setNode(first!.NodeID!, { Status: { State: 'down' } }).runFor(30_000);
    assert.deepEqual(status(world), ['completed', 'update completed']);
    assert.deepEqual(images(world), ['web:2', 'web:2']);
  });

  it('continues after failures when the failure action is "continue"', () => {
    const world = service({ update: { FailureAction: 'continue' } });
    setImage(world, 'web:2');
    runWithout(world, 'web:2', 60_000);
    assert.deepEqual(images(world), ['web:2', 'web:2', 'web:2', 'web:2']);
    assert.equal(status(world)[0], 'completed');
  });

  it('completes an update that begins while a serving task’s replacement has failed and is being retried', () => {
    const world = service({ replicas: 1, update: { FailureAction: 'continue', Order: 'start-first' } });
    runWithout(setImage(world, 'web:2'), 'web:2', 20_000);
    assert.equal(status(world)[0], 'completed');
    runWithout(world.scale('s', 2), 'web:2', 30_000);
    assert.equal(status(world)[0], 'completed');
  });

  it('rolls back to the previous revision after a failure when the failure action is "rollback"', () => {
    const world = service({ update: { FailureAction: 'rollback' } });
    setImage(world, 'web:2');
    runWithout(world, 'web:2', 500);
    const failed = world.tasks('s').find((task) => task.Private.Cause === 'update');
    assert.deepEqual(status(world), [
      'rollback_started',
      `update rolled back due to failure or early termination of task ${failed?.ID}`,
    ]);
    assert.equal(world.service('s').PreviousSpec, undefined);
    assert.equal(world.service('s').Private.RevisionID, 's-1');
    world.newLeader();
    runWithout(world, 'web:2', 60_000);
    assert.equal(status(world)[0], 'rollback_completed');
    assert.match(status(world)[1]!, /^rollback completed \(update rolled back due to failure .* of task /);
    assert.deepEqual(
      world.running('s').map((task) => world.image(task)),
      ['web:1', 'web:1', 'web:1', 'web:1'],
    );
  });

  it('never rolls back a rollback', () => {
    const world = service({
      replicas: 2,
      update: { FailureAction: 'rollback' },
      rollback: { FailureAction: 'rollback' },
    });
    setImage(world, 'web:2').runFor(20_000);
    world.rollbackService('s');
    runWithout(world, 'web:1', 500);
    const [state, message] = status(world);
    assert.equal(state, 'rollback_paused');
    assert.match(message!, /^rollback paused due to failure or early termination of task /);
  });

  it('uses the rollback settings for a manual rollback', () => {
    const world = service({ rollback: { Parallelism: 3 } });
    setImage(world, 'web:2').runFor(20_000);
    assert.equal(status(world)[0], 'completed');
    world.rollbackService('s').settle();
    assert.equal(images(world).filter((image) => image === 'web:1').length, 3);
    world.runFor(20_000);
    assert.deepEqual(status(world), ['rollback_completed', 'rollback completed']);
    assert.deepEqual(images(world), ['web:1', 'web:1', 'web:1', 'web:1']);
  });

  it('pauses instead of rolling back when there is no previous revision', () => {
    const world = service({ replicas: 1, update: { FailureAction: 'rollback' } });
    setImage(world, 'web:2');
    const { PreviousSpec: _, ...rest } = world.service('s');
    world.apply([{ op: 'update', kind: 'service', object: rest }]);
    runWithout(world, 'web:2', 500);
    assert.equal(status(world)[0], 'paused');
  });

  it('pauses instead of rolling back when the previous spec needs an object that was removed', () => {
    const spec = makeSpec({ Name: 's', Mode: { Replicated: { Replicas: 1 } } });
    const world = service({ replicas: 1, update: { FailureAction: 'rollback' } });
    setImage(world, 'web:2');
    const secret = { SecretID: 'gone' as SecretId, SecretName: 'password' };
    const PreviousSpec = { ...spec, TaskTemplate: { ContainerSpec: { Image: 'web:1', Secrets: [secret] } } };
    world.apply([{ op: 'update', kind: 'service', object: { ...world.service('s'), PreviousSpec } }]);
    runWithout(world, 'web:2', 500);
    assert.equal(status(world)[0], 'paused');
    assert.match(status(world)[1]!, /the previous spec needs secret password, which was removed$/);
  });

  it('continues with the newest spec when the service is updated again', () => {
    const world = service();
    setImage(world, 'web:2').settle();
    setImage(world, 'web:3').settle();
    assert.deepEqual(
      images(world),
      ['web:1', 'web:1', 'web:1', 'web:1', 'web:3'],
      'what was not started yet is called off',
    );
    world.runFor(30_000);
    assert.deepEqual(images(world), ['web:3', 'web:3', 'web:3', 'web:3']);
    assert.equal(status(world)[0], 'completed');
  });

  it('updates slots without a serving task first', () => {
    const world = service();
    const idle = world.active('s').find((task) => task.Slot === 3);
    world.report(idle!.ID, 'failed').settle();
    setImage(world, 'web:2').settle();
    const updated = world.active('s').filter((task) => world.image(task) === 'web:2');
    assert.deepEqual(
      updated.map((task) => task.Slot),
      [3],
    );
  });

  it('counts failures even when no task history is kept', () => {
    const world = service({ update: { MaxFailureRatio: 0.4 } });
    const cluster = world.store.cluster()!;
    const Spec = { ...cluster.Spec, Orchestration: { TaskHistoryRetentionLimit: 0 } };
    world.apply([{ op: 'merge', kind: 'cluster', id: cluster.ID, fields: { Spec } }]);
    setImage(world, 'web:2');
    runWithout(world, 'web:2', 10_000);
    assert.equal(status(world)[0], 'paused');
    assert.equal(images(world).filter((image) => image === 'web:2').length, 2);
  });

  it('resumes a paused update when the service is updated again', () => {
    const world = service();
    setImage(world, 'web:2');
    runWithout(world, 'web:2', 10_000);
    assert.equal(status(world)[0], 'paused');
    setImage(world, 'web:3').runFor(30_000);
    assert.equal(status(world)[0], 'completed');
    assert.deepEqual(images(world), ['web:3', 'web:3', 'web:3', 'web:3']);
  });

  const untouched: [string, (spec: ServiceSpec) => ServiceSpec][] = [
    ['labels', (spec) => ({ ...spec, Labels: { a: 'b' } })],
    ['update settings', (spec) => ({ ...spec, UpdateConfig: { Parallelism: 3 } })],
    [
      'empty fields',
      (spec) => ({ ...spec, TaskTemplate: { ...spec.TaskTemplate, Networks: [], Resources: {} } }),
    ],
    [
      'defaults that are spelled out',
      (spec) => ({
        ...spec,
        TaskTemplate: { ...spec.TaskTemplate, RestartPolicy: { Condition: 'any', Delay: 5 * second } },
        EndpointSpec: { Mode: 'vip' },
      }),
    ],
    [
      'constraints that its nodes satisfy',
      (spec) => ({
        ...spec,
        TaskTemplate: { ...spec.TaskTemplate, Placement: { Constraints: ['node.role==worker'] } },
      }),
    ],
    [
      'placement preferences',
      (spec) => ({
        ...spec,
        TaskTemplate: {
          ...spec.TaskTemplate,
          Placement: { Preferences: [{ Spread: { SpreadDescriptor: 'node.labels.a' } }] },
        },
      }),
    ],
  ];
  for (const [name, change] of untouched) {
    it(`does not touch tasks for ${name}`, () => {
      const world = service();
      const before = world.active('s').map((task) => task.ID);
      world.updateService('s', change).runFor(20_000);
      assert.deepEqual(
        world.active('s').map((task) => task.ID),
        before,
      );
      assert.equal(status(world)[0], undefined);
    });
  }

  const replaced: [string, (spec: ServiceSpec) => ServiceSpec][] = [
    ['a forced update', (spec) => ({ ...spec, TaskTemplate: { ...spec.TaskTemplate, ForceUpdate: 1 } })],
    ['a published port', (spec) => ({ ...spec, EndpointSpec: { Ports: [{ TargetPort: 80 }] } })],
    [
      'an environment',
      (spec) => ({
        ...spec,
        TaskTemplate: { ...spec.TaskTemplate, ContainerSpec: { Image: 'web:1', Env: ['A=1'] } },
      }),
    ],
    [
      'a limit',
      (spec) => ({ ...spec, TaskTemplate: { ...spec.TaskTemplate, Resources: { Limits: { Pids: 9 } } } }),
    ],
  ];
  for (const [name, change] of replaced) {
    it(`replaces tasks for ${name}`, () => {
      const world = service();
      const before = new Set(world.active('s').map((task) => task.ID));
      world.updateService('s', change).runFor(30_000);
      assert.equal(status(world)[0], 'completed');
      assert.equal(world.running('s').filter((task) => before.has(task.ID)).length, 0);
      assert.equal(world.running('s').length, 4);
    });
  }

  it('replaces only tasks on nodes that new constraints exclude', () => {
    const world = service({ replicas: 3 });
    const before = world.active('s');
    world.updateService('s', (spec) => ({
      ...spec,
      TaskTemplate: { ...spec.TaskTemplate, Placement: { Constraints: ['node.id!=n2'] } },
    }));
    world.settle();
    const replaced = before.filter(({ ID }) =>
      world.active('s').some((task) => task.Private.TakesOver === ID),
    );
    assert.deepEqual(
      replaced.map((task) => task.NodeID),
      ['n2'],
    );
  });

  it('updates and scales at the same time', () => {
    const world = service({ replicas: 2 });
    world.updateService('s', (spec) => ({
      ...spec,
      Mode: { Replicated: { Replicas: 5 } },
      TaskTemplate: { ContainerSpec: { Image: 'web:2' } },
    }));
    world.runFor(30_000);
    assert.deepEqual(images(world), new Array(5).fill('web:2'));
    assert.equal(status(world)[0], 'completed');
  });

  it('never has too few serving tasks while tasks succeed', async () => {
    const orders = fc.constantFrom('stop-first' as const, 'start-first' as const);
    const steps = fc.array(fc.tuple(fc.nat(50), fc.constantFrom(0, 300)), { minLength: 30, maxLength: 120 });
    await fc.assert(
      fc.property(
        fc.integer({ min: 1, max: 3 }),
        orders,
        steps,
        fc.boolean(),
        (parallelism, Order, order, moves) => {
          const replicas = 5;
          const world = service({ replicas, update: { Parallelism: parallelism, Order } });
          setImage(world, 'web:2').settle();
          const least = Order === 'start-first' ? replicas : replicas - parallelism;
          for (const [pick, ms] of order) {
            world.schedule().settle();
            const workable = world.workable();
            const task = workable[pick % Math.max(1, workable.length)];
            if (task) world.work(task).settle();
            if (moves && pick % 7 === 0) world.newLeader();
            world.settle().pass(ms);
            assert.ok(world.running('s').length >= least, `${world.running('s').length} of ${least} serve`);
            const started = world.active('s').filter((task) => task.DesiredState !== 'ready');
            assert.ok(started.length <= replicas + (Order === 'start-first' ? parallelism : 0));
          }
          world.runFor(60_000, 1_000);
          assert.deepEqual(images(world), new Array(replicas).fill('web:2'));
          assert.equal(status(world)[0], 'completed');
        },
      ),
      { numRuns: 60 },
    );
  }).timeout(60_000);
});

describe('rollout: managers whose clocks differ', () => {
  it('a rollback takes place even when it was requested on a manager whose clock is behind', () => {
    const world = service({ replicas: 1, update: { Monitor: 1e6 } });
    setImage(world, 'web:2').run();
    world.pass(10_000).run();
    setImage(world, 'web:3').run();
    world.pass(10_000).run();
    assert.deepEqual(images(world), ['web:3']);
    world.now -= 60_000;
    world.rollbackService('s');
    world.now += 60_000;
    world.run().pass(10_000);
    assert.deepEqual(images(world), ['web:2']);
  });
});

describe('orchestrator: a drain during a start-first update', () => {
  it('the new task is kept instead of the old task when both run on the drained node', () => {
    const UpdateConfig = { Parallelism: 1, Order: 'start-first' } as const;
    const world = new World(1).createService('web', makeSpec({ UpdateConfig })).run();
    world.updateService('web', (spec) => ({ ...spec, TaskTemplate: { ContainerSpec: { Image: 'web:2' } } }));
    const next = world.settle().schedule().active('web')[1]!;
    world
      .report(next.ID, 'running')
      .setNode('n1', { Spec: { Availability: 'drain' } })
      .settle();
    assert.deepEqual(
      world.running('web').map((task) => world.image(task)),
      ['web:2'],
    );
  });
});
