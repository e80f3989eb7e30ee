/** Tests what tasks require of a node's engine, and how tasks get named or counted generic resources. */
import assert from 'node:assert/strict';
import { NodeTable } from '../../../manager/scheduler/node-table.ts';
import { schedule } from '../../../manager/scheduler/scheduler.ts';
import { previousShoaldLabels, shoaldLabels } from '../../shoald-labels.ts';
import { newId, now, type SpecOver, World } from './world.ts';

function run(world: World): void {
  const pending = world.store.find('task', 'state', 'pending');
  world.apply(schedule(world.store, pending, NodeTable.build(world.store), now, newId), now);
}

function nodesOf(world: World, service: string): string[] {
  return Object.values(world.placements(service)).map((place) => place ?? '');
}

function reason(world: World, over: SpecOver): string | undefined {
  world.service('web', over);
  world.waiting('web');
  run(world);
  return world.task('web.1').Status.Err;
}

describe('scheduler: requirements for engines', () => {
  it('places a task only on nodes that have the drivers that the task needs', () => {
    const plugins = (name: string) => ({
      Description: { Engine: { Plugins: [{ Type: 'Volume', Name: name }] } },
    });
    const world = new World().node('a', plugins('local')).node('b', plugins('nfs:latest'));
    const mount = { Type: 'volume', Source: 'v', Target: '/v' } as const;
    const over = (driver: string): SpecOver => ({
      TaskTemplate: {
        ContainerSpec: { Mounts: [{ ...mount, VolumeOptions: { DriverConfig: { Name: driver } } }] },
      },
    });
    world.service('files', over('nfs'));
    world.waiting('files');
    run(world);
    assert.equal(world.task('files.1').NodeID, 'b');
    assert.equal(reason(world, over('ceph')), 'no suitable node (missing volume driver "ceph" on 2 nodes)');
  });

  it('places a task with an image from the cluster’s image store only on agents that can pull from that store', () => {
    const world = new World().node('a');
    const Image = `shoal.internal/app:1@sha256:${'ab'.repeat(32)}`;
    assert.match(
      reason(world, { TaskTemplate: { ContainerSpec: { Image } } }) ?? '',
      /an image that the cluster keeps requires a node that runs shoald/,
    );
    world.node('b', { Description: { Engine: { Labels: { ...shoaldLabels } } } });
    run(world);
    assert.equal(world.task('web.1').NodeID, 'b');
  });

  it('keeps a task from older nodes only for container settings that limit it or give it access', () => {
    const older = () =>
      new World().node('a').node('b', { Description: { Engine: { Labels: { ...previousShoaldLabels } } } });
    const withSettings = (settings: object) => ({ Labels: { 'shoal.container': JSON.stringify(settings) } });
    const world = older();
    assert.match(
      reason(world, withSettings({ CpusetCpus: '0' })) ?? '',
      /Docker's own agent.*an older shoald/,
    );
    world.node('c', { Description: { Engine: { Labels: { ...shoaldLabels } } } });
    run(world);
    assert.equal(world.task('web.1').NodeID, 'c');
    assert.equal(reason(new World().node('a'), withSettings({ CpuShares: 512 })), undefined);
  });

  it('checks a task’s log driver, and assumes that a node that lists no log drivers supports any driver', () => {
    const logs = (...names: string[]) => ({
      Description: { Engine: { Plugins: names.map((Name) => ({ Type: 'Log', Name })) } },
    });
    const over = (Name: string): SpecOver => ({ TaskTemplate: { LogDriver: { Name } } });
    const world = new World().node('a', logs('json-file')).node('b', logs('json-file', 'gelf'));
    world.service('told', over('gelf')).service('mute', over('none'));
    world.waiting('told', 2);
    world.waiting('mute', 2);
    run(world);
    assert.deepEqual(nodesOf(world, 'told'), ['b', 'b']);
    assert.deepEqual(nodesOf(world, 'mute').sort(), ['a', 'b'], 'every engine can log nothing');
    assert.equal(reason(world, over('loki')), 'no suitable node (missing log driver "loki" on 2 nodes)');
    world.node('c');
    run(world);
    assert.equal(world.task('web.1').NodeID, 'c');
  });
});

