/** Tests machines that are cloned, renamed, slow or shut down. h1 is the only manager, h2 a worker, and h3 has not joined yet. */
import assert from 'node:assert/strict';
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import type { Cluster } from '../../../proto/objects/objects.ts';
import { speedLimit } from '../../speed.ts';
import { clientOf, containerFingerprint, isReady, nodesSeenBy, tasksOf } from '../cluster.ts';
import { Lab, type LabHost, labMissing, waitClosely, waitFor } from '../lab.ts';
import { create, nodeNamed, swarmOf, waitForRunning, webServer } from '../requests.ts';

const patienceMs = 60_000;

describe('lab: machines that change', () => {
  let lab: Lab;
  let manager: LabHost;
  let worker: LabHost;
  let third: LabHost;

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(3, 'shoal-machines', { LAB_SECOND_NET: '192.168.77' });
    [manager, worker, third] = lab.hosts as [LabHost, LabHost, LabHost];
    await Promise.all([manager, worker].map((host) => host.startShoald({ choosesAddresses: true })));
    await manager.shoal('swarm', 'init', '--advertise-addr', manager.address);
  });

  after(() => lab?.down());

  async function joinAsWorker(host: LabHost, managerAddress = manager.address): Promise<void> {
    const { JoinTokens } = await clientOf(manager).get<Cluster>('/swarm');
    await host.shoal('swarm', 'join', '--token', JoinTokens.Worker, `${managerAddress}:2377`);
  }

  async function advertisedBy(host: LabHost): Promise<string> {
    return (await clientOf(host).get<{ Swarm: { NodeAddr: string } }>('/info')).Swarm.NodeAddr;
  }

  /** Starts h3 with a copy of the data directory of `original`, and returns the reason why h3 was refused. */
  async function refusalOfCloneOf(original: LabHost): Promise<string> {
    await third.killShoald();
    rmSync(third.dataDir, { recursive: true, force: true });
    await third.exec('cp', '-a', original.dataDir, third.dataDir);
    await third.startShoald();
    return waitFor(
      'the clone to be refused',
      patienceMs,
      async () => (await swarmOf(third)).Error || undefined,
    );
  }

  const page = async () =>
    (await worker.exec('curl', '-sf', '-m', '2', `${worker.address}:8080`)).stdout.trim();
  const doctor = () => manager.shoal('doctor').catch((error: { stdout: string }) => error);

  it('a joining host with two interfaces advertises the address from which it reaches the manager', async () => {
    await joinAsWorker(worker);
    assert.equal(await advertisedBy(worker), worker.address);
    await third.startShoald({ choosesAddresses: true });
    await joinAsWorker(third, manager.secondAddress);
    assert.equal(await advertisedBy(third), third.secondAddress);
  });

  it('a worker is listed as down as soon as its leave command returns', async () => {
    await third.shoal('swarm', 'leave');
    const { Status } = await nodeNamed(manager, third.name);
    assert.deepEqual([Status.State, Status.Message], ['down', 'it has left the swarm']);
    await manager.shoal('node', 'rm', third.name);
  });

  it('a daemon in another network namespace can’t use a data directory that is already in use', async () => {
    const flags = ['--data-dir', worker.dataDir, '--host', `unix://${third.shoalSocket}.second`];
    await assert.rejects(
      third.exec('timeout', '30', join(third.release, 'deploy/shoald'), ...flags),
      /is in use by another shoald/,
    );
  });

  it('a cloned worker is refused with the reason, and the original keeps its session and tasks', async () => {
    await create(manager, 'web', '-p', '8080:80', '--constraint', 'node.role==worker', ...webServer('web'));
    await waitForRunning(manager, 'web', 1);
    await waitFor('the port to answer', patienceMs, page);
    const before = await containerFingerprint(worker);

    const refusal = /two hosts have the same node id.*10\.77\.0\.12 already runs.*`shoal swarm leave` here/;
    assert.match(await refusalOfCloneOf(worker), refusal);
    assert.match(readFileSync(third.logPath, 'utf8'), refusal);
    assert.match(
      (await doctor()).stdout,
      /h2: two hosts have the same node id: 10\.77\.0\.12 runs as this node, and 10\.77\.0\.13 was refused/,
    );
    assert.equal((await nodeNamed(manager, worker.name)).Status.Addr, worker.address);
    assert.equal((await tasksOf(manager, 'web')).length, 1);
    assert.deepEqual(await containerFingerprint(worker), before);
    assert.equal(await page(), 'web');
  });

  it('a cloned worker becomes a separate node after running the commands that the refusal suggests', async () => {
    await third.shoal('swarm', 'leave');
    await joinAsWorker(third);
    assert.equal((await nodesSeenBy(manager)).filter(isReady).length, 3);
    assert.doesNotMatch((await doctor()).stdout, /same node id/);
    await third.shoal('swarm', 'leave');
    await manager.shoal('node', 'rm', third.name);
  });

  it('a cloned manager does not start, and can leave without affecting the original', async () => {
    assert.match(
      await refusalOfCloneOf(manager),
      /two hosts have the same node id.*10\.77\.0\.11 already runs/,
    );
    await assert.rejects(third.shoal('doctor'), /two hosts have the same node id/);
    const { stdout, stderr } = await third.shoal('swarm', 'leave', '--force');
    assert.match(stdout + stderr, /a copy of a manager\. The original manager stays in its swarm/);
    await third.killShoald();
    assert.equal((await nodeNamed(manager, manager.name)).ManagerStatus?.Addr, `${manager.address}:2377`);
    assert.equal(await page(), 'web');
  });

  it('a host that loses power is marked down without the grace period that a slow daemon gets', async () => {
    await third.startShoald();
    await joinAsWorker(third);
    await third.powerOff();
    const { Message = '' } = await waitFor('the node to be down', patienceMs, async () => {
      const { Status } = await nodeNamed(manager, third.name);
      return Status.State === 'down' && Status;
    });
    const seconds = Number(/marked as down after ([\d.]+) s/.exec(Message)?.[1]);
    // The test of a frozen daemon below accepts a grace period from 13 s on.
    assert.ok(seconds < 13, Message);
    speedLimit('marking the node as down', seconds * 1_000, 5_000);
    await manager.shoal('node', 'rm', third.name);
  });

  it('a renamed host is listed under its new name within a minute, and keeps its containers', async () => {
    const before = await containerFingerprint(worker);
    await worker.exec('hostname', 'renamed');
    await waitFor('the new name', 60_000, () => nodeNamed(manager, 'renamed'));
    assert.deepEqual(await containerFingerprint(worker), before);
  });

  it('a node is marked down only after 15 s when its daemon is frozen but its host still answers', async () => {
    const { NodeID } = await swarmOf(worker);
    const statusOf = async () => (await nodesSeenBy(manager)).find(({ ID }) => ID === NodeID)!.Status;
    const stoppedMs = performance.now();
    await lab.script('freeze', worker.name);
    try {
      await waitClosely(
        'the node to be down',
        3 * patienceMs,
        async () => (await statusOf()).State === 'down',
      );
      // The bound is below 15 s, because the last heartbeat was up to a second before the daemon froze.
      assert.ok(performance.now() - stoppedMs > 13_000, (await statusOf()).Message);
    } finally {
      await lab.script('thaw', worker.name);
    }
    await waitFor('the node to be ready', patienceMs, async () => (await statusOf()).State === 'ready');
  });

  it('when the only manager reboots, its task is replaced on a worker, and the new task serves requests during the reboot', async () => {
    await manager.shoal('service', 'rm', 'web');
    const { NodeID } = await swarmOf(worker);
    await manager.shoal('node', 'update', '--availability', 'pause', NodeID);
    await create(manager, 'moved', '-p', '8080:80', '-e', 'NODE={{.Node.ID}}', ...webServer('$NODE'));
    await waitForRunning(manager, 'moved', 1);
    await manager.shoal('node', 'update', '--availability', 'active', NodeID);

    await manager.killShoald('SIGTERM');
    // Fakes the state that systemd reports while it shuts down the host.
    const folder = join(dirname(manager.shoalSocket), 'bin');
    mkdirSync(folder, { recursive: true });
    writeFileSync(join(folder, 'systemctl'), '#!/bin/sh\necho stopping\nexit 1\n', { mode: 0o755 });
    await manager.exec('mkdir', '-p', '/run/systemd/system');
    await manager.startShoald({
      choosesAddresses: true,
      environment: [`PATH=${folder}:${process.env.PATH}`],
    });
    await waitFor('both nodes to be ready', patienceMs, async () =>
      (await nodesSeenBy(manager)).every(isReady),
    );
    await waitFor(
      'the task on the manager to answer',
      patienceMs,
      async () => (await page()) === (await swarmOf(manager)).NodeID,
    );
    await waitFor('the worker to have a session', patienceMs, () =>
      worker.exec('curl', '-sf', '127.0.0.1:9323/ready'),
    );

    for (const pid of manager.shoaldPids()) process.kill(pid, 'SIGTERM');
    await waitFor('the daemon to exit', patienceMs, () => manager.shoaldPids().length === 0);
    await manager.powerOff();
    await waitFor('the replacement to answer', 10_000, async () => (await page()) === NodeID);
  });
});
