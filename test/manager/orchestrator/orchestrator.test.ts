import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import type { Task } from '../../../proto/objects/objects.ts';
import { type Plan, plan, serviceId, specOf, take } from './world/model.ts';
import { World } from './world/world.ts';

function checkAlways(world: World, of: Plan): void {
  const isStartFirst = of.update.Order === 'start-first' || of.rollback.Order === 'start-first';
  const slots = world.bySlot(serviceId);
  for (const [slot, tasks] of slots) {
    // Returns whether a task is leaving a drained node or replaces such a task.
    const isMoved =
      world.store.find('task', 'slot', slot).some((task) => task.Private.Cause === 'move') ||
      tasks.some((task) => isOnDrainedNode(world, task));
    assert.ok(tasks.length <= 2, `${tasks.length} active tasks in ${slot}`);
    const started = tasks.filter((task) => task.DesiredState !== 'ready');
    assert.ok(started.length <= (isStartFirst || isMoved ? 2 : 1), `${started.length} started in ${slot}`);
    if (isMoved) continue;
    const images = new Set(tasks.map((task) => world.image(task)));
    assert.equal(images.size, tasks.length, `two active tasks of one image in ${slot}`);
  }
  if (!of.isGlobal) {
    const wanted = world.service(serviceId).Spec.Mode.Replicated!.Replicas!;
    assert.ok(slots.size <= wanted, `${slots.size} slots instead of ${wanted}`);
  }
  const current = world.service(serviceId).Spec.TaskTemplate.ContainerSpec.Image;
  const inSwap = world
    .active(serviceId)
    .filter((task) => task.Private.Cause === 'update' && task.Private.RunningSince === undefined)
    // Slots that were waiting for a node don't count, because updating them interrupts nothing.
    .filter((task) => world.image(task) === current && !task.Private.WasSlotWaiting);
  const limit = Math.max(of.update.Parallelism, of.rollback.Parallelism);
  assert.ok(inSwap.length <= limit, `${inSwap.length} tasks being updated at a time`);
  const more = world.unsettled().map((change) => JSON.stringify(change));
  assert.ok(more.length === 0, `a look at everything finds more to do: ${more.join(' ').slice(-600)}`);
}

function isOnDrainedNode(world: World, task: Task): boolean {
  return world.store.get('node', task.NodeID)?.Spec.Availability === 'drain';
}

function restore(world: World): void {
  for (const node of world.store.list('node')) {
    world.setNode(node.ID, { Status: { State: 'ready' }, Spec: { Availability: 'active' } });
  }
  world.runFor(200_000, 5_000);
}

function checkConverged(world: World, of: Plan): void {
  const service = world.service(serviceId);
  const state = service.UpdateStatus?.State;
  assert.ok(state !== 'updating' && state !== 'rollback_started', `still ${state}`);
  const current = service.Spec.TaskTemplate.ContainerSpec.Image;
  const mayGiveUp = of.condition !== 'any' || of.maxAttempts > 0;
  // A slot whose new task failed permanently keeps its old task.
  const isMixed = state === 'paused' || state === 'rollback_paused' || mayGiveUp;
  for (const task of world.active(serviceId)) {
    assert.equal(task.Status.State, 'running');
    if (!isMixed) assert.equal(world.image(task), current);
  }
  const slots = new Map<string, Task[]>();
  for (const task of world.tasks(serviceId)) {
    const key = `${task.Slot ?? task.NodeID}`;
    slots.set(key, [...(slots.get(key) ?? []), task]);
  }
  const wanted = of.isGlobal ? world.store.count('node') : service.Spec.Mode.Replicated!.Replicas!;
  assert.equal(slots.size, wanted, 'slots that run or are over');
  if (!mayGiveUp) {
    assert.equal(world.bySlot(serviceId).size, wanted, 'slots that run');
  }
}

