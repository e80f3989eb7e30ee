/**
 * Tests a manager whose wall clock was a year ahead for a while, and whose daemon restarted during that time. Once the clock is correct, the manager, a
 * Shoal worker and a stock worker must run tasks again. The wrong timestamps in the store must cause no delay.
 */
import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';
import { isReady, nodesSeenBy } from '../cluster.ts';
import { clockFile, library, ownClock } from '../fault-run/daemons.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { create, idle, waitForRunning } from '../requests.ts';

const patienceMs = 120_000;
const offline = { DOCKER_SERVICE_PREFER_OFFLINE_IMAGE: '1' };

describe('lab: a manager whose clock was a year ahead', function () {
  this.timeout(900_000);
  let lab: Lab;
  let manager: LabHost;
  let worker: LabHost;
  let stock: LabHost;

  before(async function () {
    if (labMissing() || library === undefined) return this.skip();
    lab = await Lab.up(3, 'shoal-clock', offline);
    [manager, worker, stock] = [lab.host(1), lab.host(2), lab.host(3)];
    setClock('+0s');
    await Promise.all([manager.startShoald({ environment: ownClock(manager) }), worker.startShoald()]);
    await manager.shoal('swarm', 'init', '--advertise-addr', manager.address);
    const { stdout } = await manager.shoal('swarm', 'join-token', '-q', 'worker');
    const address = `${manager.address}:2377`;
    await worker.shoal('swarm', 'join', '--token', stdout.trim(), address);
    await stock.engine('swarm', 'join', '--token', stdout.trim(), address);
    await allReady();
    await create(manager, 'web', '--mode', 'global', '--restart-delay', '2s', '--network', 'host', ...idle);
    await waitForRunning(manager, 'web', 3);
  });

  after(async () => {
    await lab?.down();
  });

  function setClock(offset: string): void {
    mkdirSync(dirname(clockFile(manager)), { recursive: true });
    writeFileSync(clockFile(manager), offset);
  }

  const allReady = () =>
    waitFor('three nodes to be ready', patienceMs, async () => {
      const ready = (await nodesSeenBy(manager)).filter(isReady).map((node) => node.Description.Hostname);
      if (ready.length === 3) return true;
      throw new Error(`ready: ${ready}`);
    });

  it('gets all its nodes back after the clock is corrected, and completes an update that began while the clock was wrong', async () => {
    setClock('+365d');
    await manager.killShoald();
    await manager.startShoald({ environment: ownClock(manager) });
    await waitFor(
      'the others to be down, for the manager’s certificate is of next year',
      patienceMs,
      async () => {
        const nodes = await nodesSeenBy(manager);
        return nodes.filter((node) => node.Status.State === 'down').length === 2;
      },
    );
    await manager.shoal('service', 'update', '--detach', '--env-add', 'YEAR=next', 'web');
    setClock('+0s');
    await allReady();
    await waitForRunning(manager, 'web', 3);
    await create(manager, 'more', '--mode', 'global', '--network', 'host', ...idle);
    await waitForRunning(manager, 'more', 3);
    await waitFor('the update that began next year to end', patienceMs, async () => {
      const { stdout } = await manager.shoal('service', 'inspect', '-f', '{{.UpdateStatus.State}}', 'web');
      return stdout.trim() === 'completed';
    });
  });
});
