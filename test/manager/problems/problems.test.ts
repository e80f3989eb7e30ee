import assert from 'node:assert/strict';
import { forDoctor } from '../../../manager/api/extensions/maintenance.ts';
import { newMeta } from '../../../manager/model/change.ts';
import { ProblemList } from '../../../manager/problems/problem-list.ts';
import { problemsOf } from '../../../manager/problems/problems.ts';
import type { Problem } from '../../../proto/api/problems.ts';
import type { ConfigId } from '../../../proto/objects/ids.ts';
import type { ServiceSpec, Task } from '../../../proto/objects/objects.ts';
import type { TaskState } from '../../../proto/objects/task-state.ts';
import type { Clock } from '../../../proto/runtime/runtime.ts';
import { plain } from '../../plain.ts';
import { shoaldLabels } from '../../shoald-labels.ts';
import { makeSpec } from '../orchestrator/world/objects.ts';
import { World } from '../orchestrator/world/world.ts';

const second = 1_000;
const minute = 60_000;

/** A cluster with the service `web` on three nodes, and the list of problems that a manager keeps for it. */
class Scene {
  readonly world = new World();
  readonly #list: ProblemList;
  #before: readonly Problem[] = [];

  constructor(over: Parameters<typeof makeSpec>[0] = {}, Mode?: ServiceSpec['Mode']) {
    const { world } = this;
    this.#list = new ProblemList(world.store, {
      now: () => world.now,
      monotonicMs: () => world.now,
    } as Clock);
    world.store.onCommit((commit) => this.#list.onCommit(commit));
    world.createService('web', { ...makeSpec(over), ...(Mode && { Mode }) }).settle();
  }

  /** Returns the problems. Also asserts that an incremental check gives the same list as a check of all services. */
  problems(): Problem[] {
    const listed = this.#list.list();
    const { store, now } = this.world;
    const ofAll = problemsOf(store, now, undefined, this.#before);
    this.#before = listed;
    assert.deepEqual(listed, ofAll);
    return listed.filter((problem) => problem.Object.Type === 'service');
  }

  only(): Problem {
    const problems = this.problems();
    assert.equal(problems.length, 1, JSON.stringify(problems));
    return problems[0]!;
  }

  end(task: Task, State: TaskState, Err?: string): void {
    const Status = {
      Timestamp: new Date(this.world.now).toISOString(),
      State,
      Message: '',
      ...(Err && { Err }),
    };
    this.world.apply([{ op: 'merge', kind: 'task', id: task.ID, fields: { Status } }]);
    this.world.settle();
  }

  /** Lets the service's first task run for `runMs` and exit with code 3, and then lets the restart delay pass. */
  crash(runMs: number): void {
    this.world.run().pass(runMs);
    this.end(this.world.running('web')[0]!, 'failed', 'task: non-zero exit (3)');
    this.world.pass(5 * second);
  }
}

const replicas = (Replicas: number) => ({ Mode: { Replicated: { Replicas } } });
const restart = (RestartPolicy: NonNullable<ServiceSpec['TaskTemplate']['RestartPolicy']>) => ({
  TaskTemplate: { RestartPolicy },
});
const nowhere = { Placement: { Constraints: ['node.labels.disk==ssd'] } };
const withImage =
  (Image: string, more = {}) =>
  (spec: ServiceSpec) => ({
    ...spec,
    TaskTemplate: { ...spec.TaskTemplate, ContainerSpec: { Image }, ...more },
  });

