/** Tests which failures a service keeps, and the problems that follow from them. */
import assert from 'node:assert/strict';
import { FailureRecorder } from '../../../manager/leader/failure-recorder.ts';
import type { LogEntry } from '../../../manager/logs/log-cursor.ts';
import { visibleObject } from '../../../manager/model/access/visibility.ts';
import { previousFeatureVersion } from '../../../manager/model/feature-version.ts';
import { timestamp } from '../../../manager/model/stored-time.ts';
import { reasonForList } from '../../../manager/model/task-reason.ts';
import { problemsOf } from '../../../manager/problems/problems.ts';
import { isPastEvent } from '../../../proto/api/problems.ts';
import type { Caller } from '../../../proto/objects/access.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import { type ContainerExit, stackLabel, type TaskStatus } from '../../../proto/objects/objects.ts';
import { currentTask } from '../../../proto/objects/task-state.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';
import { plain } from '../../plain.ts';
import { VirtualClock } from '../../simulation/effects/clock.ts';
import { seededRandom } from '../../simulation/effects/random.ts';
import { makeSpec } from '../orchestrator/world/objects.ts';
import { World } from '../orchestrator/world/world.ts';

const second = 1_000;
const minute = 60 * second;
const hour = 60 * minute;
const killed = { Err: 'exit (137): OOM', ExitCode: 137, IsOutOfMemory: true } as const;

/** A cluster in which the test plays the node of the service `web`. */
class Scene {
  readonly world = new World(2);
  readonly clock = new VirtualClock(this.world.now);
  writes = 0;
  isLogReadable = true;
  readonly #log: LogEntry[] = [];
  #recorder: FailureRecorder | undefined;

  constructor() {
    this.world.createService('web', makeSpec({ Labels: { [stackLabel]: 'shop' } }));
    this.world.store.onCommit((commit) => this.#recorder?.onCommit(commit));
    this.runTask();
    this.lead();
  }

  get task() {
    return currentTask(this.world.store.find('task', 'service', 'web'))!;
  }

  get failures() {
    return this.world.store.find('failure', 'service', 'web');
  }

  lead(): void {
    const { world, clock } = this;
    this.#recorder = new FailureRecorder({
      store: world.store,
      clock,
      log: silentLog,
      random: seededRandom(world.store.index),
      propose: async (changes) => {
        this.writes += 1;
        world.apply(changes);
        return world.store.index;
      },
      outputOf: (taskId, _signal, tail) => this.#read(taskId, tail),
    });
    this.#recorder.start();
  }

  resign(): void {
    this.#recorder?.stop();
    this.#recorder = undefined;
  }

  async *#read(id: string, tail: number): AsyncIterable<LogEntry> {
    if (!this.isLogReadable) throw new Error('node n1 is not available');
    yield* this.#log.filter(({ taskId }) => taskId === id).slice(-tail);
  }

  async pass(durationMs: number): Promise<void> {
    await this.clock.run(0);
    this.world.pass(durationMs);
    await this.clock.run(durationMs);
  }

  runTask(): void {
    this.world.settle().schedule().settle().report(this.task.ID, 'running').settle();
  }

  write(text: string): void {
    const line = {
      taskId: this.task.ID,
      timestamp: timestamp(this.world.now),
      data: Buffer.from(`${text}\n`),
    };
    this.#log.push(line as unknown as LogEntry);
  }

  report(fields: Partial<TaskStatus>): void {
    const { ID, Status } = this.task;
    const Timestamp = timestamp(this.world.now);
    this.world.apply([
      { op: 'merge', kind: 'task', id: ID, fields: { Status: { ...Status, Timestamp, ...fields } } },
    ]);
  }

  exit(over: Partial<ContainerExit> = {}): ContainerExit {
    return {
      State: 'failed',
      Err: 'exit (1)',
      ExitCode: 1,
      RanMs: second,
      EndedAt: timestamp(this.world.now),
      ...over,
    };
  }

  /** Reports restarts in place, and lets a second pass. */
  async restart(LastExit = this.exit(), count = 1, FirstExit = this.task.Status.FirstExit ?? LastExit) {
    const RestartCount = (this.task.Status.RestartCount ?? 0) + count;
    this.report({ RestartCount, Setbacks: RestartCount, LastExit, FirstExit });
    await this.pass(second);
  }

  /** Ends the task, and runs its successor. */
  async crash(ExitCode: number): Promise<void> {
    this.report({
      State: 'failed',
      Err: `exit (${ExitCode})`,
      ContainerStatus: { ContainerID: 'c', PID: 0, ExitCode },
    });
    await this.pass(6 * second);
    this.runTask();
  }

  update(): void {
    this.world.updateService('web', (spec) => ({
      ...spec,
      TaskTemplate: { ...spec.TaskTemplate, ForceUpdate: this.world.store.index },
    }));
  }

  pastEvents() {
    return problemsOf(this.world.store, this.world.now).filter(({ Kind }) => isPastEvent(Kind));
  }
}

