/** shoal volume move and cancel, and the moves of shoal node drain --move-volumes. */

import type { Command } from 'commander';
import type { MovePlan } from '../../../proto/api/volumes.ts';
import { isSlotPin } from '../../../proto/options/volume-mounts.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { isDirectoryName } from '../../../proto/syntax/host-directory.ts';
import type { MoveRequest, StartedOperation } from '../../../proto/volumes/operations.ts';
import { type Context, collect } from '../../client/command-context.ts';
import { print, printNote } from '../../output/output.ts';
import { followOperation, outcomeOf, progressLine } from './operation-progress.ts';
import { waitForServices } from './restarted-services.ts';
import { explainOlderDaemon, getVolumes, volumePath } from './volume-requests.ts';

interface MoveFlags {
  readonly detach?: boolean;
  readonly force?: boolean;
  readonly quiet?: boolean;
  readonly with?: string[];
}

export function addMove(volume: Command, context: Context): void {
  volume
    .command('move')
    .description('copy a volume to another node, and run its tasks there')
    .argument('<volume>')
    .argument('<node>')
    .option('-d, --detach', 'exit immediately instead of waiting for the move')
    .option('-f, --force', 'keep other data of the same name on that node as an old copy')
    .option('--with <volume>', 'also move this directory of the host, which is mounted with it', collect)
    .option('-q, --quiet', 'suppress progress output')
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
      if (flags.quiet) return;
      if (started.Volumes.some((one) => !isSlotPin(one) && !isDirectoryName(one)))
        printNote('The former node keeps the data as an old copy for a week.');
      for (const path of started.Paths ?? [])
        printNote(
          `The former node keeps ${path}, which is no longer used. Delete it there when you don't need it.`,
        );
    });
  volume
    .command('cancel')
    .description('cancel the move, import or other operation of a volume, unless it has replaced the data')
    .argument('<volume>')
    .action(async (name: string) => {
      const client = context.client();
      const { ID } = await client
        .post<StartedOperation>(`${volumePath(name)}/cancel`)
        .catch(explainOlderDaemon);
      // A volume that the operation was to create is removed with its outcome.
      await outcomeOf(context, name, ID, progressLine(context, { quiet: true })).catch((error: unknown) => {
        if (!(error instanceof ShoalError) || error.retriable) throw error;
      });
      print(name);
    });
}

function startMove(context: Context, name: string, request: MoveRequest): Promise<StartedOperation> {
  return context
    .client()
    .post<StartedOperation>(`${volumePath(name)}/move`, request)
    .catch(explainOlderDaemon);
}

/** "Volume db is" */
function subject({ Volumes }: StartedOperation): string {
  return Volumes.length === 1 ? `Volume ${Volumes[0]} is` : `Volumes ${Volumes.join(', ')} are`;
}

/** As with services, an interrupt ends only the waiting. */
async function follow(context: Context, { ID, Volumes: [name = ''] }: StartedOperation, flags: MoveFlags) {
  const line = progressLine(context, flags);
  const leave = (): void => {
    line.clear();
    printNote(`The move continues in the background. To cancel it: shoal volume cancel ${name}`);
    process.kill(process.pid, 'SIGINT');
  };
  process.once('SIGINT', leave);
  await followOperation(context, name, ID, line).finally(() => process.off('SIGINT', leave));
}

/** Moves a node's volumes, one group at a time, to nodes that the managers choose. Directories of the host stay. */
export async function moveVolumesAway(context: Context, nodeId: string): Promise<void> {
  const filters = JSON.stringify({ node: { [nodeId]: true } });
  const staying = new Set<string>();
  try {
    for (;;) {
      // Volumes may have come or gone meanwhile. A reserved one has no data, and the drain releases it.
      const volume = (await getVolumes(context.client(), { filters })).find(
        ({ Name, State }) => State !== 'reserved' && !staying.has(Name),
      );
      if (!volume) return;
      if (volume.Operation) {
        await outcomeOf(context, volume.Name, volume.Operation.ID, progressLine(context));
        continue;
      }
      const { Stays } = await context.client().post<MovePlan>(`${volumePath(volume.Name)}/move/plan`, {});
      if (Stays) {
        for (const name of [volume.Name, ...Stays.Volumes]) staying.add(name);
        const [names, verb] = Stays.Volumes.length === 1 ? ['Volume', 'stays'] : ['Volumes', 'stay'];
        printNote(
          `${names} ${Stays.Volumes.join(', ')} ${verb} on node ${volume.Node}, because ${Stays.Reason}`,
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
