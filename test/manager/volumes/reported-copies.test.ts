/** Tests when a node's report of a copy changes the volume's record. */

import assert from 'node:assert/strict';
import { assignmentChanges } from '../../../manager/api/extensions/volumes/assignment.ts';
import { problemsOf } from '../../../manager/problems/problems.ts';
import { asId, type NodeId, type VolumeId } from '../../../proto/objects/ids.ts';
import { plain } from '../../plain.ts';
import { mount, VolumeWorld } from './volume-world.ts';

describe('a copy that a node reports', () => {
  let world: VolumeWorld;

  /** Places a database on n1. */
  const database = () => world.add('db', [mount('data')]).run();

  beforeEach(() => {
    world = new VolumeWorld();
  });

  it('after a cluster backup is restored, runs a task on the node whose volume has a newer generation than the backup recorded', () => {
    database().recover().has('n2', world.marked('data', 1)).runFor(1_000);
    assert.deepEqual([world.nodes('db'), world.volume('data')?.Generation], [['n2'], 2]);
  });

  it('at other times, a report of a newer generation is only a problem, until a user assigns the volume', () => {
    const advice = () =>
      problemsOf(world.store, world.now).flatMap(({ Advice }) => Advice.map(({ Command }) => plain(Command)));
    database().has('n1', world.marked('data')).has('n2', world.marked('data', 3)).runFor(20_000);
    assert.deepEqual([world.nodes('db'), world.volume('data')?.Generation], [['n1'], 1]);
    assert.ok(advice().includes('shoal volume assign data n2'));

    const node = world.store.get('node', asId<NodeId>('n2'))!;
    const assignment = { name: 'data', node, isEmpty: false, newId: asId<VolumeId>('new'), now: world.now };
    world.apply(assignmentChanges(world.store, assignment));
    world.runFor(20_000);
    assert.deepEqual([world.nodes('db'), world.volume('data')?.Generation], [['n2'], 5]);
    assert.ok(!advice().includes('shoal volume assign data n2'));
  });

  it('a node’s report can’t make a volume a directory of the host', () => {
    world
      .has('n2', { Name: 'data', Path: '/etc/cron.d' })
      .add('db', [mount('data')])
      .run();
    assert.deepEqual([world.volume('data')?.NodeID, world.volume('data')?.Path], ['n2', undefined]);
  });
});
