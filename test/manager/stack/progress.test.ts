/** What a waiting client is told, and that the history agrees, with the real orchestrator and tasks that the test controls. */

import assert from 'node:assert/strict';
import { stateText } from '../../../cli/commands/compose/waiting.ts';
import { unmetDependencies } from '../../../manager/model/services/dependencies.ts';
import { problemsOf } from '../../../manager/problems/problems.ts';
import { planStack } from '../../../manager/stack/plan.ts';
import { reportOf } from '../../../manager/stack/progress.ts';
import { removeStack } from '../../../manager/stack/removal.ts';
import type { Goal, ServiceProgress } from '../../../proto/api/progress.ts';
import type { Task, TaskStatus } from '../../../proto/objects/objects.ts';
import { outcomeText } from '../../../proto/objects/stack.ts';
import { compile } from '../../cli/compose/compiler/files.ts';
import { plain } from '../../plain.ts';
import { makeNode } from '../orchestrator/world/objects.ts';
import { World } from '../orchestrator/world/world.ts';

const quickRestart = { restart_policy: { delay: '100ms' } };

class App extends World {
  /** How far the clock of the manager that takes a deploy is ahead of the leader's. */
  skewMs = 0;

  deploy(web: object = {}, image = 'web:1', more: object = {}, keepVersions: string[] = []): this {
    const services = { web: { image, deploy: { ...quickRestart, ...web } }, ...more };
    const compiled = { ...compile(JSON.stringify({ services })), keepVersions };
    const options = {
      prune: true,
      rollsBack: false,
      now: this.pass(10).now + this.skewMs,
      newId: this.newId as never,
    };
    this.apply(planStack(this.store, 'app', compiled, compiled.source, options).changes);
    return this.settle().schedule();
  }

  idOf(name: string): string {
    return this.store.find('service', 'name', `app_${name}`)[0]!.ID;
  }

  newest(name = 'web'): Task {
    return this.active(this.idOf(name)).at(-1)!;
  }

  /** Sets the status of the service's newest task, and lets its successor get a node. */
  become(status: Partial<TaskStatus>, name = 'web'): this {
    const { ID, Status } = this.newest(name);
    this.apply([{ op: 'merge', kind: 'task', id: ID, fields: { Status: { ...Status, ...status } } }]);
    return this.settle().pass(200).schedule();
  }

  crash(name = 'web'): this {
    return this.become({ State: 'failed', Err: 'exit 7' }, name);
  }

  progress(goal: Goal = 'healthy') {
    const { Number: deployment, DeployedAt } = this.store.list('stack')[0]!.Deployment!;
    const wait = { stack: 'app', deployment, goal, askedAtMs: Date.parse(DeployedAt), mostReplicas: 20 };
    return reportOf(this.store, wait, this.now).progress;
  }

  web(goal?: Goal): ServiceProgress {
    return this.progress(goal).Services.find(({ Name }) => Name === 'app_web')!;
  }

  get count(): string {
    return `${this.web().Done}/${this.web().Total}`;
  }

  /** What `compose up --wait` is told, and what the history says. */
  get verdicts(): string {
    const { State, Deployment } = this.progress();
    return `${State} ${Deployment!.Outcome.State}`;
  }
}

const rejected = { State: 'rejected', Err: 'No such image' } as const;
const unhealthy = {
  State: 'starting',
  IsUnhealthy: true,
  ContainerStatus: { ContainerID: 'c', PID: 7, ExitCode: 0 },
} as const;
const noRestart = { restart_policy: { condition: 'none' } };
const pauses = { update_config: { failure_action: 'pause' } };
const updated = (app: App, web = {}) => app.deploy(web).runFor(70_000, 5_000).deploy(web, 'web:2');
const patient = (image: string) => ({ web: { image, stop_grace_period: '30m' } });
const slowStop = (app: App) =>
  app
    .deploy({}, '', patient('web:1'))
    .runFor(70_000, 5_000)
    .deploy({}, '', patient('web:2'))
    .become({ State: 'ready' });

describe('manager/stack: a wait for a route with the option auth', () => {
  it('gives the nodes time to test a new port, but not one that stays', () => {
    const app = new App();
    const deploy = (options: string) =>
      app.deploy({ labels: { 'shoal.route': `a.test=80 ${options}` } }, 'web:1', { sso: { image: 'sso' } });
    deploy('auth=sso:4180').runFor(70_000, 5_000);
    app.become({ Listening: { Ports: [80], LoopbackPorts: [] } });
    assert.equal(deploy('auth=sso:4180 compress').web().State, 'ready');
    assert.equal(deploy('auth=sso:4181 compress').web().State, 'waiting');
    assert.equal(app.web('started').State, 'waiting', 'a rollback after `up -d` could reopen the route');
    assert.equal(app.runFor(6_000).web().State, 'ready');
  });
});

