/** Tests where tasks with volumes run, using the orchestrator, the scheduler and the volume records together. */

import assert from 'node:assert/strict';
import { stackObjectChecks } from '../../../manager/api/validation/stack-object-checks.ts';
import { explainTask } from '../../../manager/model/task-reason.ts';
import { volumesWithProblems } from '../../../manager/model/volume-descriptions.ts';
import { liveTasksOf } from '../../../manager/model/volumes/users.ts';
import { planImport } from '../../../manager/stack/cluster-import.ts';
import { volumeOwnership } from '../../../manager/volumes/ownership.ts';
import type { NewId, VolumeId } from '../../../proto/objects/ids.ts';
import { type Mount, stackLabel, type Volume } from '../../../proto/objects/objects.ts';
import { oldCopyName, stagingName } from '../../../proto/volumes/copy-names.ts';
import { plain } from '../../plain.ts';
import { makeNode, makeSpec } from '../orchestrator/world/objects.ts';
import { mount, VolumeWorld } from './volume-world.ts';

const replicas = (Replicas: number) => ({ Mode: { Replicated: { Replicas } } });
const on = (node: string) => ({ Placement: { Constraints: [`node.hostname==${node}`] } });
const sticky = (value: boolean) => ({ Labels: { 'shoal.volume.sticky': String(value) } });
const down = { Status: { State: 'down' as const } };
const ready = { Status: { State: 'ready' as const } };

