/** Tests hosts whose addresses change, with an administrator who follows docs/operations.md. h1 starts as the only manager. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { clientOf, containerFingerprint, formCluster, isReady, nodesSeenBy } from '../cluster.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { create, nodeNamed, serviceOf, waitForRunning, webServer } from '../requests.ts';

const patienceMs = 60_000;

describe('lab: hosts whose address changes', () => {
  let lab: Lab;
  let h1: LabHost;
  let h2: LabHost;
  let h3: LabHost;
  let containers: string[][];

  const fingerprints = () => Promise.all(lab.hosts.map(containerFingerprint));
  const doctor = (host: LabHost) => host.shoal('doctor').catch((error: { stdout: string }) => error);

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(3, 'shoal-addresses');
    [h1, h2, h3] = lab.hosts as [LabHost, LabHost, LabHost];
    await formCluster(lab, 1, { choosesAddresses: true });
    await create(
      h1,
      'web',
      '--partition',
      'wait:5m',
      '--mode',
      'global',
      '-p',
      '8080:80',
      '-e',
      'HOST={{.Node.Hostname}}',
      ...webServer('$HOST'),
    );
    await waitForRunning(h1, 'web', 3);
    containers = await fingerprints();
  });

  after(() => lab?.down());

  async function renumber(host: LabHost, address: string): Promise<void> {
    await host.killShoald('SIGTERM');
    const change = `ip -4 addr flush dev eth0; ip addr add ${address}/24 dev eth0; ip route add default via 10.77.0.1`;
    await host.exec('sh', '-ec', change);
  }

  async function restartWith(host: LabHost, address: string): Promise<void> {
    await host.killShoald('SIGTERM');
    await host.startShoald({ choosesAddresses: true, flags: ['--advertise-addr', address] });
  }

  /** Waits until the cluster knows `host` by `address`, and the published port of `host` reaches all tasks. */
  async function worksAt(host: LabHost, address: string): Promise<void> {
    await waitFor(`${host.name} to be ready at ${address}`, patienceMs, async () => {
      const { Status } = await nodeNamed(h1, host.name);
      return Status.Addr === address && (await nodesSeenBy(h1)).every(isReady);
    });
    const answered = new Set<string>();
    await waitFor('the tasks of all hosts to answer', patienceMs, async () => {
      answered.add((await host.exec('curl', '-sf', '-m', '1', `${address}:8080`)).stdout);
      return answered.size === 3;
    });
    assert.deepEqual(await fingerprints(), containers);
  }

  it('a worker needs no change to its settings, and keeps its containers', async () => {
    await renumber(h2, '10.77.0.22');
    await h2.startShoald({ choosesAddresses: true });
    await worksAt(h2, '10.77.0.22');
  });

  it('the only manager advertises its newly configured address, and the workers rejoin without losing containers', async () => {
    await renumber(h1, '10.77.0.21');
    const logStart = readFileSync(h1.logPath, 'utf8').length;
    await restartWith(h1, '10.77.0.21');
    const command = await waitFor('a join command with the new address', patienceMs, async () => {
      const { stdout } = await h1.shoal('swarm', 'join-token', 'worker');
      return /swarm join --token \S+ 10\.77\.0\.21:2377/.exec(stdout)?.[0];
    });
    await waitFor('the manager to be ready', patienceMs, async () => isReady(await nodeNamed(h1, h1.name)));
    for (const worker of [h2, h3]) await worker.shoal(...command.split(' '));
    await worksAt(h1, '10.77.0.21');
    const log = readFileSync(h1.logPath, 'utf8').slice(logStart);
    assert.match(log, /run on each worker the command that/);
    assert.doesNotMatch(log, /node is down/);
  });

  it('one of three managers reports its lost address, and follows the leader again once the new address is configured', async () => {
    await restartWith(h2, '10.77.0.22');
    await h1.shoal('node', 'promote', h2.name, h3.name);
    const areReachable = async () =>
      (await nodesSeenBy(h1)).every(({ ManagerStatus }) => ManagerStatus?.Reachability === 'reachable');
    await waitFor('three managers', patienceMs, areReachable);

    await renumber(h3, '10.77.0.23');
    await h3.startShoald({ choosesAddresses: true });
    const [onItself] = await Promise.all([
      doctor(h3),
      waitFor('doctor on the leader to name both addresses', patienceMs, async () =>
        /h3: it advertises 10\.77\.0\.13 .* connects from 10\.77\.0\.23/.test((await doctor(h1)).stdout),
      ),
    ]);
    assert.match(
      onItself.stdout,
      /advertises 10\.77\.0\.13, which is not an address of this host\n.*"advertise-addr"/,
    );

    await restartWith(h3, '10.77.0.23');
    await waitFor('h3 to be reachable at its new address', patienceMs, async () => {
      const { ManagerStatus } = await nodeNamed(h1, h3.name);
      return ManagerStatus?.Addr === '10.77.0.23:2377' && (await areReachable());
    });
    await waitFor('h3 to answer for the cluster', patienceMs, () => serviceOf(h3, 'web'));
    await worksAt(h3, '10.77.0.23');
    const { Warnings } = await clientOf(h3).get<{ Warnings: string[] | null }>('/info');
    assert.doesNotMatch(String(Warnings), /advertises/);
  });
});
