/** Tests stopped services and the jobs of one-off containers. */
import assert from 'node:assert/strict';
import { oneOffSpec } from '../../../manager/model/services/one-off.ts';
import { startChanges, stopChanges } from '../../../manager/model/services/stop-start.ts';
import { claimsOfSlot } from '../../../manager/model/volumes/claims.ts';
import { serviceProblems } from '../../../manager/problems/service-problems.ts';
import { oneOffLeaseMs } from '../../../proto/api/services.ts';
import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import { defaultRestartGraceMs } from '../../../proto/options/cluster-settings.ts';
import { makeSpec } from './world/objects.ts';
import { World } from './world/world.ts';

function worldWith(over: Partial<ServiceSpec>, template: Partial<ServiceSpec['TaskTemplate']> = {}): World {
  const spec = { ...makeSpec(), ...over };
  return new World(2)
    .createService('s', { ...spec, TaskTemplate: { ...spec.TaskTemplate, ...template } })
    .run();
}

function change(world: World, changesOf: typeof stopChanges): World {
  world.apply(changesOf(world.store, world.service('s')));
  return world.runFor(120_000, 10_000);
}

describe('a stopped service', () => {
  const places = (world: World) =>
    world
      .running('s')
      .map(({ Slot, NodeID }) => Slot ?? NodeID)
      .sort();

  for (const Mode of [{ Replicated: { Replicas: 2 } }, { Global: {} }]) {
    for (const Condition of ['any', 'on-failure', 'none'] as const) {
      it(`is no problem, and starts in the same slots (${Object.keys(Mode)}, restart ${Condition})`, () => {
        const world = worldWith({ Mode }, { RestartPolicy: { Condition } });
        const before = places(world);
        assert.deepEqual(change(world, stopChanges).active('s'), []);
        assert.deepEqual(serviceProblems(world.store, world.service('s'), world.now, false), []);
        assert.deepEqual(places(change(world, startChanges)), before);
      });
    }
  }

  it('stays stopped through an update and a lost node, and then starts with the new spec', () => {
    const world = change(worldWith({ Mode: { Replicated: { Replicas: 2 } } }), stopChanges);
    world
      .updateService('s', (spec) => ({ ...spec, TaskTemplate: { ContainerSpec: { Image: 'web:2' } } }))
      .scale('s', 3);
    assert.deepEqual(
      world
        .setNode('n1', { Status: { State: 'down' } })
        .runFor(60_000)
        .active('s'),
      [],
    );
    assert.deepEqual(
      change(world, startChanges)
        .running('s')
        .map((task) => world.image(task)),
      ['web:2', 'web:2', 'web:2'],
    );
  });

  for (const isKilled of [false, true]) {
    it(`completes an update during which it was ${isKilled ? 'killed' : 'stopped'}`, () => {
      const world = worldWith({ Mode: { Replicated: { Replicas: 2 } } });
      world
        .updateService('s', (spec) => ({ ...spec, TaskTemplate: { ContainerSpec: { Image: 'web:2' } } }))
        .run();
      assert.equal(world.service('s').UpdateStatus?.State, 'updating');
      for (const task of isKilled ? world.running('s') : []) {
        const Private = { ...world.task(task.ID).Private, IsKilled: true as const };
        world.apply([{ op: 'merge', kind: 'task', id: task.ID, fields: { Private } }]);
        world.report(task.ID, 'failed').run();
      }
      change(change(world, stopChanges), startChanges);
      assert.deepEqual(
        [world.service('s').UpdateStatus?.State, ...world.running('s').map((task) => world.image(task))],
        ['completed', 'web:2', 'web:2'],
      );
    });
  }

  it('has all its restart attempts again when it is started', () => {
    const RestartPolicy = { Condition: 'on-failure', MaxAttempts: 2 } as const;
    const world = worldWith({ Mode: { Replicated: { Replicas: 1 } } }, { RestartPolicy });
    for (const _ of [1, 2, 3]) {
      let runs = 0;
      for (; world.running('s').length > 0 && runs < 9; runs += 1)
        world.report(world.running('s')[0]!.ID, 'failed').runFor(120_000, 10_000);
      assert.equal(runs, 3);
      change(world, startChanges);
    }
  });

  it('skips its scheduled runs', () => {
    const world = change(
      worldWith({ Mode: { ReplicatedJob: {} }, Labels: { 'shoal.cron': '* * * * *' } }),
      stopChanges,
    );
    assert.deepEqual(world.tasks('s'), []);
    assert.deepEqual(
      [...new Set(world.service('s').Private.Cron?.Runs.map(({ Outcome }) => Outcome))],
      ['skipped'],
    );
    assert.notDeepEqual(change(world, startChanges).tasks('s'), []);
  });
});