function runThrough(of: Plan): void {
  const world = new World(3);
  world.apply([
    {
      op: 'merge',
      kind: 'cluster',
      id: world.store.cluster()!.ID,
      fields: {
        Spec: {
          ...world.store.cluster()!.Spec,
          Orchestration: { TaskHistoryRetentionLimit: of.historyLimit },
        },
      },
    },
  ]);
  world.createService(serviceId, specOf(of)).settle();
  for (const now of of.steps) {
    world.pass(1);
    take(world, of, now);
    world.settle();
    checkAlways(world, of);
  }
  restore(world);
  checkAlways(world, of);
  checkConverged(world, of);
  world.removeService(serviceId).runFor(1_000);
  assert.equal(world.store.count('task'), 0);
  assert.equal(world.store.count('revision'), 0);
}

/** The property test below found this case: the second move started only after another event of the service. */
const twoDrains: Plan = {
  isGlobal: false,
  replicas: 3,
  update: gently('stop-first'),
  rollback: gently('stop-first'),
  condition: 'any',
  maxAttempts: 0,
  historyLimit: 5,
  steps: [
    { kind: 'drain', at: 1 },
    { kind: 'schedule' },
    { kind: 'work', at: 17 },
    { kind: 'drain', at: 0 },
    { kind: 'work', at: 0 },
    { kind: 'schedule' },
    { kind: 'work', at: 7 },
  ],
};

/** The property test below found this case: a drained node became available again, and the next task move started too late. */
const drainTakenBack: Plan = {
  ...twoDrains,
  replicas: 4,
  historyLimit: 0,
  steps: [
    { kind: 'schedule' },
    { kind: 'fail', at: 7 },
    { kind: 'work', at: 5 },
    { kind: 'drain', at: 4 },
    { kind: 'drain', at: 20 },
    { kind: 'back', at: 16 },
  ],
};

/** The property test below found this case: after a failed replacement was removed, the next replacement was treated as surplus. */
const failedSuccessor: Plan = {
  ...twoDrains,
  replicas: 1,
  update: gently('start-first'),
  historyLimit: 0,
  steps: [
    { kind: 'schedule' },
    { kind: 'work', at: 0 },
    { kind: 'drain', at: 0 },
    { kind: 'schedule' },
    { kind: 'fail', at: 0 },
  ],
};

/** The property test below found this case: removing an earlier task of the slot ended the wait for the lost task. */
const removedPredecessor: Plan = {
  ...twoDrains,
  replicas: 4,
  update: { ...gently('stop-first'), Parallelism: 2 },
  condition: 'none',
  historyLimit: 0,
  steps: [
    { kind: 'schedule' },
    { kind: 'image', to: 0 },
    { kind: 'schedule' },
    { kind: 'lose', at: 0 },
    { kind: 'work', at: 0 },
  ],
};

/** The property test below found this case: the wait for further node losses ended before its scheduled time. */
const threeLosses: Plan = {
  ...twoDrains,
  replicas: 1,
  steps: [
    { kind: 'lose', at: 8 },
    { kind: 'pass', ms: 900 },
    { kind: 'schedule' },
    { kind: 'lose', at: 4 },
    { kind: 'lose', at: 0 },
  ],
};

function gently(Order: 'stop-first' | 'start-first'): Plan['update'] {
  return { Parallelism: 1, Delay: 0, FailureAction: 'pause', Monitor: 0, MaxFailureRatio: 0, Order };
}

describe('manager/orchestrator', () => {
  it('continues a drain when the first replacement task has failed and the second is serving', () => {
    runThrough(twoDrains);
  });

  it('continues to drain the other nodes when one drain is cancelled', () => {
    runThrough(drainTakenBack);
  });

  it('keeps the serving task on a drained node until the second replacement serves', () => {
    runThrough(failedSuccessor);
  });

  it('reconciles a lost task again when an earlier task of its slot is removed', () => {
    runThrough(removedPredecessor);
  });

  it('waits a full second after the last of many node losses before it replaces tasks', () => {
    runThrough({ ...threeLosses, steps: [...threeLosses.steps, { kind: 'pass', ms: 900 }] });
  });

  it('stops waiting for further node losses when a node comes back and only a few nodes are still down', () => {
    runThrough({ ...threeLosses, steps: [...threeLosses.steps, { kind: 'back', at: 8 }] });
  });

  it('keeps its invariants under any sequence of task events, node events, user requests and leader changes', async () => {
    await fc.assert(fc.property(plan, runThrough), {
      numRuns: Number(process.env.SHOAL_RUNS ?? 500),
    });
  }).timeout(0);
});
