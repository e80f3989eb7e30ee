/** Tests tasks on drained nodes and on disconnected nodes. */
import assert from 'node:assert/strict';
import { drainPatienceMs } from '../../../../manager/orchestrator/relocation.ts';
import { engineUnavailableLabel } from '../../../../proto/objects/node-labels.ts';
import type { ServiceSpec, Task } from '../../../../proto/objects/objects.ts';
import { isActive } from '../../../../proto/objects/task-state.ts';
import { makeSpec } from '../world/objects.ts';
import { World } from '../world/world.ts';

type Over = Parameters<typeof makeSpec>[0];

function spec(Replicas: number, Labels: Record<string, string> = {}, over: Over = {}): ServiceSpec {
  return makeSpec({
    ...over,
    Labels,
    Mode: { Replicated: { Replicas } },
    TaskTemplate: { RestartPolicy: { Condition: 'any', Delay: 1e9 } },
  });
}

function running(made: ServiceSpec, nodes = 3): World {
  return new World(nodes).createService('s', made).run();
}

const drain = { Spec: { Availability: 'drain' } } as const;
const down = { Status: { State: 'down' } } as const;
const up = { Status: { State: 'ready' } } as const;

function on(world: World, node: string): Task[] {
  return world.active('s').filter((task) => task.NodeID === node);
}

/** Runs the agents step by step. Returns the lowest number of serving tasks and the highest number of active tasks. */
function watch(world: World): { fewest: number; most: number } {
  let [fewest, most] = [Number.POSITIVE_INFINITY, 0];
  for (let step = 0; step < 1_000; step += 1) {
    world.settle().schedule().settle();
    fewest = Math.min(fewest, world.running('s').length);
    most = Math.max(most, world.active('s').filter((task) => task.DesiredState === 'running').length);
    const [task] = world.workable();
    if (!task) return { fewest, most };
    world.work(task);
  }
  throw new Error('does not come to rest');
}

