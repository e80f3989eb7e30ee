/** Tests, with the real scheduler and allocator, that scarce resources are fully used and don't stall updates. */
import assert from 'node:assert/strict';
import { explainUpdate } from '../../../../manager/model/services/update-progress.ts';
import type { NodeId } from '../../../../proto/objects/ids.ts';
import type { ServiceSpec } from '../../../../proto/objects/objects.ts';
import { makeNetwork, makeNode, makeSpec, overlay } from '../world/objects.ts';
import { World } from '../world/world.ts';

type Over = NonNullable<Parameters<typeof makeSpec>[0]>;

/** Returns a cluster whose nodes have 4 CPUs, 8 GB and 2 GPUs. The networks `a` and `b` have 13 addresses each. */
function cluster(nodes: number): World {
  const Description = {
    Engine: { Plugins: [{ Type: 'Network', Name: 'overlay' }] },
    Resources: { GenericResources: [{ DiscreteResourceSpec: { Kind: 'gpu', Value: 2 } }] },
  };
  const all = Array.from({ length: nodes }, (_, at) => makeNode(`n${at + 1}`, { Description }));
  const world = new World(all, { hasRealScheduler: true });
  for (const [at, id] of ['a', 'b'].entries()) {
    const object = makeNetwork(id, { IPAMOptions: { Configs: [{ Subnet: `10.9.${at}.0/28` }] } });
    world.apply([{ op: 'create', kind: 'network', object }]);
  }
  return world;
}

function create(world: World, Name: string, Replicas: number | 'global', ...overs: Over[]): World {
  const Mode = Replicas === 'global' ? { Global: {} } : { Replicated: { Replicas } };
  const base = { ...makeSpec({ Name, UpdateConfig: { Parallelism: 1 } }), Mode };
  return world.createService(Name, overs.reduce<ServiceSpec>(overlay, base)).run();
}

function update(world: World, ...overs: Over[]): World {
  return world.updateService('s', (spec) => [image, ...overs].reduce<ServiceSpec>(overlay, spec));
}

const image: Over = { TaskTemplate: { ContainerSpec: { Image: 'web:2' } } };
const on = (...ids: string[]): Over => ({ TaskTemplate: { Networks: ids.map((Target) => ({ Target })) } });
const only = (constraint: string): Over => ({ TaskTemplate: { Placement: { Constraints: [constraint] } } });
const memory = (gigabytes: number): Over => ({
  TaskTemplate: { Resources: { Reservations: { MemoryBytes: gigabytes * 1e9 } } },
});
const nowhere = only('node.labels.room==none');
const startFirst: Over = { UpdateConfig: { Order: 'start-first' } };
const onePerNode: Over = { TaskTemplate: { Placement: { MaxReplicas: 1 } } };

const images = (world: World) =>
  world
    .running('s')
    .map((task) => world.image(task))
    .sort();
const state = (world: World) => world.service('s').UpdateStatus?.State;
const reasons = (world: World, id: string) => [
  ...new Set(world.active(id).flatMap(({ Status }) => (Status.State === 'pending' ? [Status.Err] : []))),
];

/** Advances two minutes, and returns the lowest and highest number of tasks that ran at any step. */
function watch(world: World): [number, number] {
  const counts: number[] = [];
  for (let second = 0; second < 120; second += 1) {
    for (let task = world.settle().workable()[0]; task; task = world.settle().workable()[0]) {
      world.work(task);
      counts.push(world.tasks('s').filter(({ Status }) => Status.State === 'running').length);
    }
    world.pass(1_000);
  }
  assert.deepEqual(world.unsettled(), []);
  return [Math.min(...counts), Math.max(...counts)];
}

/** Each row names a resource that is too scarce for 20 tasks on two nodes. It also has the number of tasks that fit, and why the others wait. */
const shortages: [string, Over, number, RegExp][] = [
  [
    'addresses',
    on('a'),
    10,
    /no free address in network a \(subnet 10\.9\.0\.0\/28: 13 in use\): stop tasks on it, or create a network with a larger subnet/,
  ],
  ['addresses on two networks', on('a', 'b'), 10, /no free address in network a/],
  ['memory', memory(3), 4, /insufficient memory/],
  ['CPUs', { TaskTemplate: { Resources: { Reservations: { NanoCPUs: 2e9 } } } }, 4, /insufficient CPU/],
  [
    'GPUs',
    {
      TaskTemplate: {
        Resources: {
          Reservations: { GenericResources: [{ DiscreteResourceSpec: { Kind: 'gpu', Value: 1 } }] },
        },
      },
    },
    4,
    /insufficient resource gpu/,
  ],
  [
    'host ports',
    { EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 80, PublishMode: 'host' }] } },
    2,
    /host port 80/,
  ],
  ['replicas per node', onePerNode, 2, /max replicas per node/],
];

