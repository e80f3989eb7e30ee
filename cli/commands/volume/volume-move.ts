/** shoal volume move and cancel, and the moves of shoal node drain --move-volumes. */

import type { Command } from 'commander';
import type { MovePlan } from '../../../proto/api/volumes.ts';
import { isSlotPin } from '../../../proto/options/volume-mounts.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { isDirectoryName } from '../../../proto/syntax/host-directory.ts';
import { nounWithNames, plural } from '../../../proto/syntax/wording.ts';
import type { MoveRequest, StartedOperation } from '../../../proto/volumes/operations.ts';
import { type Context, collect, type WaitFlags, waitOptions } from '../../client/command-context.ts';
import { print, printNote } from '../../output/output.ts';
import { progressLine } from '../../output/progress-line.ts';
import { followOperation, waitForOutcome } from './operation-progress.ts';
import { waitForServices } from './restarted-services.ts';
import { getVolumes, volumePath } from './volume-requests.ts';

interface MoveFlags extends WaitFlags {
  readonly force?: boolean;
  readonly with?: string[];
}

export function addMove(volume: Command, context: Context): void {
  waitOptions(volume.command('move'), 'the move')
    .description('copy a volume to another node, and run its tasks there')
    .argument('<volume>')
    .argument('<node>')
    .option('-f, --force', 'if the node has another volume of this name, keep it as an old copy and continue')
    .option(
      '--with <volume>',
      'also move this host directory, which is mounted together with the volume',
      collect,
    )
    .action(async (name: string, Node: string, flags: MoveFlags) => {
      const started = await startMove(context, name, {
        Node,
        Force: flags.force === true,
        ...(flags.with && { With: flags.with }),
      });
      if (started.ID === '') return print(`${subject(started)} already on node ${started.Node}.`);
      if (flags.detach) return print(`${subject(started)} being moved to node ${started.Node}.`);
      await follow(context, started, flags);
      print(`${subject(started)} now on node ${started.Node}.`);
      await waitForServices(context, started.Volumes, flags);
      if (flags.quiet || started.IsSwap) return;
      if (started.Volumes.some((one) => !isSlotPin(one) && !isDirectoryName(one)))
        printNote('The previous node keeps the data as an old copy for a week.');
      for (const path of started.Paths ?? [])
        printNote(
          `The previous node keeps ${path}, which is no longer used. Delete it there when you don't need it.`,
        );
    });
  volume
    .command('cancel')
    .description(
      'cancel a move, import or other operation on a volume, if the data has not been replaced yet',
    )
    .argument('<volume>')
    .action(async (name: string) => {
      const client = context.client();
      const { ID } = await client.post<StartedOperation>(`${volumePath(name)}/cancel`);
      // Cancelling an operation that would have created the volume also removes the volume's record and the outcome.
      await waitForOutcome(context, name, ID, progressLine(context, { quiet: true })).catch(
        (error: unknown) => {
          if (!(error instanceof ShoalError) || error.retriable) throw error;
        },
      );
      print(name);
    });
}

function startMove(context: Context, name: string, request: MoveRequest): Promise<StartedOperation> {
  return context.client().post<StartedOperation>(`${volumePath(name)}/move`, request);
}

/** Returns the start of a sentence, such as "Volume db is". */
function subject({ Volumes }: StartedOperation): string {
  return `${nounWithNames('Volume', Volumes)} ${plural(Volumes.length, 'is', 'are')}`;
}

/** As with services, Ctrl-C only stops the waiting. The operation continues. */
async function follow(
  context: Context,
  { ID, Node, Volumes: [name = ''] }: StartedOperation,
  flags: MoveFlags,
) {
  const line = progressLine(context, flags);
  const leave = (): void => {
    line.clear();
    printNote(`The move continues in the background. To cancel it: shoal volume cancel ${name}`);
    process.kill(process.pid, 'SIGINT');
  };
  process.once('SIGINT', leave);
  await followOperation(context, name, ID, line, Node).finally(() => process.off('SIGINT', leave));
}

/** Moves a node's volumes, one group at a time, to nodes that the managers choose. Host directories are not moved. */
export async function moveVolumesAway(context: Context, nodeId: string): Promise<void> {
  const filters = JSON.stringify({ node: { [nodeId]: true } });
  const staying = new Set<string>();
  try {
    for (;;) {
      // Volumes may have been added or removed meanwhile. A reserved volume has no data, and the drain releases it.
      const volume = (await getVolumes(context.client(), { filters })).find(
        ({ Name, State }) => State !== 'reserved' && !staying.has(Name),
      );
      if (!volume) return;
      if (volume.Operation) {
        await waitForOutcome(context, volume.Name, volume.Operation.ID, progressLine(context));
        continue;
      }
      const { Stays } = await context.client().post<MovePlan>(`${volumePath(volume.Name)}/move/plan`, {});
      if (Stays) {
        for (const name of [volume.Name, ...Stays.Volumes]) staying.add(name);
        const verb = plural(Stays.Volumes.length, 'stays', 'stay');
        printNote(
          `${nounWithNames('Volume', Stays.Volumes)} ${verb} on node ${volume.Node}, because ${Stays.Reason}`,
        );
        continue;
      }
      const started = await startMove(context, volume.Name, {});
      await follow(context, started, {});
      printNote(`${subject(started)} now on node ${started.Node}.`);
    }
  } catch (cause) {
    throw new ShoalError('failed-precondition', `the node was not drained, because ${messageOf(cause)}`, {
      cause,
    });
  }
}