describe('manager/volumes/ownership', () => {
  let world: VolumeWorld;

  /** Places a database on n1, and then makes the scheduler prefer other nodes over n1. */
  function database(over: Parameters<VolumeWorld['add']>[2] = {}): VolumeWorld {
    world.add('db', [mount('data')], over).run();
    assert.deepEqual(world.nodes('db'), ['n1']);
    return world.load('n1');
  }

  beforeEach(() => {
    world = new VolumeWorld();
  });

  afterEach('events have triggered every decision', () => assert.deepEqual(world.settle().unsettled(), []));

  describe('a task whose volume is on one node', () => {
    const events: Record<string, () => unknown> = {
      'an update': () => world.force('db'),
      'a crash': () => world.report(world.running('db')[0]!.ID, 'failed'),
      'scaling to 0 and back': () => world.scale('db', 0).runFor(5_000).scale('db', 1),
      'removal and creation': () =>
        world
          .removeService('db')
          .run()
          .add('db', [mount('data')]),
      'a drain': () =>
        world
          .setNode('n1', { Spec: { Availability: 'drain' } })
          .runFor(20_000)
          .setNode('n1', { Spec: { Availability: 'active' } }),
      'a reboot': () =>
        world
          .setNode('n1', { Status: { State: 'down', HasShutDown: true } })
          .runFor(20_000)
          .setNode('n1', ready),
    };
    for (const [event, cause] of Object.entries(events)) {
      it(`returns to that node after ${event}`, () => {
        const before = database().running('db')[0]!.ID;
        cause();
        world.runFor(20_000);
        assert.deepEqual(world.nodes('db'), ['n1']);
        assert.notEqual(world.running('db')[0]!.ID, before);
      });
    }
  });

  it('does not replace a task whose volume is on a node that is down, and says how to end the wait', () => {
    const [task] = database().running('db');
    world.setNode('n1', down).runFor(3_600_000, 600_000);
    assert.deepEqual(
      world.active('db').map(({ ID }) => ID),
      [task!.ID],
    );
    const expected =
      /volume data is on node n1, which is down.*"shoal volume inspect --pretty data" shows how to continue/;
    assert.match(world.wait('db'), expected);
    assert.match(plain(explainTask(world.store, world.task(task!.ID), world.now)), expected);
    assert.deepEqual(world.assign('data', 'n3').run().nodes('db'), ['n3']);
  });

  it('keeps a volume’s record after its node is removed, until the same machine joins again', () => {
    database().has('n1', world.marked('data')).run();
    const copy = world.marked('data');
    world.removeNode('n1').runFor(10_000);
    assert.match(world.wait('db'), /volume data is on node n1, which is not in the cluster/);
    assert.deepEqual(world.has('n2', { Name: 'data' }).run().nodes('db'), []);
    assert.deepEqual(world.has('n3', copy).run().nodes('db'), ['n3']);
  });

  it('a task waits for the Docker Swarm host that holds its imported volume, and starts when that host joins', () => {
    const spec = makeSpec({ Name: 'db', TaskTemplate: { ContainerSpec: { Mounts: [mount('data')] } } });
    const tasks = [{ Service: 'db', Slot: 2, Hostname: 'n4' }];
    const { changes, summary } = planImport(
      world.store,
      { networks: [], configs: [], secrets: [], services: [spec], nodeLabels: {}, tasks },
      {
        now: world.now,
        newId: world.newId as NewId,
        origin: 'a Swarm',
        check: stackObjectChecks(world.store),
      },
    );
    assert.deepEqual(summary.volumes, [{ name: 'data', hostname: 'n4' }]);
    world.apply(changes);
    const { ID } = world.store.list('service')[0]!;
    assert.match(
      world.has('n1', { Name: 'data' }).run().wait(ID),
      /is on node n4, which is not in the cluster/,
    );
    world.apply([{ op: 'create', kind: 'node', object: makeNode('n4') }]);
    assert.deepEqual(world.has('n4', { Name: 'data' }).run().nodes(ID), ['n4']);
  });

  it('suggests commands when the volume’s node is drained or unsuitable', () => {
    database().force('db', on('n2')).runFor(1_000);
    assert.match(
      world.wait('db'),
      /on node n1, which cannot take the task \(.*constraint.*"shoal volume move data NODE"/,
    );
    assert.deepEqual(world.nodes('db'), ['n1'], 'the old task keeps serving');
    world.setNode('n1', { Spec: { Availability: 'drain' } }).runFor(20_000);
    assert.match(world.wait('db'), /drained. Run "shoal node update --availability active n1"/);
  });

  for (const [damage, copies, text] of [
    ['missing', [], /volume data is missing on node n1/],
    ['replaced', [{ Name: 'data' }], /volume data on node n1 is not the one that had the data/],
  ] as const) {
    it(`a task waits for the user’s decision when its volume is ${damage}`, () => {
      database().has('n1', world.marked('data')).run().scale('db', 0).run();
      world
        .has('n1', ...copies)
        .scale('db', 1)
        .run();
      assert.match(world.wait('db'), text);
      assert.deepEqual(world.assign('data', 'n1').run().nodes('db'), ['n1']);
    });
  }

  describe('a volume without a record', () => {
    it('is used on the only node that has it', () => {
      world
        .has('n3', { Name: 'data' })
        .load('n3')
        .add('db', [mount('data')])
        .run();
      assert.deepEqual(world.nodes('db'), ['n3']);
    });

    it('makes the task wait for the user’s choice when several nodes have a copy', () => {
      world
        .has('n2', { Name: 'data' })
        .has('n3', { Name: 'data' })
        .add('db', [mount('data')])
        .run();
      assert.match(
        world.wait('db'),
        /volume data exists on nodes n2, n3.*"shoal volume assign data n2" or "shoal volume assign data n3"/,
      );
      assert.deepEqual(world.assign('data', 'n3').run().nodes('db'), ['n3']);
    });

    it('is recorded without a restart if its task already runs', () => {
      database().runFor(10_000).has('n2', { Name: 'data' });
      const running = world.running('db');
      world.apply([{ op: 'remove', kind: 'volume', id: world.volume('data')!.ID }]);
      world.run();
      assert.deepEqual([world.running('db'), world.volume('data')?.NodeID], [running, 'n1']);
    });

    it('is recorded when the only node with a copy is removed, and its task then waits for that machine to rejoin', () => {
      world
        .has('n1', { Name: 'data' })
        .removeNode('n1')
        .add('db', [mount('data')])
        .runFor(10_000);
      assert.match(world.wait('db'), /volume data is on node n1, which is not in the cluster/);
      world.setNode('n3', { Description: { Hostname: 'n1' } }).has('n3', { Name: 'data' });
      assert.deepEqual(world.run().nodes('db'), ['n3']);
    });

    it('is listed as a problem after its node’s removal only when a service mounts the volume', () => {
      const names = () => volumesWithProblems(world.store).map(({ name }) => name);
      world.has('n1', { Name: 'data' }).removeNode('n1').run();
      assert.deepEqual(names(), []);
      world.add('db', [mount('data')]).run();
      assert.deepEqual(names(), ['data']);
    });

    it('is not recorded when its node is removed, if no task depends on that node’s copy', () => {
      const unused = { ID: world.newId<VolumeId>(), Generation: 0 };
      const names = [
        'uploads',
        'twice',
        oldCopyName('old', world.now),
        stagingName('a'.repeat(25), unused.ID),
      ];
      const copies = names.map((Name) => ({ Name }));
      world
        .add('web', [mount('uploads')], replicas(2))
        .run()
        .has('n2', { Name: 'twice' });
      world.has('n1', ...copies, { Name: 'nfs', IsExternal: true }, { Name: 'new', Marker: unused });
      assert.deepEqual(world.removeNode('n1').store.list('volume'), []);
    });

    for (const [what, before] of [
      ['loses shoal.volume.sticky=false', sticky(false)],
      ['is scaled to one replica', replicas(2)],
    ] as const) {
      it(`a task stays on its node when its service ${what} while the task is being assigned`, () => {
        world
          .has('n3', { Name: 'data' })
          .load('n3')
          .add('db', [mount('data')], before)
          .settle();
        const assignments = world.assignments();
        world.updateService('db', (spec) => ({ ...spec, Labels: {}, ...replicas(1) }));
        world.apply(assignments);
        assert.deepEqual(world.run().nodes('db'), ['n3']);
      });
    }

    it('is not tied to a node where a task has only read it', () => {
      const on = (node: string) => ({
        TaskTemplate: { Placement: { Constraints: [`node.hostname==${node}`] } },
      });
      world.add('reader', [mount('up', { ReadOnly: true })], on('n3')).run();
      world
        .has('n1', { Name: 'up' })
        .has('n3', { Name: 'up' })
        .add('writer', [mount('up')])
        .run();
      assert.equal(world.volume('up'), undefined);
      assert.match(world.wait('writer'), /volume up exists on nodes n1, n3/);
    });

    it('running tasks keep using their own copies until the user chooses one copy', () => {
      world
        .add('web', [mount('up')], replicas(2))
        .run()
        .add('worker', [mount('up')])
        .run();
      assert.match(world.wait('worker'), /volume up exists on nodes n1, n2/);
      assert.deepEqual(world.load('n1').force('web').runFor(10_000).nodes('web'), ['n1', 'n2']);
      world.assign('up', 'n2').run();
      assert.deepEqual([...world.nodes('web'), ...world.nodes('worker')], ['n2', 'n2', 'n2']);
    });
  });

  describe('records that disagree with tasks and nodes', () => {
    it('after scaling down, the remaining slot’s volume is recorded even while another slot’s node is down', () => {
      world.add('web', [mount('up')], replicas(2)).run();
      world
        .setNode('n2', { Status: { State: 'down' } })
        .scale('web', 1)
        .run();
      assert.equal(world.volume('up')?.NodeID, 'n1');
    });

    it('a deleted volume is still reported as missing after the agent has created a new volume with its name for a task', () => {
      world.add('web', [mount('up')]).run();
      world.has('n1', world.marked('up')).run().has('n1', world.marked('up', -1)).run();
      assert.equal(world.volume('up')?.Seen, 'marker');
    });

    it('an unused record is not released when a user has assigned the volume concurrently', () => {
      world
        .add('web', [mount('up')])
        .settle()
        .schedule();
      world.end(world.active('web')[0]!, 'rejected', 'No such image');
      const { changes } = volumeOwnership.reconcile(world.store, 'up', world.now, world.newId as NewId);
      world.assign('up', 'n2');
      assert.throws(() => world.apply(changes), /out of sequence/);
    });
  });

  describe('a task that never started', () => {
    for (const [state, error] of [
      ['rejected', 'No such image'],
      ['failed', 'starting container failed: no such file'],
    ] as const) {
      it(`claims no volume when the task is ${state}`, () => {
        world
          .add('db', [mount('data')])
          .settle()
          .schedule();
        assert.equal(world.volume('data')?.IsReserved, true);
        world.has('n1', world.marked('data', -1)).end(world.active('db')[0]!, state, error);
        assert.deepEqual(world.force('db', on('n3')).runFor(10_000).nodes('db'), ['n3']);
      });
    }

    it('leaves no volume record when its service is removed', () => {
      world
        .add('db', [mount('data')])
        .settle()
        .schedule()
        .removeService('db')
        .run();
      assert.deepEqual(world.store.list('volume'), []);
    });

    it('is assumed to have started when its node is lost after the task was told to start', () => {
      world
        .add('db', [mount('data')])
        .settle()
        .schedule()
        .setNode('n1', down)
        .runFor(60_000, 10_000);
      assert.deepEqual(world.nodes('db'), []);
      world.removeService('db').removeNode('n1').run();
      assert.deepEqual([world.volume('data')?.NodeID, world.volume('data')?.IsReserved], ['n1', undefined]);
      assert.deepEqual(world.store.list('task'), []);
    });
  });

  describe('services that share a volume', () => {
    it('run on the same node, even with several replicas or read-only mounts', () => {
      world
        .add('web', [mount('up', { ReadOnly: true })], replicas(2))
        .add('worker', [mount('up')])
        .run();
      assert.deepEqual([...world.nodes('web'), ...world.nodes('worker')], ['n1', 'n1', 'n1']);
    });

    it('run on a node that suits all of them, including services linked through other volumes', () => {
      world.add('a', [mount('x')]).add('b', [mount('y')]);
      world.add('c', [mount('x'), mount('y')], { TaskTemplate: on('n3') }).run();
      assert.deepEqual(
        ['a', 'b', 'c'].flatMap((name) => world.nodes(name)),
        ['n3', 'n3', 'n3'],
      );
    });

    it('a task whose volumes are on different nodes waits, and its status says how to bring the volumes together', () => {
      world
        .add('a', [mount('x')])
        .add('b', [mount('y')])
        .run()
        .add('c', [mount('x'), mount('y')])
        .run();
      assert.match(
        world.wait('c'),
        /volume x is on node n1, but volume y is on node n2.*"shoal volume move y n1"/,
      );
    });
  });

  it('records a volume under the stack in the volume’s name, regardless of which service mounts it first', () => {
    const inStack = (name: string) => ({ Labels: { [stackLabel]: name } });
    world
      .add('shop_web', [], inStack('shop'))
      .add('tools_dump', [mount('shop_db')], inStack('tools'))
      .run();
    assert.equal(world.volume('shop_db')?.Spec.Labels[stackLabel], 'shop');
  });

  it('records a local volume that has a size quota', () => {
    const VolumeOptions = { DriverConfig: { Name: 'local', Options: { size: '10G' } } };
    assert.equal(
      world
        .add('db', [mount('data', { VolumeOptions })])
        .run()
        .volume('data')?.NodeID,
      'n1',
    );
  });

  it('keeps a volume on its node when the service scales up', () => {
    assert.deepEqual(database().scale('db', 3).run().nodes('db'), ['n1', 'n1', 'n1']);
  });

  for (const [what, mounts, over, record] of [
    ['volumes per slot', [mount('data1{{.Task.Slot}}')], {}, 'data12'],
    ['shoal.volume.sticky=true and one name', [mount('data')], sticky(true), 'slot:db.2'],
    ['shoal.volume.sticky=true and no volume', [], sticky(true), 'slot:db.2'],
  ] as const) {
    it(`keeps each slot on its node with ${what}`, () => {
      world.add('db', [...mounts], { ...replicas(3), ...over }).run();
      assert.deepEqual(world.nodes('db'), ['n1', 'n2', 'n3']);
      world.scale('db', 0).run().load('n1').scale('db', 3).run();
      assert.deepEqual(world.nodes('db'), ['n1', 'n2', 'n3']);
      assert.deepEqual(world.removeNode('n2').runFor(10_000).nodes('db'), ['n1', 'n3']);
      assert.deepEqual(world.assign(record, 'n3').run().nodes('db'), ['n1', 'n3', 'n3']);
    });
  }

  it('gives each additional slot of a sticky service its own copy of the volume', () => {
    assert.deepEqual(database(sticky(true)).scale('db', 3).run().nodes('db'), ['n1', 'n2', 'n3']);
  });

  const nfs: Partial<Mount> = {
    VolumeOptions: { DriverConfig: { Name: 'local', Options: { type: 'nfs' } } },
  };
  for (const [what, mounts, over] of [
    ['shoal.volume.sticky=false', [mount('data')], sticky(false)],
    ['one name under several replicas', [mount('data')], replicas(2)],
    ['a network volume', [mount('data', nfs)], {}],
    ['a network volume that was created by hand', [mount('nfs')], {}],
    ['a volume that is only read', [mount('data', { ReadOnly: true })], {}],
    ['an anonymous volume', [mount('')], {}],
    ['a volume per task', [mount('data-{{.Task.ID}}')], {}],
    ['a bind mount of a system path', [mount('/var/log', { Type: 'bind' })], {}],
  ] as const) {
    it(`replaces the task of a lost node at once with ${what}`, () => {
      world
        .has('n3', { Name: 'nfs', IsExternal: true })
        .add('s', [...mounts], over)
        .run();
      const count = world.nodes('s').length;
      world.setNode('n1', down).run();
      assert.equal(world.nodes('s').filter((node) => node !== 'n1').length, count);
      assert.deepEqual(world.store.list('volume'), []);
    });
  }

  it('schedules a waiting task as soon as its service gets shoal.volume.sticky=false', () => {
    database()
      .setNode('n1', { Spec: { Availability: 'drain' } })
      .runFor(20_000);
    world.updateService('db', (spec) => ({ ...spec, ...sticky(false) })).run();
    assert.deepEqual([world.nodes('db'), world.volume('data')], [['n2'], undefined]);
  });

  it('prefers the previous node for a single replica that writes to a system path', () => {
    world
      .add('db', [mount('/tmp', { Type: 'bind' })])
      .run()
      .load('n1');
    assert.deepEqual(world.force('db').runFor(10_000).nodes('db'), ['n1']);
  });

  describe('a volume with a single writer', () => {
    const startFirst = { UpdateConfig: { Order: 'start-first' as const, Parallelism: 1 } };
    const desired = () =>
      world
        .force('db')
        .settle()
        .active('db')
        .map(({ DesiredState }) => DesiredState);

    it('its service is updated stop-first even when the spec asks for start-first', () => {
      database(startFirst);
      assert.deepEqual(desired(), ['running', 'ready']);
    });

    it('its service is updated start-first when a label allows two tasks to overlap', () => {
      database({ ...startFirst, Labels: { 'shoal.volume.overlap': 'true' } });
      assert.deepEqual(desired(), ['running', 'running']);
    });

    it('a new task waits until the task of a removed service has stopped', () => {
      const [old] = database().running('db');
      world
        .removeService('db')
        .add('next', [mount('data')])
        .settle()
        .schedule();
      assert.match(
        world.wait('next'),
        new RegExp(`task ${old!.ID} of the removed service db to stop on node n1`),
      );
      assert.deepEqual(world.run().nodes('next'), ['n1']);
    });

    it('a task is stopped only once when a single operation involves two of its volumes', () => {
      world.add('both', [mount('one'), mount('two')]).run();
      const Operation = {
        ID: 'o',
        Kind: 'move',
        StartedAt: '',
        Description: 'held',
        StopsUsers: true,
      } as const;
      const volumes = ['one', 'two'].map((name) => ({ ...world.volume(name)!, Operation }));
      world.apply(volumes.map((object) => ({ op: 'update', kind: 'volume', object })));
      assert.deepEqual(world.run().nodes('both'), []);
    });

    it('its tasks are stopped for an operation and started again afterwards, whatever their restart policy', () => {
      database({ TaskTemplate: { RestartPolicy: { Condition: 'none' } } });
      const set = (object: Volume) => world.apply([{ op: 'update', kind: 'volume', object }]);
      const Operation = {
        ID: 'o',
        Kind: 'move',
        StartedAt: '',
        Description: 'being moved',
        StopsUsers: true,
      } as const;
      set({ ...world.volume('data')!, Operation });
      assert.deepEqual(liveTasksOf(world.run().store, world.volume('data')!), []);
      assert.equal(world.wait('db'), 'volume data is being moved');
      assert.equal(world.active('db').at(-1)!.Status.AwaitedVolume, 'data');
      const { Operation: _, ...finished } = world.volume('data')!;
      set(finished);
      assert.deepEqual(world.run().nodes('db'), ['n1']);
    });
  });
});