describe('scheduler: shared GPUs, CDI devices and runtimes', () => {
  const Labels = { 'shoal.engine.id': 'e' };
  const having = (Type: string, Name: string) => ({ Engine: { Labels, Plugins: [{ Type, Name }] } });
  const Resources = { GenericResources: [{ NamedResourceSpec: { Kind: 'NVIDIA-GPU', Value: 'u1' } }] };
  const descriptions = {
    cdi: having('Device', 'nvidia.com/gpu=0'),
    declared: { Engine: { Labels }, Resources },
    other: having('Device', 'example.com/gpu=0'),
    plain: { Engine: { Labels } },
    runtime: having('Runtime', 'nvidia'),
    stock: { Resources },
  };
  const rows = [
    [{ 'shoal.gpus': 'all' }, 'cdi declared runtime', /without GPUs: install the NVIDIA Container Toolkit/],
    [{ 'shoal.gpus': 'device=0' }, 'cdi declared runtime', /without GPUs/],
    [{ 'shoal.gpus': 'device=1' }, 'declared runtime', /without GPUs/],
    [{ 'shoal.runtime': 'nvidia' }, 'runtime', /without the runtime nvidia: install/],
    [
      { 'shoal.devices': 'example.com/gpu=0' },
      'other',
      /without the device example.com\/gpu=0: add its CDI file/,
    ],
  ] as const;

  it('places tasks only on nodes that have them, and reserves nothing', () => {
    const world = new World();
    for (const [name, Description] of Object.entries(descriptions)) world.node(name, { Description });
    // One pass decides all services, so it must not reuse the suitable nodes of another service.
    for (const [at, [Labels]] of rows.entries()) world.service(`s${at}`, { Labels }).waiting(`s${at}`, 7);
    run(world);
    assert.deepEqual(
      rows.map((_, at) => [...new Set(nodesOf(world, `s${at}`))].sort().join(' ')),
      rows.map(([, suitable]) => suitable),
    );
  });

  it('says what to do when no node has them', () => {
    const only = (name: keyof typeof descriptions) =>
      new World().node(name, { Description: descriptions[name] });
    for (const [Labels, , advice] of rows) {
      assert.match(reason(only('plain'), { Labels }) ?? '', advice);
    }
    const Reservations = { GenericResources: [{ DiscreteResourceSpec: { Kind: 'gpu', Value: 1 } }] };
    assert.match(
      reason(only('runtime'), {
        Labels: { 'shoal.gpu': 'gpu' },
        TaskTemplate: { Resources: { Reservations } },
      }) ?? '',
      /0 free\. Declare GPUs with `shoald --node-generic-resource gpu=ID`/,
    );
  });
});

describe('scheduler: generic resources', () => {
  const gpus = {
    Description: {
      Resources: {
        GenericResources: [
          { NamedResourceSpec: { Kind: 'gpu', Value: 'a' } },
          { NamedResourceSpec: { Kind: 'gpu', Value: 'b' } },
          { DiscreteResourceSpec: { Kind: 'ssd', Value: 3 } },
        ],
      },
    },
  };

  it('assigns named resources by name, and counted resources by amount', () => {
    const world = new World().node('h1', gpus);
    const ask = (Kind: string, Value: number) => ({ DiscreteResourceSpec: { Kind, Value } });
    world.service('train', {
      TaskTemplate: { Resources: { Reservations: { GenericResources: [ask('gpu', 1), ask('ssd', 1)] } } },
    });
    world.waiting('train', 3);
    run(world);
    const claims = ['train.1', 'train.2'].map((id) => world.task(id).AssignedGenericResources);
    assert.deepEqual(claims, [
      [{ NamedResourceSpec: { Kind: 'gpu', Value: 'a' } }, ask('ssd', 1)],
      [{ NamedResourceSpec: { Kind: 'gpu', Value: 'b' } }, ask('ssd', 1)],
    ]);
    assert.equal(
      world.task('train.3').Status.Err,
      'no suitable node (insufficient resource gpu on 1 node: 1 asked, at most 0 free)',
    );
  });
});
