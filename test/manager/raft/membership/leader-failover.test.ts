/** Tests leadership transfers, and elections that don't wait for the election timeout. */
import assert from 'node:assert/strict';
import { RaftCluster } from '../raft-cluster.ts';

describe('three managers whose leader stops', () => {
  let cluster: RaftCluster;

  beforeEach(async () => {
    cluster = new RaftCluster();
    await cluster.form(3);
  });
  afterEach(() => cluster.stop());

  async function ledByFirst(): Promise<void> {
    for (let leader = cluster.leader()!; leader.member.raftId !== 1; leader = cluster.leader()!) {
      await cluster.wait(leader.node!.transferLeadership());
      await cluster.until(() => cluster.leader() !== undefined, 'someone leads');
    }
  }

  it('leadership is transferred on request', async () => {
    await cluster.wait(cluster.node(1).transferLeadership());
    assert.notEqual(cluster.node(1).status().role, 'leader');
    const leader = await cluster.newLeader(1);
    await cluster.wait(cluster.propose(1, 'forwarded now'));
    assert.equal(leader.journal.lines.at(-1), 'forwarded now');
    await cluster.wait(cluster.node(1).transferLeadership());
  });

  it('elect another leader at once when the leader’s port is closed', async () => {
    const { term } = cluster.node(1).status();
    cluster.kill(1);
    // Messages that the stopped leader sent still arrive.
    await cluster.clock.run(20);
    for (const raftId of [2, 3]) cluster.node(raftId).reportGone(1);
    const startMs = cluster.clock.monotonicMs();
    const leader = await cluster.newLeader(1);
    assert.ok(cluster.clock.monotonicMs() - startMs < 200, 'well before an election timeout');
    assert.equal(leader.node?.status().term, term + 1);
    await cluster.wait(cluster.propose(2, 'after the crash'));
    await cluster.restart(1);
    await cluster.wait(cluster.node(1).readBarrier());
    await cluster.wait(cluster.node(leader.member.raftId).transferLeadership());
    await cluster.until(() => cluster.leader() !== undefined, 'someone leads');
    await ledByFirst();
  });

  it('a candidate campaigns again when the other managers have a shorter log or have not noticed the failure yet', async () => {
    // Only member 2 has the leader's last entry.
    cluster.loses = ({ type, to }) => type === 'MsgApp' && to === 3;
    await cluster.wait(cluster.propose(1, 'not on the third'));
    cluster.kill(1);
    await cluster.clock.run(20);
    cluster.loses = undefined;
    const startMs = cluster.clock.monotonicMs();
    cluster.node(2).reportGone(1);
    await cluster.clock.run(50);
    // Each connection attempt reports the closed port again.
    for (const pauseMs of [100, 200]) {
      for (const raftId of [2, 3]) cluster.node(raftId).reportGone(1);
      await cluster.clock.run(pauseMs);
    }
    const leader = await cluster.newLeader(1);
    assert.equal(leader.member.raftId, 2);
    assert.ok(cluster.clock.monotonicMs() - startMs < 500, 'well before an election timeout');
    await cluster.restart(1);
    await cluster.wait(cluster.node(1).readBarrier());
    await ledByFirst();
  });

  it('an active leader stays the leader, even when a follower reports the leader’s address as unreachable', async () => {
    const { term } = cluster.node(1).status();
    for (let round = 0; round < 5; round += 1) {
      cluster.node(2).reportGone(1);
      cluster.node(3).reportGone(2);
      await cluster.clock.run(300);
    }
    assert.equal(cluster.node(1).status().term, term);
    assert.equal(cluster.node(1).status().role, 'leader');
    assert.equal(cluster.node(2).status().leader?.raftId, 1);
  });
});
