/** Tests which revision replaces a task while an update is paused, and what resumes the update. */
import assert from 'node:assert/strict';
import { updateServiceChanges } from '../../../../manager/model/services/service-changes.ts';
import type { SecretId } from '../../../../proto/objects/ids.ts';
import type { ContainerSpec, ServiceSpec, UpdateConfig } from '../../../../proto/objects/objects.ts';
import { makeSpec } from '../world/objects.ts';
import { World } from '../world/world.ts';

type Order = NonNullable<UpdateConfig['Order']>;

const oneReplica = { Replicated: { Replicas: 1 } };

function started(Order: Order, Mode: ServiceSpec['Mode'], history = 5): World {
  const world = new World(3);
  const { ID: id, Spec } = world.store.cluster()!;
  const fields = { Spec: { ...Spec, Orchestration: { TaskHistoryRetentionLimit: history } } };
  world.apply([{ op: 'merge', kind: 'cluster', id, fields }]);
  return world.createService('s', { ...makeSpec(), Mode, UpdateConfig: { Parallelism: 1, Order } }).run();
}

function update(world: World, fields: Partial<ContainerSpec>): World {
  const service = world.service('s');
  const { TaskTemplate } = service.Spec;
  const ContainerSpec = { ...TaskTemplate.ContainerSpec, ...fields };
  const spec = { ...service.Spec, TaskTemplate: { ...TaskTemplate, ContainerSpec } };
  world.apply(updateServiceChanges(world.store, service, { spec }, world.now, world.newId as never).changes);
  return world.settle();
}

/** Advances a minute. Tasks with the image `missing:…` are rejected, those with `broken:…` fail, and all others succeed. */
function run(world: World): World {
  for (let second = 0; second < 60; second += 1) {
    for (let task = next(world); task; task = next(world)) {
      const image = task.DesiredState === 'shutdown' ? '' : world.image(task);
      if (image.startsWith('missing:')) world.report(task.ID, 'rejected');
      else if (image.startsWith('broken:') && task.DesiredState === 'running')
        world.report(task.ID, 'failed');
      else world.work(task);
    }
    world.pass(1_000);
  }
  return world;
}

const next = (world: World) => world.settle().schedule().settle().workable()[0];
const images = (world: World) => world.running('s').map((task) => world.image(task));
const state = (world: World) => world.service('s').UpdateStatus?.State;

function crashAll(world: World): World {
  for (const task of world.running('s')) world.report(task.ID, 'failed');
  return world;
}

describe('a paused update', () => {
  const modes: [string, ServiceSpec['Mode']][] = [
    ['replicated', { Replicated: { Replicas: 3 } }],
    ['global', { Global: {} }],
  ];
  const old = ['web:1', 'web:1', 'web:1'];
  for (const order of ['stop-first', 'start-first'] as const) {
    for (const [name, mode] of modes) {
      const paused = (history?: number) => run(update(started(order, mode, history), { Image: 'missing:2' }));

      it(`each crashed task is replaced by a task of the old version: ${name}, ${order}`, () => {
        const world = run(crashAll(run(crashAll(paused(0)))));
        assert.deepEqual([state(world), images(world)], ['paused', old]);
        assert.deepEqual(images(run(update(world, { Image: 'web:3' }))), ['web:3', 'web:3', 'web:3']);
      });

      for (const change of [{ Status: { State: 'down' } }, { Spec: { Availability: 'drain' } }] as const) {
        it(`tasks of the old version start again after ${JSON.stringify(change)} on each node: ${name}, ${order}`, () => {
          const world = paused();
          for (const node of ['n1', 'n2', 'n3']) {
            run(world.setNode(node, change));
            assert.ok(world.active('s').every((task) => task.NodeID !== node));
            run(world.setNode(node, { Status: { State: 'ready' }, Spec: { Availability: 'active' } }));
            assert.deepEqual([state(world), images(world)], ['paused', old]);
          }
        });
      }
    }

    it(`a task that crashed while the new image was being pulled is replaced by the old version: ${order}`, () => {
      const world = run(crashAll(update(started(order, oneReplica, 0), { Image: 'missing:2' })));
      assert.deepEqual([state(world), images(world)], ['paused', ['web:1']]);
    });
  }

  it('a replacement uses the last version that ran, and skips the version of an earlier failed update', () => {
    const world = run(update(started('stop-first', oneReplica), { Image: 'missing:2' }));
    run(crashAll(run(update(world, { Image: 'missing:3' }))));
    assert.deepEqual(images(world), ['web:1']);
  });

  it('a slot stays on the new version once the new task has started in place of the old task', () => {
    const world = run(update(started('stop-first', oneReplica), { Image: 'broken:2' }));
    assert.deepEqual(
      [state(world), world.active('s').map((task) => world.image(task))],
      ['paused', ['broken:2']],
    );
  });

  it('a replacement uses the old version when the new task started beside the old task but ended first', () => {
    const world = run(crashAll(run(update(started('start-first', oneReplica), { Image: 'broken:2' }))));
    assert.deepEqual([state(world), images(world)], ['paused', ['web:1']]);
  });

  it('the new version is used when the old one needs a secret that was removed', () => {
    const world = started('stop-first', oneReplica);
    const SecretID = 'key' as SecretId;
    const Spec = { Name: 'key', Labels: {}, Data: '' };
    const object = { ID: SecretID, Version: { Index: 0 }, CreatedAt: '', UpdatedAt: '', Spec };
    world.apply([{ op: 'create', kind: 'secret', object }]);
    run(update(world, { Secrets: [{ SecretID, SecretName: 'key' }] }));
    run(update(world, { Image: 'missing:2', Secrets: [] }));
    world.apply([{ op: 'remove', kind: 'secret', id: SecretID }]);
    assert.deepEqual(
      crashAll(world)
        .settle()
        .active('s')
        .map((task) => world.image(task)),
      ['missing:2'],
    );
  });

  const PullOptions = { RegistryAuth: 'bmV3' };

  it('new credentials resume the update after a task was rejected, and a rollback still returns to the old version', () => {
    const world = run(update(started('stop-first', oneReplica, 0), { Image: 'missing:2' }));
    update(world, { PullOptions }).runFor(20_000);
    assert.deepEqual([state(world), images(world)], ['completed', ['missing:2']]);
    assert.equal(world.service('s').PreviousSpec?.TaskTemplate.ContainerSpec.Image, 'web:1');
  });

  it('new credentials do not resume the update after a task has failed', () => {
    const world = run(update(started('stop-first', { Replicated: { Replicas: 3 } }), { Image: 'broken:2' }));
    assert.equal(state(update(world, { PullOptions })), 'paused');
    assert.deepEqual(images(run(world)), ['web:1', 'web:1']);
  });
});
