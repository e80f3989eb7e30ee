/** Tests that after any fault at any step of a move, one node has the complete volume and runs the task. */
import assert from 'node:assert/strict';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type MoveOperation, type ReplaceStep, replaceSteps } from '../../../../proto/volumes/operations.ts';
import { waitFor } from '../../../agent/wait.ts';
import { TransferCluster, type TransferNode } from './transfer-cluster.ts';

interface Fault {
  readonly name: string;
  /** Whether the move succeeds even when the fault occurs before the owner changes. */
  readonly isSurvived: boolean;
  readonly smallDisk?: true;
  /** Injects the fault at once, and resolves when the fault is over. */
  strike(cluster: TransferCluster): Promise<void>;
}

const isWaiting = ({ volume: { Operation } }: TransferCluster) =>
  !Operation || (Operation.Progress?.Text.startsWith('waiting to activate') ?? false);

function faultsOf(role: 'source' | 'target'): Fault[] {
  const setState = (cluster: TransferCluster, { id }: TransferNode, State: 'ready' | 'down') =>
    cluster.world.setNode(id, { Status: { State } });
  return [
    {
      name: `the ${role} restarts`,
      isSurvived: true,
      async strike(cluster) {
        cluster[role].kill();
        await new Promise(setImmediate);
        cluster[role].start();
      },
    },
    {
      name: `the ${role} is lost for a long time`,
      isSurvived: false,
      async strike(cluster) {
        const node = cluster[role];
        cluster.unreachableMs = 300;
        node.kill();
        await undefined;
        setState(cluster, node, 'down');
        await waitFor(() => isWaiting(cluster), 20_000);
        node.start();
        setState(cluster, node, 'ready');
      },
    },
  ];
}

const faults: readonly Fault[] = [
  ...faultsOf('source'),
  ...faultsOf('target'),
  { name: 'the leader changes', isSurvived: true, strike: async (cluster) => cluster.newLeader() },
  {
    name: 'the target’s disk is full',
    isSurvived: false,
    smallDisk: true,
    async strike(cluster) {
      const ballast = join(cluster.target.engine.root, 'ballast');
      assert.throws(() => writeFileSync(ballast, Buffer.alloc(33 * 2 ** 20)), { code: 'ENOSPC' });
      if (!cluster.volume.Operation?.IsCommitted)
        writeFileSync(cluster.source.engine.path('data', 'grown'), 'x'.repeat(50_000));
      await waitFor(() => isWaiting(cluster), 20_000);
      const { Operation, Outcome } = cluster.volume;
      assert.match(
        Operation?.Progress?.Text ?? Outcome?.Error ?? '',
        /node n2: .*(disk with the volumes|no space left)/,
      );
      rmSync(ballast);
    },
  },
];

/** Calls `strike` once, in the middle of a step. */
function atStep(cluster: TransferCluster, step: ReplaceStep, strike: () => Promise<void>): Promise<void> {
  return new Promise((resolve) => {
    let hasStruck = false;
    const strikeAt = (present: ReplaceStep): void => {
      if (hasStruck || present !== step || (cluster.volume.Operation as MoveOperation)?.Step !== step) return;
      hasStruck = true;
      resolve(strike());
    };
    cluster.onRequest = (_node, kind) => kind === 'describe-source' && strikeAt('prepare');
    cluster.world.store.onCommit(() => queueMicrotask(() => strikeAt('stop')));
    cluster.target.engine.beforeChange = () => strikeAt('activate');
    cluster.onConnection = (socket) => {
      // The relay starts forwarding when both ends have connected.
      socket.once('resume', () =>
        socket.on('data', () => strikeAt(socket.bytesRead > 100_000 ? 'copy' : 'verify')),
      );
    };
  });
}

describe('an interrupted move', () => {
  let cluster: TransferCluster | undefined;

  afterEach(async () => {
    await cluster?.close();
    cluster = undefined;
  });

  for (const { name, isSurvived, smallDisk = false, strike } of faults) {
    for (const step of replaceSteps) {
      const isMoved = isSurvived || step === 'activate';
      it(`leaves the volume on the ${isMoved ? 'target' : 'source'} when ${name} at the step ${step}`, async function () {
        if (smallDisk && process.getuid?.() !== 0) return this.skip();
        const started = await TransferCluster.start({ smallDisk });
        cluster = started;
        const struck = atStep(started, step, () => strike(started));
        await started.move();
        await struck;
        const error = await started.ended();
        assert.equal(error === undefined, isMoved, error);
        await started.isCompleteOn(isMoved ? started.target : started.source);
        assert.equal(started.volume.Generation, isMoved ? 2 : 1);
        assert.equal(started.oldCopies(started.source).length, isMoved ? 1 : 0);
      });
    }
  }
});
