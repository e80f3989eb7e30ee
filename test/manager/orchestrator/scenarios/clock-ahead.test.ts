/** Tests that no wait gets longer because the leader stored a timestamp while its clock was a year ahead. */
import assert from 'node:assert/strict';
import { networkKeyRotation, rotationPeriodMs } from '../../../../manager/ca/network-keys.ts';
import { autoscaleOptions } from '../../../../manager/model/services/autoscaling.ts';
import { beganAt, endsAt, isRecent } from '../../../../manager/model/stored-time.ts';
import { decide } from '../../../../manager/orchestrator/autoscale.ts';
import { engineUnavailableLabel } from '../../../../proto/objects/node-labels.ts';
import type { AutoscaleState } from '../../../../proto/objects/objects.ts';
import { makeSpec } from '../world/objects.ts';
import { World } from '../world/world.ts';

const second = 1_000;
const minute = 60 * second;
const year = 365 * 24 * 60 * minute;

/** Calls `happens` while the clock is a year ahead, then corrects the clock and lets the reconcile loop detect the jump. */
function whileAhead(world: World, happens: () => void): World {
  world.now += year;
  happens();
  world.now -= year;
  world.newLeader();
  return world;
}

const web = (Replicas = 1, over: Parameters<typeof makeSpec>[0] = {}) => ({
  ...makeSpec(over),
  Mode: { Replicated: { Replicas } },
});

