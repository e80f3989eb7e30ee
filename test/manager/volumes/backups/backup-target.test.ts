/** Tests the judgement of a directory as the backup target, from what the nodes have found there. */
import assert from 'node:assert/strict';
import type { View } from '../../../../manager/model/view.ts';
import { afterTargetChange } from '../../../../manager/model/volumes/backup-schedule.ts';
import { targetFaults } from '../../../../manager/model/volumes/backup-target.ts';
import { asId, type NodeId } from '../../../../proto/objects/ids.ts';
import type { TargetDirectory } from '../../../../proto/volumes/requests.ts';

const network: TargetDirectory = { kind: 'network' };
const local = (...marks: string[]): TargetDirectory => ({ kind: 'local', marks });

/** The node `nas` is a drained worker. */
const nodes = ['a', 'b', 'nas'].map((ID) => ({
  ID,
  Spec: { Role: 'worker', Availability: ID === 'nas' ? 'drain' : 'active' },
}));
const view = { list: () => nodes, find: () => [] } as unknown as View;

describe('a directory as the backup target', () => {
  const cases: [string, Record<string, TargetDirectory>, string[]][] = [
    ['is on a share', { a: network, b: network }, []],
    ['is on a cluster file system', { a: local('a', 'b'), b: local('a', 'b') }, []],
    ['is on each node’s disk', { a: local('a'), b: local('b') }, ['a own-disk', 'b own-disk']],
    ['is not mounted on one node', { a: network, b: { kind: 'missing' } }, ['b missing']],
    ['is served by a node with tasks', { a: local('a'), b: network }, ['a own-disk']],
    ['is served by a drained worker', { a: network, b: network, nas: local('nas') }, []],
    ['was copied from another node', { a: local('a'), b: local('a', 'b') }, ['a own-disk', 'b own-disk']],
    ['has the mark of a former node', { a: local('a', 'former'), b: network }, ['a own-disk']],
    ['is shared with a node that is down', { a: local('a', 'b') }, []],
  ];
  for (const [title, found, expected] of cases)
    it(title, () => {
      const answers = new Map(Object.entries(found).map(([id, directory]) => [asId<NodeId>(id), directory]));
      const faults = targetFaults(view, answers).map(({ NodeID, Kind }) => `${NodeID} ${Kind}`);
      assert.deepEqual(faults, expected);
    });

  it('keeps the fault of a node that does not answer', () => {
    const earlier = [{ NodeID: asId<NodeId>('b'), Kind: 'own-disk' as const }];
    assert.deepEqual(targetFaults(view, new Map(), earlier), earlier);
  });
});

describe('a change of the backup target', () => {
  it('hides the last backup, and brings it back together with its known damage', () => {
    const At = '2026-01-01T00:00:00Z';
    const Check = { At, Count: 1, Damage: { Since: At, Message: 'a pack is missing' } };
    const state = { LastSuccess: { At, Snapshot: 'aa11', Bytes: 1 }, Check };
    const away = afterTargetChange(state, '/first', '/second');
    assert.deepEqual([away.LastSuccess, away.Check], [undefined, undefined]);
    assert.deepEqual(afterTargetChange(away, '/second', '/first'), state);
  });
});
