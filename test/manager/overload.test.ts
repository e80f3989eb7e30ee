import assert from 'node:assert/strict';
import { OverloadCluster } from '../bench/overload/overload-cluster.ts';
import { waitFor } from '../lab/lab.ts';

const agents = 60;
const replicas = 300;
/** The event loop is blocked for longer than the heartbeat timeout of a small cluster. */
const blockedMs = 5_000;
const boundMs = 90_000;

describe('an overloaded manager', function () {
  this.timeout(2 * boundMs);
  let cluster: OverloadCluster;

  before(async () => {
    cluster = await OverloadCluster.start();
  });

  after(() => cluster.stop());

  it('marks no node as down, and creates no task twice, while its event loop is blocked', async () => {
    await cluster.startAgents(await cluster.makeNodes(agents), 2);
    // Agents can still open new connections while the manager is busy.
    await cluster.block(blockedMs);
    await waitFor('every node to be ready', boundMs, async () => (await cluster.state()).ready === agents);
    for (const services of [1, 2]) {
      await cluster.makeService(replicas);
      await cluster.block(blockedMs);
      await waitFor('every task to run', boundMs, async () => {
        return (await cluster.state()).running === services * replicas;
      });
    }
    const { everDown, tasksCreated } = await cluster.state();
    assert.deepEqual([...everDown], []);
    assert.equal(tasksCreated, 2 * replicas);
  });
});