describe('orchestrator: times stored by a clock that was ahead', () => {
  it('are treated as the time at which the clock was corrected', () => {
    const present = { now: 100, steadySince: 40 };
    assert.deepEqual(
      [beganAt(90, present), beganAt(101, present), beganAt(101, { now: 100 })],
      [90, 40, 100],
    );
    assert.deepEqual([endsAt(105, 10, present), endsAt(500, 10, present)], [105, 50]);
    assert.deepEqual(
      [95, 105, 500].map((at) => isRecent(at, 10, 100)),
      [true, true, false],
    );
  });

  it('do not prolong a restart delay', () => {
    const world = new World().createService('web', web()).run();
    whileAhead(world, () => world.report(world.running('web')[0]!.ID, 'failed').settle());
    assert.equal(world.run().running('web').length, 0);
    assert.equal(world.runFor(6 * second).running('web').length, 1);
  });

  it('a replacement waits at most a minute for a task that does not stop', () => {
    const world = new World(2).createService('web', web()).run();
    const [task] = world.running('web');
    whileAhead(world, () => world.setNode(task!.NodeID!, { Spec: { Availability: 'drain' } }).settle());
    const serves = () => {
      world.settle().schedule().settle();
      for (const one of world.workable()) if (one.ID !== task!.ID) world.work(one);
      return world
        .settle()
        .running('web')
        .some((one) => one.ID !== task!.ID);
    };
    serves();
    for (let passed = 0; passed < 75 && !serves(); passed += 1) world.pass(second);
    assert.ok(serves());
  });

  it('do not prevent an update from completing', () => {
    const config = { Parallelism: 1, Delay: 5e9, Monitor: 5e9 };
    const world = new World().createService('web', web(3, { UpdateConfig: config })).run();
    whileAhead(world, () => {
      world.updateService('web', (spec) => ({
        ...spec,
        TaskTemplate: { ...spec.TaskTemplate, ContainerSpec: { Image: 'web:2' } },
      }));
      world.run();
    });
    world.runFor(60 * second);
    assert.equal(world.service('web').UpdateStatus?.State, 'completed');
    assert.deepEqual(new Set(world.running('web').map((task) => world.image(task))), new Set(['web:2']));
  });

  it('do not prevent an update from detecting failed tasks', () => {
    const world = new World().createService('web', web(3, { UpdateConfig: { Parallelism: 1 } })).run();
    whileAhead(world, () => {
      world.updateService('web', (spec) => ({
        ...spec,
        TaskTemplate: { ...spec.TaskTemplate, ContainerSpec: { Image: 'web:2' } },
      }));
      world.settle();
      world.apply([]);
    });
    for (let step = 0; step < 20 && world.service('web').UpdateStatus?.State === 'updating'; step += 1) {
      world.settle().schedule().settle();
      for (const task of world.workable()) {
        if (world.image(task) === 'web:2') world.report(task.ID, 'failed');
        else world.work(task);
      }
      world.pass(second);
    }
    assert.equal(world.service('web').UpdateStatus?.State, 'paused');
  });

  it('do not prevent a scheduled job from running at its next time', () => {
    const spec = { ...makeSpec({ Labels: { 'shoal.cron': '*/10 * * * *' } }), Mode: { ReplicatedJob: {} } };
    const world = new World().createService('job', spec).settle();
    whileAhead(world, () => world.pass(10 * minute).run());
    const before = world.service('job').Private.Cron?.Runs.length ?? 0;
    world.runFor(11 * minute, 10 * second);
    assert.equal(world.service('job').Private.Cron?.Runs.length, before + 1);
  });

  it('a scheduled job does not run twice under a new leader whose clock is slightly behind', () => {
    const spec = { ...makeSpec({ Labels: { 'shoal.cron': '*/10 * * * *' } }), Mode: { ReplicatedJob: {} } };
    const world = new World()
      .createService('job', spec)
      .settle()
      .pass(10 * minute)
      .run();
    world.now -= 2 * second;
    world.newLeader();
    world.runFor(10 * second);
    assert.equal(world.service('job').Private.Cron?.Runs.length, 1);
  });

  it('do not prevent replacing the tasks of an unresponsive engine, or orphaning the tasks of a lost node', () => {
    const world = new World(2).createService('web', web()).run();
    const [task] = world.running('web');
    const Engine = { EngineVersion: '', Labels: { [engineUnavailableLabel]: 'gone' }, Plugins: [] };
    whileAhead(world, () => world.setNode(task!.NodeID!, { Description: { Engine } }));
    world.pass(31 * second).settle();
    assert.ok(world.task(task!.ID).Private.Eviction, 'it is to leave after half a minute');
    whileAhead(world, () => world.setNode(task!.NodeID!, { Status: { State: 'down' } }));
    world.pass(25 * 60 * minute).settle();
    assert.equal(world.task(task!.ID).Status.State, 'orphaned');
  });

  it('do not delay the rotation of network keys beyond its period', () => {
    const world = new World();
    const cluster = world.store.cluster()!;
    const Private = { ...cluster.Private, NetworkKeysSince: world.now + year };
    world.apply([{ op: 'merge', kind: 'cluster', id: cluster.ID, fields: { Private } }]);
    const look = (now: number) =>
      networkKeyRotation.reconcile(world.store, 'keys', now, world.newId as never, world.now);
    assert.deepEqual(look(world.now + 1), { changes: [], wakeAt: world.now + rotationPeriodMs });
    assert.equal(look(world.now + rotationPeriodMs).changes.length, 1);
  });

  it('do not delay scaling beyond the cooldown and windows', () => {
    const options = autoscaleOptions({ 'shoal.autoscale.max': '9', 'shoal.autoscale.target': '50%' })!;
    const now = Date.UTC(2026, 0, 1);
    const ahead = { Advice: [{ At: now + year, Replicas: 2 }], ChangedAt: now + year };
    const busy = { running: 2, known: 2, load: 6, description: '', problem: '' };
    let state: AutoscaleState = { ...ahead, Asked: 2, Kind: '', Reason: '' };
    const steps = 2 + Math.ceil((options.cooldownMs + options.upWindowMs) / (15 * second));
    let replicas = 2;
    for (let step = 0; step <= steps && replicas === 2; step += 1) {
      const decision = decide(options, 2, busy, state, now + step * 15 * second);
      ({ replicas } = decision);
      state = { ...state, ...decision.state };
    }
    assert.equal(replicas, 6);
  });
});
