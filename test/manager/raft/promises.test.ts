/** Tests that a member's votes, responses and promotions survive power cuts and lost messages. */
import assert from 'node:assert/strict';
import type { Message } from '../../../manager/raft/core/types.ts';
import { memberOf, RaftCluster } from './raft-cluster.ts';

describe('a Raft member', () => {
  let cluster: RaftCluster;

  beforeEach(async () => {
    cluster = new RaftCluster();
    await cluster.form(3);
  });

  afterEach(async () => {
    cluster.loses = undefined;
    await cluster.stop();
  });

  it('votes once per term, even if the power fails right after the vote was sent', async () => {
    const heard: Message[] = [];
    cluster.loses = (message) => {
      heard.push(message);
      return true;
    };
    await cluster.clock.run(3_000);
    const term = cluster.node(2).status().term + 50;
    const ask = async (from: number): Promise<Message> => {
      heard.length = 0;
      const request = { type: 'MsgVote', to: 2, from, term, index: 10_000, logTerm: term } as const;
      cluster.node(2).receive(request);
      const answer = () => heard.find(({ type, to }) => type === 'MsgVoteResp' && to === from);
      await cluster.until(() => answer() !== undefined, `the answer to ${from}`);
      return answer()!;
    };
    assert.notEqual((await ask(3)).reject, true);
    cluster.kill(2);
    await cluster.restart(2);
    // A restarted member first waits to hear the other voters.
    await cluster.clock.run(3_000);
    assert.equal((await ask(1)).reject, true);
    assert.notEqual((await ask(3)).reject, true, 'the same one is told the same');
  });

  it('responds to a forwarded proposal only after it has applied the entry itself', async () => {
    // Member 2 learns of commits only from heartbeats, long after the leader's response.
    cluster.loses = ({ type, to, entries = [] }) => to === 2 && type === 'MsgApp' && entries.length === 0;
    for (let number = 0; number < 5; number += 1) {
      await cluster.wait(cluster.propose(2, `passed on ${number}`));
      assert.equal(cluster.seat(2).journal.lines.at(-1), `passed on ${number}`);
    }
  });

  it('becomes a voter only once it has caught up, however long that takes', async () => {
    for (let number = 0; number < 100; number += 1) await cluster.wait(cluster.propose(1, `line ${number}`));
    const members = cluster.node(1).status().members;
    // The leader receives the messages of member 4, but member 4 receives no entries.
    cluster.loses = ({ type, to }) => to === 4 && (type === 'MsgApp' || type === 'MsgSnap');
    await cluster.start(4, { kind: 'join', self: memberOf(4), members });
    await cluster.wait(cluster.node(1).addMember(memberOf(4)));
    await cluster.clock.run(5_000);
    const isLearner = () =>
      cluster
        .node(1)
        .status()
        .members.find(({ raftId }) => raftId === 4)?.isLearner;
    assert.equal(isLearner(), true);
    cluster.loses = undefined;
    await cluster.until(() => isLearner() === false, 'it votes');
    assert.equal(cluster.seat(4).journal.lines.length, 100);
  });

  it('has a Raft id that is never reused after the member is removed', async () => {
    await cluster.wait(cluster.node(1).removeMember('node-3'));
    await assert.rejects(cluster.wait(cluster.node(1).addMember(memberOf(3))), /can't be reused/);
  });
});
