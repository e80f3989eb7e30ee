/** shoal volume backup, snapshots and restore. */

import type { Command } from 'commander';
import type {
  ListedSnapshot,
  RestoreVolumeRequest,
  RestoreVolumeResponse,
} from '../../../proto/api/backups.ts';
import type { OtherCopy } from '../../../proto/api/volumes.ts';
import { shortId } from '../../../proto/backup/snapshot-tags.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { isDirectoryName } from '../../../proto/syntax/host-directory.ts';
import { binarySize } from '../../../proto/syntax/quantity.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { dumpFile } from '../../../proto/volumes/backup-requests.ts';
import type { StartedOperation } from '../../../proto/volumes/operations.ts';
import {
  type Context,
  collect,
  listOptions,
  type WaitFlags,
  waitOptions,
} from '../../client/command-context.ts';
import { type Column, type ListOptions, print, printList, printNote } from '../../output/output.ts';
import { progressLine } from '../../output/progress-line.ts';
import { type CheckFlags, checkOf, reportCheck, warnOfDamage, withCheckFlags } from './backup-checks.ts';
import { followOperation, waitForOutcome } from './operation-progress.ts';
import { RestartedServices } from './restarted-services.ts';
import { getOtherCopies, getVolume, volumePath } from './volume-requests.ts';

interface RestoreFlags extends WaitFlags {
  readonly node?: string;
  readonly as?: string;
  readonly force?: boolean;
  readonly alone?: boolean;
  readonly with?: string[];
}

const timeOf = ({ Time }: ListedSnapshot) => Time.replace(/\.\d+/, '');

const columns: readonly Column<ListedSnapshot>[] = [
  { heading: 'ID', field: 'ID', value: ({ ID }) => shortId(ID) },
  { heading: 'TIME', field: 'Time', value: timeOf },
  { heading: 'SIZE', field: 'Size', value: ({ Size }) => binarySize(Size) },
  { heading: 'MODE', field: 'Mode', value: ({ Mode }) => Mode },
  { heading: 'NODE', field: 'Node', value: ({ Node }) => Node },
  { heading: 'SAVED WITH', field: 'Together', value: ({ Together }) => Together.join(', ') },
];

export function addVolumeBackup(volume: Command, context: Context): void {
  withCheckFlags(waitOptions(volume.command('backup'), 'the backup'))
    .description(
      "back up a volume to the cluster's backup target, together with the volumes that are mounted with it",
    )
    .argument('<volume>')
    .action(async (name: string, flags: WaitFlags & CheckFlags) => {
      const { error } = await backUpVolume(context, name, flags);
      if (error) throw new ShoalError('failed-precondition', error);
    });
  listOptions(volume.command('snapshots'))
    .description('list the backups of a volume, even if the volume is not in this cluster')
    .argument('<volume>')
    .option('--node <node>', "the node that reads the backup target (default: the volume's node)")
    .action(async (name: string, { node, ...flags }: ListOptions & { node?: string }) => {
      const path = `${volumePath(name)}/snapshots`;
      const snapshots = await context.client().get<ListedSnapshot[]>(path, { node });
      printList(snapshots, columns, ({ ID }) => shortId(ID), flags);
      if (snapshots.length === 0) printNote(`The backup target has no snapshots of a volume named ${name}.`);
      // Ignore errors, because backups can be listed for a volume that doesn't exist.
      await getVolume(context.client(), name).then(warnOfDamage, () => {});
    });
  waitOptions(volume.command('restore'), 'the restore')
    .description('restore a volume from a backup, or load a dump into it')
    .argument('<volume>')
    .argument('[snapshot]', 'the ID of a snapshot', 'latest')
    .option('--node <node>', "the node that gets the data (default: the volume's node)")
    .option('--as <name>', 'restore to a volume of this name')
    .option('-f, --force', 'replace existing data, which is kept as an old copy for a week')
    .option(
      '--with <volume>',
      'also restore this host directory, or also load the dump into this volume',
      collect,
    )
    .option('--alone', 'restore only this volume, and not the volumes that were backed up with it')
    .action((name: string, snapshot: string, flags: RestoreFlags) => restore(context, name, snapshot, flags));
}

