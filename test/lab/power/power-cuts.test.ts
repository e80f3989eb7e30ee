/**
 * Power cuts that lose unflushed writes, on three managers with ext4. Their kernels have no periodic writeback, so a cut also finds
 * flushes that were missed long before it. SHOAL_POWER_CUTS=N adds N cuts of random hosts during a move, a backup or a restore.
 */
import assert from 'node:assert/strict';
import { setTimeout as rest } from 'node:timers/promises';
import type { InspectedVolume } from '../../../proto/api/volumes.ts';
import { isInstalled } from '../../conda-programs.ts';
import { seededRandom } from '../../simulation/effects/random.ts';
import { SteadyWriter } from '../clients/steady-writer.ts';
import { clientOf, formCluster, isReady, nodesSeenBy } from '../cluster.ts';
import { type Lab, type LabHost, waitFor } from '../lab.ts';
import { create, idle, runInContainer, waitForRunning } from '../requests.ts';
import { safety } from '../safety.ts';
import { labWithOwnKernels, ownKernelsMissing } from './own-kernels.ts';

const randomCuts = Number(process.env.SHOAL_POWER_CUTS ?? 0);
const seed = Number(process.env.SHOAL_SEED ?? 1);
const patienceMs = 120_000;

/** Writes files without flushing them. */
const fill = `cd /data; rm -rf files; mkdir files; head -c 8000000 /dev/urandom > files/large
  for n in $(seq 20); do echo $n $RANDOM > files/$n; done`;
const digest = 'cd /data/files; sha256sum * | sha256sum';

