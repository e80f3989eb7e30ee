/** Tests how often snapshots are created and how many are kept. */
import assert from 'node:assert/strict';
import { RaftCluster } from '../raft-cluster.ts';

describe('raft: compaction', () => {
  let cluster: RaftCluster;

  afterEach(() => cluster.stop());

  it('uses the current settings for the snapshot interval and the number of snapshots to keep', async () => {
    let policy = { snapshotEntries: 1_000, keepEntries: 2, keepSnapshots: 0 };
    cluster = new RaftCluster({ compactionPolicy: () => policy, segmentBytes: 2_000 });
    await cluster.form(1);
    const snapshots = async (): Promise<number> =>
      (await cluster.seat(1).disk.list()).filter((name) => name.startsWith('snapshot-')).length;
    const add = async (count: number): Promise<void> => {
      for (let number = 0; number < count; number += 1) await cluster.wait(cluster.propose(1, 'line'));
      await cluster.clock.run(1_000);
    };
    await add(50);
    const before = await snapshots();
    policy = { snapshotEntries: 10, keepEntries: 2, keepSnapshots: 3 };
    await add(100);
    assert.deepEqual([before <= 1, await snapshots()], [true, 4]);
    policy = { ...policy, keepSnapshots: 0 };
    await add(30);
    assert.equal(await snapshots(), 2);
  });

  it('creates a snapshot after fewer entries when the entries are large', async () => {
    cluster = new RaftCluster({ compactionPolicy: () => ({ snapshotEntries: 1_000, keepEntries: 2 }) });
    await cluster.form(1);
    const { disk } = cluster.seat(1);
    const snapshots = async (): Promise<number> =>
      (await disk.list()).filter((name) => name.startsWith('snapshot-')).length;
    const first = await snapshots();
    const megabyte = 'x'.repeat(2 ** 20);
    const madeAfter = async (count: number): Promise<number> => {
      for (let number = 0; number < count; number += 1) await cluster.wait(cluster.propose(1, megabyte));
      await cluster.clock.run(1_000);
      return (await snapshots()) - first;
    };
    assert.deepEqual([await madeAfter(30), await madeAfter(3)], [0, 1]);
  });
});
