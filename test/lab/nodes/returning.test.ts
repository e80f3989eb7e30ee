/**
 * Tests nodes that are offline while certificates change. A root rotation waits for a stock worker.
 * When all certificates have expired, nodes re-enrol by themselves, or report what to do.
 */
import assert from 'node:assert/strict';
import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';
import type { Cluster } from '../../../proto/objects/objects.ts';
import { clientOf, isReady, nodesSeenBy } from '../cluster.ts';
import { clockFile, library, ownClock } from '../fault-run/daemons.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { create, idle, nodeNamed, swarmOf, waitForRunning } from '../requests.ts';

const patienceMs = 60_000;
const offline = { DOCKER_SERVICE_PREFER_OFFLINE_IMAGE: '1' };

describe('lab: nodes that are offline when certificates expire', () => {
  let lab: Lab;
  let managers: LabHost[];
  let manager: LabHost;
  let worker: LabHost;
  let stock: LabHost;

  before(async function () {
    if (labMissing() || library === undefined) return this.skip();
    lab = await Lab.up(5, 'shoal-returning', offline);
    managers = [lab.host(1), lab.host(2), lab.host(3)];
    [manager, worker, stock] = [lab.host(1), lab.host(4), lab.host(5)];
    await Promise.all([...managers, worker].map((host) => startAt(host, '+0s')));
    await manager.shoal('swarm', 'init', '--cert-expiry', '1h', '--advertise-addr', manager.address);
    for (const host of managers.slice(1)) await join(host, 'manager');
    await join(worker, 'worker');
    await stock.engine('swarm', 'join', '--token', await tokenFor('worker'), `${manager.address}:2377`);
    for (const { name } of managers) await manager.shoal('node', 'update', '--availability', 'drain', name);
    await create(
      manager,
      'web',
      '--replicas',
      '2',
      '--constraint',
      'node.hostname==h4',
      '--network',
      'host',
      ...idle,
    );
    await waitForRunning(manager, 'web', 2);
  });

  after(async () => {
    await lab?.down();
  });

  /** Starts the host's daemon with this offset of its wall clock. */
  async function startAt(host: LabHost, offset: string): Promise<void> {
    mkdirSync(dirname(clockFile(host)), { recursive: true });
    writeFileSync(clockFile(host), offset);
    await host.startShoald({ environment: ownClock(host) });
  }

  const tokenFor = async (role: 'worker' | 'manager') =>
    (await manager.shoal('swarm', 'join-token', '-q', role)).stdout.trim();
  const join = async (host: LabHost, role: 'worker' | 'manager') =>
    host.shoal('swarm', 'join', '--token', await tokenFor(role), `${manager.address}:2377`);
  const cluster = () => clientOf(manager).get<Cluster>('/swarm');
  const isDown = (name: string) =>
    waitFor(
      `${name} to be down`,
      patienceMs,
      async () => (await nodeNamed(manager, name)).Status.State === 'down',
    );
  const allReady = (...names: string[]) =>
    waitFor(`${names} to be ready`, patienceMs, async () => {
      const nodes = await nodesSeenBy(manager);
      const ready = nodes.filter(isReady).map((node) => node.Description.Hostname);
      if (names.every((name) => ready.includes(name))) return true;
      throw new Error(`ready: ${ready}`);
    });
  /** Waits until the rotation is complete, like `swarm ca --rotate` without --detach. */
  const replaced = () =>
    waitFor('the root to be replaced', patienceMs, async () => !(await cluster()).RootRotationInProgress);

  it('a root rotation waits for an offline stock Docker worker, and completes when that worker returns', async () => {
    await allReady('h1', 'h2', 'h3', 'h4', 'h5');
    await stock.powerOff();
    await isDown('h5');
    await manager.docker('swarm', 'ca', '--rotate', '--detach');
    const issuer = (await cluster()).TLSInfo.CertIssuerPublicKey;
    await waitFor('the others to have followed', patienceMs, async () => {
      const nodes = await nodesSeenBy(manager);
      return nodes.filter((node) => node.Description.TLSInfo.CertIssuerPublicKey === issuer).length === 4;
    });
    assert.equal((await cluster()).RootRotationInProgress, true);
    await stock.powerOn();
    await replaced();
    await allReady('h1', 'h2', 'h3', 'h4', 'h5');
  });

  it('Shoal managers and workers re-enrol by themselves when two hours have passed and all certificates have expired', async () => {
    await stock.engine('swarm', 'leave');
    await Promise.all([...managers, worker].map((host) => host.killShoald()));
    await Promise.all([...managers, worker].map((host) => startAt(host, '+2h')));
    await allReady('h1', 'h2', 'h3', 'h4');
    await waitForRunning(manager, 'web', 2);
    await manager.shoal('service', 'scale', '--detach', 'web=3');
    await waitForRunning(manager, 'web', 3);
  });

  it('a node that was offline for longer than the cluster allows is refused with the reason, and can still return', async () => {
    await manager.shoal('swarm', 'update', '--return-within', '30m');
    await Promise.all([...managers, worker].map((host) => host.killShoald()));
    await Promise.all(managers.map((host) => startAt(host, '+5h')));
    await allReady('h1', 'h2', 'h3');
    await startAt(worker, '+5h');
    const told = await waitFor('the refusal', patienceMs, async () => {
      const swarm = await swarmOf(worker);
      return swarm.LocalNodeState === 'error' && swarm.Error;
    });
    const [, needed] = /expired at .*no later than 30m after that.*--return-within (\w+)`/.exec(told) ?? [];
    assert.ok(needed, told);
    await manager.shoal('swarm', 'update', '--return-within', needed);
    await worker.killShoald();
    await startAt(worker, '+5h');
    await allReady('h1', 'h2', 'h3', 'h4');
    await waitForRunning(manager, 'web', 3);
  });
});