describe('lab: real power cuts', function () {
  this.timeout(900_000);
  let lab: Lab;
  let manager: LabHost;
  let expected: string;

  const shoal = (...args: string[]) => manager.shoal(...args);
  const volume = () => clientOf(manager).get<InspectedVolume>('/swarm/volumes/data');
  const otherThan = (name: string) => lab.hosts.find((host) => host.name !== name && host !== manager)!;

  /** Cuts the hosts' power at the same moment, runs `whileOff`, and waits until they are back in the cluster. */
  async function cut(hosts: readonly LabHost[], whileOff?: () => Promise<unknown>): Promise<void> {
    const names = hosts.map(({ name }) => name);
    await lab.script('kill', ...names);
    await whileOff?.();
    await lab.script('start', ...names);
    await Promise.all(hosts.map((host) => host.startShoald()));
    await waitFor('all nodes to be ready', patienceMs, async () =>
      (await nodesSeenBy(manager)).every(isReady),
    );
  }

  /** Runs a script in the service's container, once that runs on the volume's node. */
  function inTask(script: string): Promise<string> {
    return waitFor('the service to run with its volume', patienceMs, async () => {
      const [task] = await waitForRunning(manager, 'db', 1);
      const { Node, State, Operation } = await volume();
      assert.deepEqual({ State, Operation }, { State: 'ready', Operation: undefined });
      const owner = lab.hosts.find(({ name }) => name === Node)!;
      return runInContainer(owner, task!.Status.ContainerStatus!.ContainerID!, 'sh', '-ec', script);
    });
  }

  before(async function () {
    if (ownKernelsMissing() || !isInstalled('restic')) return this.skip();
    lab = await labWithOwnKernels(3, 'shoal-power');
    manager = lab.host(1);
    await formCluster(lab, 3);
    await manager.shoalWithInput('RESTIC_PASSWORD=lab', 'secret', 'create', 'backup', '-');
    // The repository is on a disk that loses power too. Each host has its own, so only the manager's has backups of the volume.
    await Promise.all(lab.hosts.map((host) => host.exec('mkdir', '/var/repository')));
    await shoal(
      'swarm',
      'update',
      '--backup-target',
      '/var/repository',
      '--backup-secret',
      'backup',
      '--force',
    );
    await create(
      manager,
      'db',
      '--mount',
      'src=data,dst=/data',
      '--constraint',
      'node.hostname==h1',
      ...idle,
    );
    expected = await inTask(`${fill}; ${digest}`);
  });

  after(() => lab?.down());

  it('a cut of all hosts loses unflushed files, but no acknowledged change of the cluster and no finished backup', async () => {
    await shoal('volume', 'backup', '--quiet', 'data');
    await inTask('rm -r /data/files');
    await manager.exec(
      'sh',
      '-ec',
      'echo lost > /var/unflushed; echo kept > /var/flushed; sync /var/flushed /var',
    );
    const writers = lab.hosts.map((host) => new SteadyWriter(host, lab.hosts));
    for (const writer of writers) writer.isFast = true;
    await waitFor('changes', patienceMs, () => writers.every(({ made }) => made.length >= 20));
    await cut(lab.hosts, () => Promise.all(writers.map((writer) => writer.stop())));

    assert.equal((await manager.exec('sh', '-c', 'cat /var/unflushed /var/flushed')).stdout, 'kept\n');
    const stored = (await shoal('config', 'ls', '--format', '{{.Name}}')).stdout.split('\n');
    const lost = writers.flatMap(({ made }) => made).filter((name) => !stored.includes(name));
    safety.deepEqual(lost, []);
    await inTask('true');
    await shoal('volume', 'restore', '--quiet', '--force', 'data');
    safety.equal(await inTask(digest), expected);
  });

  it('a cut of both nodes right after a move loses none of the files', async () => {
    await shoal('service', 'update', '--detach', '--constraint-rm', 'node.hostname==h1', 'db');
    expected = await inTask(`${fill}; ${digest}`);
    // The engine flushes its whole disk when it creates a container, which would hide a flush that the move lacks.
    await shoal('service', 'scale', 'db=0');
    await shoal('volume', 'move', 'data', 'h2');
    await cut([lab.host(1), lab.host(2)]);
    await shoal('service', 'scale', '--detach', 'db=1');
    safety.equal(await inTask(digest), expected);
    assert.equal((await volume()).Node, 'h2');
  });

  const random = seededRandom(seed);
  const pick = <T>(choices: readonly T[]) => choices[random.integer(choices.length)]!;
  for (let round = 1; round <= randomCuts; round += 1) {
    const operation = pick(['move', 'move', 'backup', 'restore'] as const);
    const victims = pick([[1], [2], [3], [1, 2], [1, 2, 3]]);
    const share = random.float();
    it(`cut ${round} of seed ${seed}: hosts ${victims.join(', ')} at ${Math.round(share * 100)} % of a ${operation}`, async () => {
      if ((await volume()).Node !== manager.name) await shoal('volume', 'move', 'data', manager.name);
      expected = await inTask(`${fill}; sync; ${digest}`);
      const words = { move: [otherThan(manager.name).name], backup: [], restore: ['--force'] }[operation];
      // The first run shows how long the operation takes on this machine.
      if (operation === 'restore') await shoal('volume', 'backup', 'data');
      const beganMs = performance.now();
      await shoal('volume', operation, 'data', ...words);
      const tookMs = performance.now() - beganMs;
      if (operation === 'move') await shoal('volume', 'move', 'data', manager.name);

      await inTask('true');
      await shoal('volume', operation, '--detach', 'data', ...words);
      await rest(share * tookMs);
      await cut(victims.map((number) => lab.host(number)));
      safety.equal(await inTask(digest), expected);
      await waitFor('the staging data to be removed', patienceMs, async () => {
        const find = `cd /var/lib/${lab.name}/$LAB_HOST/docker/volumes; find . -maxdepth 2 -name 'shoal-staging-*' -o -name 'shoal-backup-*'`;
        for (const host of lab.hosts)
          assert.equal((await host.exec('sh', '-ec', find)).stdout, '', host.name);
        return true;
      });
    });
  }

  if (randomCuts > 0) {
    it('the repository is intact after all cuts', async () => {
      if ((await volume()).Node !== manager.name) await shoal('volume', 'move', 'data', manager.name);
      await shoal('volume', 'backup', 'data');
      await shoal('volume', 'restore', '--force', 'data');
      safety.equal(await inTask(digest), expected);
    });
  }
});
