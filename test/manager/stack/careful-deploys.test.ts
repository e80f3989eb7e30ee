/** Releases without any flag, with the real orchestrator and scheduler, and programs that follow a script. */
import assert from 'node:assert/strict';
import { buildServiceState } from '../../../manager/dispatcher/endpoints/endpoint-state.ts';
import { wireTaskStatus } from '../../../manager/dispatcher/messages/task-messages.ts';
import { changeForReport } from '../../../manager/dispatcher/status-batch.ts';
import { updateServiceChanges } from '../../../manager/model/services/service-changes.ts';
import { carefulOf } from '../../../manager/model/services/update-style.ts';
import { problemsOf } from '../../../manager/problems/problems.ts';
import { deploymentsOf } from '../../../manager/stack/deployments.ts';
import { type PlanOptions, planStack } from '../../../manager/stack/plan.ts';
import { reportOf } from '../../../manager/stack/progress.ts';
import type { Goal } from '../../../proto/api/progress.ts';
import type { ServiceId, TaskId } from '../../../proto/objects/ids.ts';
import { dataPlaneLabel, engineIdLabel } from '../../../proto/objects/node-labels.ts';
import type { Task, TaskStatus } from '../../../proto/objects/objects.ts';
import { type DeploymentFailure, outcomeText } from '../../../proto/objects/stack.ts';
import { isActive } from '../../../proto/objects/task-state.ts';
import { compile } from '../../cli/compose/compiler/files.ts';
import { makeNetwork, makeNode } from '../orchestrator/world/objects.ts';
import { Shop } from './shop.ts';

const listening = (...Ports: number[]) => ({ Listening: { Ports, LoopbackPorts: [] } });
const crash = { State: 'failed', Err: 'exit 1' } as const;

/** Each returns a task's status after it has run for `seconds`. `sinceDeploy` is in seconds too. */
const programs: Record<string, (seconds: number, sinceDeploy: number) => Partial<TaskStatus>> = {
  good: () => listening(80),
  checked: () => ({ HasHealthCheck: true }),
  migrates: (seconds) => (seconds < 300 ? listening() : listening(80)),
  'awaits-db': (seconds, sinceDeploy) =>
    sinceDeploy - seconds > 40 ? listening(80) : seconds < 3 ? listening() : crash,
  cycles: (seconds) => (seconds < 40 ? {} : { State: 'complete' }),
  'checked-cycles': (seconds) =>
    seconds < 20 ? { HasHealthCheck: true } : { State: 'failed', IsCleanExit: true },
  once: () => ({ State: 'complete' }),
  crashes: (seconds) => (seconds < 1 ? listening() : crash),
  'crashes-later': (seconds) => (seconds < 20 ? listening(80) : crash),
  'migrates-and-crashes': (seconds) => (seconds < 65 ? listening() : seconds < 85 ? listening(80) : crash),
  'other-port': () => listening(9000),
  localhost: () => ({ HasHealthCheck: true, Listening: { Ports: [], LoopbackPorts: [80] } }),
  'never-listens': () => listening(),
};

function nodeWithMesh(id: string) {
  const Labels = { [engineIdLabel]: id, [dataPlaneLabel]: 'vxlan' };
  return makeNode(id, {
    Description: { Engine: { Labels, Plugins: [{ Type: 'Network', Name: 'overlay' }] } },
  });
}

class Site extends Shop {
  number = 0;
  #deployedMs = 0;
  /** The fewest tasks of `web` that have listened on port 80 at one time, since the last deploy. */
  fewest = 0;
  /** The most tasks of `web` that have run at one time, since the last deploy. */
  most = 0;
  /** How much later than a task's agent the nodes that serve routes notice that its port is open. */
  probeLagMs = 0;

  constructor(names = ['n1', 'n2', 'n3']) {
    super(names.map(nodeWithMesh), { hasRealScheduler: true });
    this.apply([{ op: 'create', kind: 'network', object: makeNetwork('ingress', { Ingress: true }) }]);
  }

