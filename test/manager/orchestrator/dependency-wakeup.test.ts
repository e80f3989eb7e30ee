/** Tests services with dependencies during creation, updates and restarts, and after a power failure. */
import assert from 'node:assert/strict';
import {
  dependencyCycle,
  startingDependencies,
  unmetDependencies,
} from '../../../manager/model/services/dependencies.ts';
import { startChanges } from '../../../manager/model/services/stop-start.ts';
import { engineUnavailableLabel } from '../../../proto/objects/node-labels.ts';
import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import { projectServiceLabel } from '../../../proto/syntax/host-directory.ts';
import { speedLimit } from '../../speed.ts';
import { makeSpec } from './world/objects.ts';
import { World } from './world/world.ts';

const dependsOn = (value: string) => ({ 'shoal.depends-on': value });

function spec(name: string, dependencies?: string, more: Partial<ServiceSpec> = {}): ServiceSpec {
  return { ...makeSpec({ Name: name, Labels: dependencies ? dependsOn(dependencies) : {} }), ...more };
}

const job = { Mode: { ReplicatedJob: { MaxConcurrent: 1, TotalCompletions: 2 } } };

describe('manager/orchestrator/dependency-wakeup', () => {
  it('prepares a service’s tasks at once, but starts them only when the service’s dependency is running', () => {
    const world = new World(2).createService('web', spec('web', 'db:service_healthy')).run();
    const [task] = world.active('web');
    assert.deepEqual([task?.DesiredState, task?.Status.State], ['ready', 'ready'], 'there is no db yet');
    world.createService('db', spec('db')).settle().schedule().settle();
    assert.equal(world.active('web')[0]?.DesiredState, 'ready', 'db does not run yet');
    const [db] = world.active('db');
    world.report(db!.ID, 'starting').settle();
    assert.equal(world.active('web')[0]?.DesiredState, 'ready', 'db starts');
    world.report(db!.ID, 'running').settle();
    assert.equal(world.active('web')[0]?.DesiredState, 'running');
    assert.deepEqual(world.unsettled(), []);
  });

  it('examines each waiting dependency once, however many paths lead to it', () => {
    const world = new World(1);
    const names = ['missing'];
    while (names.length < 24) {
      world.createService(`s${names.length}`, spec(`s${names.length}`, names.join()));
      names.push(`s${names.length}`);
    }
    const { store } = world.run();
    const before = process.cpuUsage();
    assert.deepEqual(startingDependencies(store, store.find('service', 'name', 's23')[0]!), []);
    speedLimit('a graph with 4 million paths', process.cpuUsage(before).user / 1_000, 500);
  });

  it('treats service_started as met once the dependency’s container has started, before its health check passes', () => {
    const world = new World(1).createService('web', spec('web', 'db')).createService('db', spec('db'));
    world.settle().schedule().settle();
    const [db] = world.active('db');
    const Status = { ...db!.Status, State: 'starting' as const };
    world.apply([{ op: 'merge', kind: 'task', id: db!.ID, fields: { Status } }]);
    assert.equal(world.settle().active('web')[0]?.DesiredState, 'ready');
    const ContainerStatus = { ContainerID: 'c', PID: 7, ExitCode: 0 };
    world.apply([
      { op: 'merge', kind: 'task', id: db!.ID, fields: { Status: { ...Status, ContainerStatus } } },
    ]);
    assert.equal(world.settle().active('web')[0]?.DesiredState, 'running');
  });

  it('waits until a job has completed all its tasks, and during an update waits for the job’s new run', () => {
    const world = new World(2)
      .createService('web', spec('web', 'migrate:service_completed_successfully'))
      .createService('migrate', spec('migrate', undefined, job));
    world.settle().schedule().settle();
    const complete = () => {
      const [task] = world.active('migrate').filter((one) => one.Status.State !== 'complete');
      world.report(task!.ID, 'complete').settle().schedule().settle();
    };
    complete();
    assert.equal(world.active('web')[0]?.DesiredState, 'ready', 'one of two');
    complete();
    assert.equal(world.active('web')[0]?.DesiredState, 'running');
    world.run();
    const newer = (image: string) => (one: ServiceSpec) => ({
      ...one,
      TaskTemplate: { ...one.TaskTemplate, ContainerSpec: { Image: image } },
    });
    world.updateService('migrate', newer('app:2')).updateService('web', newer('app:2'));
    world.settle().schedule().settle();
    assert.equal(world.running('web').length, 1, 'the old one serves on while the new run is under way');
    assert.equal(world.image(world.running('web')[0]!), 'web:1');
    assert.match(world.service('web').UpdateStatus?.Message ?? '', /waiting for dependency migrate .*0 of 2/);
    world.newLeader();
    complete();
    assert.match(world.service('web').UpdateStatus?.Message ?? '', /1 of 2/);
    complete();
    world.runFor(10_000);
    assert.equal(world.image(world.running('web')[0]!), 'app:2');
    assert.equal(world.service('web').UpdateStatus?.State, 'completed');
  });

  it('updates a service only after its dependencies are updated', () => {
    const world = new World(2)
      .createService('db', spec('db'))
      .createService('web', spec('web', 'db:service_healthy'))
      .run();
    const newer = (one: ServiceSpec) => ({
      ...one,
      TaskTemplate: { ...one.TaskTemplate, ContainerSpec: { Image: 'x:2' } },
    });
    world.updateService('db', newer).updateService('web', newer).settle().schedule().settle();
    assert.deepEqual(
      world.running('web').map((task) => world.image(task)),
      ['web:1'],
    );
    world.runFor(20_000);
    assert.deepEqual(
      [...world.running('db'), ...world.running('web')].map((task) => world.image(task)),
      ['x:2', 'x:2'],
    );
  });

  it('starts a new service only after a dependency that was changed with it is updated', () => {
    const world = new World(2).createService('db', spec('db')).run();
    world.updateService('db', (one) => ({ ...one, TaskTemplate: { ContainerSpec: { Image: 'x:2' } } }));
    world.createService('web', spec('web', 'db')).settle().schedule().settle();
    assert.equal(world.active('web')[0]?.DesiredState, 'ready');
    assert.equal(world.runFor(20_000).running('web').length, 1);
  });

  for (const [title, isChanged, state] of [
    ['holds an added replica of a new version until its dependency is updated', true, 'ready'],
    ['starts an added replica of the running version while its dependency is updated', false, 'running'],
  ] as const) {
    it(title, () => {
      const replicas = (Replicas: number) => ({ Mode: { Replicated: { Replicas } } });
      const next = { TaskTemplate: { ContainerSpec: { Image: 'x:2' } } };
      const world = new World(2)
        .createService('db', spec('db', undefined, replicas(2)))
        .createService('web', spec('web', 'db'))
        .run();
      world.updateService('db', (one) => ({ ...one, ...next }));
      world.updateService('web', (one) => ({ ...one, ...replicas(2), ...(isChanged && next) }));
      world.settle().schedule().settle();
      assert.equal(world.active('web').find(({ Slot }) => Slot === 2)?.DesiredState, state);
      assert.equal(world.runFor(60_000).running('web').length, 2);
    });
  }

  for (const [Condition, failures] of [
    ['none', 1],
    ['any', 2],
  ] as const) {
    it(`treats service_started as met when the dependency has exited too soon to be seen running (restart: ${Condition})`, () => {
      const db = spec('db');
      const world = new World(1)
        .createService('web', spec('web', 'db'))
        .createService('db', { ...db, TaskTemplate: { ...db.TaskTemplate, RestartPolicy: { Condition } } });
      for (let count = 0; count < failures; count += 1) {
        assert.equal(world.pass(60_000).schedule().settle().active('web')[0]?.DesiredState, 'ready');
        world.report(world.active('db')[0]!.ID, 'failed').settle();
      }
      assert.equal(world.pass(60_000).settle().active('web')[0]?.DesiredState, 'running');
    });
  }

  it('waits for a dependency with 0 replicas, except in a Compose project', () => {
    const world = new World(1)
      .createService('db', spec('db', undefined, { Mode: { Replicated: { Replicas: 0 } } }))
      .createService('web', spec('web', 'db'))
      .createService(
        'app',
        spec('app', 'db', { Labels: { ...dependsOn('db'), [projectServiceLabel]: 'app' } }),
      )
      .run();
    assert.deepEqual([world.running('web').length, world.running('app').length], [0, 1]);
  });

  it('keeps the start order after a power failure of all hosts, whichever node comes back first', () => {
    const world = new World(2)
      .createService('db', spec('db'))
      .createService('web', spec('web', 'db:service_healthy'))
      .run();
    const [db] = world.active('db');
    const [web] = world.active('web');
    world.setNode(db!.NodeID!, { Status: { State: 'unknown' } });
    world.newLeader();
    // The node of `web` is back first and reports the state of its container.
    world.report(web!.ID, 'failed').pass(60_000).schedule().settle();
    assert.equal(world.active('web')[0]?.DesiredState, 'ready', 'what db was before the cut does not count');
    world
      .setNode(db!.NodeID!, { Status: { State: 'ready' } })
      .report(db!.ID, 'failed')
      .pass(6_000);
    assert.equal(world.active('web')[0]?.DesiredState, 'ready');
    world.run();
    assert.deepEqual([world.running('db').length, world.running('web').length], [1, 1]);
  });

  it('does not count a replaced task of a dependency as running when the task’s lost node comes back', () => {
    const world = new World(3)
      .createService('db', spec('db'))
      .createService('web', spec('web', 'db:service_healthy'))
      .run();
    const [db] = world.active('db');
    const [web] = world.active('web');
    world.setNode(db!.NodeID!, { Status: { State: 'down' } }).settle();
    world.report(web!.ID, 'failed').pass(60_000).schedule().settle();
    world.setNode(db!.NodeID!, { Status: { State: 'ready' } }).settle();
    assert.notEqual(world.active('db')[0]?.ID, db!.ID, 'another took its place');
    assert.equal(world.active('web')[0]?.DesiredState, 'ready', 'that one does not run yet');
    world.run();
    assert.deepEqual([world.running('db').length, world.running('web').length], [1, 1]);
  });

  it('keeps the start order when the nodes are lost one after the other and come back together', () => {
    const world = new World(2)
      .createService('db', spec('db'))
      .createService('web', spec('web', 'db:service_healthy'))
      .run();
    const [{ NodeID: dbNode }, { NodeID: webNode }] = [world.active('db')[0]!, world.active('web')[0]!];
    assert.notEqual(dbNode, webNode);
    // The database still counts as running when `web` is due to be restarted.
    world.setNode(webNode!, { Status: { State: 'down' } }).settle();
    world.setNode(dbNode!, { Status: { State: 'down' } }).settle();
    world.setNode(webNode!, { Status: { State: 'ready' } }).setNode(dbNode!, { Status: { State: 'ready' } });
    world.settle().schedule().settle();
    assert.equal(world.active('web')[0]?.DesiredState, 'ready', 'the new database does not run yet');
    world.run();
    assert.deepEqual([world.running('db').length, world.running('web').length], [1, 1]);
  });

  it('does not count a dependency’s tasks as running while their engine does not respond', () => {
    const world = new World(2)
      .createService('db', spec('db'))
      .createService('web', spec('web', 'db:service_healthy'))
      .run();
    const [db] = world.active('db');
    const { Engine, ...description } = world.store.get('node', db!.NodeID!)!.Description;
    const withLabels = (Labels: Record<string, string>) => ({
      Description: { ...description, Engine: { ...Engine, Labels } },
    });
    world.setNode(db!.NodeID!, withLabels({ [engineUnavailableLabel]: 'it starts' }));
    world.report(world.active('web')[0]!.ID, 'failed').pass(10_000).schedule().settle();
    assert.equal(world.active('web')[0]?.DesiredState, 'ready');
    world.setNode(db!.NodeID!, withLabels({})).settle();
    assert.equal(world.active('web')[0]?.DesiredState, 'running', 'it ran all the time');
  });

  it('waits for a dependency that has completed and is started again', () => {
    const once = spec('init');
    const TaskTemplate = { ...once.TaskTemplate, RestartPolicy: { Condition: 'none' } } as const;
    const world = new World(1).createService('init', { ...once, TaskTemplate }).run();
    world.report(world.active('init')[0]!.ID, 'complete').settle();
    world.createService('web', spec('web', 'init:service_started'));
    const unmet = () => unmetDependencies(world.store, world.service('web')).length;
    assert.equal(unmet(), 0);
    world.apply(startChanges(world.store, world.service('init')));
    assert.equal(unmet(), 1);
    world.run();
    assert.equal(unmet(), 0);
  });

  it('never starts the old version of a service that was updated while it waited', () => {
    const Mode = { Replicated: { Replicas: 2 } };
    const world = new World(1).createService('web', spec('web', 'db:service_healthy', { Mode })).run();
    const old = world.active('web').map(({ ID }) => ID);
    world
      .updateService('web', (one) => ({ ...one, TaskTemplate: { ...one.TaskTemplate, ForceUpdate: 1 } }))
      .run();
    world.createService('db', spec('db')).run();
    assert.deepEqual(
      world.running('web').filter(({ ID }) => old.includes(ID)),
      [],
    );
    world.runFor(120_000, 10_000);
    assert.equal(world.running('web').length, 2);
    assert.deepEqual(
      old.filter((id) => world.store.get('task', id)?.Private.RunningSince !== undefined),
      [],
    );
  });

  it('does not stop running tasks when their dependency fails', () => {
    const world = new World(1).createService('db', spec('db')).createService('web', spec('web', 'db')).run();
    world.report(world.active('db')[0]!.ID, 'failed').settle();
    assert.equal(world.running('web').length, 1);
  });

  it('detects dependency cycles, even through stored services, and looks up names in the same stack first', () => {
    const world = new World(1).createService('db', spec('db', 'web'));
    const of = (...specs: ServiceSpec[]) => dependencyCycle(world.store, specs);
    assert.deepEqual(of(spec('web', 'db')), ['web', 'db', 'web']);
    assert.deepEqual(of(spec('web', 'web')), ['web', 'web']);
    assert.equal(of(spec('web', 'cache'), spec('cache')), undefined);
    const stack = { 'com.docker.stack.namespace': 'app' };
    const own = (name: string, value: string) => ({
      ...spec(name),
      Labels: { ...stack, ...dependsOn(value) },
    });
    assert.equal(of(spec('web'), own('app_web', 'db'), own('app_db', 'x')), undefined);
    assert.deepEqual(of(own('app_a', 'b'), own('app_b', 'c'), own('app_c', 'a')), [
      'app_a',
      'app_b',
      'app_c',
      'app_a',
    ]);
  });
});
