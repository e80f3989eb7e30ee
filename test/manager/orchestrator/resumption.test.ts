/** Tests when a project's replica gets its ended task back, and when an interrupted one is replaced. */
import assert from 'node:assert/strict';
import { mayBeResumed } from '../../../manager/model/services/kept-containers.ts';
import { restartRequest, startChanges, stopChanges } from '../../../manager/model/services/stop-start.ts';
import { daemonVersionLabel } from '../../../proto/objects/node-labels.ts';
import type { ServiceSpec, Task, TaskStatus } from '../../../proto/objects/objects.ts';
import type { TaskState } from '../../../proto/objects/task-state.ts';
import { interruptionLabel } from '../../../proto/options/restarts.ts';
import { packageVersion } from '../../../proto/runtime/version.ts';
import { projectServiceLabel } from '../../../proto/syntax/host-directory.ts';
import { makeNode, makeSpec } from './world/objects.ts';
import { World } from './world/world.ts';

/** Its agents report a container and the round. */
class ProjectWorld extends World {
  override report(id: string, State: TaskState, more: Partial<TaskStatus> = {}): this {
    const {
      ID,
      Status: { Round },
    } = this.task(id);
    const ContainerStatus = { ContainerID: `container-${id}`, PID: 0, ExitCode: 0 };
    const Timestamp = new Date(this.now).toISOString();
    const Status = { Timestamp, State, Message: State, ContainerStatus, ...(Round && { Round }), ...more };
    this.apply([{ op: 'merge', kind: 'task', id: ID, fields: { Status } }]);
    return this;
  }

  get only(): Task {
    const [task, ...others] = this.runFor(20_000).running('s');
    assert.deepEqual(others, []);
    return task!;
  }
}

const ofProject = { [projectServiceLabel]: 'web' };

function worldOf(over: Parameters<typeof makeSpec>[0] = {}, release = packageVersion()): ProjectWorld {
  const Description = { Engine: { Labels: { [daemonVersionLabel]: release } } };
  const nodes = ['n1', 'n2'].map((id) => makeNode(id, { Description }));
  const spec: ServiceSpec = {
    ...makeSpec({ Labels: ofProject, ...over }),
    Mode: { Replicated: { Replicas: 1 } },
  };
  return new ProjectWorld(nodes, { hasRealScheduler: true }).createService('s', spec);
}

const restart = (world: ProjectWorld, task: Task) => world.apply([restartRequest(task)]);

