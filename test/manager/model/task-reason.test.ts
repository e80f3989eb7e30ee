/** Tests the history of tasks, and the reasons for their states. */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { explainUpdate } from '../../../manager/model/services/update-progress.ts';
import { explain, explainTask, problemsWith, reasonForList } from '../../../manager/model/task-reason.ts';
import { Store } from '../../../manager/store/store.ts';
import type { NodeProblem, Task } from '../../../proto/objects/objects.ts';
import { compareTaskStates, isTerminal, taskStates } from '../../../proto/objects/task-state.ts';
import { makeSpec } from '../orchestrator/world/objects.ts';
import { World } from '../orchestrator/world/world.ts';

const texts = (task: Task) => (task.Private.History ?? []).map((moment) => moment.Text ?? '');

describe('manager/model/task-reason', () => {
  it('a task keeps its state history and the reasons, even across snapshots', () => {
    const world = new World(2).createService('s', makeSpec()).run();
    const [first] = world.active('s');
    world.setNode(first!.NodeID!, { Status: { State: 'down' } }).settle();
    const lost = world.task(first!.ID);
    assert.deepEqual(
      (lost.Private.History ?? []).map((moment) => moment.State),
      ['pending', 'assigned', 'running', 'running'],
    );
    assert.match(texts(lost).at(-1)!, /node n\d is down/);
    const [next] = world.active('s');
    assert.match(texts(next!)[0]!, /pending task scheduling: node n\d is down/);
    const copy = new Store();
    copy.restore(7, world.store.snapshot());
    assert.deepEqual(copy.get('task', first!.ID)?.Private.History, lost.Private.History);
  });

  it('the history has a size limit, and keeps its earliest entries', () => {
    const world = new World(1).createService('s', makeSpec()).settle();
    const [task] = world.active('s');
    for (let at = 0; at < 60; at += 1) {
      const Status = { ...task!.Status, Err: `reason ${at}` };
      world.apply([{ op: 'merge', kind: 'task', id: task!.ID, fields: { Status } }]);
    }
    const kept = texts(world.task(task!.ID));
    assert.equal(kept.length, 24);
    assert.equal(kept[0], 'pending task scheduling');
    assert.equal(kept.at(-1), 'reason 59');
  });

  it('every state in which a task can stay for long has a reason', () => {
    const world = new World(1).createService('s', makeSpec()).settle();
    const reason = (id: string) => explainTask(world.store, world.task(id), world.now);
    const [task] = world.active('s');
    const { ID } = task!;
    assert.match(reason(ID), /waiting for the scheduler/);
    world.schedule();
    assert.match(reason(ID), /waiting for node n1 to accept the task since/);
    const report = (State: Task['Status']['State'], Message: string) => {
      const Status = { ...world.task(ID).Status, State, Message };
      world.apply([{ op: 'merge', kind: 'task', id: ID, fields: { Status } }]);
    };
    report('preparing', 'pulling image web:1');
    assert.match(reason(ID), /^pulling image web:1 since 2026/);
    report('ready', 'prepared');
    assert.match(reason(ID), /waiting for node n1 to start it/);
    report('starting', 'waiting for the health check to pass (last output: no)');
    assert.match(reason(ID), /health check to pass \(last output: no\)/);
    report('running', 'started');
    assert.equal(reason(ID), '');
    world.setNode('n1', { Status: { State: 'unknown' } });
    assert.match(reason(ID), /waiting for node n1 to answer: it is unknown/);
    const RestartingUntil = '2026-01-01T00:01:30.000Z';
    world.setNode('n1', { Status: { State: 'disconnected', RestartingUntil } });
    assert.match(
      reason(ID),
      /waiting for node n1 to answer: its daemon is restarting, and its tasks stay there until 2026-01-01T00:01:30/,
    );
    world.setNode('n1', { Status: { State: 'ready' } });
    world.report(ID, 'failed').settle();
    const next = world.active('s')[0]!;
    assert.match(reason(next.ID), /waiting for its restart delay until 2026/);
    assert.match(reasonForList(world.store, next, world.now), /restart delay/);
    world.pass(6_000).schedule().report(next.ID, 'running').scale('s', 0).settle();
    assert.match(reason(next.ID), /^stopping \(scaled down\): .*stop grace period of 10 s since/);
  });

  it('every task that is neither running nor finished normally has a reason, and a pending step names who must act', async () => {
    const world = new World(1).createService('s', makeSpec()).settle().schedule();
    const first = world.active('s')[0]!;
    const states = fc.constantFrom(...taskStates);
    const stepWords = [...taskStates, 'prepared', 'started', ''];
    const words = fc.constantFrom(
      ...stepWords,
      'pulling image web:1',
      'waiting for the health check to pass',
    );
    const wishes = fc.constantFrom('ready', 'running', 'complete', 'shutdown', 'remove');
    const nodeStates = fc.constantFrom('ready', 'ready', 'down', 'unknown');
    await fc.assert(
      fc.property(states, wishes, words, fc.boolean(), nodeStates, (State, wish, Message, fails, node) => {
        world.setNode('n1', { Status: { State: node } });
        const Status = { ...first.Status, State, Message, ...(fails ? { Err: 'the reason' } : {}) };
        const task: Task = { ...first, DesiredState: wish, Status };
        const reason = explain(world.store, task, world.now);
        const goesWell =
          State === 'running' && (wish === 'running' || wish === 'complete' || wish === 'ready');
        const endsWell = ['complete', 'shutdown', 'remove'].includes(State);
        const isHeard = node === 'ready' || isTerminal(State) || compareTaskStates(State, 'assigned') < 0;
        assert.equal(reason.kind === 'none', !fails && isHeard && (goesWell || endsWell));
        assert.equal(explainTask(world.store, task, world.now) === '', reason.kind === 'none');
        if (reason.kind === 'none') return;
        assert.ok(!stepWords.includes(reason.text), `only ${reason.text}`);
        if (fails && isHeard) assert.equal(reason.kind, 'cause');
        if (reason.kind !== 'step') return;
        assert.ok(
          stepWords.includes(Message) ||
            compareTaskStates(State, 'preparing') < 0 ||
            State === 'ready' ||
            isTerminal(State),
        );
        const isManagers =
          compareTaskStates(State, 'assigned') < 0 || (State === 'ready' && wish === 'ready');
        assert.equal(reason.by, isManagers ? 'managers' : 'node');
        assert.match(reason.text, reason.by === 'node' ? /node/ : /scheduler|managers|address/);
      }),
      { numRuns: 2_000 },
    );
  });

  it('when a task waits for the managers, its reason names the managers instead of its node', () => {
    const world = new World(1).createService('s', makeSpec()).settle().schedule();
    const first = world.active('s')[0]!;
    const Status = { ...first.Status, State: 'ready' as const, Message: 'prepared' };
    const held: Task = { ...first, DesiredState: 'ready', Status };
    assert.deepEqual(explain(world.store, held, world.now), {
      kind: 'step',
      by: 'managers',
      text: 'waiting for the managers to start the task',
    });
    const delayed: Task = { ...held, Private: { ...held.Private, StartAt: world.now + 5_000 } };
    assert.equal(explain(world.store, delayed, world.now).kind, 'cause');
    assert.match(
      explainTask(world.store, { ...held, DesiredState: 'running' }, world.now),
      /node n1 to start it/,
    );
  });

  it('a waiting update says whether it waits for a task, for the update delay or for the monitoring period', () => {
    const second = 1e9;
    const UpdateConfig = { Parallelism: 1, Delay: 10 * second, Monitor: 5 * second };
    const world = new World(2)
      .createService('s', makeSpec({ Mode: { Replicated: { Replicas: 2 } }, UpdateConfig }))
      .run();
    const told = () => explainUpdate(world.store, world.service('s'), world.now);
    assert.deepEqual(told(), { kind: 'none' });
    world
      .updateService('s', (spec) => ({ ...spec, TaskTemplate: { ContainerSpec: { Image: 'web:2' } } }))
      .settle();
    const next = world.active('s').find((task) => task.Private.Cause === 'update')!;
    const text = () => {
      const reason = told();
      assert.equal(reason.kind, 'cause');
      return reason.kind === 'cause' ? reason.text : '';
    };
    assert.ok(text().startsWith('0 of 2 tasks updated'), text());
    assert.ok(text().includes(`task ${next.ID}: waiting for `), text());
    world.run();
    assert.ok(text().startsWith('1 of 2 tasks updated'), text());
    const at = (afterMs: number) => new Date(world.now + afterMs).toISOString();
    assert.ok(
      text().endsWith(`the next task will be updated after the update delay, at ${at(10_000)}`),
      text(),
    );
    world.pass(10_000).run();
    assert.equal(text(), `2 of 2 tasks updated; monitoring for failures until ${at(5_000)}`);
    // The update has nothing left to wait for, so the managers have to take the next step.
    assert.equal(explainUpdate(world.store, world.service('s'), world.now + 5_000).kind, 'step');
    world.pass(5_000).run();
    assert.deepEqual(told(), { kind: 'none' });
  });

  it('when a rejected task waits for its restart delay while the old task serves, the update’s reason names the rejected task', () => {
    const UpdateConfig = { Parallelism: 1, FailureAction: 'continue' } as const;
    const world = new World()
      .createService('s', makeSpec({ Mode: { Replicated: { Replicas: 1 } }, UpdateConfig }))
      .run();
    world.updateService('s', (spec) => ({ ...spec, TaskTemplate: { ...spec.TaskTemplate, ForceUpdate: 1 } }));
    const reject = () =>
      world.settle().schedule().settle().report(world.active('s').at(-1)!.ID, 'rejected').settle();
    // The update's task, its second try, and the first restart.
    for (const _ of [1, 2, 3]) reject();
    const reason = explainUpdate(world.store, world.service('s'), world.now);
    assert.match(reason.kind === 'cause' ? reason.text : '', /^0 of 1 tasks updated; task \w+ is rejected/);
  });

  it('a running task shows the service’s problems on its own node, and the service shows the problems on all nodes', () => {
    const world = new World(3)
      .createService('s', makeSpec())
      .createService('other', makeSpec({ Name: 'other' }))
      .run();
    const [task] = world.active('s');
    const service = world.store.get('service', task!.ServiceID)!;
    const Since = new Date(world.now).toISOString();
    const problem = { Message: 'port 80/tcp is held', ServiceID: service.ID, Since };
    const tell = (Problems: NodeProblem[]) => {
      for (const { ID: id } of world.store.list('node')) {
        world.apply([{ op: 'merge', kind: 'node', id, fields: { Problems } }]);
      }
    };
    tell([problem]);
    const reasons = (name: string) =>
      world.active(name).map((one) => reasonForList(world.store, one, world.now));
    assert.deepEqual(reasons('s'), ['port 80/tcp is held']);
    assert.deepEqual(reasons('other'), ['']);
    assert.deepEqual(problemsWith(world.store, service), [
      'on node n1, port 80/tcp is held',
      'on node n2, port 80/tcp is held',
      'on node n3, port 80/tcp is held',
    ]);
    world.setNode('n3', { Status: { State: 'down' } });
    assert.equal(problemsWith(world.store, service).length, 2);
    tell([]);
    assert.deepEqual([reasons('s'), problemsWith(world.store, service)], [[''], []]);
  });

  it('a task list omits the reason when a task’s current step has only just begun', () => {
    const world = new World(1).createService('s', makeSpec()).settle().schedule();
    const task = world.active('s')[0]!;
    assert.equal(reasonForList(world.store, task, world.now), '');
    assert.match(reasonForList(world.store, task, world.now + 2_000), /waiting for node n1/);
  });
});
