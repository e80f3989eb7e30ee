/** Tests volumes whose options on a node differ from those of a spec. */

import assert from 'node:assert/strict';
import { newConflicts } from '../../../manager/model/volumes/option-conflicts.ts';
import type { Labels, Mount } from '../../../proto/objects/objects.ts';
import { mount, VolumeWorld } from './volume-world.ts';

const nfs = { type: 'nfs', o: 'addr=192.0.2.9', device: ':/files' };
const withOptions = (Options: Labels): Mount =>
  mount('files', { VolumeOptions: { DriverConfig: { Name: '', Options } } });

describe('a volume that 0.6.0 created without its options', () => {
  let world: VolumeWorld;

  beforeEach(() => {
    world = new VolumeWorld();
    world.add('app', [withOptions(nfs)]).run();
    assert.deepEqual(world.nodes('app'), ['n1']);
  });

  afterEach('events have triggered every decision', () => assert.deepEqual(world.settle().unsettled(), []));

  it('gets a record, and its task waits for a drained node', () => {
    world.has('n1', { Name: 'files' }).has('n2', { Name: 'files' }).run();
    assert.equal(world.volume('files')?.NodeID, 'n1');
    world.setNode('n1', { Spec: { Availability: 'drain' } }).runFor(10_000);
    assert.deepEqual(world.nodes('app'), []);
  });

  it('keeps replicas on the nodes that have their data', () => {
    world.scale('app', 2).run();
    world.has('n1', { Name: 'files' }).has('n2', { Name: 'files' }).run();
    world.setNode('n2', { Spec: { Availability: 'drain' } }).runFor(10_000);
    assert.deepEqual(world.nodes('app'), ['n1', 'n1']);
  });

  it('may return with the same options after its service was removed, but not with others', () => {
    world.has('n1', { Name: 'files' }).run();
    const service = world.store.list('service')[0]!;
    world.removeService('app').run();
    assert.deepEqual(newConflicts(world.store, service), []);
    const Spec = structuredClone(service.Spec);
    Spec.TaskTemplate.ContainerSpec.Mounts = [withOptions({ ...nfs, device: ':/other' })];
    assert.equal(newConflicts(world.store, { ...service, Spec }).length, 1);
  });

  it('gets no task of a service that has used the options elsewhere', () => {
    world.has('n1', { Name: 'files', IsExternal: true }).has('n2', { Name: 'files' }).run();
    assert.equal(world.volume('files'), undefined);
    world.setNode('n1', { Spec: { Availability: 'drain' } }).runFor(10_000);
    assert.deepEqual(world.nodes('app'), ['n3']);
  });
});