describe('a service whose run ends with status 0', () => {
  const cronjob = { Labels: { 'swarm.cronjob.enable': 'true' } };
  const once = restart({ Condition: 'none' });
  const force = (spec: ServiceSpec) => ({
    ...spec,
    TaskTemplate: { ...spec.TaskTemplate, ForceUpdate: Number(spec.TaskTemplate.ForceUpdate ?? 0) + 1 },
  });
  const finish = (scene: Scene, runMs: number, tasks = scene.world.run().running('web')) => {
    scene.world.pass(runMs);
    for (const task of tasks) scene.end(task, 'complete');
  };
  const kindsInDoctor = (scene: Scene) => forDoctor(scene.problems()).map(({ Kind }) => Kind);

  for (const Condition of ['none', 'on-failure'] as const) {
    for (const Mode of [{ Replicated: { Replicas: 1 } }, { Global: {} }]) {
      it(`is no problem in doctor, also after forced runs (${Condition}, ${Object.keys(Mode)})`, () => {
        const scene = new Scene(restart({ Condition }), Mode);
        for (let run = 0; run < 5; run += 1) {
          if (run > 0) scene.world.updateService('web', force).settle();
          finish(scene, second);
          scene.world.pass(minute);
          assert.deepEqual(kindsInDoctor(scene), []);
          assert.deepEqual(plain(scene.only().Remedies), [
            'to see its last log lines: shoal service why web',
          ]);
        }
        // Docker Swarm pauses such an update too.
        assert.equal(scene.world.service('web').UpdateStatus?.State, 'paused');
      });
    }
  }

  it('is a problem after a long run, unless swarm-cronjob starts the service', () => {
    const kindsAfterAnHour = (scene: Scene) => {
      finish(scene, 60 * minute);
      return kindsInDoctor(scene);
    };
    assert.deepEqual(kindsAfterAnHour(new Scene(once)), ['restarts-exhausted']);
    assert.deepEqual(kindsAfterAnHour(new Scene({ ...once, ...cronjob })), []);
  });

  it('has no missing replica while the update that started the run continues', () => {
    const scene = new Scene({ ...once, ...replicas(2), UpdateConfig: { Parallelism: 1, Delay: 120e9 } });
    finish(scene, second);
    scene.world.updateService('web', force).settle();
    finish(scene, 10 * second);
    scene.world.pass(minute);
    assert.equal(scene.world.service('web').UpdateStatus?.State, 'updating');
    assert.equal(scene.only().IsPlanned, true);
  });

  it('is a problem if an update has replaced a running server with it', () => {
    const scene = new Scene(restart({ Condition: 'on-failure' }));
    scene.world.run().pass(minute).updateService('web', withImage('web:2')).settle();
    finish(scene, second);
    assert.deepEqual(kindsInDoctor(scene), ['update-stuck']);
  });

  for (const [what, Delay] of [
    ['leaves another replica on the old version', 60e9],
    ['has stopped another replica', 0],
  ] as const) {
    it(`is a problem if the paused update ${what}`, () => {
      const scene = new Scene({ ...once, ...replicas(2), UpdateConfig: { Parallelism: 1, Delay } });
      finish(scene, second, scene.world.run().running('web').slice(0, 1));
      scene.world.updateService('web', withImage('web:2')).settle().run();
      const updated = scene.world.running('web').filter((task) => scene.world.image(task) === 'web:2');
      finish(scene, second, updated);
      assert.deepEqual(kindsInDoctor(scene), ['update-stuck']);
    });
  }

  it('is a problem if a forced run of swarm-cronjob fails', () => {
    const scene = new Scene({ ...once, ...cronjob });
    finish(scene, second);
    scene.world.updateService('web', force).settle();
    scene.crash(second);
    assert.deepEqual(kindsInDoctor(scene), ['restarts-exhausted', 'update-stuck']);
  });
});

