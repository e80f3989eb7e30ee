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
import { followUntilInterrupted, waitForOutcome } from './operation-progress.ts';
import { RestartedServices } from './restarted-services.ts';
import { getVolumes, volumePath } from './volume-requests.ts';

interface MoveFlags extends WaitFlags {
  readonly force?: boolean;
  readonly with?: string[];
}

interface PlannedMove {
  readonly name: string;
  readonly target: string;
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
      const services = await RestartedServices.of(context, name);
      const started = await startMove(context, name, {
        Node,
        Force: flags.force === true,
        ...(flags.with && { With: flags.with }),
      });
      if (started.ID === '') return print(`${subject(started)} already on node ${started.Node}.`);
      if (flags.detach) return print(`${subject(started)} being moved to node ${started.Node}.`);
      await followUntilInterrupted(context, 'move', started, flags);
      print(`${subject(started)} now on node ${started.Node}.`);
      if (!flags.quiet && !started.IsSwap) printWhatStays(started);
      await services.requireRunning(started.Volumes, flags);
    });
  volume
    .command('cancel')
    .description(
      'cancel a move, copy, import or other operation on a volume, if the data has not been replaced yet',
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

function printWhatStays({ Volumes, Paths = [] }: StartedOperation): void {
  if (Volumes.some((name) => !isSlotPin(name) && !isDirectoryName(name)))
    printNote('The previous node keeps the data as an old copy for a week.');
  for (const path of Paths)
    printNote(
      `The previous node keeps ${path}. Unless the nodes share that directory, it is no longer used, and you can delete it there.`,
    );
}

function startMove(context: Context, name: string, request: MoveRequest): Promise<StartedOperation> {
  return context.client().post<StartedOperation>(`${volumePath(name)}/move`, request);
}

/** Returns the start of a sentence, such as "Volume db is". */
function subject({ Volumes }: StartedOperation): string {
  return `${nounWithNames('Volume', Volumes)} ${plural(Volumes.length, 'is', 'are')}`;
}

/** Moves a node's volumes, one group at a time, to nodes that the managers choose. Nothing is moved unless all of them can move. */
export async function moveVolumesAway(context: Context, nodeId: string): Promise<void> {
  const staying = new Set<string>();
  try {
    for (;;) {
      // Volumes may be added during the moves.
      const moves = await planMoves(context, nodeId, staying);
      if (moves.length === 0) return;
      const moved = new Set<string>();
      for (const { name, target } of moves) {
        if (moved.has(name)) continue;
        const services = await RestartedServices.of(context, name);
        const started = await startMove(context, name, { Node: target });
        for (const volume of started.Volumes) moved.add(volume);
        if (started.ID === '') continue;
        await followUntilInterrupted(context, 'move', started, {});
        printNote(`${subject(started)} now on node ${started.Node}.`);
        await services.requireRunning(started.Volumes, {});
      }
    }
  } catch (cause) {
    throw new ShoalError('failed-precondition', `the node was not drained, because ${messageOf(cause)}`, {
      cause,
    });
  }
}

/** Throws if a volume can't move. Volumes that a drain leaves on the node, such as host directories, are named once and added to `staying`. */
async function planMoves(context: Context, nodeId: string, staying: Set<string>): Promise<PlannedMove[]> {
  const client = context.client();
  const volumes = await getVolumes(client, { filters: JSON.stringify({ node: { [nodeId]: true } }) });
  // A reserved volume has no data, and the drain releases it.
  const held = volumes.filter(({ Name, State }) => State !== 'reserved' && !staying.has(Name));
  const busy = held.find(({ Operation }) => Operation);
  if (busy?.Operation) {
    await waitForOutcome(context, busy.Name, busy.Operation.ID, progressLine(context));
    return planMoves(context, nodeId, staying);
  }
  const moves: PlannedMove[] = [];
  for (const name of held.map(({ Name }) => Name).sort()) {
    if (staying.has(name)) continue;
    const {
      Stays,
      Refusal,
      NodeID = '',
    } = await client.post<MovePlan>(`${volumePath(name)}/move/plan`, {}, { drain: 'true' });
    if (Stays) {
      for (const other of [name, ...Stays.Volumes]) staying.add(other);
      const verb = plural(Stays.Volumes.length, 'stays', 'stay');
      printNote(
        `${nounWithNames('Volume', Stays.Volumes)} ${verb} on node ${held[0]!.Node}, because ${Stays.Reason}`,
      );
    } else if (Refusal) throw new ShoalError('failed-precondition', Refusal);
    else moves.push({ name, target: NodeID });
  }
  return moves;
}