for (const [name, needs, fitting, reason] of shortages) {
  describe(`a shortage of ${name}`, () => {
    it('all tasks that fit are running, even after crashes, and the other tasks show why they wait', () => {
      const world = create(cluster(2), 's', 20, needs);
      assert.equal(world.running('s').length, fitting);
      for (const task of world.running('s')) world.report(task.ID, 'failed');
      assert.equal(world.runFor(6_000).running('s').length, fitting);
      for (const text of reasons(world, 's')) assert.match(text ?? '', reason);
    });

    it('a stop-first update still proceeds, and stops one task at a time', () => {
      const world = update(create(cluster(2), 's', 20, needs));
      assert.deepEqual(watch(world), [fitting - 1, fitting]);
      assert.deepEqual([state(world), images(world)], ['completed', Array(fitting).fill('web:2')]);
    });

    it('a start-first update pauses without stopping a task, and its status names the remedy', () => {
      const world = update(create(cluster(2), 's', 20, needs, startFirst)).runFor(20_000);
      assert.deepEqual([state(world), images(world)], ['paused', Array(fitting).fill('web:1')]);
      assert.match(world.service('s').UpdateStatus!.Message, /use the update order stop-first$/);
    });

    it('an update stops no task when the new spec fits on no node', () => {
      const world = update(create(cluster(2), 's', 20, needs), nowhere).runFor(60_000);
      assert.deepEqual([state(world), images(world)], ['updating', Array(fitting).fill('web:1')]);
    });

    if (needs === onePerNode) return;
    it('tasks that wait for a dependency don’t keep that dependency from starting', () => {
      const once: Over = { TaskTemplate: { RestartPolicy: { Condition: 'none' } } };
      const world = create(cluster(2), 's', 20, needs, once, { Labels: { 'shoal.depends-on': 'db' } });
      assert.equal(world.active('s').filter(({ Status }) => Status.State === 'ready').length, fitting);
      create(world, 'db', 1, needs);
      // The dependency also needs a virtual address.
      const evicted = name.startsWith('addresses') ? 2 : 1;
      assert.deepEqual([world.running('db').length, world.running('s').length], [1, fitting - evicted]);
      assert.deepEqual([world.active('s').length, world.tasks('s').length], [20, 20 + evicted]);
    });
  });
}

describe('a network that has run out of addresses', () => {
  it('the addresses of unschedulable tasks are given to another service and its tasks', () => {
    const world = create(create(cluster(1), 'stuck', 20, on('a'), nowhere), 's', 20, on('a'));
    assert.equal(world.running('s').length, 10);
    for (const text of reasons(world, 'stuck')) assert.match(text ?? '', /placement constraint/);
  });

  it('tasks that need addresses on two networks run only when both networks have free addresses', () => {
    const world = create(create(cluster(1), 'x', 11, on('a')), 'y', 11, on('b'));
    create(world, 's', 6, on('a', 'b'), { EndpointSpec: { Mode: 'dnsrr' } });
    assert.equal(world.scale('x', 8).run().running('s').length, 0);
    assert.equal(world.scale('x', 11).run().running('x').length, 11);
    assert.equal(world.scale('x', 8).scale('y', 9).run().running('s').length, 2);
  });

  it('the last free address goes to a task whose node is already attached to the network', () => {
    const world = create(create(cluster(3), 'x', 9, on('a'), only('node.id==n2')), 's', 5, on('a'));
    assert.deepEqual(
      world.running('s').map((task) => task.NodeID),
      ['n2'],
    );
  });

  it('a node’s address is reclaimed when the node’s tasks have ended', () => {
    const world = create(
      create(cluster(2), 'x', 1, on('a'), only('node.id==n1')),
      's',
      20,
      on('a'),
      only('node.id==n2'),
    );
    assert.equal(world.running('s').length, 8);
    assert.equal(world.scale('x', 0).run().running('s').length, 10);
    assert.equal(world.removeService('x').run().running('s').length, 11);
  });

  it('the number of tasks is limited by the smaller of the IPv4 and IPv6 subnets', () => {
    const world = cluster(1);
    const Configs = [{ Subnet: '10.9.2.0/24' }, { Subnet: 'fd00::/125' }];
    const object = makeNetwork('both', { IPv6Enabled: true, IPAMOptions: { Configs } });
    world.apply([{ op: 'create', kind: 'network', object }]);
    const running = create(world, 's', 20, on('both')).running('s');
    assert.deepEqual(
      running.map((task) => task.NetworksAttachments![0]!.Addresses.length),
      [2, 2, 2, 2],
    );
    assert.match(reasons(world, 's').join(), /no free address in network both \(subnet fd00::\/125\)/);
  });

  it('a global service runs on as many nodes as the free addresses allow', () => {
    assert.equal(create(cluster(9), 's', 'global', on('a')).running('s').length, 6);
  });

  it('a start-first update can proceed with a single spare address', () => {
    const world = update(create(cluster(1), 's', 10, on('a'), startFirst));
    assert.deepEqual([watch(world), state(world)], [[10, 11], 'completed']);
  });
});

