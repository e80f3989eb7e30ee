/** Tests that no request waits forever when a member is removed while it waits for the leader's response. */
import assert from 'node:assert/strict';
import { removalNotice } from '../../../manager/raft/membership/removal-notice.ts';
import { isShoalError } from '../../../proto/runtime/errors.ts';
import { RaftCluster } from './raft-cluster.ts';

describe('a member that is removed while it waits for the leader', () => {
  let cluster: RaftCluster;

  beforeEach(async () => {
    cluster = new RaftCluster();
    await cluster.form(3);
    // From now on member 3 gets no commits.
    cluster.loses = ({ type, to }) => type === 'MsgApp' && to === 3;
    await cluster.wait(cluster.propose(1, 'unseen by 3'));
  });
  afterEach(() => cluster.stop());

  const remove = (): void => cluster.node(3).receive(removalNotice(1, 3, cluster.node(1).status().term));

  it('refuses a read whose response arrives after the removal', async () => {
    const read = cluster.node(3).readBarrier();
    // The request was sent, and its response arrives after the removal notice.
    await cluster.clock.run(0.1);
    remove();
    await assert.rejects(cluster.wait(read), (error) => isShoalError(error, 'not-a-manager'));
  });

  it('reports an unknown outcome for a write whose response arrives after the removal', async () => {
    const write = cluster.propose(3, 'written by 3');
    await cluster.clock.run(0.1);
    remove();
    await assert.rejects(cluster.wait(write), isShoalError);
  });
});