/** Prints what is saved. Returns the names of all volumes of the backup, and its error if something is not saved. */
export async function backUpVolume(
  context: Context,
  name: string,
  flags: WaitFlags & CheckFlags & { readonly volumesOfDeploy?: readonly string[] },
  say: (line: string) => void = print,
): Promise<{ readonly Volumes: readonly string[]; readonly error?: string | undefined }> {
  const client = context.client();
  const { ID, Volumes } = await client.post<StartedOperation>(`${volumePath(name)}/backup`, undefined, {
    check: checkOf(flags),
    ...(flags.volumesOfDeploy && { deploy: 'true', with: flags.volumesOfDeploy.join() }),
  });
  if (flags.detach) {
    print(`The backup of ${Volumes.join(', ')} has started.`);
    return { Volumes };
  }
  const { Error: error } = await waitForOutcome(context, name, ID, progressLine(context, flags));
  for (const saved of Volumes) {
    const { Backup = {} } = await getVolume(client, saved);
    const { Snapshot, Bytes = 0, PausedMs, Warning, OperationID, Dump } = Backup.LastSuccess ?? {};
    if (error !== undefined && OperationID !== ID) continue;
    if (Dump && saved === name)
      say(`The dump is saved in ${Dump.Name}, as snapshot ${Dump.Snapshot} (${binarySize(Dump.Bytes)}).`);
    const pause = PausedMs ? `; its tasks were paused for ${(PausedMs / 1000).toFixed(1)} s` : '';
    say(`Volume ${saved} is saved as snapshot ${Snapshot} (${binarySize(Bytes)})${pause}.`);
    if (Warning) printNote(`old snapshots of ${saved} were not removed: ${Warning}`);
    reportCheck(Backup, flags, `volume ${saved}`, `${shoal} volume backup ${saved}`);
  }
  return {
    Volumes,
    error: error === undefined ? undefined : `the backup of volume ${name} failed: ${error}`,
  };
}

async function restore(context: Context, name: string, wanted: string, flags: RestoreFlags): Promise<void> {
  const request: RestoreVolumeRequest = {
    Snapshot: wanted,
    Node: flags.node ?? '',
    As: flags.as ?? '',
    Force: flags.force === true,
    Alone: flags.alone === true,
    ...(flags.with && { With: flags.with }),
  };
  const client = context.client();
  // Look up the old directories, because a restore keeps a directory only if it has files. Errors are ignored, because the list is only for a note.
  const oldDirectories = async () =>
    (await getOtherCopies(client).catch(() => undefined))?.filter(
      ({ Status, Path }) => Status === 'old' && Path,
    );
  const earlier = await oldDirectories();
  const services = await RestartedServices.of(context, flags.as ?? name);
  const { ID, Volumes, Node, Snapshot, LeftOut, IsLoaded } = await client.post<RestoreVolumeResponse>(
    `${volumePath(name)}/restore`,
    request,
  );
  const what = `${Volumes.join(', ')} on node ${Node} from snapshot ${shortId(Snapshot.ID)} of ${timeOf(Snapshot)}`;
  if (!flags.detach) await followOperation(context, Volumes[0] ?? name, ID, progressLine(context, flags));
  print(`${flags.detach ? 'Restoring' : 'Restored'} ${what}.`);
  // A short load may begin and end between two lines of progress.
  if (IsLoaded && !flags.detach) printNote("The service's load command has loaded the dump.");
  if (Snapshot.Mode === 'dump' && flags.as && flags.as !== name && !IsLoaded)
    printNote(`The output of the dump command is the file "${dumpFile}" in that volume.`);
  else if (LeftOut.length > 0) {
    const flagsToAdd =
      flags.as || flags.alone || Snapshot.Mode === 'dump'
        ? []
        : LeftOut.filter(isDirectoryName).map((one) => `--with ${one}`);
    const advice =
      flagsToAdd.length > 0 ? ` To restore the directories too, add ${flagsToAdd.join(' ')}` : '';
    printNote(`Saved at the same time, but not restored: ${LeftOut.join(', ')}.${advice}`);
  }
  if (Volumes.some(isDirectoryName)) {
    const later = flags.detach ? undefined : await oldDirectories();
    printReplacedDirectories(Node, earlier, later);
  }
  if (!flags.detach) await services.requireRunning(Volumes, flags);
}

/** Takes the old directories from before and after a restore, as far as they are known. */
function printReplacedDirectories(
  node: string,
  earlier?: readonly OtherCopy[],
  later?: readonly OtherCopy[],
): void {
  if (!earlier || !later) {
    printNote('If a directory had files, they are kept in PATH.old-DATE-TIME until you delete them.');
    return;
  }
  for (const { Node, Path } of later) {
    if (Node === node && !earlier.some((known) => known.Node === node && known.Path === Path))
      printNote(`The replaced files are kept in ${Path} on node ${node} until you delete them.`);
  }
}