describe('the job of a one-off container', () => {
  const withVolume = (Source: string) => ({
    ContainerSpec: { Image: 'web:1', Mounts: [{ Type: 'volume' as const, Source, Target: '/data' }] },
  });
  const jobOf = (world: World, overrides = {}) =>
    oneOffSpec(world.store, world.service('s').Spec, world.service('s'), overrides, 'x');

  it('gets no traffic, backups or schedule of its service', () => {
    const Labels = { 'shoal.backup': '@daily', 'shoal.shm-size': '1g', 'traefik.enable': 'true' };
    const job = jobOf(
      worldWith({
        Labels,
        EndpointSpec: {
          Ports: [{ TargetPort: 80, PublishedPort: 80, Protocol: 'tcp', PublishMode: 'host' }],
        },
      }),
    );
    assert.deepEqual(
      [Object.keys(job.Labels), job.EndpointSpec],
      [['shoal.shm-size', 'shoal.one-off', 'shoal.partition'], undefined],
    );
  });

  it("replaces variables, and drops the service's arguments with its entrypoint", () => {
    const world = worldWith({}, { ContainerSpec: { Image: 'web:1', Args: ['serve'], Env: ['A=1', 'B=1'] } });
    const { Args, Env } = jobOf(world, { Command: ['sh'], Env: ['A=2'] }).TaskTemplate.ContainerSpec;
    assert.deepEqual({ Args, Env }, { Args: [], Env: ['B=1', 'A=2'] });
  });

  it("runs beside a replica, and doesn't take over a volume of which each replica has a copy", () => {
    const world = worldWith({ Mode: { Replicated: { Replicas: 2 } } }, withVolume('cache'));
    const job = jobOf(world);
    assert.deepEqual(job.TaskTemplate.Placement?.Constraints, [
      `node.id == ${world.running('s')[0]!.NodeID}`,
    ]);
    const { ID } = world.createService('job', job).service('job');
    assert.deepEqual(claimsOfSlot(world.store, { ServiceID: ID, Slot: 0 }, job), []);
  });

  it("mounts the volume of the replica's slot", () => {
    const job = jobOf(worldWith({ Name: 'db' }, withVolume('{{.Service.Name}}-{{.Task.Slot}}')));
    assert.equal(job.TaskTemplate.ContainerSpec.Mounts?.[0]?.Source, 'db-1');
  });

  it('waits for its client, and is removed when the lease expires', () => {
    const world = worldWith({});
    world.createService('job', jobOf(world)).runFor(oneOffLeaseMs - 2_000);
    assert.deepEqual(
      world.tasks('job').map(({ Status }) => Status.State),
      ['ready'],
    );
    assert.deepEqual(world.runFor(4_000).tasks('job'), []);
  });

  it('gets a new lease from a new leader, because no client could renew it without one', () => {
    const world = worldWith({});
    world.createService('job', jobOf(world)).runFor(oneOffLeaseMs - 2_000);
    world.newLeader();
    assert.equal(world.runFor(oneOffLeaseMs - 2_000).tasks('job').length, 1);
    assert.deepEqual(world.runFor(4_000).tasks('job'), []);
  });

  function withAbsentManager(how: 'restarting' | 'killed'): World {
    const world = worldWith({});
    const node = world.createService('job', jobOf(world)).run().tasks('job')[0]!.NodeID;
    const manager = world.store.list('node').find(({ ID }) => ID !== node)!.ID;
    const RestartingUntil = new Date(world.now + defaultRestartGraceMs).toISOString();
    return world.setNode(manager, {
      Spec: { Role: 'manager' },
      Status: how === 'killed' ? { State: 'down' } : { State: 'disconnected', RestartingUntil },
      Private: how === 'killed' ? { DownSince: world.now } : {},
    });
  }

  for (const how of ['restarting', 'killed'] as const) {
    it(`stays while the daemon of a manager is ${how}, which may be the only one that its client knows`, () => {
      const world = withAbsentManager(how).runFor(defaultRestartGraceMs - 2_000);
      assert.equal(world.tasks('job').length, 1);
    });
  }

  it('is removed although a manager stays down', () => {
    const world = withAbsentManager('killed').runFor(defaultRestartGraceMs + oneOffLeaseMs);
    assert.deepEqual(world.tasks('job'), []);
  });

  it('keeps its task on a node whose daemon was killed', () => {
    const world = worldWith({});
    const { ID, NodeID } = world.createService('job', jobOf(world)).run().tasks('job')[0]!;
    world.apply([{ op: 'merge', kind: 'task', id: ID, fields: { DesiredState: 'complete' } }]);
    world.report(ID, 'running');
    world.setNode(NodeID!, { Status: { State: 'down' }, Private: { DownSince: world.now } });
    assert.equal(world.pass(oneOffLeaseMs - 2_000).task(ID).DesiredState, 'complete');
  });
});
