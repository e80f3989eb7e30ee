import assert from 'node:assert/strict';
import type { CronRun, ServiceMode, TaskSpec } from '../../../proto/objects/objects.ts';
import { makeSpec } from './world/objects.ts';
import { World } from './world/world.ts';

const minute = 60_000;

/** Returns a cluster whose clock is at midnight, with a job that runs every ten minutes. */
function setUp(labels: Record<string, string> = {}, Mode: ServiceMode = { ReplicatedJob: {} }): World {
  const spec = { ...makeSpec({ Labels: { 'shoal.cron': '*/10 * * * *', ...labels } }), Mode };
  return new World().createService('job', spec).settle();
}

/** Like `setUp`, but the job has a restart policy. */
function setUpTried(
  RestartPolicy: NonNullable<TaskSpec['RestartPolicy']>,
  labels: Record<string, string> = {},
): World {
  const Labels = { 'shoal.cron': '*/10 * * * *', ...labels };
  const spec = makeSpec({
    Labels,
    TaskTemplate: { RestartPolicy: { Condition: 'on-failure', ...RestartPolicy } },
  });
  return new World().createService('job', { ...spec, Mode: { ReplicatedJob: {} } }).settle();
}

const outcomes = (world: World): CronRun['Outcome'][] =>
  (world.service('job').Private.Cron?.Runs ?? []).map((run) => run.Outcome);
const startedAt = (world: World): (number | undefined)[] =>
  (world.service('job').Private.Cron?.Runs ?? []).map(({ StartedAt }) =>
    StartedAt === undefined ? undefined : (StartedAt - Date.UTC(2026, 0, 1)) / minute,
  );
/** Starts the task of the newest run and leaves it running. */
function begin(world: World): string {
  world.settle().schedule().settle();
  const task = world.active('job').at(-1)!;
  world.report(task.ID, 'running').settle();
  return task.ID;
}

