/** Tests how `volume move` and `volume import` wait for the volume's services to start after the data is transferred. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import type { Task } from '../../../../proto/objects/objects.ts';
import { waitFor } from '../../../agent/wait.ts';
import { TransferCluster } from './transfer-cluster.ts';

describe('the services of a moved or imported volume', function () {
  this.timeout(60_000);
  let cluster: TransferCluster;
  let archive: string;

  beforeEach(async () => {
    cluster = await TransferCluster.start();
    archive = join(cluster.folder, 'data.tar');
  });

  afterEach(() => cluster.close());

  /** Keeps new tasks in the state `starting`, and resolves with the first such task. */
  async function heldTask(): Promise<Task> {
    const { world } = cluster;
    const workable = world.workable.bind(world);
    const isHeld = ({ DesiredState }: Task) => DesiredState === 'running';
    world.workable = () => workable().filter((task) => !isHeld(task));
    await waitFor(() => workable().some(isHeld) && !cluster.volume.Operation, 25_000, 'the new task');
    const task = workable().find(isHeld)!;
    world.report(task.ID, 'starting');
    return task;
  }

  async function heldUntilRead(): Promise<Task> {
    const task = await heldTask();
    const { barriers } = cluster.host;
    await waitFor(() => cluster.host.barriers > barriers + 10, 25_000, 'the client to read the tasks');
    return task;
  }

  it('the command waits until the services run', async () => {
    const moved = cluster.shoal('volume', 'move', 'data', 'n2');
    cluster.world.report((await heldUntilRead()).ID, 'running');
    const { status, stderr } = await moved;
    assert.match(stderr, /waiting for service db to start\nThe previous node/);
    assert.equal(status, 0);
  });

  it('the command names a failing service with the reason, and the import still succeeds', async () => {
    await cluster.shoal('volume', 'export', '--live', 'data', archive);
    const imported = cluster.shoal('volume', 'import', '--force', 'data', archive);
    cluster.world.end(await heldUntilRead(), 'failed', 'exit 3');
    const { status, stderr } = await imported;
    assert.match(stderr, /Service db is not running: exit 3. See "shoal service why db"/);
    assert.equal(status, 0);
  });

  it('the command does not wait with --detach, for a drained node, or for a service without replicas', async () => {
    await cluster.shoal('volume', 'export', '--live', 'data', archive);
    const notes = async (...flags: string[]) => {
      const { status, stderr } = await cluster.shoal('volume', 'import', '-qf', ...flags, 'data', archive);
      assert.equal(status, 0, stderr);
      return stderr;
    };
    assert.equal((await Promise.all([heldTask(), notes('--detach')]))[1], '');
    cluster.world.setNode('n1', { Spec: { Availability: 'drain' } });
    assert.match(await notes(), /^Service db is not running: .*drain/);
    cluster.world.scale('db', 0);
    assert.equal(await notes(), '');
  });
});
