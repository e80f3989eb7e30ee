/** Tests read indexes when the leader loses its leadership or hangs. */
import assert from 'node:assert/strict';
import { LinearizableReads } from '../../../manager/raft/linearizable-reads.ts';
import { isShoalError, ShoalError } from '../../../proto/runtime/errors.ts';
import { RaftCluster } from './raft-cluster.ts';

const notLeader = () => new ShoalError('not-leader', 'this manager is not the leader');

function bed() {
  const asked: Uint8Array[] = [];
  const state = { isLeading: true };
  const points = new LinearizableReads((context) => {
    if (!state.isLeading) throw notLeader();
    asked.push(context);
  }, 10);
  return { asked, points, state };
}

const turns = () => new Promise((resolve) => setImmediate(resolve));

describe('read indexes', () => {
  it('callers that arrive while a request is pending share the next request', async () => {
    const { asked, points } = bed();
    const first = points.get();
    await turns();
    const [second, third] = [points.get(), points.get()];
    points.answered([{ index: 7, context: asked[0]! }]);
    await turns();
    assert.equal(asked.length, 2);
    points.answered([{ index: 9, context: asked[1]! }]);
    assert.deepEqual(await Promise.all([first, second, third]), [7, 9, 9]);
  });

  it('a caller that is queued for the next request gets an error when leadership is lost, and does not block later callers', async () => {
    const { asked, points, state } = bed();
    const [first, second] = [points.get(), turns().then(() => points.get())];
    const outcomes = Promise.allSettled([first, second]);
    await turns();
    await turns();
    state.isLeading = false;
    points.failAll(notLeader);
    for (const outcome of await outcomes) {
      assert.ok(outcome.status === 'rejected' && isShoalError(outcome.reason, 'not-leader'));
    }
    state.isLeading = true;
    const later = points.get();
    await turns();
    points.answered([{ index: 11, context: asked.at(-1)! }]);
    assert.equal(await later, 11);
  });
});

describe('a group whose leader hangs', () => {
  it('completes pending reads under the new leader, including reads that this member requested before it was elected', async () => {
    const cluster = new RaftCluster();
    await cluster.form(3);
    cluster.hung.add(1);
    const asked = [2, 3].map((raftId) => cluster.node(raftId).readBarrier());
    const leader = await cluster.newLeader(1);
    // Callers that arrive during a request wait until that request ends.
    await cluster.wait(Promise.all([...asked, leader.node!.readBarrier()]));
    await cluster.stop();
  });
});
