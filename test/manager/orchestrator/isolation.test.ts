import assert from 'node:assert/strict';
import { deployedByShoal } from '../../../manager/model/services/service-changes.ts';
import { explainTask } from '../../../manager/model/task-reason.ts';
import { whatIf } from '../../../manager/what-if/what-if.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { ClusterNode, Mount } from '../../../proto/objects/objects.ts';
import { previousShoaldLabels, shoaldLabels } from '../../shoald-labels.ts';
import { VirtualClock } from '../../simulation/effects/clock.ts';
import { seededRandom } from '../../simulation/effects/random.ts';
import { makeNode, makeSpec, overlay } from './world/objects.ts';
import { World } from './world/world.ts';

type Overrides = Parameters<typeof makeSpec>[0];

const withDriver = (DriverConfig: { Name: string; Options?: Record<string, string> }): Mount => ({
  Type: 'volume',
  Source: 'd',
  Target: '/d',
  VolumeOptions: { DriverConfig },
});
const onServer = withDriver({ Name: 'local', Options: { type: 'nfs', o: 'addr=nas', device: ':/d' } });
const mounting = (...Mounts: Mount[]): Overrides => ({ TaskTemplate: { ContainerSpec: { Mounts } } });
const bind = (Source: string): Mount => ({ Type: 'bind', Source, Target: '/d' });
const job = (Labels: Record<string, string>): Overrides => ({
  ...mounting(),
  Labels: { 'shoal.cron': '* * * * *', ...Labels },
  Mode: { Replicated: undefined, ReplicatedJob: {} },
});
const holdMs = 25_000;
const dayMs = 86_400_000;

/** Has the worker `w`, which gets the first task, and the managers m1 to mN. */
class SharedWorld extends World {
  constructor(managers = 3, Labels: Record<string, string> = shoaldLabels) {
    const Description = { Engine: { Labels } };
    const ManagerStatus = { Reachability: 'reachable', Addr: '10.0.0.1:2377' } as const;
    const others = Array.from({ length: managers }, (_, at) =>
      makeNode(`m${at + 1}`, { Description, ManagerStatus }),
    );
    super([makeNode('w', { Description }), ...others]);
  }

  add(over: Overrides = {}): this {
    const base = makeSpec({ Name: 'db', Mode: { Replicated: { Replicas: 1 } }, ...mounting(onServer) });
    return this.createService('db', overlay(base, over));
  }

  mark(): this {
    this.apply([deployedByShoal({ op: 'update', kind: 'service', object: this.service('db') })]);
    return this;
  }

  deploy(over: Overrides = {}): this {
    this.add(over).mark();
    return this.service('db').JobStatus ? this.pass(60_000).run() : this.run();
  }

  /** Jobs don't end here. */
  override workable() {
    return super
      .workable()
      .filter((task) => task.DesiredState !== 'complete' || task.Status.State !== 'running');
  }

  setStatus(id: string, Status: Omit<ClusterNode['Status'], 'Addr'>): this {
    this.apply([
      { op: 'merge', kind: 'node', id: id as NodeId, fields: { Status: { ...Status, Addr: '10.0.0.1' } } },
    ]);
    return this.run();
  }

  lose(id = 'w'): this {
    return this.setStatus(id, { State: 'down' });
  }

  /** The nodes of the tasks that were started and have not reported their end. */
  after(durationMs: number): string {
    this.pass(durationMs).run();
    return this.tasks('db')
      .flatMap(({ NodeID, Status }) => (Status.State === 'running' ? NodeID : []))
      .join(' ');
  }

  get why(): string {
    return explainTask(this.store, this.tasks('db')[0]!, this.now);
  }
}

