/** Tests the runs of jobs that end early or are missed, and what the judge and the list of problems say about them. */
import assert from 'node:assert/strict';
import { previousFeatureVersion } from '../../../manager/model/feature-version.ts';
import { judge, type Standard } from '../../../manager/model/judge/judge.ts';
import { sceneOf } from '../../../manager/model/judge/replicas.ts';
import { endRunsChanges } from '../../../manager/model/services/ended-runs.ts';
import { updateServiceChanges } from '../../../manager/model/services/service-changes.ts';
import { startChanges, stopChanges } from '../../../manager/model/services/stop-start.ts';
import { explainTask } from '../../../manager/model/task-reason.ts';
import { problemsOf } from '../../../manager/problems/problems.ts';
import type { ServiceMode } from '../../../proto/objects/objects.ts';
import { isLive } from '../../../proto/objects/task-state.ts';
import { makeSpec } from './world/objects.ts';
import { World } from './world/world.ts';

const minute = 60_000;
const limit = { 'shoal.job.timeout': '5m' };
const schedule = { 'shoal.cron': '*/10 * * * *' };
const exceeded = 'the run has exceeded its time limit of 5m';

class Job {
  readonly world = new World();
  readonly #createdMs = this.world.now;

  constructor(Labels: Record<string, string>, Mode: ServiceMode = { ReplicatedJob: {} }) {
    this.world.createService('job', { ...makeSpec({ Labels }), Mode }).settle();
  }

  live() {
    return this.world.tasks('job').filter(isLive);
  }

  /** Lets the minutes pass, with agents that start and stop tasks. No program ends by itself. */
  hang(minutes: number): this {
    const { world } = this;
    for (let passed = 0; passed <= minutes; passed += 1) {
      if (passed > 0) world.pass(minute);
      for (let task = this.#next(); task; task = this.#next()) world.work(task);
    }
    assert.deepEqual(world.unsettled(), []);
    return this;
  }

  #next() {
    const waiting = this.world.settle().schedule().settle().workable();
    return waiting.find((task) => !isLive(task) || task.Status.State !== 'running');
  }

  change(changesOf: typeof endRunsChanges): this {
    this.world.apply(changesOf(this.world.store, this.world.service('job'), this.world.now));
    return this.hang(0);
  }

  force(): this {
    return this.change((view, service, now) => {
      const { TaskTemplate } = service.Spec;
      const ForceUpdate = (TaskTemplate.ForceUpdate ?? 0) + 1;
      const spec = { ...service.Spec, TaskTemplate: { ...TaskTemplate, ForceUpdate } };
      return updateServiceChanges(view, service, { spec }, now, this.world.newId as never).changes;
    });
  }

  runs(): string[] {
    const { Runs = [] } = this.world.service('job').Private.Cron ?? {};
    return Runs.map(({ Outcome, Reason }) => (Reason ? `${Outcome}: ${Reason}` : Outcome));
  }

  problems(): string[] {
    return problemsOf(this.world.store, this.world.now)
      .filter((problem) => problem.Object.Type === 'service')
      .map(({ Kind, Cause }) => `${Kind}: ${Cause}`);
  }