describe('manager/stack: a wait for a deployment that another command overtakes', () => {
  const db = { db: { image: 'db' } };
  const merge = (app: App, fields: object) =>
    app.apply([{ op: 'merge', kind: 'service', id: app.idOf('web') as never, fields }]);
  const cases: [title: string, overtake: (app: App) => unknown, error: RegExp | undefined][] = [
    ['another deploy of the service', (app) => app.deploy({}, 'web:2', db), /has changed service web/],
    ['a deploy of another service', (app) => app.deploy({}, 'web:1', { db: { image: 'db:2' } }), undefined],
    ['a stop', (app) => merge(app, { IsStopped: true }), /has stopped service web/],
    [
      'the service’s removal',
      (app) => app.apply([{ op: 'remove', kind: 'service', id: app.idOf('web') as never }]),
      /has removed service web/,
    ],
    [
      'the stack’s removal',
      (app) => app.apply(removeStack(app.store, 'app').changes),
      /stack app was removed/,
    ],
  ];
  for (const [title, overtake, error] of cases)
    it(`${error ? 'fails' : 'goes on'} after ${title}`, () => {
      const app = new App().deploy({}, 'web:1', db);
      const wait = { stack: 'app', services: ['web'], deployment: 1, askedAtMs: app.now, mostReplicas: 20 };
      overtake(app);
      app.runFor(6_000);
      for (const goal of ['started', 'healthy'] as const) {
        const state = () => reportOf(app.store, { ...wait, goal }, app.now).progress.State;
        if (error) assert.throws(state, error);
        else assert.equal(state(), 'ready');
      }
    });
});

