/** Tests that a learner learns that it was removed while disconnected, even though learners send messages only as responses. */
import assert from 'node:assert/strict';
import { isRemovalNotice } from '../../../manager/raft/membership/removal-notice.ts';
import { memberOf, RaftCluster } from './raft-cluster.ts';

describe('a learner that was removed while it was disconnected', () => {
  let cluster: RaftCluster;

  beforeEach(async () => {
    cluster = new RaftCluster();
    await cluster.form(3);
    // The learner receives the leader's messages, but its responses are lost, so it is not promoted.
    cluster.loses = ({ from }) => from === 4;
    await cluster.start(4, { kind: 'join', self: memberOf(4), members: [1, 2, 3].map(memberOf) });
    await cluster.wait(cluster.node(1).addMember(memberOf(4)));
    await cluster.until(() => cluster.node(4).status().leader?.raftId === 1, 'member 4 knows its leader');
    cluster.loses = ({ from, to }) => from === 4 || to === 4;
    await cluster.wait(cluster.node(1).removeMember('node-4'));
    // The removal notice was sent and lost.
    await cluster.clock.run(100);
  });
  afterEach(() => cluster.stop());

  it('is notified of the removal when it can be reached again', async () => {
    cluster.loses = undefined;
    await cluster.until(() => cluster.node(4).status().role === 'removed', 'member 4 is told');
  });

  it('is notified of the removal by another member when the leader has stopped', async () => {
    cluster.kill(1);
    cluster.loses = undefined;
    await cluster.until(() => cluster.node(4).status().role === 'removed', 'member 4 is told');
  });
});

describe('a learner with an active leader', () => {
  it('ignores removal notices of other members, and sends no messages to them', async () => {
    const cluster = new RaftCluster();
    await cluster.form(2);
    let asked = 0;
    cluster.loses = (message) => {
      if (message.from === 3 && message.to === 2) asked += 1;
      // The learner's responses are lost, so it is never promoted.
      return message.from === 3 || isRemovalNotice(message);
    };
    await cluster.start(3, { kind: 'join', self: memberOf(3), members: [1, 2].map(memberOf) });
    await cluster.wait(cluster.node(1).addMember(memberOf(3)));
    await cluster.until(() => cluster.node(3).status().leader?.raftId === 1, 'member 3 knows its leader');
    asked = 0;
    await cluster.clock.run(5_000);
    assert.equal(asked, 0);
    assert.equal(cluster.node(3).status().role, 'learner');
    await cluster.stop();
  });
});
