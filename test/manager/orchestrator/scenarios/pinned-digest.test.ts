/** Tests updates that add a digest to the name of the image. */
import assert from 'node:assert/strict';
import { taskResponse } from '../../../../manager/api/http/object-responses.ts';
import { updateServiceChanges } from '../../../../manager/model/services/service-changes.ts';
import { explainTask } from '../../../../manager/model/task-reason.ts';
import { preview } from '../../../../manager/preview.ts';
import type { ServiceSpec, TaskStatus } from '../../../../proto/objects/objects.ts';
import { makeSpec } from '../world/objects.ts';
import { World } from '../world/world.ts';

const pinned = 'web:latest@sha256:a';

/** Returns a cluster with a service that uses the image `web`, and whose tasks have reported the given digests. */
function running(digests: readonly (string | undefined)[], Mode?: ServiceSpec['Mode']): World {
  const spec = makeSpec({ TaskTemplate: { ContainerSpec: { Image: 'web' } } });
  const world = new World(3);
  world.createService('s', { ...spec, Mode: Mode ?? { Replicated: { Replicas: digests.length } } }).run();
  for (const [at, digest] of digests.entries()) report(world, at, digest ? { ImageDigests: [digest] } : {});
  return world;
}

function report(world: World, at: number, fields: Partial<TaskStatus>): void {
  const { ID: id, Status } = world.tasks('s')[at]!;
  world.apply([{ op: 'merge', kind: 'task', id, fields: { Status: { ...Status, ...fields } } }]);
}

/** Updates the image, and also sets the image's platforms as a client does. */
function changesFor(world: World, Image: string, Env: string[] = []) {
  const service = world.service('s');
  const Placement = { Platforms: [{ Architecture: 'amd64', OS: 'linux' }] };
  const spec = { ...service.Spec, TaskTemplate: { ContainerSpec: { Image, Env }, Placement } };
  return updateServiceChanges(world.store, service, { spec }, world.now, world.newId as never).changes;
}

function update(world: World, Image: string, Env?: string[]): World {
  world.apply(changesFor(world, Image, Env));
  return world.runFor(20_000);
}

const images = (world: World) => world.running('s').map((task) => world.image(task));

describe('update: a digest is added to the image', () => {
  it('tasks that already run that image are not restarted, as the plan predicts, and later replacements use the digest', () => {
    const world = running(['sha256:a', 'sha256:a']);
    const [plan] = preview(world.store, changesFor(world, pinned), world.now, world.newId as never);
    assert.deepEqual([plan?.Replaced, plan?.Untouched], [[], 2]);
    assert.equal(update(world, pinned).tasks('s').length, 2);
    assert.equal(world.service('s').UpdateStatus, undefined);
    world.report(world.running('s')[0]!.ID, 'failed').runFor(10_000);
    assert.deepEqual(images(world), ['web', pinned]);
  });

  it('tasks that run another image or have reported no digest are replaced', () => {
    const world = update(running(['sha256:a', 'sha256:b', undefined]), pinned);
    assert.deepEqual(images(world), ['web', pinned, pinned]);
    assert.equal(world.service('s').UpdateStatus?.State, 'completed');
  });

  it('tasks are replaced when the tag or another container setting changes as well', () => {
    assert.deepEqual(images(update(running(['sha256:a']), 'web:2@sha256:a')), ['web:2@sha256:a']);
    assert.deepEqual(images(update(running(['sha256:a']), pinned, ['A=1'])), [pinned]);
  });

  it('the replacement of a crashed task uses the digest while a later update is paused', () => {
    const world = update(running(['sha256:a']), pinned);
    world.apply(changesFor(world, 'missing:1'));
    world.settle().schedule();
    world.rejectTwice(world.active('s').at(-1)!.ID).settle();
    report(world, 0, { State: 'failed' });
    world.runFor(10_000);
    assert.deepEqual([world.service('s').UpdateStatus?.State, images(world)], ['paused', [pinned]]);
  });

  it('a job runs again only if its last run used another image', () => {
    const job = { ReplicatedJob: { MaxConcurrent: 1, TotalCompletions: 1 } };
    const runs = (digest: string) => update(running([digest], job), pinned).tasks('s').length;
    assert.deepEqual([runs('sha256:a'), runs('sha256:b')], [1, 2]);
  });

  it('the warning that a task’s image may be outdated is cleared', () => {
    const world = running(['sha256:a']);
    report(world, 0, { PullWarning: 'the pull failed' });
    assert.equal(explainTask(update(world, pinned).store, world.tasks('s')[0]!, world.now), '');
  });

  it('the API hides reported digests and readiness, and shows a pull warning only while the task runs', () => {
    const world = running(['sha256:a']);
    const shown = () => taskResponse(world.store, world.tasks('s')[0]!, world.now).Status as TaskStatus;
    report(world, 0, { PullWarning: 'the pull failed' });
    assert.deepEqual(
      [shown().Err, shown().ImageDigests, shown().PullWarning],
      ['the pull failed', undefined, undefined],
    );
    report(world, 0, { HasHealthCheck: true, Listening: { Ports: [80], LoopbackPorts: [] } });
    assert.deepEqual([shown().HasHealthCheck, shown().Listening], [undefined, undefined]);
    report(world, 0, { State: 'complete' });
    assert.equal(shown().Err, undefined);
  });
});