  release(services: Record<string, object>, options: Partial<PlanOptions> = {}, forced = ''): this {
    const compiled = compile(JSON.stringify({ services, volumes: { data: {} } }));
    for (const spec of compiled.services) if (spec.Name === forced) spec.TaskTemplate.ForceUpdate = 1;
    const careful = new Map(compiled.services.map((spec) => [spec.Name, carefulOf(spec)]));
    const all = { prune: true, now: this.pass(10).now, newId: this.newId as never, careful, ...options };
    this.apply(planStack(this.store, 'app', compiled, compiled.source, all).changes);
    this.number = this.stack.Deployment!.Number!;
    [this.#deployedMs, this.fewest, this.most] = [this.now, Number.POSITIVE_INFINITY, 0];
    return this;
  }

  live(seconds: number, isOver = () => false): this {
    for (let passed = 0; passed < seconds && !isOver(); passed += 1) {
      const running = this.run()
        .store.list('task')
        .filter(({ Status }) => Status.State === 'running');
      for (const task of running) this.#step(task);
      this.#reportClosedPorts();
      const own = this.settle()
        .tasks(this.idOf('web'))
        .filter(({ Status }) => Status.State === 'running');
      const open = own.filter((task) => isActive(task) && task.Status.Listening?.Ports.includes(80));
      [this.fewest, this.most] = [Math.min(this.fewest, open.length), Math.max(this.most, own.length)];
      this.pass(1_000);
    }
    return this;
  }

  #step(task: Task): void {
    const program = programs[this.image(task).split(':')[0]!]!;
    const status = program(
      (this.now - task.Private.RunningSince!) / 1000,
      (this.now - this.#deployedMs) / 1000,
    );
    const report = { task_id: task.ID, status: wireTaskStatus({ ...task.Status, ...status }) };
    const change = changeForReport(this.store, task.NodeID!, report, this.now);
    if (change) this.apply([change]);
  }

  #reportClosedPorts(): void {
    const ClosedAddresses = this.running(this.idOf('web'))
      .filter(() => 'shoal.route' in this.service(this.idOf('web')).Spec.Labels)
      .filter(
        ({ Status }) =>
          Status.Listening &&
          (!Status.Listening.Ports.includes(80) || this.now < (Status.PortsChangedAt ?? 0) + this.probeLagMs),
      )
      .flatMap(({ NetworksAttachments = [] }) => NetworksAttachments.flatMap(({ Addresses }) => Addresses))
      .map((address) => address.split('/')[0]!);
    const fields = { RouteServer: { IsServing: true, Problems: [], ClosedAddresses } };
    this.apply(this.store.list('node').map(({ ID: id }) => ({ op: 'merge', kind: 'node', id, fields })));
  }

  /** Returns how a command's wait ends, and after how many seconds. */
  wait(goal: Goal = 'healthy'): [state: string, seconds: number] {
    const wait = { stack: 'app', deployment: this.number, goal, askedAtMs: this.now, mostReplicas: 0 };
    const state = () => reportOf(this.store, wait, this.now).progress.State;
    this.live(1).live(1_000, () => state() !== 'waiting');
    return [state(), Math.round((this.now - wait.askedAtMs) / 1000)];
  }

  get outcome() {
    return deploymentsOf(this.stack).find((one) => one.Number === this.number)!.Outcome!;
  }

  get failure(): DeploymentFailure {
    return this.outcome.State === 'failed' ? this.outcome : assert.fail(outcomeText(this.outcome));
  }

  /** Lives until the deployment and its rollback have their outcomes. */
  conclude(): this {
    return this.live(1_000, () => this.stack.Deployment!.Outcome!.State !== 'pending');
  }

  get images(): string[] {
    return this.store
      .list('service')
      .map(({ Spec }) => Spec.TaskTemplate.ContainerSpec.Image)
      .sort();
  }
}

