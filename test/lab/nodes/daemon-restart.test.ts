/**
 * Tests daemons that restart. After an announced restart no task moves while the host is up, and published ports keep answering.
 * Without an announcement, or when the host shuts down, tasks are replaced at once.
 */
import assert from 'node:assert/strict';
import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { type LoadResult, startLoad } from '../clients/http-load.ts';
import { httpServer } from '../clients/http-server.ts';
import { containerFingerprint, formCluster, isReady, nodesSeenBy, runningTasks } from '../cluster.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { create, nodeNamed } from '../requests.ts';

const replicas = 8;
/** This limit is far below the grace period of 90 s, but long enough for a busy machine. */
const soonMs = 30_000;

describe('lab: daemons that restart', () => {
  let lab: Lab;

  before(async function () {
    const missing = labMissing();
    if (missing) return this.skip();
    lab = await Lab.up(4, 'shoal-lab-restart');
    await formCluster(lab, 3);
    // A longer heartbeat period keeps nodes from being marked down while other tests load the machine.
    await lab.host(1).shoal('swarm', 'update', '--dispatcher-heartbeat', '3s');
    const flags = ['--replicas', String(replicas), '--publish', '8080:80', ...httpServer.flags];
    await create(lab.host(1), 'web', ...flags, 'busybox:lab', ...httpServer.command);
    await everyReplicaRuns(lab.host(1));
    for (const { name, address } of lab.hosts) {
      const ask = ['exec', 'sw', 'curl', '-sf', '-m', '2', `http://${address}:8080/`];
      await waitFor(`${name} to answer the published port`, soonMs, () => lab.script(...ask));
    }
  });

  after(async () => {
    await lab?.down();
  });

  /** Waits until all replicas run, and returns the node of each task. Tasks on `lost` don't count. */
  function everyReplicaRuns(observer: LabHost, lost?: LabHost): Promise<Map<string, string>> {
    return waitFor('every replica to run', 60_000, async () => {
      const running = await runningTasks(observer, 'web', lost?.name);
      return running.length === replicas && new Map(running.map((task) => [task.ID, task.NodeID ?? '']));
    });
  }

  function allReady(): Promise<boolean> {
    return waitFor('all nodes to be ready', 60_000, async () =>
      (await nodesSeenBy(lab.host(1))).every(isReady),
    );
  }

  async function isRestarting(host: LabHost): Promise<boolean> {
    return (await nodeNamed(lab.host(1), host.name)).Status.RestartingUntil !== undefined;
  }

  it('no task moves when all daemons are stopped with SIGTERM and started one after the other', async () => {
    const tasks = await everyReplicaRuns(lab.host(1));
    const containers = await Promise.all(lab.hosts.map(containerFingerprint));
    const loads = lab.hosts.map(({ address }) =>
      startLoad([lab.scriptPath, 'exec', 'sw'], lab.environment, address, 8080, 10),
    );
    let results: LoadResult[] = [];
    try {
      for (const host of lab.hosts) {
        const observer = host === lab.host(1) ? lab.host(2) : lab.host(1);
        await host.killShoald('SIGTERM');
        await waitFor(`${host.name} to be shown as restarting`, soonMs, async () => {
          const { stdout } = await observer.shoal('node', 'ls', '--filter', `name=${host.name}`);
          return /\sRestarting\s/.test(stdout);
        });
        await host.startShoald();
        await allReady();
      }
    } finally {
      results = await Promise.all(loads.map((load) => load.finish()));
    }
    for (const { failures, succeeded } of results) {
      assert.deepEqual(failures, []);
      assert.ok(succeeded > 0);
    }
    assert.deepEqual(await everyReplicaRuns(lab.host(1)), tasks);
    assert.deepEqual(await Promise.all(lab.hosts.map(containerFingerprint)), containers);
  });

  it('the managers wait for a daemon that announced its restart, but not for a killed daemon', async () => {
    const [restarting, killed] = [lab.host(4), lab.host(3)];
    const before = await everyReplicaRuns(lab.host(1));
    const { ID } = await nodeNamed(lab.host(1), restarting.name);
    await restarting.killShoald('SIGTERM');
    await killed.killShoald('SIGKILL');
    const after = await everyReplicaRuns(lab.host(1), killed);
    assert.ok(await isRestarting(restarting));
    const onRestarting = (tasks: Map<string, string>) => [...tasks].filter(([, nodeId]) => nodeId === ID);
    assert.ok(onRestarting(before).length > 0);
    assert.deepEqual(onRestarting(after), onRestarting(before));
    await Promise.all([restarting.startShoald(), killed.startShoald()]);
    await allReady();
  });

  it('a host’s tasks are replaced when the host loses power during a restart of its daemon', async () => {
    const host = lab.host(4);
    await host.killShoald('SIGTERM');
    await waitFor('the node to be shown as restarting', soonMs, () => isRestarting(host));
    await host.powerOff();
    await waitFor('the host to be taken for lost', soonMs, async () => {
      const { Status } = await nodeNamed(lab.host(1), host.name);
      return Status.State === 'down' && /no longer answers/.test(Status.Message ?? '');
    });
    await everyReplicaRuns(lab.host(1), host);
    await host.powerOn();
    await host.startShoald();
    await allReady();
  });

  it('the tasks of a host that shuts down are replaced at once', async () => {
    const host = lab.host(4);
    await host.killShoald('SIGTERM');
    // Fakes the state that systemd reports while it shuts down the host.
    const folder = join(dirname(host.shoalSocket), 'bin');
    mkdirSync(folder, { recursive: true });
    writeFileSync(join(folder, 'systemctl'), '#!/bin/sh\necho stopping\nexit 1\n', { mode: 0o755 });
    await host.exec('mkdir', '-p', '/run/systemd/system');
    await host.startShoald({ environment: [`PATH=${folder}:${process.env.PATH}`] });
    await allReady();
    await host.killShoald('SIGTERM');
    await waitFor('the node to be down', soonMs, async () => {
      const { Status } = await nodeNamed(lab.host(1), host.name);
      return Status.State === 'down' && /was shut down/.test(Status.Message ?? '');
    });
    await everyReplicaRuns(lab.host(1), host);
  });
});
