/** Tests the rules for data of the services that `shoal` creates, and the exception for all other services. */

import assert from 'node:assert/strict';
import { pinsAtData } from '../../../manager/api/validation/path-search.ts';
import { mountWarnings } from '../../../manager/model/volumes/mount-warnings.ts';
import { volumesMovedWith } from '../../../manager/model/volumes/operations.ts';
import { unsavedMounts } from '../../../manager/model/volumes/unsaved-data.ts';
import { unrecordableData } from '../../../manager/model/volumes/written-data.ts';
import { planStack } from '../../../manager/stack/plan.ts';
import { removeStack } from '../../../manager/stack/removal.ts';
import type { NewId, TaskId } from '../../../proto/objects/ids.ts';
import type { Mount, Task } from '../../../proto/objects/objects.ts';
import { serviceDirectoryName } from '../../../proto/syntax/host-directory.ts';
import { compile } from '../../cli/compose/compiler/files.ts';
import { mount, VolumeWorld } from './volume-world.ts';

const Path = '/srv/files';
const directory = serviceDirectoryName('app_web', Path);
const files = `${Path}:/files`;
const bind: Mount = { Type: 'bind', Source: Path, Target: '/files' };
const down = { Status: { State: 'down' as const } };
const on = (node: string) => ({ placement: { constraints: [`node.hostname==${node}`] } });

/** Deploys the stack `app`, and has nodes that report the volumes of images. */
class StackWorld extends VolumeWorld {
  /** The paths that each image declares with VOLUME. */
  readonly images: Record<string, string[]> = { 'store:1': ['/data/'], 'store:2': ['/data', 'index'] };

  plan(services: Record<string, object>, volumes: object = { uploads: {} }) {
    const entries = Object.entries(services).map(([name, own]) => [name, { image: 'plain:1', ...own }]);
    const compiled = compile(JSON.stringify({ services: Object.fromEntries(entries), volumes }));
    const options = { prune: true, now: this.now, newId: this.newId as NewId };
    // No allocator gives networks their addresses here.
    const specs = compiled.services.map((spec) => ({
      ...spec,
      TaskTemplate: { ...spec.TaskTemplate, Networks: [] },
    }));
    return planStack(
      this.store,
      'app',
      { ...compiled, services: specs, networks: [] },
      compiled.source,
      options,
    );
  }

  deploy(services: Record<string, object>, volumes?: object): this {
    this.apply(this.plan(services, volumes).changes);
    return this.runFor(20_000);
  }

  removeStack(): this {
    this.apply(removeStack(this.store, 'app').changes);
    return this.runFor(5_000);
  }

  id(name: string): string {
    return this.store.find('service', 'name', `app_${name}`)[0]!.ID;
  }

  places(name = 'web') {
    return this.nodes(this.id(name));
  }

  sources(name = 'web') {
    return this.service(this.id(name)).Spec.TaskTemplate.ContainerSpec.Mounts?.map(({ Source }) => Source);
  }

  records(): string[] {
    return this.store.list('volume').map(({ Spec }) => Spec.Name);
  }

  override work(task: Task): this {
    const { Image, Mounts = [] } = this.store.get('revision', task.RevisionID)!.Spec.TaskTemplate
      .ContainerSpec;
    const ImageVolumes = this.images[Image] ?? [];
    const { KeepsData } = this.store.get('service', task.ServiceID)?.Private ?? {};
    if (task.Status.State !== 'assigned' || !KeepsData || Mounts.length >= ImageVolumes.length)
      return super.work(task);
    return this.declare(task.ID, ImageVolumes);
  }

  declare(id: TaskId, ImageVolumes: string[]): this {
    const Status = { ...this.task(id).Status, State: 'preparing' as const, ImageVolumes };
    this.apply([{ op: 'merge', kind: 'task', id, fields: { Status } }]);
    return this;
  }
}

