/** Follows an operation on a volume and shows its progress on standard error. */

import type { VolumeOutcome } from '../../../proto/objects/volume.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { poll } from '../../../proto/runtime/runtime.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { StartedOperation } from '../../../proto/volumes/operations.ts';
import type { Context, WaitFlags } from '../../client/command-context.ts';
import { waitingFor } from '../../client/waiting-line.ts';
import { printNote } from '../../output/output.ts';
import { type ProgressLine, progressLine } from '../../output/progress-line.ts';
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
): Promise<VolumeOutcome> {
  const outcome = await waitForOutcome(context, name, id, line);
  const { Kind, Error: error, Node } = outcome;
  if (error === undefined) return outcome;
  if (Kind === 'copy')
    throw new ShoalError('failed-precondition', `the copy to volume ${name} failed: ${error}`);
  const note = Kind === 'move' && Node !== target ? `\nThe volume and its tasks stay on node ${Node}.` : '';
  throw new ShoalError('failed-precondition', `the ${Kind} of volume ${name} failed: ${error}${note}`);
}

/** Follows a move or a copy. As with services, Ctrl-C only stops the waiting, and the operation continues. */
export function followUntilInterrupted(
  context: Context,
  kind: 'move' | 'copy',
  { ID, Node, Volumes: [name = ''] }: StartedOperation,
  flags: WaitFlags,
): Promise<VolumeOutcome> {
  const line = progressLine(context, flags);
  const leave = (): void => {
    line.clear();
    printNote(`The ${kind} continues in the background. To cancel it: ${shoal} volume cancel ${name}`);
    process.kill(process.pid, 'SIGINT');
  };
  process.once('SIGINT', leave);
  return followOperation(context, name, ID, line, Node).finally(() => process.off('SIGINT', leave));
}
