/** Tests how often snapshots are created and how many are kept. */
import assert from 'node:assert/strict';
import { switchDataKey, withNewDataKey } from '../../../../manager/raft/log/key-file.ts';
import { testKeys } from '../log-fixture.ts';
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

  it('replaces the files of old data keys, and loses no entry in a power cut at any moment of that', async () => {
    cluster = new RaftCluster({ segmentBytes: 2_000 });
    const rings = [1, 2, 3].map(() => ({ ...testKeys }));
    const restart = (raftId: number) =>
      cluster.start(raftId, { kind: 'restart' }, { dataKeys: rings[raftId - 1]! });
    await cluster.form(3);
    const acknowledged: string[] = [];
    for (let round = 0; round < 150; round += 1) {
      const raftId = 1 + (round % 3);
      if (round < 3) {
        cluster.kill(raftId);
        await restart(raftId);
      }
      await cluster.until(() => cluster.leader() !== undefined, 'a member leads');
      for (let count = cluster.random.integer(3); count > 0; count -= 1) {
        const line = `${round}.${count}`;
        cluster.propose(cluster.leader()!.member.raftId, line).then(
          () => acknowledged.push(line),
          () => {},
        );
      }
      const ring = rings[raftId - 1]!;
      switchDataKey(ring, withNewDataKey(ring, cluster.random));
      // The replacement begins with the next entry or tick, and takes a few flushes.
      await cluster.clock.run(cluster.random.float() * (round % 2 === 0 ? 3 : 300));
      cluster.kill(raftId);
      await restart(raftId);
    }
    await cluster.until(
      () => rings.every(({ keys }) => keys.size === 1),
      'only the last keys are left',
      60_000,
    );
    for (const raftId of [1, 2, 3]) {
      cluster.kill(raftId);
      await restart(raftId);
      const { journal } = cluster.seat(raftId);
      await cluster.until(
        () => acknowledged.every((line) => journal.lines.includes(line)),
        'all lines are there',
      );
    }
    assert.ok(acknowledged.length > 50, `${acknowledged.length} lines`);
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
