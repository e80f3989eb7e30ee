import assert from 'node:assert/strict';
import { cpSync, renameSync, rmSync } from 'node:fs';
import { setImmediate } from 'node:timers/promises';
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { ClusterNode } from '../../../proto/objects/objects.ts';
import { waitFor } from '../../agent/wait.ts';
import { freePort } from './daemon.ts';
import { clusterOf, Hosts } from './hosts.ts';

const boundMs = 40_000;

describe('daemons that shut down gracefully', function () {
  this.timeout(120_000);
  const hosts = new Hosts();
  let [manager, worker] = [0, 0];
  let workerId: NodeId;

  before(async () => {
    [manager, worker] = [await freePort(), await freePort()];
    const first = await hosts.start(manager);
    const firstId = await first.init({});
    const JoinToken = clusterOf(first).store.cluster()!.JoinTokens.Worker;
    const second = await hosts.start(worker);
    await second.join({ RemoteAddrs: [`127.0.0.1:${manager}`], JoinToken });
    workerId = nodes().find(({ ID }) => ID !== firstId)!.ID;
  });

  after(() => hosts.close());

  const nodes = (): ClusterNode[] => clusterOf(hosts.running.get(manager)!).store.list('node');
  const statusOfWorker = () => nodes().find(({ ID }) => ID === workerId)?.Status;
  const allReady = () =>
    waitFor(() => nodes().every(({ Status }) => Status.State === 'ready'), boundMs, 'all nodes are ready');

  it('keep their tasks for a while, also when the only manager restarts itself', async () => {
    await allReady();
    await hosts.stop(worker, 'daemon');
    const until = statusOfWorker()?.RestartingUntil;
    assert.ok(until !== undefined);
    await hosts.stop(manager, 'daemon');
    await hosts.start(manager);
    await waitFor(() => clusterOf(hosts.running.get(manager)!).isLeader(), boundMs, 'it leads');
    assert.equal(statusOfWorker()?.RestartingUntil, until);
    await hosts.start(worker);
    await allReady();
  });

  it('lose their tasks at once when their host shuts down', async () => {
    await hosts.stop(worker, 'host');
    assert.equal(statusOfWorker()?.State, 'down');
  });
});

describe('a worker that is killed while it joins', function () {
  this.timeout(120_000);
  const hosts = new Hosts();

  after(() => hosts.close());

  it('finds its managers after the restart, although it had not received the manager list yet', async () => {
    const [manager, worker] = [await freePort(), await freePort()];
    const first = await hosts.start(manager);
    await first.init({});
    const JoinToken = clusterOf(first).store.cluster()!.JoinTokens.Worker;
    const second = await hosts.start(worker);
    const joined = second.join({ RemoteAddrs: [`127.0.0.1:${manager}`], JoinToken });
    while (second.membership().kind === 'pending') await setImmediate();
    const [dataDir, whenKilled] = [hosts.dataDir(worker), `${hosts.dataDir(worker)}-killed`];
    // Files that are being written may be renamed during the copy.
    cpSync(dataDir, whenKilled, { recursive: true, filter: (path) => !path.endsWith('.new') });
    await joined;
    await hosts.stop(worker);
    rmSync(dataDir, { recursive: true });
    renameSync(whenKilled, dataDir);
    const restarted = await hosts.start(worker);
    await waitFor(() => restarted.unreadiness() === undefined, boundMs, 'the worker has a session');
  });
});
