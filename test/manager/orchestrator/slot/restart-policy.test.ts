import assert from 'node:assert/strict';
import type { RestartPolicy } from '../../../../proto/objects/objects.ts';
import type { TaskState } from '../../../../proto/objects/task-state.ts';
import { makeSpec } from '../world/objects.ts';
import { World } from '../world/world.ts';

const second = 1e9;

/** Returns a cluster with a service that has one running replica. */
function running(policy: RestartPolicy | undefined): World {
  const spec = makeSpec(policy ? { TaskTemplate: { RestartPolicy: policy } } : {});
  return new World(2).createService('s', spec).run();
}

function only(world: World): string {
  const [task, ...others] = world.active('s');
  assert.ok(task && others.length === 0);
  return task.ID;
}

describe('manager/orchestrator/slot/restart-policy', () => {
  const conditions: [RestartPolicy['Condition'], TaskState, boolean][] = [
    [undefined, 'complete', true],
    [undefined, 'failed', true],
    ['any', 'complete', true],
    ['any', 'failed', true],
    ['any', 'rejected', true],
    ['on-failure', 'complete', false],
    ['on-failure', 'failed', true],
    ['on-failure', 'rejected', true],
    ['none', 'complete', false],
    ['none', 'failed', false],
    ['none', 'rejected', false],
  ];
  for (const [condition, state, restarts] of conditions) {
    it(`with condition ${condition ?? 'absent'}, a task that is ${state} is ${restarts ? '' : 'not '}restarted`, () => {
      const world = running(condition ? { Condition: condition } : undefined);
      const first = only(world);
      world.report(first, state).settle();
      assert.equal(world.task(first).DesiredState, 'shutdown');
      assert.equal(world.active('s').length, restarts ? 1 : 0);
      world.runFor(30_000);
      assert.equal(world.running('s').length, restarts ? 1 : 0);
      assert.deepEqual(world.unsettled(), []);
    });
  }

  it('starts the replacement after the restart delay, which is five seconds by default', () => {
    for (const [delay, expectedMs] of [
      [undefined, 5_000],
      [2 * second, 2_000],
      [0, 0],
    ] as const) {
      const world = running(delay === undefined ? {} : { Delay: delay });
      world.report(only(world), 'failed').settle();
      const next = world.task(only(world));
      assert.equal(next.Private.Cause, 'failure');
      assert.equal(next.DesiredState, expectedMs === 0 ? 'running' : 'ready');
      if (expectedMs === 0) continue;
      assert.equal(next.Private.StartAt, world.now + expectedMs);
      world.pass(expectedMs - 1);
      assert.equal(world.task(next.ID).DesiredState, 'ready');
      world.pass(1);
      assert.equal(world.task(next.ID).DesiredState, 'running');
    }
  });

  it('keeps waiting for the restart delay after a change of leader', () => {
    const world = running({ Delay: 10 * second });
    world.report(only(world), 'failed').settle().pass(6_000);
    const next = only(world);
    world.newLeader();
    world.settle().pass(3_999);
    assert.equal(world.task(next).DesiredState, 'ready');
    world.pass(1);
    assert.equal(world.task(next).DesiredState, 'running');
  });

  it('still waits for the restart delay when the replacement is rejected during that delay', () => {
    const world = running({ Delay: 10 * second });
    world.report(only(world), 'failed').settle().schedule().settle();
    const delayed = only(world);
    world.report(delayed, 'rejected').settle();
    assert.equal(world.tasks('s').length, 2);
    world.pass(9_999);
    assert.equal(world.tasks('s').length, 2);
    world.pass(1);
    assert.equal(world.task(delayed).DesiredState, 'shutdown');
    assert.equal(world.task(only(world)).Private.StartAt, world.now + 10_000);
  });

  it('stops restarting after the maximum number of attempts, even across a change of leader', () => {
    const world = running({ MaxAttempts: 2, Delay: 0 });
    for (let restart = 0; restart < 2; restart += 1) {
      world.report(only(world), 'failed').run();
      world.newLeader();
      world.run();
    }
    world.report(only(world), 'failed').runFor(60_000);
    assert.equal(world.active('s').length, 0);
    world.newLeader();
    assert.equal(world.runFor(60_000).active('s').length, 0);
  });

  it('counts only the attempts within the window', () => {
    const world = running({ MaxAttempts: 1, Delay: 0, Window: 20 * second });
    world.report(only(world), 'failed').runFor(30_000);
    world.report(only(world), 'failed').runFor(1_000);
    assert.equal(world.running('s').length, 1, 'the first restart is out of the window');
    world.report(only(world), 'failed').runFor(60_000);
    assert.equal(world.active('s').length, 0, 'the second is not');
  });

  it('counts attempts separately for a new revision', () => {
    const world = running({ MaxAttempts: 1, Delay: 0 });
    world.report(only(world), 'failed').run();
    world.report(only(world), 'failed').runFor(10_000);
    assert.equal(world.active('s').length, 0);
    world.updateService('s', (spec) => ({
      ...spec,
      TaskTemplate: { ...spec.TaskTemplate, ContainerSpec: { Image: 'web:2' } },
    }));
    world.runFor(10_000);
    assert.equal(world.running('s').length, 1);
    world.report(only(world), 'failed').run();
    assert.equal(world.running('s').length, 1);
  });

  it('replaces a lost node’s task at once, without counting an attempt', () => {
    const world = running({ MaxAttempts: 1, Delay: 60 * second });
    for (let move = 0; move < 3; move += 1) {
      const task = world.task(only(world));
      world.setNode(task.NodeID!, { Status: { State: 'down' } }).settle();
      assert.equal(world.task(only(world)).Private.Cause, 'node');
      world.run();
      assert.equal(world.running('s').length, 1);
      world.setNode(task.NodeID!, { Status: { State: 'ready' } }).run();
    }
  });

  it('does not rerun a task with the restart condition "none", even when its node is lost', () => {
    const world = running({ Condition: 'none' });
    const first = world.task(only(world));
    world.setNode(first.NodeID!, { Status: { State: 'down' } }).runFor(10_000);
    assert.equal(world.active('s').length, 0);
    assert.equal(world.tasks('s').length, 1);
  });

  it('a replacement waits for the task on a drained node to stop, but only for a limited time', () => {
    const world = running({ Delay: 0 });
    const first = world.task(only(world));
    world
      .setNode(first.NodeID!, { Spec: { Availability: 'drain' } })
      .settle()
      .schedule()
      .settle();
    const next = world.active('s').find((task) => task.ID !== first.ID)!.ID;
    assert.equal(world.task(first.ID).DesiredState, 'running', 'until the next one is prepared');
    world.report(next, 'ready').settle();
    assert.equal(world.task(first.ID).DesiredState, 'shutdown');
    assert.equal(world.task(next).DesiredState, 'ready');
    world.pass(59_999);
    assert.equal(world.task(next).DesiredState, 'ready');
    world.pass(1);
    assert.equal(world.task(next).DesiredState, 'running');
  });

  it('starts a replacement as soon as the task on the drained node has stopped', () => {
    const world = running({ Delay: 0 });
    const first = world.task(only(world));
    world.setNode(first.NodeID!, { Spec: { Availability: 'drain' } }).settle();
    world.report(first.ID, 'shutdown').settle();
    assert.equal(world.task(only(world)).DesiredState, 'running');
  });
});