describe('the failures of a service', () => {
  let scene: Scene;
  beforeEach(() => {
    scene = new Scene();
  });
  const summary = () => scene.failures.map((one) => `${one.Number} ${one.ExitCode} ${one.Lines}`);

  it('outlive the task, an update and the node, but not the service', async () => {
    const { ID, NodeID } = scene.task;
    scene.write('FIRST CAUSE');
    await scene.crash(2);
    for (let run = 0; run < 6; run += 1) await scene.crash(1);
    scene.update();
    scene.world.apply([{ op: 'remove', kind: 'node', id: NodeID as NodeId }]);
    assert.equal(scene.world.settle().store.get('task', ID), undefined);
    const { At, Node, Revision, ExitCode, IsFirst, Lines } = scene.failures[0]!;
    assert.deepEqual(
      { At, Node, Revision, ExitCode, IsFirst, Lines },
      {
        At: '2026-01-01T00:00:00.000Z',
        Node: NodeID,
        Revision: 1,
        ExitCode: 2,
        IsFirst: true,
        Lines: ['FIRST CAUSE'],
      },
    );
    scene.world.removeService('web').settle();
    for (const task of scene.world.store.list('task')) scene.world.report(task.ID, 'shutdown');
    assert.equal(scene.world.settle().store.count('failure'), 0);
  });

  it('keep the first of each series in a long crash loop, which causes one write a minute', async () => {
    await scene.restart(scene.exit(killed));
    await scene.pass(hour);
    scene.write('FIRST CAUSE');
    const first = scene.exit({ ExitCode: 2, RanMs: hour });
    await scene.restart(first, 1, first);
    for (let run = 0; run < 600; run += 1) {
      scene.write('stale lock');
      await scene.restart();
    }
    await scene.pass(minute);
    assert.equal(scene.failures.length, 20);
    assert.deepEqual(
      [...summary().slice(0, 2), summary().at(-1)],
      ['1 137 ', '2 2 FIRST CAUSE', '602 1 stale lock'],
    );
    assert.ok(scene.writes <= 21 + 10, `${scene.writes} writes`);
  });

  it('are the last 20 if each is a series of its own', async () => {
    for (let run = 0; run < 25; run += 1) {
      await scene.pass(hour);
      await scene.crash(1);
    }
    assert.deepEqual(
      scene.failures.map((one) => one.Number),
      Array.from({ length: 20 }, (_, at) => at + 6),
    );
  });

  it('have the first exit with its own lines, although the node reports it only after later ones', async () => {
    scene.write('FIRST CAUSE');
    const first = scene.exit({ ExitCode: 2 });
    await scene.pass(second);
    scene.write('stale lock');
    await scene.restart(scene.exit(), 5, first);
    assert.deepEqual(summary(), ['1 2 FIRST CAUSE', '5 1 stale lock']);
  });

  it('have a limited log, and none if the node is away', async () => {
    for (const length of [1, 5_000]) {
      for (let line = 1; line <= 30; line += 1) scene.write(String(line).padEnd(length, 'é'));
      await scene.crash(1);
    }
    scene.isLogReadable = false;
    await scene.crash(2);
    const [short, long, unread] = scene.failures.map(({ Lines }) => Lines);
    assert.deepEqual([short!.length, short![0]], [20, '11']);
    assert.deepEqual([long!.length, long![0], unread], [4, `${'27'.padEnd(999, 'é')}…`, []]);
  });

  it('are completed by a new leader, which repeats none', async () => {
    await scene.crash(1);
    scene.resign();
    await scene.crash(2);
    for (let term = 0; term < 2; term += 1) {
      scene.lead();
      await scene.pass(second);
      scene.resign();
    }
    assert.deepEqual(summary(), ['1 1 ', '2 2 ']);
  });

  const others: [string, Partial<TaskStatus>][] = [
    ['a stop', { State: 'shutdown' }],
    ['a reboot', { State: 'failed', IsInterrupted: true }],
    ['a failed pull', { State: 'rejected' }],
    ['a worker that ends with 0 after its work', { State: 'complete' }],
  ];
  for (const [title, status] of others)
    it(`leave out ${title}`, async () => {
      await scene.pass(hour);
      scene.report(status);
      await scene.pass(second);
      assert.deepEqual(scene.failures, []);
    });

  it('are not stored while a manager of the previous release may be present', async () => {
    const id = scene.world.store.cluster()!.ID;
    scene.world.apply([
      { op: 'merge', kind: 'cluster', id, fields: { FeatureVersion: previousFeatureVersion } },
    ]);
    await scene.crash(1);
    assert.equal(scene.writes, 0);
  });

  it('are hidden from users of other stacks', async () => {
    await scene.crash(1);
    const sees = (stack: string) => {
      const caller = { Name: 'ann', Role: 'view', Stacks: [stack], Grants: [] } as Caller;
      return visibleObject(scene.world.store, caller, 'failure', scene.failures[0]!) !== undefined;
    };
    assert.deepEqual([sees('shop'), sees('bank')], [true, false]);
  });

  it('show a kill for memory for a day, as a problem and in the list of tasks', async () => {
    await scene.restart(scene.exit(killed));
    const [problem] = scene.pastEvents();
    assert.deepEqual([problem!.Kind, problem!.IsPlanned], ['out-of-memory', undefined]);
    assert.match(plain(problem!.Remedies[0]!), /: shoal service why web$/);
    const reason = () => reasonForList(scene.world.store, scene.task, scene.world.now);
    assert.equal(reason(), 'restarted after exit (137): OOM');
    scene.report({ ProcessKilledAt: timestamp(scene.world.now) });
    await scene.pass(23 * hour);
    assert.match(reason(), /^OOM: .* kept running$/);
    assert.match(scene.pastEvents()[0]!.Cause, /killed 2 of its processes/);
    await scene.pass(2 * hour);
    assert.deepEqual([scene.pastEvents(), reason()], [[], '']);
  });

  it('are a problem from the third in a day, until an update replaces the containers', async () => {
    for (const code of [2, 1, 1]) {
      assert.deepEqual(scene.pastEvents(), []);
      await scene.crash(code);
      await scene.pass(hour);
    }
    const causes = () => scene.pastEvents().map(({ Cause }) => Cause);
    assert.deepEqual(causes(), ['it has failed 3 times within a day, beginning with: exit (2)']);
    scene.world.scale('web', 2);
    assert.equal(causes().length, 1);
    scene.update();
    assert.deepEqual(causes(), []);
  });

  it('are no problem within one minute, and are announced only after a crash loop has ended', async () => {
    for (let run = 0; run < 30; run += 1) await scene.restart();
    assert.deepEqual(scene.pastEvents(), []);
    for (let run = 0; run < 90; run += 1) await scene.restart();
    assert.equal(scene.pastEvents()[0]!.IsPlanned, true);
    await scene.pass(hour);
    assert.equal(scene.pastEvents()[0]!.IsPlanned, undefined);
  });
});
