import assert from 'node:assert/strict';
import type { MemberId } from '../../../manager/raft/core/types.ts';
import { RaftCluster } from './raft-cluster.ts';

describe('a member whose disk is restored from a snapshot', () => {
  let cluster: RaftCluster;
  const write = async (raftId: MemberId, ...lines: string[]) => {
    for (const line of lines) await cluster.wait(cluster.propose(raftId, line));
    await cluster.clock.run(300);
  };
  /** Returns a function that cuts the member's power and puts the snapshot back. */
  const snapshotOf = (raftId: MemberId) => {
    const { disk } = cluster.seat(raftId);
    const files = disk.durableFiles();
    return () => {
      cluster.kill(raftId);
      disk.restore(files);
    };
  };
  const linesOf = (raftId: MemberId) => cluster.seat(raftId).journal.lines;
  const givesUp = (raftId: MemberId) =>
    cluster.until(
      () => cluster.node(raftId).status().role === 'removed',
      `member ${raftId} gives up its log`,
    );
  const allHave = async (lines: readonly string[]) => {
    const running = cluster.running().map(({ member }) => member.raftId);
    await cluster.until(
      () => running.every((raftId) => linesOf(raftId).length >= lines.length),
      'all entries',
    );
    for (const raftId of running) assert.deepEqual(linesOf(raftId), lines);
  };
  const many = Array.from({ length: 40 }, (_, index) => `line ${index}`);

  beforeEach(async () => {
    cluster = new RaftCluster({ snapshotEntries: 20, keepEntries: 2 });
    await cluster.form(3);
  });
  afterEach(async () => {
    for (const { failure } of cluster.seats.values()) assert.equal(failure, undefined);
    await cluster.stop();
  });

  for (const [what, lines] of [
    ['one entry', ['new']],
    ['entries that the leader has compacted', many],
  ] as const) {
    it(`gives up a log that lacks ${what}`, async () => {
      const restore = snapshotOf(3);
      await write(1, ...lines);
      restore();
      await cluster.restart(3);
      await givesUp(3);
      await write(1, 'later');
    });
  }

  it('catches up if it was the leader, because its successor remembers nothing', async () => {
    const restore = snapshotOf(1);
    await write(1, ...many);
    restore();
    await cluster.restart(1);
    await allHave(many);
  });

  it('never applies entries that it had proposed as the leader, and that were replaced', async () => {
    cluster.cut.add(1);
    for (const line of many.slice(0, 5)) cluster.propose(1, line).catch(() => {});
    const { member } = await cluster.newLeader(1);
    const restore = snapshotOf(1);
    await write(member.raftId, 'kept');
    cluster.cut.clear();
    await allHave(['kept']);
    restore();
    await cluster.restart(1);
    await givesUp(1);
    assert.deepEqual(linesOf(1), []);
  });

  it('keeps its log and catches up if the leader has no quorum without it', async () => {
    const restore = snapshotOf(3);
    await write(1, 'new');
    cluster.kill(2);
    restore();
    await cluster.restart(3);
    await allHave(['new']);
    await write(3, 'later');
  });

  it('elects nobody who lacks what the leader has said to be committed', async () => {
    const restore = snapshotOf(3);
    cluster.cut.add(2);
    await write(1, 'new');
    restore();
    await cluster.restart(3);
    await cluster.clock.run(300);
    cluster.kill(1);
    cluster.cut.clear();
    await cluster.clock.run(30_000);
    assert.equal(cluster.leader(), undefined);
    await cluster.restart(1);
    await allHave(['new']);
  });

  it('elects the member with the newest log when all start together', async () => {
    const written: string[] = [];
    for (let round = 0; round < 12; round++) {
      const { raftId: newest } = (await cluster.newLeader(0)).member;
      const restores = [1, 2, 3].filter((raftId) => raftId !== newest).map(snapshotOf);
      written.push(`round ${round}`);
      await write(newest, written.at(-1)!);
      cluster.kill(newest);
      for (const restore of restores) restore();
      for (const raftId of [1, 2, 3]) await cluster.restart(raftId);
      await allHave(written);
    }
  });

  it('makes a member with a newer log give that up, if the others have gone on without it', async () => {
    const restores = [2, 3].map(snapshotOf);
    await write(1, 'lost', 'also lost');
    cluster.kill(1);
    for (const restore of restores) restore();
    for (const raftId of [2, 3]) await cluster.restart(raftId);
    await write((await cluster.newLeader(1)).member.raftId, 'new');
    await cluster.restart(1);
    await givesUp(1);
  });
});