describe('tasks that must never run twice by default', () => {
  const cases: [what: string, over: Overrides, fate: 'at once' | 'after the stop' | 'never'][] = [
    ['a volume on a server', {}, 'after the stop'],
    ['a volume with a driver', mounting(withDriver({ Name: 'rbd' })), 'after the stop'],
    [
      'a host path that ties nothing',
      { ...mounting(bind('/mnt/share')), Labels: { 'shoal.volume.sticky': 'false' } },
      'after the stop',
    ],
    ['a scheduled job', job({}), 'after the stop'],
    ['a job that allows overlap', job({ 'shoal.cron.overlap': 'allow' }), 'at once'],
    ['no mount', mounting(), 'at once'],
    ['a read-only volume', mounting({ ...onServer, ReadOnly: true }), 'at once'],
    [
      'a volume in memory',
      mounting(withDriver({ Name: 'local', Options: { type: 'tmpfs', device: 'tmpfs' } })),
      'at once',
    ],
    ['a socket', mounting(bind('/var/run/docker.sock')), 'at once'],
    ['stop-on-isolation=false', { Labels: { 'shoal.partition.stop-on-isolation': 'false' } }, 'at once'],
    ['partition=replace', { Labels: { 'shoal.partition': 'replace' } }, 'at once'],
    ['volume.overlap', { Labels: { 'shoal.volume.overlap': 'true' } }, 'at once'],
    ['partition=never', { Labels: { 'shoal.partition': 'never' } }, 'never'],
    ['a local volume too', mounting(onServer, { Type: 'volume', Source: 'own', Target: '/own' }), 'never'],
    ['a constraint for one node', { TaskTemplate: { Placement: { Constraints: ['node.id==w'] } } }, 'never'],
    ['no restart policy', { TaskTemplate: { RestartPolicy: { Condition: 'none' } } }, 'never'],
  ];
  for (const [what, over, fate] of cases) {
    it(`${what}: a lost task is replaced ${fate}`, () => {
      const world = new SharedWorld().deploy(over);
      assert.deepEqual(
        world.running('db')[0]!.Private.Isolation,
        fate === 'after the stop' ? { LimitMs: 10_000 } : undefined,
      );
      assert.equal(world.lose().after(holdMs - 1), fate === 'at once' ? 'w m1' : 'w');
      assert.equal(world.after(1), fate === 'never' ? 'w' : 'w m1');
    });
  }

  it('keeps Swarm’s rule for other clients, and for several replicas', () => {
    assert.equal(new SharedWorld().add().run().lose().after(0), 'w m1');
    assert.equal(
      new SharedWorld()
        .deploy({ Mode: { Replicated: { Replicas: 2 } } })
        .lose()
        .after(0),
      'w m1 m2',
    );
  });

  it('stops a task of a service with partition=wait only after that time', () => {
    const world = new SharedWorld().deploy({ Labels: { 'shoal.partition': 'wait:10m' } });
    assert.equal(world.running('db')[0]!.Private.Isolation?.LimitMs, 600_000);
    assert.deepEqual([world.lose().after(614_999), world.after(1)], ['w', 'w m1']);
  });

  for (const [what, create, reason] of [
    ['with only one manager', () => new SharedWorld(1).deploy(), /only one manager/],
    [
      'on a node that can’t stop it',
      () => new SharedWorld(3, previousShoaldLabels).deploy(),
      /could not be told/,
    ],
    [
      'that has not confirmed a later limit',
      () => new SharedWorld().add().run().mark().run(),
      /could not be told/,
    ],
  ] as const) {
    it(`waits for a task ${what}, even through an update, until its node is removed`, () => {
      const world = create().lose();
      assert.match(world.why, reason);
      assert.equal(world.after(60_000), 'w');
      world.updateService('db', (spec) => overlay(spec, { TaskTemplate: { ForceUpdate: 1 } })).runFor(5_000);
      assert.equal(world.after(2 * dayMs), 'w');
      world.apply([{ op: 'remove', kind: 'node', id: 'w' as NodeId }]);
      assert.equal(world.run().after(0), 'm1');
    });
  }

  it('gives a running task its limit without a restart, and relies on it once it is confirmed', () => {
    const world = new SharedWorld().add().run().mark().run();
    const [task, ...others] = world.tasks('db');
    assert.deepEqual([task!.Private.Isolation, others], [{ LimitMs: 10_000, IsLate: true }, []]);
    world.apply([
      {
        op: 'merge',
        kind: 'task',
        id: task!.ID,
        fields: { Status: { ...task!.Status, IsolationLimitMs: 10_000 } },
      },
    ]);
    assert.equal(world.lose().after(holdMs), 'w m1');
  });

  it('withdraws the limit when only one manager is left', () => {
    const world = new SharedWorld().deploy();
    world.apply(['m2', 'm3'].map((id) => ({ op: 'remove', kind: 'node', id: id as NodeId })));
    assert.equal(world.run().running('db')[0]!.Private.Isolation, undefined);
  });

  it('waits while the host answers, because its daemon is dead or hangs', () => {
    const world = new SharedWorld().deploy().setStatus('w', { State: 'down', IsHostUp: true });
    assert.equal(world.after(dayMs), 'w');
    assert.match(world.why, /its host answers/);
    assert.deepEqual([world.lose().after(holdMs - 1), world.after(1)], ['w', 'w m1']);
  });

  it('waits while another manager is away, even if it is demoted, because it may tell the node to go on', () => {
    const world = new SharedWorld().deploy().lose('m3').lose();
    world.apply([
      { op: 'merge', kind: 'node', id: 'm3' as NodeId, fields: { ManagerStatus: undefined } as never },
    ]);
    assert.equal(world.after(dayMs), 'w');
    assert.match(world.why, /away too \(m3\)/);
    world.setStatus('m3', { State: 'ready' });
    assert.deepEqual([world.after(holdMs - 1), world.after(1)], ['w', 'w m1']);
  });

  it('counts the time again under a new leader', () => {
    const world = new SharedWorld()
      .deploy()
      .lose()
      .pass(holdMs - 1);
    world.newLeader();
    assert.deepEqual([world.after(holdMs - 1), world.after(1)], ['w', 'w m1']);
  });

  it('replaces the task of a host that has shut down, even with one manager', () => {
    const world = new SharedWorld(1).deploy().setStatus('w', { State: 'down', HasShutDown: true });
    assert.deepEqual([world.after(holdMs - 1), world.after(1)], ['w', 'w m1']);
  });

  it('starts no further run of a job while its lost task may run', () => {
    const world = new SharedWorld(1).deploy(job({})).lose();
    assert.equal(world.after(120_000), 'w');
    assert.deepEqual(
      world.service('db').Private.Cron!.Runs.map(({ Outcome }) => Outcome),
      ['running', 'skipped', 'skipped'],
    );
  });
});