describe('draining without interruption', () => {
  it('keeps all replicas of a service serving, with one extra task at a time', () => {
    const world = running(spec(6));
    assert.equal(on(world, 'n1').length, 2);
    world.setNode('n1', drain);
    assert.deepEqual(watch(world), { fewest: 6, most: 7 });
    assert.equal(on(world, 'n1').length, 0);
    assert.deepEqual(world.unsettled(), []);
    const moved = world.active('s').filter((task) => task.Private.Cause === 'move');
    assert.equal(moved.length, 2);
    assert.match(moved[0]!.Status.Message, /running/);
  });

  it('moves as many tasks at a time as the update parallelism allows', () => {
    const world = running(spec(9, {}, { UpdateConfig: { Parallelism: 2 } }));
    world.setNode('n1', drain);
    assert.deepEqual(watch(world), { fewest: 9, most: 11 });
    const all = running(spec(9, {}, { UpdateConfig: { Parallelism: 0 } }));
    all.setNode('n1', drain);
    assert.deepEqual(watch(all), { fewest: 9, most: 12 });
  });

  it('stops tasks first, one at a time, when the update order is stop-first', () => {
    const world = running(spec(6, {}, { UpdateConfig: { Parallelism: 1, Order: 'stop-first' } }));
    world.setNode('n1', drain);
    assert.deepEqual(watch(world), { fewest: 5, most: 6 });
    assert.equal(on(world, 'n1').length, 0);
  });

  it('stops the only replica before it starts the replacement, unless the update order or a label allows two tasks', () => {
    const single = running(spec(1), 2);
    const { NodeID } = single.active('s')[0]!;
    single.setNode(NodeID!, drain);
    assert.deepEqual(watch(single), { fewest: 0, most: 1 });
    for (const made of [
      spec(1, {}, { UpdateConfig: { Parallelism: 1, Order: 'start-first' } }),
      spec(1, { 'shoal.drain': 'start-first' }),
    ]) {
      const world = running(made, 2);
      world.setNode(world.active('s')[0]!.NodeID!, drain);
      assert.deepEqual(watch(world), { fewest: 1, most: 2 });
    }
  });

  it('stops all tasks at once when the service or the node has shoal.drain=at-once', () => {
    const hasty = running(spec(6, { 'shoal.drain': 'at-once' }));
    hasty.setNode('n1', drain).settle();
    assert.equal(hasty.running('s').length, 4);
    const node = running(spec(6));
    node.setNode('n1', { Spec: { Availability: 'drain', Labels: { 'shoal.drain': 'at-once' } } }).settle();
    assert.equal(node.running('s').length, 4);
  });

  describe('without another suitable node', () => {
    const patient = drainPatienceMs - 1;

    it('tasks keep serving for a while, and stay when the node is available again', () => {
      const world = running(spec(2), 1);
      const before = world.active('s').map((task) => task.ID);
      world.setNode('n1', drain).run().pass(patient);
      assert.equal(world.running('s').length, 2);
      assert.equal(world.active('s').filter((task) => task.Status.State === 'pending').length, 1);
      world.setNode('n1', { Spec: { Availability: 'active' } }).run();
      assert.deepEqual(
        world.active('s').map((task) => task.ID),
        before,
      );
      world.runFor(2 * drainPatienceMs);
      assert.equal(world.running('s').length, 2);
      assert.deepEqual(world.unsettled(), []);
    });

    it('all tasks are stopped when the wait times out, and each task shows the reason', () => {
      const world = running(spec(3), 1);
      const [task] = world.active('s');
      world.setNode('n1', drain).run().pass(patient).run();
      assert.equal(world.running('s').length, 3);
      world.pass(1).run();
      assert.equal(world.running('s').length, 0);
      assert.ok(world.tasks('s').every((one) => one.NodeID === undefined || !isActive(one)));
      assert.equal(world.active('s').length, 3);
      assert.ok(world.active('s').every((one) => one.Status.State === 'pending'));
      assert.match(
        world
          .task(task!.ID)
          .Private.History!.map((moment) => moment.Text)
          .join('; '),
        /node n1 is drained, and no other node can run it: no suitable node/,
      );
      assert.deepEqual(world.unsettled(), []);
      world.setNode('n1', { Spec: { Availability: 'active' } }).run();
      assert.equal(world.running('s').length, 3);
    });

    it('with stop-first, the remaining tasks do not wait forever for the first task’s replacement', () => {
      const world = running(spec(3, { 'shoal.drain': 'stop-first' }), 1);
      world.setNode('n1', drain).run();
      assert.equal(world.running('s').length, 3);
      world.pass(drainPatienceMs).run();
      assert.equal(world.running('s').length, 0);
      assert.equal(world.active('s').length, 3);
    });

    it('tasks without another node stay during the drain for a reboot, which only another boot ends', () => {
      const booted = (id: string) => ({ Description: { Engine: { Labels: { 'shoal.boot.id': id } } } });
      const world = running(spec(1), 1).setNode('n1', booted('first'));
      const nodeSpec = () => world.store.list('node')[0]!.Spec;
      const forReboot = { Spec: { ...drain.Spec, Labels: { 'shoal.reboot': 'active:first' } } };
      world.setNode('n1', forReboot).runFor(3 * drainPatienceMs);
      assert.equal(world.running('s').length, 1);
      world.setNode('n1', down).run().setNode('n1', up).run();
      assert.equal(nodeSpec().Availability, 'drain');
      world.setNode('n1', booted('second')).newLeader();
      world.run();
      assert.deepEqual(nodeSpec(), { Labels: {}, Role: 'worker', Availability: 'active' });
    });

    it('tasks stay without a time limit when the service explicitly requires start-first', () => {
      const world = running(spec(3, { 'shoal.drain': 'start-first' }), 1);
      world
        .setNode('n1', drain)
        .run()
        .runFor(10 * drainPatienceMs);
      assert.equal(world.running('s').length, 3);
      world.setNode('n1', { Spec: { Availability: 'active' } }).run();
      assert.equal(world.active('s').length, 3);
    });

    it('tasks still leave the node when one replacement has failed and the next replacement is unschedulable', () => {
      const world = running(spec(2), 2);
      world.setNode('n1', drain).settle().schedule().settle();
      const [fresh] = world.active('s').filter((task) => task.Private.Cause === 'move');
      world.report(fresh!.ID, 'failed').settle();
      world.setNode('n2', { Spec: { Availability: 'pause' } }).runFor(2 * drainPatienceMs);
      assert.equal(on(world, 'n1').length, 0);
    });

    it('a change of leader does not prolong the wait', () => {
      const world = running(spec(2), 1);
      world
        .setNode('n1', drain)
        .run()
        .pass(drainPatienceMs / 2);
      world.newLeader();
      world
        .run()
        .pass(drainPatienceMs / 2)
        .run();
      assert.equal(world.running('s').length, 0);
    });

    it('a task stays on its node when the only reason to move it is rebalancing', () => {
      const world = running(spec(1, { 'shoal.drain': 'start-first' }), 2);
      const [task] = world.active('s');
      const other = task!.NodeID === 'n1' ? 'n2' : 'n1';
      world.setNode(other, { Spec: { Availability: 'pause' } });
      world.setNode(task!.NodeID!, { Spec: { Availability: 'pause' } });
      const Private = { ...task!.Private, Move: { Reason: 'node n2 has less to do' } };
      world.apply([{ op: 'merge', kind: 'task', id: task!.ID, fields: { Private } }]);
      world.run().pass(drainPatienceMs).run();
      assert.equal(world.task(task!.ID).Private.Move, undefined);
      assert.deepEqual(
        world.active('s').map((one) => one.ID),
        [task!.ID],
      );
    });
  });

  it('a failed replacement is retried after the restart delay, and the old task keeps serving', () => {
    const world = running(spec(2), 2);
    world.setNode('n1', drain).settle().schedule().settle();
    const [fresh] = world.active('s').filter((task) => task.Private.Cause === 'move');
    world.report(fresh!.ID, 'failed').settle();
    assert.equal(world.running('s').length, 2);
    const again = world.active('s').filter((task) => task.Status.State === 'pending');
    assert.equal(again.length, 1);
    assert.equal(again[0]!.DesiredState, 'ready');
    world.runFor(2_000);
    assert.equal(on(world, 'n1').length, 0);
    assert.equal(world.running('s').length, 2);
  });

  it('a new leader continues the drain', () => {
    const world = running(spec(9));
    world.setNode('n1', drain);
    for (let step = 0; step < 200; step += 1) {
      world.newLeader();
      world.settle().schedule().settle();
      assert.ok(world.running('s').length >= 9);
      const [task] = world.workable();
      if (!task) break;
      world.work(task);
    }
    assert.equal(on(world, 'n1').length, 0);
  });

  it('a task that is marked to move is replaced start-first, whatever the update order is', () => {
    const world = running(spec(3, {}, { UpdateConfig: { Parallelism: 0, Order: 'stop-first' } }));
    const [task] = world.active('s');
    const Private = { ...task!.Private, Move: { Reason: 'node n2 has less to do' } };
    world.apply([{ op: 'merge', kind: 'task', id: task!.ID, fields: { Private } }]);
    assert.deepEqual(watch(world), { fewest: 3, most: 4 });
    assert.equal(world.task(task!.ID).DesiredState, 'shutdown');
  });
});

