/** Follows an operation on a volume and shows its progress on standard error. */

import type { VolumeOutcome } from '../../../proto/objects/volume.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { poll } from '../../../proto/runtime/runtime.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { Context } from '../../client/command-context.ts';
import { waitingFor } from '../../client/waiting-line.ts';
import type { ProgressLine } from '../../output/progress-line.ts';
import { afterElection } from '../progress/wait.ts';
import { getVolume } from './volume-requests.ts';

const pollIntervalMs = 200;

/** Resolves with the outcome of the operation `id` of a volume, whether or not it has failed, and with the volume's node after it. */
export async function waitForOutcome(
  context: Context,
  name: string,
  id: string,
  line: ProgressLine,
): Promise<VolumeOutcome & { readonly Node: string }> {
  const { clock } = context;
  const ask = async () => {
    // The operation continues during a leader election or a daemon restart.
    const { Operation, Outcome, Node } = await afterElection(context, () =>
      getVolume(context.client(), name),
    );
    if (Outcome?.ID === id) return { ...Outcome, Node };
    if (Operation?.ID !== id)
      throw new ShoalError(
        'conflict',
        `the operation has ended, but its outcome is no longer stored: see "${shoal} volume inspect --pretty ${name}"`,
      );
    if (Operation.Progress) line.show(Operation.Progress);
    return undefined;
  };
  try {
    return (await waitingFor(`volume ${name}`, poll({ clock, everyMs: pollIntervalMs }, ask)))!;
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
