/** Tests a learner that replaces a voter in one joint change. */
import assert from 'node:assert/strict';
import type { MemberId } from '../../../manager/raft/core/types.ts';
import { memberOf, RaftCluster } from './raft-cluster.ts';

describe('a member that replaces another member', () => {
  let cluster: RaftCluster;
  let replaced: MemberId;

  async function formed(count: number, leaving: MemberId): Promise<void> {
    replaced = leaving;
    cluster = new RaftCluster({
      replacedBy: (nodeId) => (nodeId === `node-${count + 1}` ? `node-${replaced}` : undefined),
    });
    await cluster.form(count);
  }

  afterEach(() => cluster.stop());

  const votersAt = (raftId: MemberId): MemberId[] =>
    cluster
      .node(raftId)
      .status()
      .members.filter(({ isLearner }) => !isLearner)
      .map((member) => member.raftId);

  async function join(raftId: MemberId): Promise<void> {
    const leader = cluster.leader()!.member.raftId;
    const members = votersAt(leader).map(memberOf);
    await cluster.start(raftId, { kind: 'join', self: memberOf(raftId), members });
    await cluster.wait(cluster.node(leader).addMember(memberOf(raftId)));
  }

  const isAmong = (raftId: MemberId, ...voters: MemberId[]) =>
    cluster.until(() => String(votersAt(raftId)) === String(voters), `the voters are ${voters}`);

  it('becomes a voter in the same joint change that removes the old member, so that the number of voters never drops and is unchanged afterwards', async () => {
    await formed(3, 2);
    const seen: string[] = [];
    cluster.node(1).onChange(() => seen.push(String(votersAt(1))));
    await join(4);
    await isAmong(1, 1, 3, 4);
    await cluster.until(() => cluster.node(2).status().role === 'removed', 'member 2 is told');
    await cluster.until(() => cluster.node(4).status().role === 'follower', 'member 4 votes');
    assert.deepEqual([...new Set(seen)], ['1,2,3', '1,2,3,4', '1,3,4']);
    await cluster.wait(cluster.propose(4, 'after'));
  });

  it('the replacement succeeds while a third manager is stopped, because the leaving member votes until it has left', async () => {
    await formed(3, 2);
    cluster.kill(3);
    await join(4);
    await isAmong(1, 1, 3, 4);
    await cluster.until(() => cluster.node(2).status().role === 'removed', 'member 2 is told');
    await cluster.restart(3);
    await isAmong(3, 1, 3, 4);
    await cluster.wait(cluster.propose(3, 'after'));
  });

  it('can replace a stopped member, and that member is notified of its removal when it returns', async () => {
    await formed(3, 2);
    cluster.kill(2);
    await join(4);
    await isAmong(1, 1, 3, 4);
    await cluster.restart(2);
    await cluster.until(() => cluster.node(2).status().role === 'removed', 'member 2 is told');
  });

  it('the replacement completes even when the leader stops in the middle of the joint change', async () => {
    await formed(3, 2);
    // Every member has the joint change in its log, but no member receives the entry that ends the joint configuration.
    let isLost = false;
    cluster.node(1).onChange(() => {
      if (votersAt(1).length === 4) isLost = true;
    });
    cluster.loses = (message) => isLost && message.from === 1;
    await join(4);
    await cluster.until(() => isLost, 'the joint change is in force');
    cluster.kill(1);
    cluster.loses = undefined;
    const { raftId } = (await cluster.newLeader(1)).member;
    await cluster.restart(1);
    await isAmong(raftId === 2 ? 3 : raftId, 1, 3, 4);
    await cluster.wait(cluster.propose(4, 'after'));
  });

  it('a leader that is being replaced transfers its leadership first', async () => {
    await formed(3, 1);
    await join(4);
    await isAmong(4, 2, 3, 4);
    await cluster.until(() => cluster.node(1).status().role === 'removed', 'member 1 is told');
    assert.ok([2, 3, 4].includes(cluster.leader()!.member.raftId));
  });

  it('is first added as a second voter when it replaces the only voter, so that leadership can be transferred', async () => {
    await formed(1, 1);
    await join(2);
    await isAmong(2, 1, 2);
    await cluster.until(() => cluster.node(2).status().role === 'follower', 'member 2 knows that it votes');
    // The new member is still writing its promotion.
    await cluster.clock.run(5);
    await cluster.wait(cluster.node(1).transferLeadership());
    await cluster.newLeader(1);
    await cluster.wait(cluster.node(2).removeMember('node-1'));
    await isAmong(2, 2);
  });
});