describe('partition policy', () => {
  const guard = { 'shoal.partition.stop-on-isolation': 'after:20s' };

  it('replaces a lost node’s tasks at once by default', () => {
    const world = running(spec(3));
    world.setNode('n1', down).settle();
    assert.equal(on(world, 'n1').length, 0);
  });

  it('waits longer each time a node is lost before the replacement on it has started, and reports the reason', () => {
    const world = running(spec(1), 4);
    for (const waitMs of [0, 5_000, 10_000, 20_000]) {
      const [task] = world.settle().schedule().settle().active('s');
      world.setNode(task!.NodeID!, down).settle();
      if (waitMs > 0) {
        const text = `had not started yet; it will be replaced once the node has been down for ${waitMs / 1_000}s`;
        assert.ok(world.task(task!.ID).Status.Err?.endsWith(text), world.task(task!.ID).Status.Err);
        world.pass(waitMs - 1);
        assert.equal(world.active('s')[0]!.ID, task!.ID);
        world.pass(1);
      }
      assert.notEqual(world.active('s')[0]!.ID, task!.ID);
    }
    world.setNode('n1', up).run();
    assert.equal(world.running('s').length, 1);
  });

  it('waits for the configured time before it replaces a task, and reports the reason', () => {
    const world = running(spec(3, { 'shoal.partition': 'wait:10m' }));
    world.setNode('n1', down).settle();
    const [task] = on(world, 'n1');
    assert.match(
      task!.Status.Err!,
      /node n1 is down: the task will be replaced once the node has been down for 10m/,
    );
    assert.equal(world.active('s').length, 3);
    world.pass(10 * 60_000 - 1);
    assert.equal(on(world, 'n1').length, 1);
    world.pass(1);
    assert.equal(on(world, 'n1').length, 0);
    assert.equal(world.run().running('s').length, 3);
  });

  it('replaces nothing when the node comes back in time', () => {
    const world = running(spec(3, { 'shoal.partition': 'wait:10m' }));
    const before = world.active('s').map((task) => task.ID);
    world.setNode('n1', down).pass(9 * 60_000);
    world.setNode('n1', up).pass(30 * 60_000);
    assert.deepEqual(
      world.active('s').map((task) => task.ID),
      before,
    );
  });

  it('with shoal.partition=never, never replaces a task while its node exists', () => {
    const world = running(spec(3, { 'shoal.partition': 'never' }));
    world.setNode('n1', down).pass(24 * 3_600_000);
    assert.equal(on(world, 'n1').length, 1);
    assert.match(on(world, 'n1')[0]!.Status.Err!, /shoal\.partition=never/);
    world.apply([{ op: 'remove', kind: 'node', id: 'n1' as never }]);
    assert.equal(world.run().running('s').length, 3);
  });

  it('a stop-on-isolation task is replaced only after its agent’s deadline for stopping it has passed', () => {
    const world = running(spec(1, guard));
    const { NodeID } = world.active('s')[0]!;
    world.setNode(NodeID!, down).settle();
    const holdMs = 20_000 + 10_000 + 5_000;
    world.pass(holdMs - 1);
    assert.equal(world.active('s').length, 1);
    assert.equal(on(world, NodeID!).length, 1);
    world.pass(1);
    assert.equal(on(world, NodeID!).length, 0);
    assert.equal(world.run().running('s').length, 1);
  });

  it('a new leader restarts the wait, so that clock differences neither shorten nor extend the wait', () => {
    for (const aheadMs of [30_000, -3_600_000]) {
      const world = running(spec(1, guard));
      const { NodeID } = world.active('s')[0]!;
      world.setNode(NodeID!, down).settle().pass(5_000);
      world.now += aheadMs;
      world.newLeader();
      world.pass(35_000 - 1);
      assert.equal(on(world, NodeID!).length, 1);
      world.pass(1);
      assert.equal(on(world, NodeID!).length, 0);
    }
  });

  it('a stop-on-isolation task is never replaced automatically if its engine was unresponsive when the node was lost', () => {
    const world = running(spec(1, guard));
    const { NodeID } = world.active('s')[0]!;
    const silent = { Engine: { Labels: { [engineUnavailableLabel]: 'it hangs' } } };
    world
      .setNode(NodeID!, { Description: silent })
      .setNode(NodeID!, down)
      .pass(24 * 3_600_000);
    assert.equal(on(world, NodeID!).length, 1);
    assert.match(
      on(world, NodeID!)[0]!.Status.Err!,
      /is down, and its engine did not respond: .*node rm --force/,
    );
    world.apply([{ op: 'remove', kind: 'node', id: NodeID! }]);
    assert.equal(world.run().running('s').length, 1);
  });

  it('a stop-on-isolation task on a lost node is not replaced by an update, a drain or scaling', () => {
    for (const change of [
      (world: World) =>
        world.updateService('s', (old) => ({
          ...old,
          TaskTemplate: { ...old.TaskTemplate, ForceUpdate: 1 },
        })),
      (world: World, node: string) => world.setNode(node, drain),
      (world: World) => world.scale('s', 0).settle().scale('s', 1),
    ]) {
      const world = running(spec(1, guard));
      const NodeID = world.active('s')[0]!.NodeID!;
      world.setNode(NodeID, down).settle();
      change(world, NodeID);
      world.run().pass(34_000).run();
      assert.equal(world.running('s').filter((task) => task.NodeID !== NodeID).length, 0);
      world.pass(61_000).run();
      assert.equal(world.running('s').length, 1);
    }
  });

  it('a stop-on-isolation task is updated stop-first, and its replacement waits until the old task has stopped', () => {
    const world = running(spec(1, guard, { UpdateConfig: { Parallelism: 1, Order: 'start-first' } }));
    const before = world.active('s')[0]!.ID;
    world.updateService('s', (old) => ({ ...old, TaskTemplate: { ...old.TaskTemplate, ForceUpdate: 1 } }));
    world.settle().schedule().settle();
    world.report(world.active('s')[1]!.ID, 'ready').settle();
    world.pass(10 * 60_000);
    assert.equal(world.task(before).DesiredState, 'shutdown');
    assert.equal(world.active('s')[0]!.DesiredState, 'ready');
    world.report(before, 'shutdown').settle();
    assert.equal(world.active('s')[0]!.DesiredState, 'running');
  });
});
