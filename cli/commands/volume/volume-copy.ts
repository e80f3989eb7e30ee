/** shoal volume copy. */

import type { Command } from 'commander';
import { isSlotPin } from '../../../proto/options/volume-mounts.ts';
import { nounWithNames } from '../../../proto/syntax/wording.ts';
import type { CopyRequest, StartedOperation } from '../../../proto/volumes/operations.ts';
import { type Context, type WaitFlags, waitOptions } from '../../client/command-context.ts';
import { print, printNote } from '../../output/output.ts';
import { followUntilInterrupted } from './operation-progress.ts';
import { RestartedServices } from './restarted-services.ts';
import { findVolume, volumePath } from './volume-requests.ts';

interface CopyFlags extends WaitFlags {
  readonly node?: string;
  readonly force?: boolean;
  readonly maxPause?: string;
}

export function addCopy(volume: Command, context: Context): void {
  waitOptions(volume.command('copy'), 'the copy')
    .description('copy the data of a volume into another volume, with a short pause of its tasks')
    .argument('<volume>', 'the volume to read')
    .argument('<target>', 'the volume to create or replace')
    .option(
      '--node <node>',
      'node for the copy (default: the target’s node, or the volume’s node for a new target)',
    )
    .option('-f, --force', 'replace existing data, which is kept as an old copy for a week')
    .option(
      '--max-pause <duration>',
      'how long the volume’s tasks may be paused (default: the label shoal.backup.max-pause, or 30s)',
    )
    .action(async (from: string, To: string, flags: CopyFlags) => {
      const services = await RestartedServices.of(context, To);
      const request: CopyRequest = { To, Node: flags.node, Force: flags.force, MaxPause: flags.maxPause };
      const started = await context.client().post<StartedOperation>(`${volumePath(from)}/copy`, request);
      const copy = `volume ${started.Volumes[0]} on node ${started.Node}`;
      if (flags.detach) return print(`Volume ${from} is being copied to ${copy}.`);
      const { PausedMs } = await followUntilInterrupted(context, 'copy', started, flags);
      print(`Volume ${from} is copied to ${copy}.`);
      if (PausedMs) await printPause(context, from, PausedMs, flags);
      await services.requireRunning(started.Volumes, flags);
    });
}

/** A database may keep its log in a second volume, and two copies are from different instants. */
async function printPause(
  context: Context,
  from: string,
  pausedMs: number,
  { quiet }: CopyFlags,
): Promise<void> {
  if (!quiet)
    printNote(`The containers that write to ${from} were paused for ${(pausedMs / 1000).toFixed(1)} s.`);
  const { PlacedWith = [] } = (await findVolume(context.client(), from)) ?? {};
  const others = PlacedWith.filter((name) => !isSlotPin(name));
  if (others.length > 0)
    printNote(
      `${from} is mounted together with ${nounWithNames('volume', others)}. If one database spans these volumes, stop it before you copy them.`,
    );
}