describe('manager/model/volumes/rules', () => {
  let world: StackWorld;
  const nodeCount = (name = 'web') => new Set(world.places(name)).size;

  beforeEach(() => {
    world = new StackWorld();
  });

  afterEach('events have triggered every decision', () => assert.deepEqual(world.settle().unsettled(), []));

  describe('three replicas of a new service', () => {
    const driver_opts = { type: 'none', o: 'bind', device: Path };
    const volumes = {
      uploads: {},
      bound: { driver_opts },
      remote: { driver_opts: { type: 'nfs', device: ':/export' } },
    };
    const hostPort = [{ target: 80, published: 80, mode: 'host' }];
    const cases: [string, string, object, number, object?][] = [
      ['a volume', 'uploads:/u', {}, 1],
      ['a writable path', files, {}, 1],
      ['a volume that binds a path', 'bound:/b', {}, 1],
      ['a volume on a server', 'remote:/r', {}, 3],
      ['a read-only path', `${files}:ro`, {}, 3],
      ['a socket', '/srv/app/admin.sock:/admin.sock', {}, 3],
      ['a system path', '/var/log/:/logs', {}, 3],
      ['a path for each replica', '/srv/{{.Task.Slot}}:/files', {}, 3],
      ['an anonymous volume', '/cache', {}, 3],
      ['a volume and a limit for each node', 'uploads:/u', { placement: { max_replicas_per_node: 1 } }, 3],
      ['a path and a preference', files, { placement: { preferences: [{ spread: 'node.labels.a' }] } }, 3],
      ['a volume and a port of the host', 'uploads:/u', {}, 3, { ports: hostPort }],
      ['a path and sticky=false', files, { labels: { 'shoal.volume.sticky': 'false' } }, 3],
    ];
    for (const [title, volume, deploy, nodes, more] of cases)
      it(`with ${title} run on ${nodes === 1 ? 'one node' : 'all nodes'}`, () => {
        world.deploy({ web: { volumes: [volume], deploy: { replicas: 3, ...deploy }, ...more } }, volumes);
        assert.deepEqual([world.places().length, nodeCount()], [3, nodes]);
        if (nodes === 1) assert.deepEqual(mountWarnings(world.store, world.service(world.id('web'))), []);
      });

    it('that are spread each wait for their own node, and only the first has the directory', () => {
      const deploy = { replicas: 2, placement: { max_replicas_per_node: 1 } };
      world
        .deploy({ web: { volumes: [files], deploy } })
        .has('n1', { Name: directory, Path })
        .run();
      assert.deepEqual(world.records().sort(), [directory, 'slot:app_web.2']);
      world.setNode('n2', down).runFor(60_000);
      assert.deepEqual(world.places(), ['n1', 'n2']);
    });

    it('that are spread return to their nodes after they were scaled down', () => {
      const scaled = (replicas: number) =>
        world.deploy({
          web: { volumes: [files], deploy: { replicas, placement: { max_replicas_per_node: 1 } } },
        });
      scaled(2).has('n1', { Name: directory, Path }).run().load('n2');
      for (const replicas of [1, 0]) {
        scaled(replicas);
        assert.deepEqual(scaled(2).places(), ['n1', 'n2']);
      }
    });

    it('that are spread fail a backup, which names the copy that it can’t save', () => {
      const deploy = { replicas: 2, placement: { max_replicas_per_node: 1 } };
      world
        .deploy({ web: { volumes: [files], deploy } })
        .has('n1', { Name: directory, Path })
        .run();
      const ownCopy = /replica 2 has its own copy of \/srv\/files/;
      assert.match(unsavedMounts(world.store, world.service(world.id('web')))[0]!.Message, ownCopy);
      assert.match(unrecordableData(world.store, world.store.list('service')[0]!, [], []).join(), ownCopy);
    });

    for (const [placement, places] of [
      [{}, ['n3', 'n3', 'n3']],
      [{ max_replicas_per_node: 1 }, ['n3', 'n1', 'n2']],
    ])
      it(`begin on the node that has their path’s files, and run on ${places}`, () => {
        const { changes } = world.plan({ web: { volumes: [files], deploy: { replicas: 3, placement } } });
        const hosts = world.store.list('node').map((node) => {
          const Kind = node.ID === 'n3' ? 'directory' : 'empty';
          return { node, name: node.ID, report: { Paths: { [Path]: { Kind } } } } as const;
        });
        world.apply([...changes, ...pinsAtData(world.store, changes, hosts, world.newId as NewId)]);
        world.runFor(20_000).has('n3', { Name: directory, Path }).run();
        assert.deepEqual(world.places(), places);
        assert.deepEqual(
          [world.volume(directory)?.NodeID, world.volume('slot:app_web.1')],
          ['n3', undefined],
        );
      });

    it('spread once the first replica’s node has found a network file system, and fail over', () => {
      world.apply(world.plan({ web: { volumes: [files], deploy: { replicas: 3 } } }).changes);
      world.settle().schedule().settle().schedule();
      assert.match(world.wait(world.id('web')), /unless \/srv\/files is on a network file system/);
      world.has('n1', { Name: directory, IsExternal: true }).run();
      assert.deepEqual([nodeCount(), world.records()], [3, []]);
      world.setNode('n1', down).runFor(60_000);
      assert.ok(world.active(world.id('web')).every(({ NodeID }) => NodeID !== 'n1'));
    });
  });

  it('a global service ties nothing', () => {
    world.deploy({ web: { image: 'store:1', volumes: [], deploy: { mode: 'global' } } });
    assert.deepEqual(world.sources(), ['app_web.data.{{.Task.Slot}}']);
    world.deploy({ web: { volumes: [files], deploy: { mode: 'global' } } });
    assert.deepEqual([nodeCount(), world.records()], [3, []]);
  });

  describe('a writable path', () => {
    const found = () => world.has('n1', { Name: directory, Path }).run();

    it('keeps its task waiting for a lost node, before and after that node has found a directory', () => {
      world
        .deploy({ web: { volumes: [files] } })
        .setNode('n1', down)
        .runFor(60_000);
      assert.match(
        world.wait(world.id('web')),
        /app_web.1 has its data in \/srv\/files on node n1, which is down/,
      );
      world.setNode('n1', { Status: { State: 'ready' } }).run();
      assert.deepEqual(found().records(), [directory]);
      world.setNode('n1', down).runFor(60_000);
      assert.match(world.wait(world.id('web')), /\(\/srv\/files\) is on node n1, which is down/);
      assert.deepEqual(world.assign(directory, 'n3').runFor(20_000).places(), ['n3']);
    });

    it('is found again after the stack was removed', () => {
      world.deploy({ web: { volumes: [files] } });
      found().removeStack().load('n1');
      assert.deepEqual(world.deploy({ web: { volumes: [files] } }).places(), ['n1']);
    });

    it('loses its record when a network file system is mounted there', () => {
      world.deploy({ web: { volumes: [files] } });
      assert.deepEqual(found().has('n1', { Name: directory, IsExternal: true }).run().records(), []);
    });

    it('has one record for all services of a stack that use it, which then move together', () => {
      const services = {
        web: { volumes: [files] },
        worker: { volumes: [files] },
        assets: { volumes: [`${Path}/static:/static:ro`] },
      };
      const places = () => Object.keys(services).flatMap((name) => world.places(name));
      world.deploy(services);
      const [node = ''] = places();
      assert.deepEqual(places(), [node, node, node]);
      world.has(node, { Name: directory, Path }).run();
      assert.deepEqual(volumesMovedWith(world.store, world.volume(directory)!), world.store.list('volume'));
      assert.deepEqual(world.plan(services).changes, []);
      world.assign(directory, 'n3').runFor(20_000);
      assert.deepEqual(places(), ['n3', 'n3', 'n3']);
      world.removeStack().deploy({ admin: { volumes: [files] }, ...services });
      assert.deepEqual([...places(), ...world.places('admin')], ['n3', 'n3', 'n3', 'n3']);
    });

    it('is not shared by services that their constraints keep apart', () => {
      world.deploy({
        web: { volumes: [files], deploy: on('n1') },
        twin: { volumes: [files], deploy: on('n2') },
      });
      found();
      assert.deepEqual([world.places(), world.places('twin')], [['n1'], ['n2']]);
    });
  });

  describe('a VOLUME of the image', () => {
    const data = 'app_web.data.{{.Task.Slot}}';
    const web = { image: 'store:1' };

    it('gets a name without a new revision or task, and another deploy changes nothing', () => {
      world.deploy({ web });
      assert.deepEqual([world.sources(), world.records()], [[data], ['app_web.data.1']]);
      assert.deepEqual([world.store.count('revision'), world.store.count('task')], [1, 1]);
      assert.deepEqual(world.plan({ web }).changes, []);
      assert.deepEqual(world.deploy({ web: { ...web, volumes: ['/data'] } }).sources(), [data]);
      assert.equal(world.store.count('task'), 1);
    });

    it('stays through an update to an image with another VOLUME', () => {
      world
        .deploy({ web })
        .load('n1')
        .deploy({ web: { image: 'store:2' } });
      assert.deepEqual(world.sources(), [data, 'app_web.index.{{.Task.Slot}}']);
      assert.deepEqual([world.places(), world.volume('app_web.index.1')?.NodeID], [['n1'], 'n1']);
      assert.equal(world.service(world.id('web')).UpdateStatus?.State, 'completed');
    });

    for (const hasRecord of [true, false])
      it(`brings a new service to the data of a removed one, ${hasRecord ? 'with' : 'without'} a record`, () => {
        if (hasRecord) world.deploy({ web }).removeStack();
        world.has('n1', { Name: 'app_web.data.1' }).load('n1');
        world.deploy({ web: { ...web, deploy: { restart_policy: { condition: 'none' } } } });
        const started = world.store
          .find('task', 'service', world.id('web'))
          .filter((task) => task.Private.RunningSince);
        assert.deepEqual(
          started.map(({ NodeID }) => NodeID),
          ['n1'],
        );
      });

    it('gives way to a mount of the file', () => {
      world.deploy({ web }).deploy({ web: { ...web, volumes: ['uploads:/data'] } });
      assert.deepEqual(world.sources(), ['app_uploads']);
    });
  });

  describe('a service that existed before, or that Docker’s API has created', () => {
    const replicas = { Mode: { Replicated: { Replicas: 3 } } };

    it('keeps its mounts and tasks when shoal deploys it again', () => {
      const services = {
        web: { image: 'store:1', volumes: ['uploads:/u', '/cache', files], deploy: { replicas: 3 } },
      };
      const [spec] = compile(JSON.stringify({ services, volumes: { uploads: {} } })).services;
      const TaskTemplate = { ...spec!.TaskTemplate, Networks: [] };
      world.createService('old', { ...spec!, TaskTemplate }).run();
      world.deploy(services);
      assert.deepEqual(world.sources(), ['app_uploads', undefined, Path]);
      assert.deepEqual([nodeCount(), world.records()], [3, []]);
    });

    it('gets no mounts from a node’s report', () => {
      world
        .add('db', [mount('data')])
        .settle()
        .schedule();
      const before = world.service('db').Spec;
      world.declare(world.active('db')[0]!.ID, ['/etc']).run();
      assert.equal(world.service('db').Spec, before);
    });

    it('waits for its node with a single replica, until it has more', () => {
      const Name = serviceDirectoryName('db', Path);
      world.add('db', [bind]).run().has('n1', { Name, Path }).run();
      assert.equal(world.volume(Name)?.Path, Path);
      world.setNode('n1', down).runFor(60_000);
      assert.match(world.wait('db'), /is on node n1, which is down/);
      world
        .setNode('n1', { Status: { State: 'ready' } })
        .scale('db', 3)
        .runFor(20_000);
      assert.equal(new Set(world.nodes('db')).size, 3);
    });

    it('fails over with a single replica on a network file system', () => {
      world
        .add('db', [bind])
        .run()
        .has('n1', { Name: serviceDirectoryName('db', Path), IsExternal: true });
      world.run().setNode('n1', down).runFor(60_000);
      assert.deepEqual(
        world.active('db').map(({ NodeID }) => NodeID),
        ['n2'],
      );
    });

    it('spreads its replicas', () => {
      world.add('web', [mount('uploads'), bind], replicas).run();
      assert.deepEqual([world.nodes('web').sort(), world.records()], [['n1', 'n2', 'n3'], []]);
    });
  });
});
