/** Tests that a group gives the same results whether its disks flush inline, in the background, or both. */
import assert from 'node:assert/strict';
import { RaftCluster } from './raft-cluster.ts';

describe('raft: inline flushes', () => {
  let cluster: RaftCluster;

  beforeEach(() => {
    cluster = new RaftCluster();
  });

  afterEach(() => cluster.stop());

  for (const share of [0, 0.5, 1]) {
    it(`no acknowledged entry is lost when all members lose power (share of inline flushes: ${share})`, async () => {
      cluster.quickShare = share;
      await cluster.form(3);
      const lines = Array.from({ length: 30 }, (_, number) => `line ${number}`);
      for (const [number, line] of lines.entries())
        await cluster.wait(cluster.propose(1 + (number % 3), line));
      for (const raftId of [1, 2, 3]) cluster.kill(raftId);
      for (const raftId of [1, 2, 3]) await cluster.restart(raftId);
      await cluster.until(() => cluster.leader() !== undefined, 'one of them leads');
      await cluster.wait(cluster.leader()!.node!.readBarrier());
      assert.deepEqual(cluster.leader()!.journal.lines, lines);
    });
  }

  it('a single-member group commits without delay', async () => {
    cluster.quickShare = 1;
    await cluster.form(1);
    await cluster.wait(cluster.propose(1, 'zero'));
    const startMs = cluster.clock.monotonicMs();
    await cluster.wait(cluster.propose(1, 'one'));
    assert.equal(cluster.clock.monotonicMs(), startMs);
  });

  it('an entry is acknowledged only once a majority has it, not after the leader’s flush alone', async () => {
    cluster.quickShare = 1;
    await cluster.form(3);
    cluster.loses = ({ type, from }) => type === 'MsgAppResp' && from !== 1;
    const proposal = cluster.propose(1, 'never heard of');
    let isAnswered = false;
    proposal.then(
      () => {
        isAnswered = true;
      },
      () => {},
    );
    await cluster.clock.run(500);
    assert.equal(isAnswered, false);
    cluster.loses = undefined;
  });

  it('a follower responds to its own clients without extra delay', async () => {
    cluster.quickShare = 1;
    await cluster.form(3);
    const follower = 1 + (cluster.leader()!.member.raftId % 3);
    for (let number = 0; number < 5; number += 1) {
      const startMs = cluster.clock.monotonicMs();
      await cluster.wait(cluster.propose(follower, `asked ${number}`));
      // The measured time includes the round trip to the leader, and the messages between the leader and its followers.
      const tookMs = cluster.clock.monotonicMs() - startMs;
      assert.ok(tookMs < 1.5, `${tookMs} ms`);
    }
  });
});