describe('the task of a project’s replica', () => {
  const events: [title: string, keepsTask: boolean, (world: ProjectWorld, task: Task) => unknown][] = [
    ['a restart', true, restart],
    [
      'a stop and a start',
      true,
      (world) => {
        world.apply(stopChanges(world.store, world.service('s')));
        world.apply(startChanges(world.store, world.runFor(600_000, 60_000).service('s')));
      },
    ],
    ['a restart of its engine', true, (world, { ID }) => world.report(ID, 'failed', { IsInterrupted: true })],
    [
      'the absence of the only node that may run it',
      true,
      (world, { NodeID }) => {
        world.setNode(NodeID === 'n1' ? 'n2' : 'n1', { Spec: { Availability: 'pause' } });
        world.setNode(NodeID!, { Status: { State: 'down', HasShutDown: true } }).runFor(120_000, 10_000);
        world.setNode(NodeID!, { Status: { State: 'ready' } });
      },
    ],
    ['a drain', false, (world, { NodeID }) => world.setNode(NodeID!, { Spec: { Availability: 'drain' } })],
    ['a failed start', false, (world, { ID }) => world.report(ID, 'failed', { IsStartFailure: true })],
    [
      'an update',
      false,
      (world) =>
        world.updateService('s', (spec) => ({
          ...spec,
          TaskTemplate: { ...spec.TaskTemplate, ForceUpdate: 1 },
        })),
    ],
  ];
  for (const [title, keepsTask, act] of events) {
    it(`is ${keepsTask ? 'resumed' : 'replaced'} after ${title}`, () => {
      const world = worldOf();
      const before = world.only;
      act(world, before);
      assert.equal(world.only.ID === before.ID, keepsTask);
      if (keepsTask)
        assert.deepEqual(
          world.tasks('s').map(({ Status }) => Status.Round),
          [1],
        );
    });
  }

  it('is replaced on a node of the previous release, and in a stack', () => {
    const inStack = worldOf().updateService('s', (spec) => ({ ...spec, Labels: {} }));
    for (const world of [worldOf({}, '0.6.0'), inStack]) {
      const before = world.only;
      restart(world, before);
      assert.notEqual(world.only.ID, before.ID);
    }
  });

  it('is spared by the cleanup until its slot has another container', () => {
    const world = worldOf();
    const { ID } = world.only;
    world.apply(stopChanges(world.store, world.service('s')));
    assert.equal(mayBeResumed(world.run().store, world.task(ID)), true);
    world.setNode(world.task(ID).NodeID!, { Spec: { Availability: 'drain' } });
    world.apply(startChanges(world.store, world.service('s')));
    assert.equal(mayBeResumed(world.runFor(20_000).store, world.task(ID)), false);
  });

  it('takes no report from an earlier round, and none that undoes its end', () => {
    const world = worldOf({ TaskTemplate: { RestartPolicy: { Condition: 'none' } } });
    restart(world, world.only);
    const { ID } = world.only;
    assert.equal(world.report(ID, 'shutdown', { Round: 0 }).task(ID).Status.State, 'running');
    assert.equal(world.report(ID, 'starting', { Setbacks: 2 }).task(ID).Status.State, 'starting');
    assert.equal(world.report(ID, 'running', { Setbacks: 1 }).task(ID).Status.State, 'starting');
    assert.equal(world.report(ID, 'failed').task(ID).Status.State, 'failed');
    assert.equal(world.report(ID, 'running', { Round: 2, Setbacks: 3 }).task(ID).Status.State, 'failed');
  });

  it('counts the restarts that the managers have missed as failures', () => {
    const world = worldOf();
    const { ID } = world.only;
    const LastExit = { State: 'failed', Err: 'exit (3)', RanMs: 2_000 } as const;
    const { Failures, RunningSince } = world
      .report(ID, 'running', { Setbacks: 7, RestartCount: 7, LastExit })
      .task(ID).Private;
    assert.deepEqual([Failures?.Count, Failures?.Last.Text, RunningSince], [7, 'exit (3)', world.now]);
  });
});

describe('a service whose restart policy says only what happens when its program exits', () => {
  const ends: [title: string, isReplaced: boolean, (world: ProjectWorld, task: Task) => unknown][] = [
    ['a drain', true, (world, { NodeID }) => world.setNode(NodeID!, { Spec: { Availability: 'drain' } })],
    [
      'the loss of its node',
      true,
      (world, { NodeID }) => world.setNode(NodeID!, { Status: { State: 'down' } }),
    ],
    ['a stop on an isolated node', true, (world, { ID }) => world.report(ID, 'shutdown')],
    ['a power cut', true, (world, { ID }) => world.report(ID, 'failed', { IsInterrupted: true })],
    ['a crash', false, (world, { ID }) => world.report(ID, 'failed')],
    ['an exit with 0', false, (world, { ID }) => world.report(ID, 'complete')],
  ];
  for (const [title, isReplaced, end] of ends) {
    it(`${isReplaced ? 'runs again' : 'stays down'} after ${title}, and always stays down with restart: "no"`, () => {
      const running = [{ [interruptionLabel]: 'true' }, {}].map((label) => {
        const Labels = { ...ofProject, ...label };
        const world = worldOf({ Labels, TaskTemplate: { RestartPolicy: { Condition: 'none' } } });
        end(world, world.only);
        return world.runFor(20_000).running('s').length;
      });
      assert.deepEqual(running, [Number(isReplaced), 0]);
    });
  }
});
