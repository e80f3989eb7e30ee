/** shoal volume backup, snapshots and restore. */

import type { Command } from 'commander';
import type {
  ListedSnapshot,
  RestoreVolumeRequest,
  RestoreVolumeResponse,
} from '../../../proto/api/backups.ts';
import { shortId } from '../../../proto/backup/snapshot-tags.ts';
import { isDirectoryName } from '../../../proto/syntax/host-directory.ts';
import { dumpFile } from '../../../proto/volumes/backup-requests.ts';
import type { StartedOperation } from '../../../proto/volumes/operations.ts';
import { type Context, collect } from '../../client/command-context.ts';
import { type Column, type ListOptions, print, printList, printNote } from '../../output/output.ts';
import { binarySize } from '../../output/value-text.ts';
import { type CheckFlags, checkOf, reportCheck, warnOfDamage, withCheckFlags } from './backup-checks.ts';
import { followOperation, progressLine } from './operation-progress.ts';
import { waitForServices } from './restarted-services.ts';
import { explainOlderDaemon, getVolume, volumePath } from './volume-requests.ts';

interface WaitFlags {
  readonly detach?: boolean;
  readonly quiet?: boolean;
}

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
  withCheckFlags(withWaitFlags(volume.command('backup'), 'backup'))
    .description("back up a volume, and those that are mounted with it, to the cluster's backup target")
    .argument('<volume>')
    .action((name: string, flags: WaitFlags & CheckFlags) => backUp(context, name, flags));
  volume
    .command('snapshots')
    .description('list the backups of a volume, which need not exist in this cluster')
    .argument('<volume>')
    .option('--node <node>', "the node that reads the backup target (default: the volume's node)")
    .option('--format <format>', 'output format: table, json, or a Go template')
    .option('-q, --quiet', 'only display IDs')
    .action(async (name: string, { node, ...flags }: ListOptions & { node?: string }) => {
      const path = `${volumePath(name)}/snapshots`;
      const snapshots = await context
        .client()
        .get<ListedSnapshot[]>(path, { node })
        .catch(explainOlderDaemon);
      printList(snapshots, columns, ({ ID }) => shortId(ID), flags);
      if (snapshots.length === 0) printNote(`The backup target has no snapshots of a volume named ${name}.`);
      // The volume need not exist.
      await getVolume(context.client(), name).then(warnOfDamage, () => {});
    });
  withWaitFlags(volume.command('restore'), 'restore')
    .description('restore a volume from a backup, or load a dump into it')
    .argument('<volume>')
    .argument('[snapshot]', 'the ID of a snapshot', 'latest')
    .option('--node <node>', "the node that gets the data (default: the volume's node)")
    .option('--as <name>', 'restore to a volume of this name')
    .option('-f, --force', 'replace existing data, which is kept as an old copy for a week')
    .option('--with <volume>', 'also restore this directory of the host, which was saved with it', collect)
    .option('--alone', 'do not restore the volumes that were saved together with it')
    .action((name: string, snapshot: string, flags: RestoreFlags) => restore(context, name, snapshot, flags));
}

function withWaitFlags(command: Command, noun: string): Command {
  return command
    .option('-d, --detach', `exit immediately instead of waiting for the ${noun}`)
    .option('-q, --quiet', 'suppress progress output');
}

async function backUp(context: Context, name: string, flags: WaitFlags & CheckFlags): Promise<void> {
  const client = context.client();
  const { ID, Volumes } = await client
    .post<StartedOperation>(`${volumePath(name)}/backup`, undefined, { check: checkOf(flags) })
    .catch(explainOlderDaemon);
  if (flags.detach) return print(`The backup of ${Volumes.join(', ')} has started.`);
  await followOperation(context, name, ID, progressLine(context, flags));
  for (const one of Volumes) {
    const { Backup = {} } = await getVolume(client, one);
    const { Snapshot, Bytes = 0, PausedMs, Warning } = Backup.LastSuccess ?? {};
    const pause = PausedMs ? `; its tasks were paused for ${(PausedMs / 1000).toFixed(1)} s` : '';
    print(`Volume ${one} is saved as snapshot ${Snapshot} (${binarySize(Bytes)})${pause}.`);
    if (Warning) printNote(`old snapshots of ${one} were not removed: ${Warning}`);
    reportCheck(Backup, flags, `volume ${one}`, `shoal volume backup ${one}`);
  }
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
  const { ID, Volumes, Node, Snapshot, LeftOut } = await context
    .client()
    .post<RestoreVolumeResponse>(`${volumePath(name)}/restore`, request)
    .catch(explainOlderDaemon);
  const what = `${Volumes.join(', ')} on node ${Node} from snapshot ${shortId(Snapshot.ID)} of ${timeOf(Snapshot)}`;
  if (!flags.detach) await followOperation(context, Volumes[0] ?? name, ID, progressLine(context, flags));
  print(`${flags.detach ? 'Restoring' : 'Restored'} ${what}.`);
  if (Snapshot.Mode === 'dump' && flags.as && flags.as !== name)
    printNote(`The output of the dump command is the file "${dumpFile}" in that volume.`);
  else if (LeftOut.length > 0) {
    const flagsToAdd =
      flags.as || flags.alone ? [] : LeftOut.filter(isDirectoryName).map((one) => `--with ${one}`);
    const advice =
      flagsToAdd.length > 0 ? ` To restore the directories too, add ${flagsToAdd.join(' ')}` : '';
    printNote(`Saved at the same time, but not restored: ${LeftOut.join(', ')}.${advice}`);
  }
  if (Volumes.some(isDirectoryName))
    printNote(
      'Files that a directory had before are kept beside it as PATH.old-DATE-TIME. "shoal volume ls" lists them.',
    );
  if (!flags.detach) await waitForServices(context, Volumes, flags);
}
