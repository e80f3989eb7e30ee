/** Tests how commands that stop a volume's services wait for them to run again. */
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
    cluster.host.clock.now = () => cluster.world.now;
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

  async function untilRead(): Promise<void> {
    // The manager pauses between two looks at the tasks.
    const { clock } = cluster.host;
    const { shortTimers } = clock;
    await waitFor(() => clock.shortTimers > shortTimers + 2, 25_000, 'the client to follow the tasks');
  }

  async function heldUntilRead(): Promise<Task> {
    const task = await heldTask();
    await untilRead();
    return task;
  }

  it('the command waits until the services run', async () => {
    const moved = cluster.shoal('volume', 'move', 'data', 'n2');
    cluster.world.report((await heldUntilRead()).ID, 'running');
    const { status, stderr } = await moved;
    assert.match(stderr, /The previous node .*\nwaiting for service db to start\n$/);
    assert.equal(status, 0);
  });

  const commands: Record<string, () => string[]> = {
    'an import': () => ['volume', 'import', '--force', 'data', archive],
    'a move': () => ['volume', 'move', 'data', 'n2'],
    'an export with --stop': () => [
      'volume',
      'export',
      '--stop',
      'data',
      join(cluster.folder, 'stopped.tar'),
    ],
    'an assignment': () => ['volume', 'assign', 'data', 'n2', '--empty'],
    'a drain': () => ['node', 'drain', '--move-volumes', 'n1'],
  };
  for (const [what, words] of Object.entries(commands)) {
    it(`${what} fails, and names the service that it leaves down`, async () => {
      await cluster.shoal('volume', 'export', '--live', 'data', archive);
      const result = cluster.shoal(...words());
      cluster.world.end(await heldUntilRead(), 'failed', 'exit 3');
      const { status, stderr } = await result;
      assert.match(stderr, /has succeeded, .*\nService db is not running: exit 3.\n.*shoal service why db/);
      assert.equal(status, 1);
    });
  }

  it('the command fails if a task exits right after its start', async () => {
    const moved = cluster.shoal('volume', 'move', 'data', 'n2');
    const { ID } = await heldUntilRead();
    cluster.world.report(ID, 'running');
    await untilRead();
    cluster.world.end(cluster.world.store.get('task', ID)!, 'failed', 'exit 3');
    assert.equal((await moved).status, 1);
  });

  it('the command succeeds at once with --detach, on a node that was drained before, and for a service without replicas', async () => {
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
