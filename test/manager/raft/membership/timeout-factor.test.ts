import assert from 'node:assert/strict';
import { timeoutFactorOf } from '../../../../manager/model/timeout-factor.ts';
import { likelySuccessor } from '../../../../manager/raft/membership/leader-failover.ts';
import { RaftCluster } from '../raft-cluster.ts';

const factorFor = (nodes: number) => timeoutFactorOf({ count: () => nodes });

describe('raft in a large cluster', () => {
  let cluster: RaftCluster;

  beforeEach(async () => {
    let nodes = 3;
    cluster = new RaftCluster({ timeoutFactor: () => factorFor(nodes) });
    await cluster.form(3);
    nodes = 10_000;
    await cluster.clock.run(2_000);
  });
  afterEach(() => cluster.stop());

  it('uses longer timeouts with 2,000 nodes or more', () => {
    assert.deepEqual([0, 1_999, 2_000, 3_003, 10_000].map(factorFor), [1, 1, 2, 3, 5]);
  });

  it('keeps a leader that is silent for four seconds', async () => {
    const { term } = cluster.node(1).status();
    cluster.hung.add(1);
    await cluster.clock.run(4_000);
    assert.ok(
      cluster
        .node(1)
        .status()
        .members.every(({ isActive }) => isActive),
    );
    cluster.hung.delete(1);
    await cluster.clock.run(20_000);
    assert.deepEqual([cluster.node(1).status().role, cluster.node(2).status().term], ['leader', term]);
  });

  it('when the leader’s process exits, immediately elects the successor that the leader had named', async () => {
    const { raftId } = likelySuccessor(cluster.node(1).status())!;
    cluster.hung.add(1);
    for (const other of [3, 2]) cluster.node(other).reportGone(1);
    await cluster.until(() => cluster.node(raftId).status().role === 'leader', 'the successor leads', 100);
  });

  it('replaces a silent leader within ten seconds', async () => {
    cluster.hung.add(1);
    const isReplaced = () => [2, 3].some((raftId) => cluster.node(raftId).status().role === 'leader');
    await cluster.until(isReplaced, 'another member leads', 10_000);
  });
});
