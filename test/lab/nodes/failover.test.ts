/** Tests that a service on five hosts keeps running while hosts lose power and return, and while daemons are killed, and that connections to lost tasks end. */
import assert from 'node:assert/strict';
import type { ListedTask } from '../../../cli/output/task-table.ts';
import {
  containerFingerprint,
  containersOn,
  formCluster,
  isReady,
  leaderHost,
  nodesSeenBy,
  runningTasks,
  tasksOf,
} from '../cluster.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { safety } from '../safety.ts';
import { HeldConnections, lostConnections, waitingConnection } from './held-connections.ts';

const replicas = 10;

describe('lab: a cluster of five hosts', () => {
  let lab: Lab;
  let connections: HeldConnections;

  before(async function () {
    const missing = labMissing();
    if (missing) return this.skip();
    lab = await Lab.up(5);
    await formCluster(lab, 3);
    await lab
      .host(1)
      .shoal(
        'service',
        'create',
        '--name',
        'web',
        '--replicas',
        String(replicas),
        '--stop-grace-period',
        '1s',
        'busybox:lab',
        'sleep',
        '1000000',
      );
  });

  after(async () => {
    await lab?.down();
  });

  /** Returns a manager other than `host`. */
  const witnessBeside = (host: LabHost): LabHost => (host === lab.host(1) ? lab.host(2) : lab.host(1));

  async function everyTaskRunsOnce(observer: LabHost, lost?: LabHost): Promise<ListedTask[]> {
    return waitFor('every slot to run exactly once', 40_000, async () => {
      const running = await runningTasks(observer, 'web', lost?.name);
      const slots = new Set(running.map((task) => task.Slot));
      return running.length === replicas && slots.size === replicas && running;
    });
  }

  it('runs ten replicas, spread evenly', async () => {
    await everyTaskRunsOnce(lab.host(1));
    const counts = await Promise.all(lab.hosts.map(async (host) => (await containersOn(host)).length));
    assert.deepEqual(counts, [2, 2, 2, 2, 2]);
  });

  it('restarts no container when shoald is killed with -9 and started again on every host in turn', async () => {
    // A long heartbeat keeps nodes from being marked down while their daemons start on a busy machine.
    await lab.host(1).shoal('swarm', 'update', '--dispatcher-heartbeat', '5s');
    for (const host of lab.hosts) {
      const before = await containerFingerprint(host);
      assert.equal(before.length, 2);
      await host.killShoald('SIGKILL');
      await host.startShoald();
      await waitFor(`all nodes to be ready after ${host.name}`, 30_000, async () =>
        (await nodesSeenBy(witnessBeside(host))).every(isReady),
      );
      assert.deepEqual(await containerFingerprint(host), before, `containers of ${host.name}`);
    }
    await lab.host(1).shoal('swarm', 'update', '--dispatcher-heartbeat', '1s');
    await everyTaskRunsOnce(lab.host(1));
  });

  async function awaitEnded(names: readonly string[]): Promise<void> {
    await waitFor('the connections to end', 30_000, async () => {
      assert.deepEqual(await connections.ended(), [...names].sort());
      return true;
    });
  }

  it('ends no connection in an outage of the network that replaces no task', async () => {
    const manager = lab.host(1);
    connections = new HeldConnections(lab);
    await connections.open();
    await manager.shoal('service', 'update', '--detach', '--label-add', 'shoal.partition=never', 'web');
    await lab.script('partition', 'h5');
    await waitFor('the task to wait for its node', 30_000, async () =>
      (await tasksOf(manager, 'far')).some(({ Status }) => Status.Err?.includes('is down')),
    );
    await lab.script('heal');
    await waitFor('all nodes to be ready', 30_000, async () => (await nodesSeenBy(manager)).every(isReady));
    for (const service of ['web', 'far', 'caller'])
      await manager.shoal('service', 'update', '--detach', '--label-rm', 'shoal.partition', service);
    assert.deepEqual(await connections.ended(), []);
  });

  it('moves the tasks of a worker that lost power, and ends their connections and no others', async () => {
    // This agent learns of the loss only afterwards.
    await lab.host(2).killShoald('SIGTERM');
    await lab.host(5).powerOff();
    await awaitEnded(lostConnections.filter((name) => name !== 'standalone' && name !== 'outside-sending'));
    await lab.host(2).startShoald();
    await awaitEnded(lostConnections);
    await everyTaskRunsOnce(lab.host(1), lab.host(5));
  });

  it('ends the connections of a task that waited for that worker, and runs no task twice after the worker returns', async () => {
    const worker = lab.host(5);
    await worker.powerOn();
    await worker.startShoald();
    await waitFor('all nodes to be ready', 30_000, async () =>
      (await nodesSeenBy(lab.host(1))).every(isReady),
    );
    await awaitEnded([...lostConnections, waitingConnection]);
    await lab.host(1).shoal('service', 'rm', 'far', 'near', 'waiting', 'caller', 'client');
    await everyTaskRunsOnce(lab.host(1));
    await waitFor('the old containers to be gone', 30_000, async () => {
      const containers = await Promise.all(lab.hosts.map(containersOn));
      return containers.flat().length === replicas;
    });
  });

  it('elects a new leader when the leader’s host loses power, and keeps the new leader when the host returns', async () => {
    const leader = await leaderHost(lab, lab.host(1));
    const observer = witnessBeside(leader);
    await leader.powerOff();
    await waitFor('another leader', 30_000, async () => (await leaderHost(lab, observer)) !== leader);
    await everyTaskRunsOnce(observer, leader);
    const next = await leaderHost(lab, observer);
    await leader.powerOn();
    await leader.startShoald();
    await waitFor('all nodes to be ready', 30_000, async () => (await nodesSeenBy(observer)).every(isReady));
    assert.equal(await leaderHost(lab, observer), next);
    await everyTaskRunsOnce(observer);
    const slots = (await tasksOf(observer, 'web'))
      .filter((task) => task.DesiredState === 'running')
      .map((task) => task.Slot);
    safety.equal(new Set(slots).size, slots.length, 'two tasks in a slot');
  });

  it('acknowledges no write without a majority, and continues when the majority is back', async () => {
    const [first, second, third] = [lab.host(1), lab.host(2), lab.host(3)];
    await second.killShoald('SIGKILL');
    await third.killShoald('SIGKILL');
    await safety.rejects(first.shoal('service', 'scale', '--detach', 'web=3'), /no leader|quorum|managers/i);
    await Promise.all([second.startShoald(), third.startShoald()]);
    await waitFor('a write to go through again', 30_000, async () => {
      await first.shoal('service', 'update', '--detach', '--label-add', 'after=quorum', 'web');
      return true;
    });
    await everyTaskRunsOnce(first);
  });
});