describe('update: a slot without a suitable node', () => {
  const small = { Description: { Resources: { MemoryBytes: 1e9 } } };

  it('is updated after the other slots, and keeps its old task until its node is suitable', () => {
    const world = update(create(cluster(3), 's', 'global').setNode('n1', small), memory(2));
    assert.deepEqual(watch(world), [2, 3]);
    assert.deepEqual([state(world), images(world)], ['updating', ['web:1', 'web:2', 'web:2']]);
    world.setNode('n1', { Description: {} }).runFor(10_000);
    assert.deepEqual([state(world), images(world)], ['completed', ['web:2', 'web:2', 'web:2']]);
  });

  for (const change of [
    { Status: { State: 'down' } },
    { Spec: { Availability: 'drain' } },
    { Spec: { Availability: 'pause' } },
  ] as const) {
    it(`does not delay the other slots when the node that holds its volume changes to ${JSON.stringify(change)}`, () => {
      const Mounts = [{ Type: 'volume' as const, Source: 'data.{{.Task.Slot}}', Target: '/data' }];
      const world = create(cluster(3), 's', 3, { TaskTemplate: { ContainerSpec: { Mounts } } });
      const node = world.running('s')[0]!.NodeID!;
      update(world.setNode(node, change).runFor(20_000)).runFor(30_000);
      assert.equal(images(world).filter((one) => one === 'web:2').length, 2);
      world.setNode(node, { Status: { State: 'ready' }, Spec: { Availability: 'active' } }).runFor(30_000);
      assert.deepEqual([state(world), images(world)], ['completed', ['web:2', 'web:2', 'web:2']]);
    });
  }

  it('only one task is stopped at a time when all nodes become suitable at once', () => {
    const world = update(create(cluster(3), 's', 'global'), memory(9)).runFor(60_000);
    for (const id of ['n1', 'n2', 'n3'])
      world.setNode(id, { Description: { Resources: { MemoryBytes: 1e10 } } });
    assert.deepEqual([watch(world), state(world)], [[2, 3], 'completed']);
  });

  it('is monitored for failures once the update makes its task schedulable', () => {
    const world = update(create(cluster(3), 's', 3, nowhere), only('node.role==worker')).settle();
    assert.equal(world.workable().length, 1);
    assert.equal(state(world.rejectTwice(world.workable()[0]!.ID).settle()), 'paused');
  });

  it('does not count towards the failure ratio', () => {
    const tolerant: Over = { UpdateConfig: { MaxFailureRatio: 0.4 } };
    const world = update(create(cluster(2), 's', 20, onePerNode, tolerant)).settle();
    assert.equal(state(world.rejectTwice(world.workable()[0]!.ID).settle()), 'paused');
  });

  it('its new task is rejected only once in a start-first update with the failure action "continue"', () => {
    const tolerant: Over = { UpdateConfig: { FailureAction: 'continue' } };
    const world = update(create(cluster(3), 's', 3, onePerNode, startFirst, tolerant)).runFor(60_000);
    const rejections = world.active('s').flatMap(({ Private }) => Private.Failures?.Count ?? []);
    assert.deepEqual(
      [rejections, images(world)],
      [
        [1, 1, 1],
        ['web:1', 'web:1', 'web:1'],
      ],
    );
  });

  it('the update does not complete while no slot has a node', () => {
    const world = update(create(cluster(3), 's', 3, nowhere)).runFor(20_000);
    assert.deepEqual(
      [state(world), world.active('s').map((task) => world.image(task))],
      ['updating', ['web:2', 'web:2', 'web:2']],
    );
  });
});

describe('update: a dependency that fits on no node', () => {
  it('is named as the reason why the update waits', () => {
    const world = create(create(cluster(1), 's', 1), 'db', 1, memory(9));
    update(world, { Labels: { 'shoal.depends-on': 'db' } }).runFor(10_000);
    assert.deepEqual(explainUpdate(world.store, world.service('s'), world.now), {
      kind: 'cause',
      text: "0 of 1 tasks updated; the next task will be updated when the service's dependencies are met",
    });
  });
});

describe('update of a global service: a node that is paused during the update', () => {
  const pause = { Spec: { Availability: 'pause' } } as const;
  const assertUpdatedLater = (world: World, node: NodeId) => {
    assert.deepEqual(
      [state(world.runFor(30_000)), images(world)],
      ['completed', ['web:1', 'web:2', 'web:2']],
    );
    world.setNode(node, { Spec: { Availability: 'active' } }).runFor(30_000);
    assert.deepEqual([state(world), images(world)], ['completed', ['web:2', 'web:2', 'web:2']]);
  };

  for (const Order of ['stop-first', 'start-first'] as const) {
    const started = () =>
      create(cluster(3), 's', 'global', { UpdateConfig: { Order, FailureAction: 'continue' } });

    it(`is updated once the node is active again, even though its new task has failed: ${Order}`, () => {
      const world = update(started()).settle();
      const { ID, NodeID } = world.workable()[0]!;
      assertUpdatedLater(world.setNode(NodeID!, pause).report(ID, 'rejected'), NodeID!);
    });

    it(`is updated once the node is active again, even though its new task was never assigned: ${Order}`, () => {
      const world = update(started().setNode('n1', { Status: { State: 'disconnected' } })).settle();
      assertUpdatedLater(world.setNode('n1', { ...pause, Status: { State: 'ready' } }), 'n1' as NodeId);
    });
  }
});
