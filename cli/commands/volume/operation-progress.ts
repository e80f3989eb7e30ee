/** Follows an operation on a volume and shows its progress on standard error. */
import type { VolumeOutcome } from '../../../proto/objects/volume.ts';
import { isShoalError, ShoalError } from '../../../proto/runtime/errors.ts';
import { delay } from '../../../proto/runtime/runtime.ts';
import type { Context } from '../../client/command-context.ts';
import type { ProgressLine } from '../../output/progress-line.ts';
import { getVolume } from './volume-requests.ts';

const pollIntervalMs = 200;
/** How long to wait for an unavailable daemon. The operation continues during a leader election or a daemon restart. */
const daemonWaitMs = 60_000;

/** Resolves with the outcome of the operation `id` of a volume, whether or not it has failed, and with the volume's node after it. */
export async function waitForOutcome(
  context: Context,
  name: string,
  id: string,
  line: ProgressLine,
): Promise<VolumeOutcome & { readonly Node: string }> {
  const { clock } = context;
  const client = context.client();
  try {
    for (let answeredMs = clock.monotonicMs(); ; await delay(clock, pollIntervalMs)) {
      const volume = await getVolume(client, name).catch((error: unknown) => {
        const isPassing = !isShoalError(error) || error.retriable || error.code === 'not-a-manager';
        if (!isPassing || clock.monotonicMs() - answeredMs > daemonWaitMs) throw error;
      });
      if (!volume) continue;
      answeredMs = clock.monotonicMs();
      const { Operation, Outcome, Node } = volume;
      if (Outcome?.ID === id) return { ...Outcome, Node };
      if (Operation?.ID !== id)
        throw new ShoalError(
          'conflict',
          `the operation has ended, but its outcome is no longer stored: see "shoal volume inspect --pretty ${name}"`,
        );
      if (Operation.Progress) line.show(Operation.Progress);
    }
  } finally {
    line.clear();
  }
}

/** Resolves when the operation has succeeded, and throws its error otherwise. `target` is the node to which a move copies the data. */
export async function followOperation(
  context: Context,
  name: string,
  id: string,
  line: ProgressLine,
  target?: string,
): Promise<void> {
  const { Kind, Error: error, Node } = await waitForOutcome(context, name, id, line);
  if (error === undefined) return;
  const note = Kind === 'move' && Node !== target ? `\nThe volume and its tasks stay on node ${Node}.` : '';
  throw new ShoalError('failed-precondition', `the ${Kind} of volume ${name} failed: ${error}${note}`);
}
