/** Tests engines that die or hang, hosts that freeze, and partitions. h1 to h3 are managers, and h4 is a worker. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import {
  clientOf,
  containersOn,
  formCluster,
  leaderHost,
  nodesSeenBy,
  runningTasks,
  tasksOf,
} from '../cluster.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { create, idle, nodeNamed, serviceOf, waitForReason, waitForRunning } from '../requests.ts';
import { safety } from '../safety.ts';
import { Lifetimes } from '../services/lifetimes.ts';

describe('lab: engines, hosts and networks that fail', () => {
  let lab: Lab;
  let first: LabHost;
  let worker: LabHost;
  const replicas = 8;

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(4, 'shoal-faults');
    await formCluster(lab, 3);
    first = lab.host(1);
    worker = lab.host(4);
    await create(first, 'web', '--replicas', String(replicas), '--restart-delay', '500ms', ...idle);
    await waitForRunning(first, 'web', replicas);
  });

  after(async () => {
    await lab?.down();
  });

  /** Waits until each slot has one running task with one container, and the responding hosts have no other containers. */
  async function converged(observer: LabHost): Promise<void> {
    await waitFor('every slot to have exactly one task and one container', 90_000, async () => {
      const nodes = await nodesSeenBy(observer);
      const notReady = nodes.find((node) => node.Status.State !== 'ready' || node.Status.Message);
      if (notReady) throw new Error(`${notReady.Description.Hostname} is ${notReady.Status.State}`);
      const running = await runningTasks(observer, 'web');
      const wanted = (await tasksOf(observer, 'web')).filter((task) => task.DesiredState === 'running');
      const slots = new Set(running.map((task) => task.Slot));
      const known = running.map((task) => task.Status.ContainerStatus?.ContainerID ?? '').sort();
      const there = (await Promise.all(lab.hosts.map(containersOn))).flat().sort();
      const numbers = `${wanted.length} wanted, ${running.length} run, ${slots.size} slots, ${there.length} containers`;
      if (wanted.length !== replicas || running.length !== replicas || slots.size !== replicas) {
        throw new Error(numbers);
      }
      assert.deepEqual(there, known, numbers);
      return true;
    });
  }

  /** Spreads the tasks again if `host` has none. An earlier fault may have moved them away, and tasks don't move back by themselves. */
  async function giveTasksTo(host: LabHost): Promise<void> {
    if ((await containersOn(host)).length > 0) return;
    await first.shoal('service', 'update', '--force', '--quiet', '--update-parallelism', '0', 'web');
    await converged(first);
    assert.notDeepEqual(await containersOn(host), []);
  }

  const saysSo = (host: LabHost) =>
    waitFor('the node to say that its engine does not answer', 60_000, async () =>
      /container engine does not answer/.test((await nodeNamed(first, host.name)).Status.Message ?? ''),
    );

  /** Checks that the tasks of these containers move after the engine has not responded for half a minute, and that they show the reason. */
  async function movedFrom(host: LabHost, containerIds: readonly string[]): Promise<void> {
    assert.match((await first.shoal('node', 'ls')).stdout, new RegExp(`${host.name} .*unavailable`));
    assert.match((await first.docker('node', 'inspect', '--pretty', host.name)).stdout, /does not answer/);
    await create(first, 'later', '--constraint', `node.hostname==${host.name}`, ...idle);
    await waitForReason(first, 'later', /without its engine|placement constraint/);
    await first.shoal('service', 'rm', 'later');
    await waitFor('every slot to run elsewhere', 120_000, async () => {
      const running = await runningTasks(first, 'web', host.name);
      return new Set(running.map((task) => task.Slot)).size === replicas;
    });
    const left = (await tasksOf(first, 'web')).filter(({ Status }) =>
      containerIds.includes(Status.ContainerStatus?.ContainerID ?? ''),
    );
    assert.deepEqual(
      left.map((task) => task.DesiredState),
      containerIds.map(() => 'shutdown'),
    );
    for (const { Status } of left) assert.match(Status.Err ?? '', /engine unavailable/);
    assert.match((await first.docker('service', 'ps', '--no-trunc', 'web')).stdout, /engine unavailable/);
  }

  describe('engine faults', () => {
    it('when an engine hangs briefly, the node reports it and no container is restarted', async () => {
      const before = await containersOn(worker);
      assert.ok(before.length > 0);
      const pid = readFileSync(`/run/${lab.name}/${worker.name}/engine.pid`, 'utf8').trim();
      await worker.exec('kill', '-STOP', pid);
      try {
        await saysSo(worker);
      } finally {
        await worker.exec('kill', '-CONT', pid);
      }
      await converged(first);
      assert.deepEqual(await containersOn(worker), before);
    });

    it('tasks that exit with 0 because their engine stops count as failed, even if shoald was stopped too', async () => {
      const server = ['busybox:lab', 'sh', '-c', 'trap "exit 0" TERM; sleep 9999 & wait'];
      const options = [
        '--restart-condition',
        'on-failure',
        '--restart-delay',
        '0s',
        '--constraint',
        `node.hostname==${worker.name}`,
      ];
      await create(first, 'server', ...options, ...server);
      await create(first, 'job', '--mode', 'replicated-job', ...options, ...server);
      const hasFailed = (count: number) =>
        waitFor(`${count} failed tasks and a running task of each service`, 60_000, async () => {
          for (const name of ['server', 'job']) {
            const statuses = (await tasksOf(first, name)).map(
              ({ Status }) => `${Status.State} ${Status.Err ?? ''}`,
            );
            const failed = Array(count).fill(
              'failed task: exit (0): the container engine or its host was stopped',
            );
            assert.deepEqual(statuses.sort(), [...failed, 'running ']);
          }
          return true;
        });
      const restartEngine = async () => {
        const pid = readFileSync(`/run/${lab.name}/${worker.name}/engine.pid`, 'utf8').trim();
        await worker.exec('sh', '-c', `kill ${pid}; while [ -e /run/docker.pid ]; do sleep 0.1; done`);
        await lab.script('start', worker.name);
      };
      await hasFailed(0);
      await restartEngine();
      await hasFailed(1);
      await worker.killShoald('SIGTERM');
      await restartEngine();
      await worker.startShoald();
      await hasFailed(2);
      // A task that exits by itself while shoald is down must not count as failed because of the earlier engine restart.
      const [job] = (await tasksOf(first, 'job')).filter(({ Status }) => Status.State === 'running');
      await worker.killShoald('SIGTERM');
      await worker.engine('stop', job!.Status.ContainerStatus!.ContainerID);
      await worker.startShoald();
      await waitFor('the job to complete', 30_000, async () =>
        (await tasksOf(first, 'job')).some(({ Status }) => Status.State === 'complete'),
      );
      await first.shoal('service', 'rm', 'server', 'job');
      await converged(first);
    });

    it('when an engine is killed, its tasks move and the node reports the fault; no slot has two tasks after the engine returns', async () => {
      await giveTasksTo(worker);
      const containerIds = await containersOn(worker);
      await lab.script('crash', worker.name);
      try {
        await saysSo(worker);
        await movedFrom(worker, containerIds);
      } finally {
        await lab.script('start', worker.name);
      }
      await converged(first);
    });
  });

  describe('host faults', () => {
    it('a frozen host’s tasks are replaced elsewhere, and the host stops the old tasks when it resumes', async () => {
      await giveTasksTo(worker);
      await lab.script('freeze', worker.name);
      try {
        await waitFor('every slot to run elsewhere', 60_000, async () => {
          const running = await runningTasks(first, 'web', worker.name);
          return new Set(running.map((task) => task.Slot)).size === replicas;
        });
        const { ID } = await nodeNamed(first, worker.name);
        const lost = (await tasksOf(first, 'web')).filter((task) => task.NodeID === ID);
        assert.ok(lost.length > 0 && lost.every((task) => task.DesiredState !== 'running'));
        assert.equal((await nodeNamed(first, worker.name)).Status.State, 'down');
      } finally {
        await lab.script('thaw', worker.name);
      }
      await converged(first);
    });

    it('when the leader’s host freezes, another manager leads, and the old leader returns as a follower', async () => {
      const leader = await leaderHost(lab, first);
      const observer = lab.hosts.find((host) => host !== leader && host !== worker)!;
      await lab.script('freeze', leader.name);
      try {
        await waitFor('another leader', 30_000, async () => (await leaderHost(lab, observer)) !== leader);
        await create(observer, 'frozen', '--replicas', '0', ...idle);
      } finally {
        await lab.script('thaw', leader.name);
      }
      await converged(observer);
      await waitFor('the thawed manager to have the service', 30_000, () => serviceOf(leader, 'frozen'));
      await observer.shoal('service', 'rm', 'frozen');
    });
  });

  describe('network faults', () => {
    it('a leader that is cut off acknowledges no write while the majority continues, and later rejoins as a follower', async () => {
      const leader = await leaderHost(lab, first);
      const others = lab.hosts.filter((host) => host !== leader && host !== worker);
      const observer = others[0]!;
      await lab.script('partition', leader.name, worker.name);
      try {
        const lost = create(leader, 'lost', '--replicas', '1', ...idle);
        await safety.rejects(lost, /no leader|quorum|majority|managers/i);
        await assert.rejects(
          leader.shoal('service', 'ls'),
          /no leader|quorum|majority|managers/i,
          'nor reads',
        );
        await waitFor('another leader', 30_000, async () => (await leaderHost(lab, observer)) !== leader);
        await create(observer, 'kept', '--replicas', '1', ...idle);
        await waitForRunning(observer, 'kept', 1);
        await waitFor('every slot to run on the majority’s side', 60_000, async () => {
          const running = await runningTasks(observer, 'web');
          const ids = new Set(
            (await nodesSeenBy(observer)).filter((n) => n.Status.State === 'ready').map((n) => n.ID),
          );
          return (
            new Set(running.filter((t) => ids.has(t.NodeID as never)).map((t) => t.Slot)).size === replicas
          );
        });
      } finally {
        await lab.script('heal');
      }
      await waitForRunning(leader, 'kept', 1);
      await safety.rejects(serviceOf(observer, 'lost'), /not found/);
      await safety.rejects(serviceOf(leader, 'lost'), /not found/);
      await observer.shoal('service', 'rm', 'kept');
      await waitFor(
        'the containers of kept to be gone',
        30_000,
        async () => (await clientOf(observer).get<unknown[]>('/tasks')).length > 0,
      );
      await converged(observer);
    });

    it('a writer to shared storage and a scheduled job never run twice, whether or not their node reaches a manager', async () => {
      const [observer, manager] = [first, lab.host(3)];
      const lifetimes = new Lifetimes(lab.hosts);
      // The lab has no network file system, so the label says that the path ties no task to its node.
      const share = ['--mount', 'type=bind,src=/srv,dst=/data', '--volume-sticky=false'];
      const createOn = async (host: LabHost, name: string, ...flags: string[]) => {
        const others = lab.hosts.filter((other) => other !== host);
        const setOthers = (availability: string) =>
          Promise.all(
            others.map((other) => first.docker('node', 'update', '--availability', availability, other.name)),
          );
        await setOthers('pause');
        await create(first, name, '--stop-grace-period', '2s', ...flags, ...idle);
        await waitFor(`${name} to run`, 60_000, async () => (await lifetimes.runningOn(host)).includes(name));
        await setOthers('active');
      };
      await createOn(manager, 'ledger', ...share);
      await createOn(manager, 'report', '--mode', 'replicated-job', '--cron', '*/2 * * * * *');
      await createOn(worker, 'archive', ...share);
      await lab.script('partition', manager.name, worker.name);
      try {
        await waitFor('the manager’s tasks to fail over', 120_000, async () => {
          const running = (await Promise.all([1, 2].map((at) => lifetimes.runningOn(lab.host(at))))).flat();
          return running.includes('ledger') && running.includes('report');
        });
        // The worker hears from h3 that the quorum is lost, so the majority must wait for it.
        await waitForReason(observer, 'archive', /must not run twice.*away too \(h3\)/);
        assert.ok((await lifetimes.runningOn(worker)).includes('archive'));
      } finally {
        await lab.script('heal');
      }
      for (const name of ['ledger', 'report', 'archive'])
        safety.equal((await lifetimes.concurrency(name)).most, 1, `${name} ran twice`);
      await observer.shoal('service', 'rm', 'ledger', 'report', 'archive');
      await converged(observer);
    });

    it('a leader that can send but not receive steps down', async () => {
      const leader = await leaderHost(lab, first);
      const others = lab.hosts.filter((host) => host !== leader && host !== worker);
      for (const host of others) await lab.script('cut', '--oneway', host.name, leader.name);
      try {
        const observer = others[0]!;
        await waitFor('another leader', 30_000, async () => (await leaderHost(lab, observer)) !== leader);
        await create(observer, 'oneway', '--replicas', '0', ...idle);
      } finally {
        await lab.script('heal');
      }
      await waitFor('the manager that was cut off to have the service', 30_000, () =>
        serviceOf(leader, 'oneway'),
      );
      await first.shoal('service', 'rm', 'oneway');
      await converged(first);
    });
  });
});