describe('manager/stack: a wait and the history agree', () => {
  const db = { db: { image: 'db', deploy: quickRestart } };
  const needsDb = { labels: { 'shoal.depends-on': 'db:service_healthy' } };
  const cases: [title: string, play: (app: App) => App, verdicts: string][] = [
    ['a service that runs', (app) => app.deploy().runFor(5_000), 'ready pending'],
    ['a service that has only just started', (app) => app.deploy().runFor(4_000), 'waiting pending'],
    ['one exit', (app) => app.deploy().crash(), 'waiting pending'],
    ['a recovery after exits', (app) => app.deploy().crash().crash().runFor(6_000), 'ready pending'],
    ['exits for less than a minute', (app) => app.deploy().crash().crash().pass(55_000), 'waiting pending'],
    ['exits for a minute', (app) => app.deploy().crash().crash().pass(62_000), 'failed failed'],
    [
      'exits while another service starts',
      (app) => app.deploy({}, 'web:1', db).crash().crash().pass(120_000),
      'waiting pending',
    ],
    [
      'two exits of a dependency that must be healthy',
      (app) => app.deploy(needsDb, 'web:1', db).crash('db').crash('db'),
      'failed failed',
    ],
    ['an exit that nothing restarts', (app) => app.deploy(noRestart).crash(), 'failed failed'],
    ['an intended exit', (app) => app.deploy(noRestart).become({ State: 'complete' }), 'ready pending'],
    ['one rejection', (app) => app.deploy().become(rejected), 'waiting pending'],
    ['two rejections', (app) => app.deploy().become(rejected).become(rejected), 'failed failed'],
    ['a failing health check', (app) => app.deploy().become(unhealthy), 'failed failed'],
    ['one exit in an update', (app) => updated(app).run().crash().runFor(1_000), 'waiting pending'],
    ['a paused update', (app) => updated(app, pauses).run().crash().runFor(1_000), 'failed failed'],
    [
      'an update that rolls itself back',
      (app) =>
        updated(app, { update_config: { failure_action: 'rollback' } })
          .run()
          .crash()
          .runFor(10_000),
      'failed failed',
    ],
    ['no progress for 10 minutes', (app) => app.deploy().pass(11 * 60_000), 'failed failed'],
    [
      'a health check that the engine still waits for',
      (app) =>
        app
          .deploy()
          .become({ ...unhealthy, IsUnhealthy: undefined } as never)
          .pass(40 * 60_000),
      'waiting pending',
    ],
    [
      'an old task that may take 30 minutes to stop',
      (app) => slowStop(app).pass(35 * 60_000),
      'waiting pending',
    ],
    ['an old task that outlasts its grace period', (app) => slowStop(app).pass(41 * 60_000), 'failed failed'],
    [
      'a repeated deploy after the service has recovered',
      (app) => updated(app, pauses).run().crash().runFor(6_000).deploy(pauses, 'web:2'),
      'ready pending',
    ],
  ];
  for (const [title, play, verdicts] of cases)
    it(`${title}: ${verdicts}`, () => assert.equal(play(new App()).verdicts, verdicts));

  it('a failure counts although the deploy has a later time than the leader’s', () => {
    const ahead = () => Object.assign(new App(), { skewMs: 1_500 });
    assert.equal(updated(ahead(), pauses).run().crash().web('started').State, 'failed');
    assert.equal(ahead().deploy(noRestart).become(rejected).web('started').State, 'failed');
  });

  it('a paused update is a problem only until all replicas have run the new spec for a while', () => {
    const app = updated(new App(), pauses).run().crash().runFor(1_000);
    const kinds = () =>
      problemsOf(app.store, app.now).flatMap(({ Kind, Object: { Type } }) =>
        Type === 'service' ? Kind : [],
      );
    assert.deepEqual(kinds(), ['update-stuck']);
    app.runFor(20_000);
    assert.deepEqual(kinds(), []);
  });

  it('a repeated deploy continues a paused update, but only once its new task has recovered', () => {
    const three = { replicas: 3, update_config: { delay: '5s', failure_action: 'pause' } };
    const app = updated(new App(), three).run().crash();
    assert.match(app.web().Advice[0]!.Text, /repeat the deploy/);
    assert.equal(app.runFor(1_000).deploy(three, 'web:2').runFor(20_000).count, '1/3');
    // `compose run` and a deploy of other services only send the service back.
    assert.equal(app.deploy(three, 'web:2', {}, ['app_web']).runFor(20_000).count, '1/3');
    assert.equal(app.deploy(three, 'web:2').runFor(20_000).verdicts, 'ready pending');
  });

  it('`compose up -d` ends when its deployment fails for lack of progress', () => {
    const app = new App().deploy({ placement: { constraints: ['node.labels.gpu==yes'] } });
    assert.equal(app.pass(9 * 60_000).progress('started').State, 'waiting');
    assert.equal(app.pass(2 * 60_000).progress('started').State, 'failed');
  });

  it('the history keeps an exit from which the service has recovered', () => {
    const { Deployment } = new App().deploy().crash().runFor(70_000, 5_000).progress();
    assert.equal(outcomeText(Deployment?.Outcome), 'good, after a failure: app_web: exit 7');
  });

  it('a node’s network problem fails both only if it lasts', () => {
    const app = new App().deploy().run();
    const { ID, NodeID } = app.newest();
    const NetworksAttachments = [{ NetworkID: 'n', Addresses: [] }] as never;
    const Problems = [{ Message: 'it fails', BlocksTasks: true }] as never;
    app.apply([
      { op: 'merge', kind: 'task', id: ID, fields: { NetworksAttachments } },
      { op: 'merge', kind: 'node', id: NodeID!, fields: { Problems } },
    ]);
    assert.equal(app.pass(2_000).verdicts, 'waiting pending');
    assert.equal(app.pass(3_000).verdicts, 'failed failed');
    for (const goal of ['started', 'converged'] as const)
      assert.match(
        `${app.web(goal).State} ${app.web(goal).Reason}`,
        /^failed the tasks are running, but on node n\d, it fails/,
      );
  });
});