  judged(standard: Standard): string {
    const { store, now } = this.world;
    const scene = sceneOf(store, this.world.service('job'), { now, sinceMs: this.#createdMs });
    const { state, fault } = judge([scene], standard, { now })[0]!;
    return state === 'failed' ? `failed: ${fault!.reason}` : state;
  }
}

describe('orchestrator: the time limit of a job', () => {
  for (const Mode of [{ ReplicatedJob: { MaxConcurrent: 2, TotalCompletions: 5 } }, { GlobalJob: {} }])
    it(`fails a ${Object.keys(Mode)} without a schedule, also under a new leader, until it is run again`, () => {
      const job = new Job(limit, Mode).hang(3);
      const { world } = job;
      world.newLeader();
      assert.equal(job.hang(1).judged('converged'), 'waiting');
      assert.deepEqual(job.hang(1).live(), []);
      for (const standard of ['converged', 'healthy', 'recorded'] as const)
        assert.equal(job.judged(standard), `failed: ${exceeded}`);
      assert.equal(explainTask(world.store, world.tasks('job')[0]!, world.now), exceeded);
      world.newLeader();
      assert.deepEqual(job.hang(20).live(), []);
      assert.deepEqual(job.problems(), [`job-failed: the job has failed: ${exceeded}`]);
      assert.notDeepEqual(job.force().hang(4).live(), []);
      world.run();
      assert.deepEqual([job.hang(10).problems(), job.judged('converged')], [[], 'ready']);
    });

  it('counts all tasks and restarts of a run', () => {
    const job = new Job(limit, { ReplicatedJob: { TotalCompletions: 2 } }).hang(2);
    job.world.report(job.live()[0]!.ID, 'complete');
    job.world.report(job.hang(1).live()[0]!.ID, 'failed');
    assert.equal(job.hang(1).live().length, 1);
    assert.deepEqual(job.hang(1).live(), []);
  });

  it('counts the wait for a node', () => {
    const job = new Job(limit);
    job.world.pass(5 * minute);
    assert.equal(job.judged('converged'), `failed: ${exceeded}`);
  });

  it('begins anew when a stopped job is started', () => {
    const job = new Job(limit).hang(4).change(stopChanges).hang(30).change(startChanges);
    assert.equal(job.hang(4).live().length, 1);
    assert.deepEqual(job.hang(1).live(), []);
  });

  it('begins anew when a complete global job gets another node', () => {
    const job = new Job(limit, { GlobalJob: {} });
    job.world.setNode('n1', { Spec: { Availability: 'drain' } }).run();
    job.hang(30).world.setNode('n1', { Spec: { Availability: 'active' } });
    assert.equal(job.hang(4).live().length, 1);
    assert.deepEqual(job.hang(1).live(), []);
  });

  it('fails a scheduled run, and the next one starts on time', () => {
    const job = new Job({ ...limit, ...schedule }).hang(15);
    assert.deepEqual([job.runs(), job.live()], [[`failed: ${exceeded}`], []]);
    assert.deepEqual(job.problems(), [`job-failed: its last run failed: ${exceeded}`]);
    job.hang(5).world.run();
    assert.deepEqual([job.runs(), job.problems()], [[`failed: ${exceeded}`, 'complete'], []]);
  });

  it('holds for each of several overlapping runs', () => {
    const job = new Job({ ...limit, 'shoal.cron': '*/3 * * * *', 'shoal.cron.overlap': 'allow' }).hang(8);
    assert.deepEqual(job.runs(), [`failed: ${exceeded}`, 'running']);
    assert.deepEqual(
      job.live().map(({ JobIteration }) => JobIteration?.Index),
      [2],
    );
  });
});

describe('orchestrator: a scheduled run', () => {
  it('that a user ends has failed, and the schedule continues', () => {
    const job = new Job(schedule, { ReplicatedJob: { TotalCompletions: 3 } }).hang(11).change(endRunsChanges);
    assert.deepEqual([job.hang(8).runs(), job.live()], [['failed: a user has killed the run'], []]);
    assert.deepEqual(job.problems(), ['job-failed: its last run failed: a user has killed the run']);
    assert.equal(job.hang(1).live().length, 1);
  });

  it('that an update ends says so', () => {
    const job = new Job(schedule).hang(11).force().hang(1);
    assert.deepEqual(job.runs(), ['failed: an update of the service has ended the run', 'running']);
  });

  it('can’t be ended while a manager of the previous release could start it again', () => {
    const job = new Job(schedule).hang(10);
    const { ID } = job.world.store.cluster()!;
    const fields = { FeatureVersion: previousFeatureVersion };
    job.world.apply([{ op: 'merge', kind: 'cluster', id: ID, fields }]);
    assert.throws(() => job.change(endRunsChanges), { code: 'failed-precondition' });
  });

  it('fails when its job is stopped, and the missed runs are a problem until a run completes', () => {
    const job = new Job(schedule).hang(11).change(stopChanges);
    assert.deepEqual([job.runs(), job.problems()], [['failed: a user has stopped the service'], []]);
    const missed = 'job-failed: it has missed 2 scheduled runs, because the service was stopped';
    assert.deepEqual(job.hang(20).problems(), [missed]);
    assert.deepEqual(job.change(startChanges).live(), []);
    assert.ok(job.hang(9).problems().includes(missed));
    job.world.run();
    assert.deepEqual(job.problems(), []);
  });

  it('that is skipped for a hanging run is a problem, also without a history', () => {
    const job = new Job({ ...schedule, 'shoal.cron.history': '0' });
    assert.deepEqual(job.hang(19).problems(), []);
    assert.deepEqual(job.hang(1).problems(), [
      'job-failed: it has missed 1 scheduled run, because the previous run had not finished',
    ]);
    job.world.run();
    assert.deepEqual(job.problems(), []);
  });

  it('is not taken for the forced run that it has replaced', () => {
    const job = new Job({ ...schedule, 'shoal.cron.overlap': 'replace' }).force();
    assert.equal(job.judged('converged'), 'waiting');
    job.hang(10).world.run();
    assert.equal(job.judged('converged'), 'failed: the next scheduled run has replaced this run');
  });

  it('is not taken for the forced run that it overlaps', () => {
    const job = new Job({ ...schedule, 'shoal.cron.overlap': 'allow' }).force().hang(10);
    const [forced, scheduled] = job.live();
    job.world.report(scheduled!.ID, 'complete');
    assert.equal(job.hang(0).judged('converged'), 'waiting');
    job.world.report(forced!.ID, 'complete');
    assert.equal(job.hang(9).judged('converged'), 'ready');
  });
});
