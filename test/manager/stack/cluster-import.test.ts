import assert from 'node:assert/strict';
import {
  type ImportedObjects,
  type ImportOptions,
  planImport,
} from '../../../manager/stack/cluster-import.ts';
import { Store } from '../../../manager/store/store.ts';
import { type NewId, newId } from '../../../proto/objects/ids.ts';
import { type ServiceSpec, stackLabel } from '../../../proto/objects/objects.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { seededRandom } from '../../simulation/effects/random.ts';
import { makeNode, makeSpec } from '../orchestrator/world/objects.ts';
import { mount, VolumeWorld } from '../volumes/volume-world.ts';

const random = seededRandom(4);
const ids: NewId = () => newId(random);
const labels = { [stackLabel]: 'app' };
const accept = () => {};
const options: ImportOptions = {
  now: 0,
  newId: ids,
  origin: 'the Docker Swarm c1',
  check: { service: accept, network: accept, secret: accept, config: accept },
};

function webSpec(secret: string): ServiceSpec {
  const spec = makeSpec({ Name: 'app_web', Labels: labels });
  const File = { Name: 'x', UID: '0', GID: '0', Mode: 0o444 };
  const container = {
    ...spec.TaskTemplate.ContainerSpec,
    Secrets: [{ SecretID: 'other' as never, SecretName: secret, File }],
    Configs: [{ ConfigID: 'other' as never, ConfigName: 'app_conf', File }],
  };
  const Networks = [{ Target: 'app_front' }, { Target: 'host' }];
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, ContainerSpec: container, Networks } };
}
const objects: ImportedObjects = {
  networks: [{ Name: 'app_front', Labels: labels, DriverConfiguration: { Name: 'overlay' } }],
  configs: [{ Name: 'app_conf', Labels: labels, Data: 'YQ==' }],
  secrets: [{ Name: 'app_key', Labels: {}, Data: 'YQ==' }],
  services: [webSpec('app_key')],
  nodeLabels: { h1: { disk: 'ssd', zone: 'b' }, h9: { disk: 'ssd' } },
};

describe('import: objects of another cluster', () => {
  let store: Store;
  beforeEach(() => {
    store = new Store();
    const object = makeNode('n1', { Spec: { Labels: { zone: 'a' } }, Description: { Hostname: 'h1' } });
    store.applyEntry(1, { now: 0, changes: [{ op: 'create', kind: 'node', object }] });
  });

  it('creates all objects in one log entry with new ids, and keeps their stacks and node labels', () => {
    const { changes, summary } = planImport(store, objects, options);
    assert.deepEqual(store.applyEntry(2, { now: 0, changes }), { ok: true });
    assert.deepEqual(
      summary.created.map(({ name }) => name),
      ['app_front', 'app_conf', 'app_key', 'app_web'],
    );
    assert.deepEqual([summary.stacks, summary.labelled, summary.absent], [['app'], ['h1'], ['h9']]);
    const { ContainerSpec, Networks } = store.list('service')[0]!.Spec.TaskTemplate;
    assert.equal(ContainerSpec.Secrets![0]!.SecretID, store.list('secret')[0]!.ID);
    assert.equal(ContainerSpec.Configs![0]!.ConfigID, store.list('config')[0]!.ID);
    assert.deepEqual(
      Networks!.map(({ Target }) => Target),
      [store.list('network')[0]!.ID, 'host'],
    );
    assert.deepEqual(store.list('node')[0]!.Spec.Labels, { disk: 'ssd', zone: 'a' }, 'what was there stays');
    assert.equal(store.list('stack')[0]!.Spec.Name, 'app');
  });

  it('starts imported replicas on their former nodes, and repeats no task that has ended', () => {
    const world = new VolumeWorld();
    const services = [
      makeSpec({ Name: 'web', Mode: { Replicated: { Replicas: 2 } } }),
      makeSpec({ Name: 'once', TaskTemplate: { RestartPolicy: { Condition: 'none' } } }),
      { ...makeSpec({ Name: 'job' }), Mode: { ReplicatedJob: { MaxConcurrent: 1, TotalCompletions: 1 } } },
    ];
    const tasks = [
      { Service: 'web', Slot: 1, Hostname: 'n3', State: 'running' },
      { Service: 'web', Slot: 2, Hostname: 'n3', State: 'running' },
      { Service: 'once', Slot: 1, Hostname: 'n1', State: 'complete' },
      { Service: 'job', Slot: 0, Hostname: 'n2', State: 'complete' },
    ] as const;
    world.apply(
      planImport(
        world.store,
        { networks: [], configs: [], secrets: [], services, nodeLabels: {}, tasks },
        { ...options, now: world.now },
      ).changes,
    );
    world.runFor(60_000);
    assert.deepEqual(
      world.store
        .list('task')
        .map(({ NodeID, Status }) => `${NodeID} ${Status.State}`)
        .sort(),
      ['n1 complete', 'n2 complete', 'n3 running', 'n3 running'],
    );
  });

  it('restarts an imported replica on the node that has its own copy of a volume', () => {
    const world = new VolumeWorld().load('n3');
    const TaskTemplate = { ContainerSpec: { Mounts: [mount('cache')] } };
    const services = [makeSpec({ Name: 'web', Mode: { Replicated: { Replicas: 2 } }, TaskTemplate })];
    const tasks = ['n1', 'n3'].map((Hostname, index) => ({
      Service: 'web',
      Slot: index + 1,
      Hostname,
      State: 'running' as const,
    }));
    const objects = { networks: [], configs: [], secrets: [], services, nodeLabels: {}, tasks };
    world.apply(planImport(world.store, objects, { ...options, now: world.now }).changes);
    const { ID } = world.store.find('service', 'name', 'web')[0]!;
    for (const _ of [1, 2]) {
      for (const task of world.run().running(ID)) world.end(task, 'failed', 'no database');
      assert.deepEqual(world.runFor(60_000).nodes(ID).sort(), ['n1', 'n3']);
    }
  });

  it('a second import changes nothing', () => {
    store.applyEntry(2, { now: 0, changes: planImport(store, objects, options).changes });
    const { changes, summary } = planImport(store, objects, options);
    assert.deepEqual([changes, summary.created, summary.existing.length], [[], [], 4]);
  });

  it('reports invalid objects and the objects that depend on them, and imports the rest', () => {
    const refuse = () => {
      throw new ShoalError('not-supported', 'not for us');
    };
    const check = { ...options.check, config: refuse };
    const both = { ...objects, services: [webSpec('elsewhere'), makeSpec({ Name: 'plain' })] };
    const { changes, summary } = planImport(store, both, { ...options, check });
    assert.deepEqual(
      summary.refused.map(({ name, reason }) => `${name}: ${reason}`),
      ['app_conf: not for us', 'app_web: it needs secret elsewhere, which does not exist in this cluster'],
    );
    assert.deepEqual(store.applyEntry(2, { now: 0, changes }), { ok: true });
    assert.deepEqual(
      store.list('service').map(({ Spec }) => Spec.Name),
      ['plain'],
    );
  });
});
