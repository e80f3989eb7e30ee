/**
 * Fills a volume with the data that another volume has at one instant. It copies in passes while the source's tasks run, and makes a last pass while
 * they are paused. The tasks of the volume that is filled stop only after that.
 */

import type { Volume } from '../../../proto/objects/objects.ts';
import { isShoalError, ShoalError } from '../../../proto/runtime/errors.ts';
import { dataBytesOf } from '../../../proto/volumes/mirror-requests.ts';
import type { CopyOperation } from '../../../proto/volumes/operations.ts';
import { sourceOf } from '../../model/volumes/operations.ts';
import type { OperationRun } from './operation-run.ts';
import {
  copyOnce,
  copyWhileRunning,
  type Difference,
  differenceFrom,
  lastingDifference,
  type Transfer,
} from './passes.ts';
import { replaceData } from './replace-data.ts';

/** Much shorter than for a move, because the last pass holds up a service that gains nothing from the copy. */
const longPassMs = 3_000;
/** Each attempt pauses the source's tasks again. */
const maxInterruptedPauses = 2;

type Run = OperationRun<CopyOperation>;

export async function runCopy(run: Run): Promise<void> {
  const { From, Target } = run.operation;
  /** After a leader change the size is unknown, and progress is shown without a total. */
  let totalBytes: number | undefined;
  await replaceData(run, {
    // The source's labels are left out, because they name its stack.
    async prepare() {
      const source = sourceOf(unchangedSource(run));
      const { bytes, diskBytes, files, remap } = await run.request(From.NodeID, 'describe-source', source);
      totalBytes = bytes;
      return { freeBytes: diskBytes, dataBytes: dataBytesOf(diskBytes, files), program: 'rsync', remap };
    },
    async fill(_volume, staging) {
      const source = sourceOf(unchangedSource(run));
      const transfer = { run, sender: From.NodeID, source, receiver: Target, staging };
      // If the source has changed, that is also the cause of any other error.
      await copyOneInstant(run, transfer, totalBytes).finally(() => unchangedSource(run));
    },
  });
}

/** The source has no operation, so that its backups and failovers need not wait for a copy. It may therefore have changed. */
function unchangedSource(run: Run): Volume {
  const { ID, Name, NodeID, Generation } = run.operation.From;
  const source = run.view.get('volume', ID);
  if (source?.NodeID === NodeID && source.Generation === Generation) return source;
  throw new ShoalError(
    'failed-precondition',
    `volume ${Name} was moved, replaced or removed during the copy: try again`,
  );
}

async function copyOneInstant(run: Run, transfer: Transfer, totalBytes: number | undefined): Promise<void> {
  let repair: Difference;
  let interruptions = 0;
  for (;;) {
    // Before a further pause, this catches up, and waits for nodes that are unreachable.
    await copyWhileRunning(transfer, longPassMs, totalBytes);
    let difference: Difference;
    try {
      difference = await copyWhilePaused(run, transfer, repair);
    } catch (error) {
      const isInterrupted = isShoalError(error, 'unavailable') || isShoalError(error, 'conflict');
      if (!isInterrupted || run.signal.aborted || ++interruptions > maxInterruptedPauses) throw error;
      continue;
    }
    if (!difference) return;
    if (repair) throw lastingDifference(transfer);
    repair = difference;
  }
}

/** The receiver's digest is computed after the pause. As in a move, a repair trusts no kept hash. */
async function copyWhilePaused(run: Run, transfer: Transfer, repair: Difference): Promise<Difference> {
  const { sender, source } = transfer;
  const isPerFile = repair === undefined;
  const request = { ...source, isPerFile, maxPauseMs: run.operation.MaxPauseMs };
  const pass = {
    isFinal: true,
    repair,
    text: `copying the rest of ${source.name} while its tasks are paused`,
  };
  const { digest, pausedMs } = await copyOnce(transfer, pass, (channel, signal) =>
    run.requestOnce(sender, 'send-paused-copy', { ...request, channel }, { signal }),
  );
  if (pausedMs > 0) await run.update({ PausedMs: (run.operation.PausedMs ?? 0) + Math.ceil(pausedMs) });
  return differenceFrom(transfer, digest, isPerFile);
}
