/** Tests the rules that apply only to the services of Compose projects. */
import assert from 'node:assert/strict';
import { hostnameOf } from '../../../manager/model/services/host-name.ts';
import { hasStarted } from '../../../manager/model/volumes/last-use.ts';
import type { ServiceSpec, Task, UpdateConfig } from '../../../proto/objects/objects.ts';
import { projectServiceLabel } from '../../../proto/syntax/host-directory.ts';
import { makeSpec, makeTask } from './world/objects.ts';
import { World } from './world/world.ts';

const Labels = { [projectServiceLabel]: 'web' };
const modes = { replicated: { Replicated: { Replicas: 2 } }, global: { Global: {} } };

function project(over: Partial<ServiceSpec> = {}): World {
  return new World(2).createService('s', { ...makeSpec(), Labels, Mode: modes.replicated, ...over }).run();
}

function setImage(world: World, Image: string): World {
  return world.updateService('s', (spec) => ({ ...spec, TaskTemplate: { ContainerSpec: { Image } } }));
}

function setStatus(world: World, task: Task, more: Partial<Task['Status']>): World {
  const Status = { ...task.Status, Timestamp: new Date(world.now).toISOString(), ...more };
  world.apply([{ op: 'merge', kind: 'task', id: task.ID, fields: { Status } }]);
  return world.settle();
}

describe('the host name of a replica', () => {
  const names = (world: World) =>
    world
      .running('s')
      .map(({ Private }) => Private.Hostname)
      .sort();

  for (const [mode, Mode] of Object.entries(modes)) {
    it(`differs between the replicas of a ${mode} service, and outlasts crashes and updates`, () => {
      const world = project({ Mode });
      const before = names(world);
      assert.match(before.join(' '), /^([0-9a-f]{12}) (?!\1)[0-9a-f]{12}$/);
      for (let crash = 0; crash < 8; crash += 1)
        world.report(world.running('s')[0]!.ID, 'failed').runFor(70_000, 10_000);
      assert.deepEqual(names(setImage(world, 'web:2').runFor(20_000)), before);
    });
  }

  it('always has a letter', () => {
    assert.match(names(project({ Name: 'peers_member' })).join(' '), /^\w*[a-f]\w* \w*[a-f]\w*$/);
  });

  it('is the same when the service is scaled to zero, or removed and deployed again', () => {
    const world = project();
    const before = names(world);
    assert.deepEqual(names(world.scale('s', 0).run().scale('s', 2).run()), before);
    assert.deepEqual(names(project()), before);
  });

  it("is the short id of the running container for a task of 0.3.0, which isn't restarted", () => {
    const world = project({ Mode: { Replicated: { Replicas: 1 } } });
    const [task] = world.running('s');
    const { Hostname: _, ...Private } = task!.Private;
    const ContainerStatus = { ContainerID: '0123456789ab'.padEnd(64, 'f'), PID: 1, ExitCode: 0 };
    world.apply([{ op: 'update', kind: 'task', object: { ...task!, Private } }]);
    setStatus(world, task!, { ContainerStatus }).runFor(10_000);
    assert.deepEqual(
      world.tasks('s').map(({ ID }) => ID),
      [task!.ID],
    );
    setStatus(world, task!, { ContainerStatus, State: 'failed' }).runFor(10_000);
    assert.deepEqual(names(world), ['0123456789ab']);
  });

  it('is left to the engine in a stack', () => {
    assert.deepEqual(names(project({ Labels: {} })), [undefined, undefined]);
  });

  const socket = { Type: 'bind', Source: '/var/run/docker.sock', Target: '/socket' } as const;
  const table: [string, Parameters<typeof makeSpec>[0], string | undefined][] = [
    ['by default', {}, 'kept'],
    ['with the key hostname', { TaskTemplate: { ContainerSpec: { Hostname: 'own' } } }, 'own'],
    ["on the node's network", { TaskTemplate: { Networks: [{ Target: 'host' }] } }, undefined],
    ['with the Docker socket', { TaskTemplate: { ContainerSpec: { Mounts: [socket] } } }, undefined],
  ];
  for (const [when, over, name] of table) {
    it(`is ${name ?? "the engine's choice"} ${when}`, () => {
      assert.equal(hostnameOf(makeTask('t', 's', { Private: { Hostname: 'kept' } }), makeSpec(over)), name);
    });
  }
});

describe('an update whose new container is unhealthy and keeps running', () => {
  const state = (world: World) => world.service('s').UpdateStatus?.State;
  const images = (world: World) =>
    world
      .active('s')
      .map((task) => world.image(task))
      .sort();

  /** Runs an update until its first task has started and failed its health check. */
  function update(FailureAction: NonNullable<UpdateConfig['FailureAction']>, Mode: ServiceSpec['Mode']) {
    const world = setImage(project({ Mode, UpdateConfig: { Parallelism: 1, FailureAction } }), 'web:2');
    for (;;) {
      const task = world.settle().schedule().settle().workable()[0]!;
      if (task.DesiredState === 'running') {
        setStatus(world, task, { State: 'starting', Err: 'unhealthy container', IsUnhealthy: true });
        return { world, task: world.task(task.ID) };
      }
      world.work(task);
    }
  }

  for (const [mode, Mode] of Object.entries(modes)) {
    it(`pauses, and resumes when the container is healthy (${mode})`, () => {
      const { world, task } = update('pause', Mode);
      assert.deepEqual([state(world.pass(60_000).settle()), images(world)], ['paused', ['web:1', 'web:2']]);
      assert.equal(world.task(task.ID).DesiredState, 'running');
      assert.ok(hasStarted(world.store, task));
      world.report(task.ID, 'running').runFor(20_000);
      assert.deepEqual([state(world), images(world)], ['completed', ['web:2', 'web:2']]);
    });
  }

  it('stays paused when the container exits and only its replacement is healthy', () => {
    const { world, task } = update('pause', modes.replicated);
    assert.equal(state(world.report(task.ID, 'failed').runFor(60_000)), 'paused');
  });

  it('rolls back if the service asks for that', () => {
    const { world } = update('rollback', modes.replicated);
    assert.deepEqual(
      [state(world.runFor(20_000)), images(world)],
      ['rollback_completed', ['web:1', 'web:1']],
    );
  });

  it('continues with the next replica if the service asks for that', () => {
    const { world } = update('continue', modes.replicated);
    assert.equal(world.tasks('s').filter((task) => world.image(task) === 'web:2').length, 2);
  });
});