describe('node what-if, about a task that must never run twice', () => {
  async function without(world: SharedWorld, nodeId: string) {
    const probes = {
      hasImage: async () => true,
      askRegistry: async () => ({}),
      managersWith: async () => [],
      hasKeepalived: async () => false,
    };
    const question = {
      nodeIds: [nodeId as NodeId],
      isShown: () => true,
      probes,
      signal: new AbortController().signal,
    };
    const { Losses } = await whatIf(world.store, question, {
      clock: new VirtualClock(),
      random: seededRandom(1),
    });
    const [affected] = Losses[0]!.Services;
    return affected && [affected.Outcome, affected.DelayMs, ...affected.Obstacles.map(({ Cause }) => Cause)];
  }

  it('includes the wait for its stop', async () => {
    assert.deepEqual(await without(new SharedWorld().deploy(), 'w'), ['moves', holdMs]);
  });

  it('says that it is waited for with one manager, or while a manager is away', async () => {
    for (const world of [new SharedWorld(1).deploy(), new SharedWorld().deploy().lose('m3')])
      assert.deepEqual(await without(world, 'w'), ['down', 0, 'partition-policy']);
  });

  it('says that it outlasts the quorum only if another node has a manager', async () => {
    assert.equal(await without(new SharedWorld(1).deploy(), 'm1'), undefined);
    const withoutM3 = (world: SharedWorld) => {
      const ManagerStatus = { Reachability: 'unreachable', Addr: '10.0.0.1:2377' } as const;
      world.apply([{ op: 'merge', kind: 'node', id: 'm3' as NodeId, fields: { ManagerStatus } }]);
      return world.lose('m3');
    };
    assert.equal(await without(withoutM3(new SharedWorld().deploy()), 'm2'), undefined);
    const onManager = withoutM3(new SharedWorld().lose().deploy());
    assert.deepEqual(await without(onManager, 'm2'), ['down', 0, 'quorum', 'isolation']);
  });
});

describe('a job on a drained node', () => {
  const drain = (world: SharedWorld, Labels = {}) =>
    world.setNode('w', { Spec: { Availability: 'drain', Labels } }).run();
  for (const Mode of [{ ReplicatedJob: {} }, { GlobalJob: {} }]) {
    const running = () => new SharedWorld(1).deploy({ ...job({}), Mode: { Replicated: undefined, ...Mode } });

    it(`${Object.keys(Mode)}: finishes there, and its run lasts until then`, () => {
      const world = drain(running());
      const [task, ...others] = world.tasks('db');
      for (const { ID } of others) world.report(ID, 'complete');
      assert.equal(world.after(30_000), 'w');
      assert.match(world.why, /the job finishes there first/);
      const outcome = () => world.service('db').Private.Cron!.Runs[0]!.Outcome;
      assert.equal(outcome(), 'running');
      assert.deepEqual([world.report(task!.ID, 'complete').after(0), outcome()], ['', 'complete']);
    });

    it(`${Object.keys(Mode)}: stops at once with --now`, () => {
      assert.equal(drain(drain(running()), { 'shoal.drain': 'at-once' }).after(0), 'm1');
    });
  }
});