describe('manager/stack: the progress of a service', () => {
  it('a replica shows why its last task failed, unless a task has run since or the next one has no node', () => {
    const app = new App().deploy().become(rejected);
    assert.equal(
      app.become({ State: 'preparing', Err: 'waiting for networks' }).web().Reason,
      'No such image',
    );
    app.runFor(1_000).deploy({}, 'web:2');
    assert.notEqual(app.web().Reason, 'No such image');
    const crashed = new App().deploy();
    crashed.report(crashed.newest().ID, 'failed').settle();
    const { ID, Status } = crashed.newest();
    const fields = { Status: { ...Status, State: 'pending', Err: 'no suitable node' } } as const;
    crashed.apply([{ op: 'merge', kind: 'task', id: ID, fields }]);
    assert.equal(crashed.web().Replicas[0]!.Reason, 'no suitable node');
  });

  it('outdated tasks and those on a node that is down don’t count, and no replicas are enough', () => {
    assert.equal(updated(new App()).count, '0/1');
    assert.equal(new App().deploy({ replicas: 0 }).verdicts, 'ready pending');
    const app = new App().deploy().run();
    const node = app.newest().NodeID!;
    app.setNode(node, { Status: { State: 'down' }, Private: { DownSince: app.now } });
    assert.deepEqual([app.count, app.web().Reason], ['0/1', `node ${node} is down`]);
  });

  it('a service that returns to an earlier spec waits for a new task', () => {
    const app = updated(new App()).runFor(10_000).deploy();
    assert.deepEqual([app.count, app.web('started').State], ['0/1', 'waiting']);
  });

  it('a job is done when each of its slots has completed in this run', () => {
    const job = { mode: 'replicated-job', replicas: 2, ...noRestart };
    const app = new App().deploy(job).become({ State: 'complete' });
    assert.deepEqual(
      app.web().Replicas.map(({ Name, IsDone }) => `${Name} ${IsDone}`),
      ['1/2 false', '2/2 true'],
    );
    app.report(app.active(app.idOf('web'))[0]!.ID, 'failed').settle();
    assert.match(app.web().Reason!, /^1 of 2 tasks exited and will not be restarted/);
    assert.equal(app.deploy(job, 'web:2').count, '0/2');
  });

  it('a dependent service quotes an error of its dependency only until a later task has run', () => {
    const app = new App().deploy().become(rejected);
    const Labels = { 'shoal.depends-on': 'app_web:service_healthy' };
    const unmet = () => {
      const web = app.store.get('service', app.idOf('web') as never)!;
      return unmetDependencies(
        app.store,
        { ...web, Spec: { ...web.Spec, Name: 'other', Labels } },
        'update',
      ).join();
    };
    assert.ok(unmet().endsWith(`; ${rejected.Err}`), unmet());
    app.run().deploy({}, 'web:2');
    assert.match(unmet(), /is running and healthy$/);
  });

  it('replicas that nothing restarts fail the service only once no other one is starting', () => {
    const app = new App().deploy({ replicas: 2, ...noRestart }).crash();
    assert.equal(app.web('converged').State, 'waiting');
    assert.match(app.run().web('converged').Reason!, /^1 of 2 tasks exited .*: exit 7$/);
  });

  it('a global service has a replica on each eligible node, by the role that the node has now', () => {
    const app = new App([
      makeNode('a'),
      makeNode('drained', { Spec: { Availability: 'drain' } }),
      makeNode('paused', { Spec: { Availability: 'pause' } }),
      makeNode('down', { Status: { State: 'down' } }),
      makeNode('manager', { Spec: { Role: 'manager' }, Private: { Role: 'manager' } }),
      makeNode('promoted', { Spec: { Role: 'manager' } }),
    ]);
    app.deploy({ mode: 'global', placement: { constraints: ['node.role==worker'] } }).runFor(5_000);
    app.setNode('a', { Spec: { Availability: 'pause' } }).settle();
    assert.deepEqual(
      app.web().Replicas.map(({ Name, IsDone }) => `${Name} ${IsDone}`),
      ['a true', 'promoted true'],
    );
  });

  it('a single service may be restarted for ever, and its paused update names the way back', () => {
    assert.equal(new App().deploy().crash().crash().pass(120_000).web('converged').State, 'waiting');
    const { Reason, Advice } = updated(new App(), pauses).run().crash().web('converged');
    assert.match(Reason!, /^service update paused: /);
    assert.equal(plain(Advice[0]?.Command), 'shoal service rollback app_web');
  });

  it('`compose up -d` counts a container that has exited as started, but not one of the old spec', () => {
    assert.equal(new App().deploy().crash().web('started').State, 'ready');
    assert.equal(new App().deploy().crash().deploy({}, 'web:2').web('started').State, 'waiting');
    assert.equal(new App().deploy().become(rejected).become(rejected).web('started').State, 'failed');
  });

  it('`compose up -d` says that a started container of a new project is not healthy yet', () => {
    const app = new App()
      .deploy()
      .become({ State: 'starting', ContainerStatus: { ContainerID: 'c', PID: 1, ExitCode: 0 } });
    assert.equal(stateText(app.web('started'), 'started'), 'started, but not healthy yet');
    assert.equal(stateText(app.run().web('started'), 'started'), 'started');
  });

  it('`compose up -d` fails for an unhealthy update, unless the file tolerates failures', () => {
    for (const [failure_action, goal, expected] of [
      [undefined, 'started', 'failed'],
      ['continue', 'started', 'ready'],
      ['continue', 'healthy', 'failed'],
    ] as const) {
      const app = updated(new App(), { update_config: { order: 'start-first', failure_action } });
      assert.equal(app.become(unhealthy).web(goal).State, expected);
    }
  });
});
