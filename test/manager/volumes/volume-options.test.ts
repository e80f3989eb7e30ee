/** Tests volumes whose options on a node differ from those of a spec. */

import assert from 'node:assert/strict';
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

  it('does not take a task away from a node that has the options', () => {
    world.has('n1', { Name: 'files', IsExternal: true }).has('n2', { Name: 'files' }).run();
    assert.equal(world.volume('files'), undefined);
    assert.deepEqual(world.force('app').runFor(10_000).nodes('app'), ['n1']);
  });
});
