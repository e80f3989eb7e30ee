/** Tests how a service's progress is computed from its tasks and nodes, and how it is shown on a terminal. */
import assert from 'node:assert/strict';
import type { Context } from '../../../cli/client/command-context.ts';
import { type Goal, readinessOf } from '../../../cli/commands/compose/readiness.ts';
import { waitUntil } from '../../../cli/commands/compose/up.ts';
import { type ServiceProgress, serviceProgress } from '../../../cli/output/convergence.ts';
import { formatProgress, waitForService } from '../../../cli/output/convergence-progress.ts';
import type { ListedTask } from '../../../cli/output/task-table.ts';
import { realClock } from '../../../cli/runtime.ts';
import type {
  ClusterNode,
  RestartPolicy,
  Service,
  ServiceMode,
  UpdateStatus,
} from '../../../proto/objects/objects.ts';

let made = 0;

function task(
  slot: number | string,
  State: string,
  more: { desired?: string; error?: string } = {},
): ListedTask {
  made += 1;
  return {
    ID: `t${made}`,
    ...(typeof slot === 'number' ? { Slot: slot } : { NodeID: slot }),
    Status: { State, Timestamp: '', Message: '', ...(more.error ? { Err: more.error } : {}) },
    DesiredState: more.desired ?? 'running',
    CreatedAt: `2026-01-01T00:00:${String(made).padStart(2, '0')}Z`,
  } as unknown as ListedTask;
}

function node(ID: string, Availability = 'active', State = 'ready', Role = 'worker'): ClusterNode {
  return {
    ID,
    Spec: { Availability, Role, Labels: {} },
    Description: { Hostname: `host-${ID}`, Platform: {}, Engine: { Labels: {} } },
    Status: { State, Addr: '' },
  } as unknown as ClusterNode;
}

function service(
  Mode: ServiceMode,
  more: { restart?: RestartPolicy; constraints?: string[]; status?: Partial<UpdateStatus> } = {},
): Service {
  const Placement = { Constraints: more.constraints ?? [] };
  const RestartPolicy = more.restart ?? {};
  return {
    Spec: { Mode, Labels: {}, TaskTemplate: { ContainerSpec: { Image: 'a' }, RestartPolicy, Placement } },
    Endpoint: {},
    ...(more.status ? { UpdateStatus: more.status } : {}),
  } as unknown as Service;
}

const replicated = (Replicas: number): ServiceMode => ({ Replicated: { Replicas } });
const count = (picture: ServiceProgress): string => `${picture.done}/${picture.total}`;

/** Returns what `compose up` makes of a service that had no task and no update before. */
function readiness(web: Service, tasks: ListedTask[], upToDate: ListedTask[], goal: Goal): string {
  const progress = serviceProgress(web, upToDate, tasks, []);
  const state = { name: 'web', service: web, tasks, upToDate, progress, nodes: [], needs: [] };
  const stack = { name: 'shop', services: [state], nodes: [] };
  return readinessOf(stack, { ...stack, services: [] }, ['web'], goal)[0]!.kind;
}