describe('orchestrator: jobs with a schedule', () => {
  it('a job runs at its scheduled times, not when it is created, and each run’s outcome is recorded', () => {
    const world = setUp().pass(9 * minute);
    assert.deepEqual(world.tasks('job'), []);
    world.pass(minute).run();
    assert.deepEqual([outcomes(world), startedAt(world)], [['complete'], [10]]);
    world.pass(10 * minute);
    begin(world);
    assert.deepEqual(outcomes(world), ['complete', 'running']);
    world.run().pass(10 * minute);
    assert.deepEqual(startedAt(world), [10, 20, 30]);
  });

  it('a run fails when its task fails permanently', () => {
    const RestartPolicy = { Condition: 'none' as const };
    const spec = makeSpec({ Labels: { 'shoal.cron': '*/10 * * * *' }, TaskTemplate: { RestartPolicy } });
    const world = new World().createService('job', { ...spec, Mode: { ReplicatedJob: {} } }).settle();
    world
      .pass(10 * minute)
      .settle()
      .schedule();
    world.report(world.active('job')[0]!.ID, 'failed').settle();
    assert.deepEqual(outcomes(world), ['failed']);
  });

  it('a new leader continues the schedule, and starts a single run for all missed runs', () => {
    const world = setUp()
      .pass(10 * minute)
      .run();
    world.now += 47 * minute;
    world.newLeader();
    world.run();
    assert.deepEqual(
      [outcomes(world), startedAt(world)],
      [
        ['complete', 'complete'],
        [10, 57],
      ],
    );
    world.newLeader();
    world.pass(2 * minute).run();
    assert.equal(outcomes(world).length, 2);
    world.pass(minute).run();
    assert.deepEqual(startedAt(world), [10, 57, 60]);
  });

  it('the policy "forbid" skips an overlapping run and records the skip', () => {
    const world = setUp().pass(10 * minute);
    const first = begin(world);
    world.pass(10 * minute);
    assert.deepEqual(outcomes(world), ['running', 'skipped']);
    assert.deepEqual(
      world.active('job').map(({ ID }) => ID),
      [first],
    );
    world.report(first, 'complete').settle();
    assert.deepEqual(outcomes(world), ['complete', 'skipped']);
    world.pass(10 * minute).run();
    assert.deepEqual(outcomes(world), ['complete', 'skipped', 'complete']);
  });

  it('the policy "replace" stops the previous run before the next run starts', () => {
    const world = setUp({ 'shoal.cron.overlap': 'replace' }).pass(10 * minute);
    const first = begin(world);
    world.pass(10 * minute).settle();
    assert.deepEqual(outcomes(world), ['replaced', 'running']);
    assert.equal(world.task(first).DesiredState, 'remove');
    assert.deepEqual(
      world.active('job').map(({ DesiredState }) => DesiredState),
      ['ready'],
    );
    world.run();
    assert.deepEqual(outcomes(world), ['replaced', 'complete']);
  });

  it('the policy "allow" lets the previous run continue beside the next run', () => {
    const world = setUp({ 'shoal.cron.overlap': 'allow' }).pass(10 * minute);
    const first = begin(world);
    world.pass(10 * minute);
    const second = begin(world);
    assert.notEqual(first, second);
    assert.deepEqual(
      world
        .running('job')
        .map(({ ID }) => ID)
        .sort(),
      [first, second].sort(),
    );
    assert.deepEqual(outcomes(world), ['running', 'running']);
    world.report(first, 'complete').settle();
    assert.deepEqual(outcomes(world), ['complete', 'running']);
    world.report(second, 'complete').settle();
    assert.deepEqual(outcomes(world), ['complete', 'complete']);
  });

  it('the policy "allow" skips a run that would exceed the cluster’s task limit', () => {
    const mode = { ReplicatedJob: { MaxConcurrent: 4, TotalCompletions: 4 } };
    const world = setUp({ 'shoal.cron.overlap': 'allow' }, mode);
    const cluster = world.store.cluster()!;
    const Spec = { ...cluster.Spec, Labels: { 'shoal.max-replicas': '10' } };
    world.apply([{ op: 'update', kind: 'cluster', object: { ...cluster, Spec } }]);
    for (let run = 0; run < 3; run += 1) {
      world.pass(10 * minute);
      world.settle().schedule().settle();
      for (const { ID } of world.active('job')) world.report(ID, 'running').settle();
    }
    assert.deepEqual(outcomes(world), ['running', 'running', 'skipped']);
    assert.equal(world.running('job').length, 8);
  });

  it('once a newer run has started, the older run starts no more tasks and does not retry failed tasks', () => {
    const world = setUpTried({ Delay: 15 * minute * 1e6 }, { 'shoal.cron.overlap': 'allow' });
    world.pass(10 * minute);
    world.report(begin(world), 'failed').settle();
    assert.deepEqual(
      world.active('job').map(({ DesiredState }) => DesiredState),
      ['ready'],
    );
    world.pass(10 * minute).settle();
    assert.deepEqual(
      world.active('job').map(({ JobIteration }) => JobIteration?.Index),
      [2],
    );
    world.pass(9 * minute).run();
    assert.deepEqual(outcomes(world), ['failed', 'complete']);
  });

  it('once a newer run has started, the older run does not wait for a lost node', () => {
    const world = setUp({ 'shoal.cron.overlap': 'allow' }).pass(10 * minute);
    const first = begin(world);
    world.pass(10 * minute);
    world.setNode(world.task(first).NodeID!, { Status: { State: 'down' } }).settle();
    assert.deepEqual(outcomes(world), ['failed', 'running']);
  });

  it('each run gets the full number of restart attempts', () => {
    const world = setUpTried({ MaxAttempts: 1, Delay: 0 });
    for (const tried of [['failed'], ['failed', 'failed']]) {
      world.pass(10 * minute);
      for (let attempt = 0; attempt < 2; attempt += 1) world.report(begin(world), 'failed').settle();
      assert.deepEqual(outcomes(world), tried);
    }
    assert.equal(world.tasks('job').filter(({ JobIteration }) => JobIteration?.Index === 2).length, 2);
  });

  it('the history keeps the configured number of runs', () => {
    const world = setUp({ 'shoal.cron.history': '2' });
    for (let run = 0; run < 5; run += 1) world.pass(10 * minute).run();
    assert.deepEqual(startedAt(world), [40, 50]);
  });

  it('a new schedule applies from the time of the change', () => {
    const world = setUp().pass(5 * minute);
    const service = world.service('job');
    const Spec = { ...service.Spec, Labels: { 'shoal.cron': '3 * * * *' } };
    world.apply([{ op: 'update', kind: 'service', object: { ...service, Spec } }]);
    world
      .settle()
      .pass(50 * minute)
      .run();
    assert.deepEqual(outcomes(world), []);
    world.pass(8 * minute).run();
    assert.deepEqual(startedAt(world), [63]);
  });

  for (const history of ['0', '10']) {
    it(`a global job runs on a node that missed the run during a drain, with a history limit of ${history} runs`, () => {
      const world = setUp({ 'shoal.cron.history': history }, { GlobalJob: {} });
      const completed = () =>
        world
          .run()
          .tasks('job')
          .filter(({ Status }) => Status.State === 'complete').length;
      world.setNode('n1', { Spec: { Availability: 'drain' } }).pass(10 * minute);
      assert.equal(completed(), 2);
      world.setNode('n1', { Spec: { Availability: 'active' } });
      assert.equal(completed(), 3);
    });
  }

  it('global jobs run on every node', () => {
    const world = setUp({}, { GlobalJob: {} })
      .pass(10 * minute)
      .run();
    assert.equal(world.tasks('job').filter(({ Status }) => Status.State === 'complete').length, 3);
    assert.deepEqual(outcomes(world), ['complete']);
  });
});