describe('the list of problems', () => {
  it('omits a service that runs, is scaled to 0, has just been created, or restarts only once', () => {
    const scene = new Scene(replicas(3));
    assert.deepEqual(scene.problems(), []);
    scene.crash(minute);
    assert.deepEqual(scene.problems(), []);
    scene.world.run().scale('web', 0).runFor(minute);
    assert.deepEqual(scene.problems(), []);
  });

  it('says that a node is down because the managers refuse its release', () => {
    const scene = new Scene(replicas(0));
    const Engine = { Labels: { ...shoaldLabels, 'shoal.version': '0.5.0' } };
    scene.world
      .setNode('n1', { Description: { Hostname: 'n1', Engine }, Status: { State: 'down' } })
      .runFor(minute);
    const down = problemsOf(scene.world.store, scene.world.now).find(({ Kind }) => Kind === 'node-down');
    assert.match(down?.Cause ?? '', /^it runs Shoal 0\.5\.0, which is too old .*: upgrade it/);
  });

  it('lists unschedulable replicas with the reason and start time, until they run', () => {
    const scene = new Scene({ ...replicas(3), TaskTemplate: nowhere });
    const began = new Date(scene.world.now).toISOString();
    scene.world.runFor(20 * second);
    const { Kind, Cause, Since, Remedies, IsPlanned } = scene.only();
    assert.deepEqual(plain([Kind, Cause, Since, Remedies, IsPlanned]), [
      'missing-replicas',
      '0 of 3 replicas run: no suitable node',
      began,
      ['to see the history of its tasks: shoal service why web'],
      undefined,
    ]);
    scene.world.setNode('n1', { Spec: { Labels: { disk: 'ssd' } } }).run();
    assert.deepEqual(scene.problems(), []);
  });

  for (const runMs of [0, 2 * second, 90 * second]) {
    it(`lists a crash loop of tasks that each run for ${runMs} ms, from the first failure until a task keeps running`, () => {
      const scene = new Scene();
      const began = new Date(scene.world.now + runMs).toISOString();
      for (let count = 0; count < 12; count += 1) scene.crash(runMs);
      const [problem] = problemsOf(scene.world.store, scene.world.now).filter(
        ({ Kind }) => Kind === 'crash-loop',
      );
      assert.match(problem!.Cause, /^crash loop: 12 runs in a row have ended, .* task: non-zero exit \(3\)$/);
      assert.equal(problem!.Since, began);
      assert.equal(scene.world.task(problem!.TaskID!).Status.State, 'failed');
      scene.world.run().pass(runMs);
      assert.equal(scene.only().Kind, 'crash-loop');
      scene.world.pass(runMs + 11 * second);
      assert.deepEqual(scene.problems(), []);
    });
  }

  it('does not treat failures that are far apart as a crash loop', () => {
    const scene = new Scene();
    for (let count = 0; count < 5; count += 1) scene.crash(11 * minute);
    assert.deepEqual(scene.problems(), []);
  });

  it('gives the error of rejected tasks as the cause, not the restart delay', () => {
    const scene = new Scene();
    for (let count = 0; count < 8; count += 1) {
      scene.end(scene.world.schedule().active('web')[0]!, 'rejected', 'No such image: web:1');
      scene.world.pass(5 * second);
    }
    const { Kind, Cause, Since } = scene.only();
    assert.deepEqual(
      [Kind, Cause],
      ['missing-replicas', '0 of 1 replicas run: last failure: No such image: web:1'],
    );
    assert.equal(scene.world.now - Date.parse(Since), 40 * second);
  });

  for (const [policy, crashes, because] of [
    [{ MaxAttempts: 1 }, 2, 'its restart policy allows 1 attempt'],
    [{ Condition: 'none' }, 1, 'its restart condition is none'],
  ] as const) {
    it(`reports at once that no task will start because ${because}, and says how to start a task`, () => {
      const scene = new Scene(restart(policy));
      for (let count = 0; count < crashes; count += 1) scene.crash(0);
      const { Kind, Cause, Remedies } = scene.only();
      assert.equal(Kind, 'restarts-exhausted');
      assert.equal(
        Cause,
        `0 of 1 replicas run, and no task will be started, because ${because}. Its last task ended: task: non-zero exit (3)`,
      );
      assert.equal(plain(Remedies[0]), 'to start it again: shoal service update --force web');
    });
  }

  it('treats an exit with code 0 as planned only when the task ran for a short time', () => {
    const plannedAfter = (runMs: number) => {
      const scene = new Scene(restart({ Condition: 'on-failure' }));
      scene.end(scene.world.run().pass(runMs).running('web')[0]!, 'complete');
      return scene.only().IsPlanned;
    };
    assert.deepEqual([plannedAfter(minute), plannedAfter(60 * minute)], [true, undefined]);
  });

  it('stops listing a crash loop when a later attempt completes successfully', () => {
    const scene = new Scene(restart({ Condition: 'on-failure' }));
    for (let count = 0; count < 3; count += 1) scene.crash(0);
    const failure = scene.only();
    scene.end(scene.world.run().running('web')[0]!, 'complete');
    assert.equal(scene.only().IsPlanned, true);
    assert.notEqual(scene.only().ID, failure.ID);
  });

  it('lists no problem when a slot that was empty for an hour gets a task again', () => {
    const global = new Scene({}, { Global: {} });
    global.world
      .run()
      .setNode('n3', { Spec: { Availability: 'drain' } })
      .run()
      .pass(60 * minute);
    global.world.setNode('n3', { Spec: { Availability: 'active' } }).pass(second);
    assert.deepEqual(global.problems(), []);
    const once = new Scene(restart({ Condition: 'none' }));
    once.end(once.world.run().running('web')[0]!, 'complete');
    once.world
      .pass(60 * minute)
      .updateService('web', withImage('web:2'))
      .pass(second);
    assert.equal(once.only().IsPlanned, true);
  });

  it('lists an update that has waited long for a dependency', () => {
    const scene = new Scene();
    const waiting = (spec: ServiceSpec) => ({
      ...withImage('web:2')(spec),
      Labels: { 'shoal.depends-on': 'db' },
    });
    scene.world.run().updateService('web', waiting).runFor(minute);
    assert.deepEqual(scene.problems(), []);
    scene.world.pass(5 * minute);
    assert.match(scene.only().Cause, /^its update can’t continue: waiting for dependency db/);
  });

  it('lists a scheduled job that never ends, and lists a failed scheduled job even without a run history', () => {
    const job = (label: string, value: string) => {
      const Labels = { 'shoal.cron': '*/10 * * * *', [label]: value };
      const scene = new Scene({ Labels, ...restart({ Condition: 'none' }) }, { ReplicatedJob: {} });
      scene.world.pass(10 * minute).schedule();
      return scene;
    };
    const forgetful = job('shoal.cron.history', '0');
    forgetful.end(forgetful.world.active('web')[0]!, 'failed', 'task: non-zero exit (2)');
    assert.equal(forgetful.only().Kind, 'job-failed');
    const hanging = job('shoal.cron.overlap', 'replace');
    hanging.world.report(hanging.world.active('web')[0]!.ID, 'running').pass(10 * minute);
    assert.match(hanging.only().Cause, /it had not ended when the next run began$/);
  });

  it('advises rolling back a config when the crash loop began with the config’s new version', () => {
    const scene = new Scene();
    for (const ConfigID of ['old', 'new'] as ConfigId[]) {
      const object = { ...newMeta(ConfigID), Spec: { Name: ConfigID, Labels: {}, Data: '' } };
      scene.world.apply([{ op: 'create', kind: 'config', object }]);
      const ContainerSpec = { Image: 'web:1', Configs: [{ ConfigID, ConfigName: 'conf' }] };
      scene.world
        .updateService('web', (spec) => ({ ...spec, TaskTemplate: { ContainerSpec } }))
        .runFor(minute);
    }
    for (let count = 0; count < 3; count += 1) scene.crash(0);
    assert.match(scene.problems()[0]!.Remedies[1]!, /shoal config rollback conf$/);
  });

  it('advises a rollback only for tasks that began to fail soon after the update', () => {
    for (const [calmMs, expected] of [
      [minute, true],
      [60 * minute, false],
    ] as const) {
      const scene = new Scene();
      scene.world.run().updateService('web', withImage('web:2')).runFor(minute).pass(calmMs);
      for (let count = 0; count < 4; count += 1) scene.crash(0);
      assert.equal(/service rollback/.test(scene.only().Remedies.join()), expected);
    }
  });

  it('names the takeover’s copy of an image that an update can’t find', () => {
    const scene = new Scene();
    const copy = {
      ...newMeta('copy'),
      Spec: { Name: 'before-shoal/web:2', Labels: {} },
      IsTagged: true,
      Digest: '',
      Config: {},
      Layers: [],
    };
    scene.world.apply([{ op: 'create', kind: 'image', object: copy as never }]);
    scene.world.run().updateService('web', withImage('web:2')).settle().schedule();
    for (const _try of [1, 2]) {
      scene.end(scene.world.active('web').at(-1)!, 'rejected', 'No such image: web:2');
      scene.world.settle().schedule();
    }
    assert.match(
      scene
        .problems()
        .flatMap(({ Remedies }) => Remedies)
        .join(),
      /--image shoal.internal\/before-shoal\/web:2 web/,
    );
  });

  it('lists an update for an hour after it was rolled back automatically', () => {
    const scene = new Scene({
      UpdateConfig: { Parallelism: 1, Order: 'start-first', FailureAction: 'rollback' },
    });
    scene.world.run().updateService('web', withImage('web:2')).settle().schedule();
    for (const _try of [1, 2]) {
      scene.end(scene.world.active('web').at(-1)!, 'rejected', 'No such image: web:2');
      scene.world.settle().schedule();
    }
    scene.world.runFor(minute);
    assert.match(
      scene.only().Cause,
      /^it runs its previous version: rollback completed .*No such image: web:2/,
    );
    scene.world.pass(60 * minute);
    assert.deepEqual(scene.problems(), []);
  });

  it('keeps listing missing replicas when a clock that was ahead is corrected', () => {
    const scene = new Scene({ TaskTemplate: nowhere });
    scene.world.run().now -= 29 * second;
    for (let passed = 0; passed < 60; passed += 1) {
      assert.equal(scene.only().Kind, 'missing-replicas');
      scene.world.now += second;
    }
  });

  it('treats a slow start during an update as planned for five minutes', () => {
    const scene = new Scene({ UpdateConfig: { Parallelism: 1, Order: 'stop-first' } });
    const { world } = scene;
    world.run().updateService('web', withImage('web:2')).settle().schedule();
    const [old, next] = world.tasks('web');
    world.report(next!.ID, 'ready').settle().report(old!.ID, 'shutdown').settle();
    world.report(next!.ID, 'starting').pass(2 * minute);
    assert.equal(scene.only().IsPlanned, true);
    world.pass(4 * minute);
    assert.equal(scene.only().IsPlanned, undefined);
  });

  it('lists an update whose new task finds no node while the old task runs', () => {
    const scene = new Scene({ UpdateConfig: { Parallelism: 1, Order: 'start-first' } });
    scene.world
      .run()
      .updateService('web', withImage('web:2', nowhere))
      .runFor(20 * second);
    const { Kind, Cause, Remedies } = scene.only();
    assert.deepEqual([Kind, Cause], ['update-stuck', 'its update can’t continue: no suitable node']);
    assert.match(Remedies[1]!, /shoal service rollback web$/);
  });

  it('lists a global service whose task has ended permanently, unless the task’s node is drained', () => {
    const scene = new Scene(restart({ Condition: 'none' }), { Global: {} });
    scene.world
      .run()
      .setNode('n3', { Spec: { Availability: 'drain' } })
      .runFor(minute);
    assert.deepEqual(scene.problems(), []);
    scene.crash(0);
    assert.match(scene.only().Cause, /^1 of 2 replicas runs, and no task will be started/);
  });

  it('advises a restart policy when a replica has ended with its node', () => {
    const scene = new Scene(restart({ Condition: 'none' }));
    const [task] = scene.world.run().running('web');
    scene.world.setNode(task!.NodeID!, { Spec: { Availability: 'drain' } }).runFor(minute);
    assert.equal(
      plain(scene.only().Remedies[1]),
      'to restart it: shoal service update --restart-condition any web',
    );
  });

  it('lists a replica that stays on a node that is down, even though no task has changed', () => {
    const scene = new Scene(restart({ Condition: 'none' }));
    const [task] = scene.world.run().running('web');
    assert.deepEqual(scene.problems(), []);
    scene.world.setNode(task!.NodeID!, { Status: { State: 'down' } });
    scene.world.now += 20 * second;
    assert.match(scene.only().Cause, /^0 of 1 replicas run: waiting for node n1 to answer: it is down/);
  });

  it('lists a scheduled job after a failed run, until a later run completes', () => {
    const spec = { Labels: { 'shoal.cron': '*/10 * * * *' }, ...restart({ Condition: 'none' }) };
    const scene = new Scene(spec, { ReplicatedJob: {} });
    const { world } = scene;
    for (let run = 0; run < 2; run += 1) {
      world.pass(10 * minute).schedule();
      assert.equal(scene.problems().length, run);
      scene.end(world.active('web').at(-1)!, 'failed', 'task: non-zero exit (2)');
    }
    const { Kind, Cause, Since } = scene.only();
    assert.deepEqual(
      [Kind, Cause],
      ['job-failed', 'its last 2 runs failed; the latest: task: non-zero exit (2)'],
    );
    assert.equal(world.now - Date.parse(Since), 10 * minute);
    world.pass(10 * minute).run();
    assert.deepEqual(scene.problems(), []);
  });

  it('lists a failed job, but not a completed job', () => {
    const failed = new Scene(restart({ Condition: 'none' }), { ReplicatedJob: {} });
    failed.end(failed.world.schedule().active('web')[0]!, 'failed', 'task: non-zero exit (2)');
    assert.match(failed.only().Cause, /^the job has failed, because its restart condition is none/);
    const completed = new Scene({}, { ReplicatedJob: { TotalCompletions: 3 } });
    completed.world.runFor(minute);
    assert.deepEqual(completed.problems(), []);
  });
});