describe('cli: convergence', () => {
  it('a starting task is not explained by an error from before a task that has run', () => {
    const rejected = task(1, 'rejected', { desired: 'shutdown', error: 'No such image' });
    const stopped = task(1, 'shutdown', { desired: 'shutdown' });
    const ran = {
      ...stopped,
      Status: { ...stopped.Status, ContainerStatus: { ContainerID: 'c' } },
    } as ListedTask;
    const starting = task(1, 'preparing');
    const problemOf = (...all: ListedTask[]) =>
      serviceProgress(service(replicated(1)), all, all, []).slots[0]!.problem;
    assert.deepEqual(
      [problemOf(rejected, starting), problemOf(rejected, ran, starting)],
      ['No such image', undefined],
    );
  });

  it('a job is done when each of its slots has completed in this iteration', () => {
    const job = { ...service({ ReplicatedJob: { MaxConcurrent: 1, TotalCompletions: 2 } }), JobStatus: {} };
    const of = (one: ListedTask, Index?: number): ListedTask => ({
      ...one,
      JobIteration: Index === undefined ? {} : { Index },
    });
    const again = { ...job, JobStatus: { JobIteration: { Index: 1 } } } as Service;
    const first = { ...job, JobStatus: { JobIteration: {} } } as Service;
    const { Slot: _zero, ...zero } = task(0, 'complete', { desired: 'complete' });
    const tasks = [of(zero), of(task(1, 'running', { desired: 'complete' }))];
    const picture = serviceProgress(first, tasks, tasks, []);
    assert.equal(count(picture), '1/2');
    assert.deepEqual(
      picture.slots.map((slot) => [slot.name, slot.isDone]),
      [
        ['1/2', true],
        ['2/2', false],
      ],
    );
    assert.equal(count(serviceProgress(again, tasks, tasks, [])), '0/2');
    const failed = [of(zero), of(task(1, 'failed', { desired: 'shutdown', error: 'exit 1' }))];
    assert.match(serviceProgress(first, failed, failed, []).failure ?? '', /1 of 2 tasks exited.*exit 1/);
  });

  it('counts slots with and without tasks, and uses the newest task of each slot', () => {
    const tasks = [
      task(1, 'failed', { desired: 'shutdown', error: 'old' }),
      task(1, 'running'),
      task(2, 'preparing'),
    ];
    const picture = serviceProgress(service(replicated(3)), tasks, tasks, []);
    assert.equal(count(picture), '1/3');
    assert.deepEqual(
      picture.slots.map((slot) => slot.task?.Status.State),
      ['running', 'preparing', undefined],
    );
    assert.equal(picture.failure, undefined);
  });

  it('a service without replicas has converged, and outdated tasks do not count', () => {
    const old = [task(1, 'running')];
    assert.equal(count(serviceProgress(service(replicated(0)), [], old, [])), '0/0');
    assert.equal(count(serviceProgress(service(replicated(1)), [], old, [])), '0/1');
  });

  it('a slot that is restarted shows why its last task failed', () => {
    const tasks = [
      task(1, 'failed', { desired: 'shutdown', error: 'exit 7' }),
      task(1, 'ready', { desired: 'ready' }),
    ];
    const picture = serviceProgress(service(replicated(1)), tasks, tasks, []);
    assert.equal(picture.slots[0]?.problem, 'exit 7');
    assert.equal(picture.failure, undefined);
  });

  it('a task whose node is down does not count as running', () => {
    const tasks = [{ ...task(1, 'running'), NodeID: 'a' } as ListedTask];
    const on = (state: string) =>
      serviceProgress(service(replicated(1)), tasks, tasks, [node('a', 'active', state)]);
    assert.deepEqual(
      [count(on('ready')), count(on('down')), on('down').slots[0]?.problem],
      ['1/1', '0/1', 'node host-a is down'],
    );
  });

  it('a starting task’s message does not hide why the slot’s previous task failed', () => {
    const failed = task(1, 'rejected', { desired: 'shutdown', error: 'No such image' });
    const problemOf = (next: ListedTask, current = [failed, next]) =>
      serviceProgress(service(replicated(1)), current, [failed, next], []).slots[0]?.problem;
    const onItsWay = task(1, 'preparing', { error: 'waiting for node h1 to prepare its networks' });
    assert.equal(problemOf(onItsWay), 'No such image');
    const nowhere = task(1, 'pending', { error: 'no suitable node' });
    assert.equal(problemOf(nowhere), 'no suitable node');
    // A task of an older revision does not count.
    assert.equal(problemOf(onItsWay, [onItsWay]), 'waiting for node h1 to prepare its networks');
  });

  it('completed tasks count as done, and permanently failed tasks fail the service once all tasks have exited', () => {
    const none: RestartPolicy = { Condition: 'none' };
    const done = task(1, 'complete', { desired: 'shutdown' });
    assert.equal(
      count(serviceProgress(service(replicated(1), { restart: none }), [done], [done], [])),
      '1/1',
    );
    assert.equal(count(serviceProgress(service(replicated(1)), [done], [done], [])), '0/1');
    const failed = task(2, 'failed', { desired: 'shutdown', error: 'exit 3' });
    const live = task(3, 'starting');
    const three = service(replicated(3), { restart: none });
    assert.equal(serviceProgress(three, [done, failed, live], [done, failed, live], []).failure, undefined);
    const two = service(replicated(2), { restart: none });
    assert.match(
      serviceProgress(two, [done, failed], [done, failed], []).failure ?? '',
      /1 of 2 tasks exited.*exit 3/,
    );
  });

  it('a global service has a slot for each eligible node, with or without a task', () => {
    const nodes = [
      node('a'),
      node('b', 'drain'),
      node('c', 'pause'),
      node('d', 'pause'),
      node('e', 'active', 'down'),
      node('m', 'active', 'ready', 'manager'),
    ];
    const tasks = [task('a', 'running'), task('c', 'running')];
    const all = serviceProgress(service({ Global: {} }), tasks, tasks, nodes);
    assert.deepEqual(
      all.slots.map((slot) => [slot.name, slot.isDone]),
      [
        ['host-a', true],
        ['host-c', true],
        ['host-m', false],
      ],
    );
    const workers = service({ Global: {} }, { constraints: ['node.role==worker'] });
    assert.equal(count(serviceProgress(workers, tasks, tasks, nodes)), '2/2');
  });

  it('a paused update is a failure, and a rollback is shown', () => {
    const paused = service(replicated(1), { status: { State: 'paused', Message: 'because' } });
    assert.equal(serviceProgress(paused, [], [], []).failure, 'service update paused: because');
    const updated = { ...paused, PreviousSpec: paused.Spec };
    assert.match(serviceProgress(updated, [], [], []).undoCommand ?? '', /^shoal service rollback \w+$/);
    const rolled = service(replicated(1), { status: { State: 'rollback_completed', Message: 'done' } });
    assert.deepEqual(serviceProgress(rolled, [], [], []).rollback, { isOver: true, message: 'done' });
    const rolling = service(replicated(1), { status: { State: 'rollback_started', Message: 'x' } });
    assert.equal(serviceProgress(rolling, [], [], []).isRolling, true);
  });

  it('`compose up` ignores what the old definition’s tasks did during the deploy', () => {
    const web = service(replicated(1));
    const ended = (state: string, more = {}) => {
      const one = task(1, state, { desired: 'shutdown', error: 'no' });
      return { ...one, Status: { ...one.Status, ...more } };
    };
    const unstarted = () => ended('failed', { IsStartFailure: true });
    for (const [earlier, ifUpToDate] of [
      [[ended('failed')], 'ready'],
      [[ended('rejected')], 'failed'],
      [[unstarted(), unstarted()], 'failed'],
    ] as const) {
      const next = task(1, 'preparing');
      const all = [...earlier, next];
      const kind = (upToDate: ListedTask[]) => readiness(web, all, upToDate, 'started');
      assert.deepEqual([kind([next]), kind(all)], ['waiting', ifUpToDate]);
    }
  });

  it('waits for a new task when a service returns to the definition of a task that was replaced', () => {
    const web = service(replicated(1), { status: { State: 'updating', Message: 'waiting for db' } });
    const [first, second] = [task(1, 'shutdown', { desired: 'shutdown' }), task(1, 'running')];
    const progress = serviceProgress(web, [first], [first, second], []);
    assert.deepEqual([progress.slots[0]!.task, progress.failure], [undefined, undefined]);
    assert.equal(readiness(web, [first, second], [first], 'started'), 'waiting');
  });

  it('`compose up -d` accepts an update that an unhealthy container has paused, if it has reached every replica', () => {
    const status = { State: 'paused', StartedAt: '2026-01-01T00:00:00Z', Message: 'unhealthy' } as const;
    const starting = task(1, 'starting');
    const Status = { ...starting.Status, IsUnhealthy: true, ContainerStatus: { PID: 7 } };
    const unhealthy = { ...starting, Status } as ListedTask;
    const crashed = task(1, 'failed', { desired: 'shutdown', error: 'exit 1' });
    for (const [replicas, newTask, goal, expected] of [
      [1, unhealthy, 'started', 'ready'],
      [1, unhealthy, 'healthy', 'failed'],
      [2, unhealthy, 'started', 'failed'],
      [1, crashed, 'started', 'failed'],
    ] as const) {
      const web = service(replicated(replicas), { status });
      assert.equal(readiness(web, [newTask], [newTask], goal), expected);
    }
  });

  describe('a network problem on the node of a running task', () => {
    /** A cluster that reports the problem for `lastsMs`. Time passes only while the command waits. */
    function contextWithProblem(lastsMs: number): Context {
      let nowMs = 0;
      const after = (ms: number, action: () => void) => {
        nowMs += ms;
        return realClock.after(0, action);
      };
      const plain = service(replicated(1));
      const web = { ...plain, ID: 's', Spec: { ...plain.Spec, Name: 'shop_web' } };
      const running = {
        ...task(1, 'running', { error: 'it fails' }),
        ServiceID: 's',
        NodeID: 'a',
        NetworksAttachments: [{ Network: { ID: 'n' } }],
      };
      const get = async (path: string) => {
        const Problems = nowMs < lastsMs ? [{ Message: 'it fails', BlocksTasks: true }] : [];
        return {
          '/services': [web],
          '/services/s': web,
          '/tasks': [running],
          '/nodes': [{ ...node('a'), Problems }],
        }[path];
      };
      return {
        clock: { ...realClock, monotonicMs: () => nowMs, after },
        client: () => ({ get }),
      } as unknown as Context;
    }

    const waiting = {
      before: { name: 'shop', services: [], nodes: [] },
      selected: ['web'],
      routes: [],
      signal: new AbortController().signal,
    };
    const commands: Record<string, (context: Context) => Promise<void>> = {
      'compose up': (context) => waitUntil(context, 'started', waiting),
      'service update': ({ client, clock }) =>
        waitForService(client(), 's', { clock, quiet: true, output: process.stdout }),
    };
    for (const [command, wait] of Object.entries(commands)) {
      it(`fails ${command} only if it lasts`, async () => {
        await assert.rejects(
          wait(contextWithProblem(5_000)),
          /the tasks are running, but on node host-a, it fails/,
        );
        await assert.doesNotReject(wait(contextWithProblem(2_000)));
      });
    }
  });

  it('each slot shows a progress bar or its problem, and only a count is shown when there are many slots', () => {
    const tasks = [task(1, 'running'), task(2, 'pending', { error: 'no suitable node' })];
    const lines = formatProgress(serviceProgress(service(replicated(2)), tasks, tasks, []));
    assert.equal(lines[0], 'overall progress: 1 out of 2 tasks');
    assert.equal(lines[1], `1/2: running   [${'='.repeat(49)}>]`);
    assert.match(lines[2]!, /^2\/2: pending .*no suitable node/);
    const many = formatProgress(serviceProgress(service(replicated(50)), tasks, tasks, []));
    assert.deepEqual(many, ['overall progress: 1 out of 50 tasks (no suitable node)']);
  });
});
