/**
 * Tests an operator who makes the only manager leave by mistake when that manager can't start. The swarm must be restorable, and its containers must
 * never stop.
 */
import assert from 'node:assert/strict';
import { containerFingerprint, formCluster, isReady, nodesSeenBy } from '../cluster.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { create, idle, waitForRunning } from '../requests.ts';

const patienceMs = 60_000;

describe('lab: the only manager leaves', () => {
  let lab: Lab;
  let manager: LabHost;
  let worker: LabHost;

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(2, 'shoal-leaving');
    [manager, worker] = lab.hosts as [LabHost, LabHost];
    await formCluster(lab, 1);
    await manager.shoal('node', 'update', '--availability', 'drain', manager.name);
    await create(manager, 'web', '--replicas', '2', '--network', 'host', ...idle);
    await waitForRunning(manager, 'web', 2);
  });

  after(() => lab?.down());

  it('leaving needs --force while another process occupies the manager’s port, and --undo restores the swarm', async () => {
    const before = await containerFingerprint(worker);
    await manager.killShoald('SIGTERM');
    const listen = `${process.execPath} -e 'require("net").createServer().listen(2377)' >/dev/null 2>&1 & echo $!`;
    const pid = (await manager.exec('sh', '-c', listen)).stdout.trim();
    try {
      const dial = `require("net").connect(2377).on("connect", () => process.exit(0))`;
      await waitFor('the port to be taken', patienceMs, () => manager.exec(process.execPath, '-e', dial));
      await manager.startShoald();
      await assert.rejects(manager.docker('swarm', 'leave'), /uses this port.*`--force`/s);
      await assert.rejects(manager.docker('swarm', 'init'), /already part of a swarm/);
      assert.match((await manager.docker('swarm', 'leave', '--force')).stdout, /Node left the swarm/);
    } finally {
      await manager.exec('kill', pid);
    }
    await manager.shoal('swarm', 'leave', '--undo');
    await waitFor('both nodes to be ready', patienceMs, async () => {
      const nodes = await nodesSeenBy(manager);
      return nodes.length === 2 && nodes.every(isReady);
    });
    await waitForRunning(manager, 'web', 2);
    assert.deepEqual(await containerFingerprint(worker), before);
  });
});