const routed = (image: string, deploy: object = {}, more: object = {}) => ({
  image,
  deploy: { labels: { 'shoal.route': 'a.test=80' }, ...deploy },
  ...more,
});
const data = { volumes: ['data:/data'] };
const noRestart = { restart_policy: { condition: 'none' } };
const proven = (services: Record<string, object>, site = new Site()) => site.release(services).conclude();

describe('manager/stack: a release without any flag', () => {
  for (const replicas of [1, 3]) {
    for (const image of ['good:2', 'migrates', 'awaits-db'])
      it(`${image} × ${replicas} is good, and all replicas serve throughout`, () => {
        const site = proven({ web: routed('good', { replicas }) });
        assert.equal(site.release({ web: routed(image, { replicas }) }).wait('started')[0], 'ready');
        assert.deepEqual(site.serving, Array(replicas).fill(image));
        assert.deepEqual([site.conclude().outcome.State, site.fewest], ['good', replicas]);
      });

    const bad: [image: string, deploy: object, advice: RegExp, seconds: number][] = [
      ['crashes', {}, /its log shows/, 70],
      ['crashes', noRestart, /restart policy/, 5],
      ['other-port', {}, /it listens on 9000/, 65],
      ['never-listens', {}, /start_period/, 610],
    ];
    for (const [image, deploy, advice, limit] of bad)
      it(`${image} × ${replicas} ${JSON.stringify(deploy)} fails within ${limit} s, and stops no old task`, () => {
        const site = proven({ web: routed('good', { replicas, ...deploy }) });
        const old = site.running(site.idOf('web')).map(({ ID }) => ID);
        const [state, seconds] = site
          .release({ web: routed(image, { replicas, ...deploy }) })
          .wait('started');
        assert.deepEqual([state, seconds <= limit], ['failed', true], `${seconds} s`);
        assert.match(site.conclude().failure.Advice!, advice);
        assert.deepEqual([site.outcomes, site.images], ['good failed good', ['good']]);
        assert.deepEqual(
          site.running(site.idOf('web')).map(({ ID }) => ID),
          old,
        );
      });

    it(`a crash after 20 s × ${replicas} goes back after the command has ended`, () => {
      const site = proven({ web: routed('good', { replicas }) });
      assert.equal(site.release({ web: routed('crashes-later', { replicas }) }).wait()[0], 'ready');
      assert.deepEqual(site.conclude().serving, Array(replicas).fill('good'));
      assert.equal(site.outcomes, 'good failed good');
    });
  }

  for (const [web, seconds] of [
    [{ image: 'good:2' }, 5],
    [{ image: 'checked' }, 1],
    [routed('good:2'), 1],
  ] as const)
    it(`${JSON.stringify(web)} is awaited for ${seconds} s`, () =>
      assert.deepEqual(
        proven({ web: { image: 'good' } })
          .release({ web })
          .wait(),
        ['ready', seconds],
      ));

  it('a release is still watched after a migration that has taken more than a minute', () => {
    const site = proven({ web: routed('good') }).release({ web: routed('migrates-and-crashes') });
    assert.deepEqual([site.conclude().outcomes, site.images], ['good failed good', ['good']]);
  });

  it('a port that opens after a migration is not held to be closed while the nodes have yet to test it', () => {
    const site = proven({ web: routed('good') });
    site.probeLagMs = 5_000;
    assert.equal(site.release({ web: routed('migrates') }).conclude().outcomes, 'good good');
  });

  it('a changed MAC address replaces the task, and two tasks never have it at once', () => {
    const withMac = (MacAddress: string) => {
      const settings = JSON.stringify({ Endpoints: { shop_default: { MacAddress } } });
      return { web: routed('good', { labels: { 'shoal.route': 'a.test=80', 'shoal.container': settings } }) };
    };
    const site = proven(withMac('02:00:00:00:00:01'));
    const [old] = site.running(site.idOf('web'));
    assert.equal(site.release(withMac('02:00:00:00:00:02')).wait()[0], 'ready');
    assert.notEqual(site.running(site.idOf('web'))[0]!.ID, old!.ID);
    assert.equal(site.most, 1);
  });

  it('only the first replica of a worker holds up the next one, and two never overlap', () => {
    const site = proven({ web: { image: 'good', deploy: { replicas: 5 } } });
    assert.deepEqual(site.release({ web: { image: 'good:2', deploy: { replicas: 5 } } }).wait(), [
      'ready',
      10,
    ]);
    assert.equal(site.most, 5);
  });

  for (const image of ['cycles', 'checked-cycles'])
    it(`a worker that ends and starts again by design is good: ${image}`, () => {
      const site = proven({ web: { image: 'good' } }).release({ web: { image } });
      assert.equal(site.conclude().outcomes, 'good good');
    });

  it('a program with a port that only runs once replaces the old one', () => {
    const site = proven({ web: routed('good', noRestart) }).release({ web: routed('once', noRestart) });
    assert.deepEqual([site.wait()[0], site.serving], ['ready', []]);
  });

  const memory = { resources: { reservations: { memory: '5G' } } };
  const stopsFirst: [why: string, deploy: object, more?: object][] = [
    ['data', {}, data],
    ['a host’s port', {}, { ports: [{ target: 80, published: 81, mode: 'host' }] }],
    ['an explicit order', { update_config: { order: 'stop-first' } }],
    ['no memory for both', memory],
    ['no node for both', { placement: { max_replicas_per_node: 1 } }],
  ];
  for (const [why, deploy, more] of stopsFirst)
    it(`the old task stops first with ${why}`, () => {
      const site = proven({ web: routed('good', deploy, more) }, new Site(['n1']));
      const [state, seconds] = site.release({ web: routed('good:2', deploy, more) }).wait();
      assert.deepEqual([state, seconds <= 3, site.most, site.serving], ['ready', true, 1, ['good:2']]);
    });

  it('an update_config without an order or a failure action keeps those defaults', () => {
    const deploy = { replicas: 4, update_config: { parallelism: 2 } };
    const site = proven({ web: routed('good', deploy) }).release({ web: routed('awaits-db', deploy) });
    assert.deepEqual([site.conclude().outcomes, site.fewest, site.most], ['good good', 4, 6]);
  });

  for (const [title, deploy, options] of [
    ['--no-rollback-on-failure', {}, { rollsBack: false }],
    ['failure_action: pause', { update_config: { failure_action: 'pause' } }, {}],
  ] as const)
    it(`${title} only stops`, () => {
      const web = (image: string) => ({ web: routed(image, { replicas: 3, ...deploy }) });
      const site = proven(web('good')).release(web('crashes'), options).conclude().live(30);
      assert.deepEqual([site.outcomes, site.images, site.fewest], ['good failed', ['crashes'], 3]);
      assert.equal(site.service(site.idOf('web')).UpdateStatus?.State, 'paused');
      assert.deepEqual([site.release(web('good:2')).wait()[0], site.fewest], ['ready', 3]);
    });

  it('an update through Docker’s API stops the old task first, as Swarm does', () => {
    const site = proven({ web: routed('good') });
    const web = site.service(site.idOf('web'));
    const spec = {
      ...web.Spec,
      TaskTemplate: { ...web.Spec.TaskTemplate, ContainerSpec: { Image: 'crashes' } },
    };
    site.apply(updateServiceChanges(site.store, web, { spec }, site.now, site.newId as never).changes);
    assert.equal(site.live(3).service(web.ID).UpdateStatus?.State, 'paused');
    assert.deepEqual(site.serving, []);
  });

  it('a crash loop of a worker never reaches its second replica', () => {
    const web = (image: string) => ({
      web: { image, deploy: { replicas: 3, restart_policy: { delay: '1s' } } },
    });
    const site = proven(web('good')).release(web('crashes')).conclude();
    assert.deepEqual([site.outcomes, site.fewest], ['good failed good', 2]);
  });

  it('an update that nobody watches any more is paused after 10 minutes', () => {
    const site = proven({ web: routed('good') })
      .release({ web: routed('crashes') })
      .live(3);
    const web = site.service(site.idOf('web'));
    const spec = { ...web.Spec, Labels: { ...web.Spec.Labels, team: 'shop' } };
    site.apply(updateServiceChanges(site.store, web, { spec }, site.now, site.newId as never).changes);
    assert.deepEqual([site.live(620).outcomes, site.fewest], ['good replaced', 1]);
    assert.equal(site.service(web.ID).UpdateStatus?.State, 'paused');
  });

  it('an unchanged service that exits again when `up` starts it takes no release back', () => {
    const services = (image: string) => ({
      web: routed(image),
      task: { image: 'good:t', deploy: noRestart },
    });
    const site = proven(services('good'));
    site.report(site.newest('task').ID, 'failed').live(2).release(services('good:2'), {}, 'app_task').live(1);
    site.report(site.newest('task').ID, 'failed').conclude();
    assert.deepEqual(site.images, ['good:2', 'good:t']);
    assert.match(site.failure.NoRollback!, /has not changed service app_task/);
  });

  describe('behind a published port', () => {
    const published = (image: string, ports = ['8081:80', '8443:443']) => ({ web: { image, ports } });
    const reached = (site: Site) =>
      buildServiceState(site.store, site.idOf('web') as ServiceId)!
        .endpoints!.filter(({ is_draining }) => !is_draining)
        .map(({ task_id }) => site.image(site.store.get('task', task_id as TaskId)!));

    it('a slow start gets no connections, and a port that never worked is not awaited', () => {
      const site = proven(published('good')).release(published('migrates'));
      assert.deepEqual(reached(site.live(200)), ['good']);
      assert.deepEqual(
        [site.conclude().outcomes, site.fewest, reached(site)],
        ['good good', 1, ['migrates']],
      );
    });

    for (const [image, advice] of [
      ['other-port', /it listens on 9000, so correct `ports`/],
      ['localhost', /only on localhost/],
    ] as const)
      it(`${image} fails, and stops no old task`, () => {
        const site = proven(published('good')).release(published(image));
        assert.deepEqual(site.wait('started')[0], 'failed');
        assert.match(site.conclude().failure.Advice!, advice);
        assert.deepEqual([site.outcomes, site.fewest], ['good failed good', 1]);
      });

    it('a new target of a port that worked is awaited, also at the second try', () => {
      const site = proven(published('good'));
      for (const image of ['good:2', 'good:3']) {
        site.release(published(image, ['8081:81']), { rollsBack: false });
        assert.match(site.conclude().failure.Reason, /does not listen on 81/);
      }
    });

    it('the old target stays until a new task listens, and the old tasks then get no connections', () => {
      const replicated = (image: string, port: string) => ({
        web: { image, ports: [port], deploy: { replicas: 2 } },
      });
      const site = proven(replicated('good', '8081:80'));
      const seen = new Set<string>();
      const look = () => {
        const { ports } = buildServiceState(site.store, site.idOf('web') as ServiceId)!;
        seen.add(`${ports![0]!.target_port} ${[...new Set(reached(site))]}`);
        return false;
      };
      site.release(replicated('good', '8081:8080')).live(100, look);
      site.release(replicated('other-port', '8081:9000')).live(100, look);
      assert.deepEqual([...seen], ['80 good', '9000 other-port']);
    });

    it('a replica that the release adds gets no connections either', () => {
      const site = proven(published('good'));
      site.release({ web: { ...published('other-port').web, deploy: { replicas: 3 } } });
      assert.deepEqual(reached(site.live(30)), ['good']);
    });

    for (const more of [{}, data])
      it(`a repeated \`up -d\` fails again: ${JSON.stringify(more)}`, () => {
        const services = (image: string) => ({ web: { ...published(image).web, ...more } });
        const site = proven(services('good')).release(services('localhost'), { rollsBack: false }).conclude();
        assert.equal(site.release(services('localhost')).wait('started')[0], 'failed');
      });

    it('a single port whose two numbers change is awaited', () => {
      const site = proven(published('good', ['8081:80'])).release(published('good', ['8082:8080']));
      assert.equal(site.conclude().outcomes, 'good failed good');
    });

    it('a database that stays with a closed port is a problem, whose advice warns of its data', () => {
      const db = (image: string) => ({ web: { ...published(image).web, ...data } });
      const site = proven(db('good')).release(db('localhost')).conclude().live(60);
      assert.match(outcomeText(site.outcome), /^failed, and app_web kept the new image: /);
      const paused = problemsOf(site.store, site.now).find(({ Kind }) => Kind === 'update-stuck');
      assert.ok(paused!.Advice.some(({ Text }) => /unless its new image has converted its data/.test(Text)));
    });

    it('the start period of a health check extends the wait for the port', () => {
      const { web } = published('localhost');
      const site = proven(published('good'));
      site.release({ web: { ...web, healthcheck: { test: 'true', start_period: '3m' } } });
      assert.deepEqual([site.live(170).outcome.State, site.live(20).outcome.State], ['pending', 'failed']);
    });

    it('a port may move, or be given up', () => {
      const site = proven(published('good')).release(published('other-port', ['8081:9000']));
      site.conclude().release(published('never-listens', ['53:53/udp']));
      assert.equal(site.conclude().outcomes, 'good good good');
    });
  });

  it('`up -d` waits for an added service whose failure takes the deploy back, but not for a new project', () => {
    const web = { image: 'good' };
    const services = { web, worker: { image: 'crashes' } };
    assert.equal(proven({ web }).release(services).wait('started')[0], 'failed');
    assert.equal(proven({ web }).release(services, { rollsBack: false }).wait('started')[0], 'ready');
    assert.equal(new Site().release(services).wait('started')[0], 'ready');
  });

  describe('with data', () => {
    const before = { web: routed('good'), db: { image: 'good:db', ...data } };
    const stays = { Services: ['app_db'], Target: 1 };

    it('a database on a new image stays while the rest goes back, and the printed rollback takes it back', () => {
      const site = proven(before).release({ web: routed('crashes'), db: { image: 'good:new', ...data } });
      assert.deepEqual([site.conclude().images, site.failure.Stays], [['good', 'good:new'], stays]);
      assert.match(outcomeText(site.outcome), /^failed and rolled back except app_db: /);
      site.rollBack(1);
      assert.deepEqual(site.images, ['good', 'good:db']);
    });

    it('it stays also if it has failed itself, and then never counts as proven', () => {
      const broken = { web: routed('good:2'), db: { image: 'crashes', ...data } };
      const site = proven(before).release(broken).conclude();
      assert.deepEqual([site.images, site.failure.Stays], [['crashes', 'good'], stays]);
      assert.match(site.release(broken).conclude().failure.NoRollback!, /has not changed service app_db/);
    });

    it('it goes back if only its settings are new, or with --rollback-on-failure', () => {
      const site = proven(before);
      site.release({ web: routed('crashes'), db: { ...before.db, environment: ['A=1'] } }).conclude();
      assert.deepEqual([site.failure.IsRolledBack, site.failure.Stays], [true, undefined]);
      site.release({ ...before, db: { image: 'crashes', ...data } }, { rollsBack: true }).conclude();
      assert.deepEqual(site.images, ['good', 'good:db']);
    });

    it('a dependency that the deploy has added stays with it', () => {
      const deploy = { labels: { 'shoal.depends-on': 'cache:service_started' } };
      const added = { cache: { image: 'good:cache' }, other: { image: 'good:other' } };
      const site = proven(before);
      site.release({ web: routed('crashes'), db: { image: 'good:new', deploy, ...data }, ...added });
      assert.deepEqual(site.conclude().images, ['good', 'good:cache', 'good:new']);
    });
  });

  it('a release that was replaced within its first minute is not undone for the next one’s fault', () => {
    const site = proven({ web: routed('good') });
    site.release({ web: routed('good:2') }).live(10);
    assert.deepEqual(site.release({ web: routed('crashes') }).conclude().images, ['good:2']);
  });
});
