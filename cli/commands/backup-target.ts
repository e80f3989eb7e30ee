/**
 * The subcommands of shoal backup for the cluster's backup target. `snapshots` and `fetch` run restic on this machine and need no
 * daemon, because they must work after the cluster is lost.
 */

import { existsSync, readFileSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Command } from 'commander';
import { readBackupHead } from '../../proto/backup/backup-file.ts';
import { readBackupCredentials } from '../../proto/backup/backup-secret.ts';
import { clusterEntry, clusterRepository, Restic } from '../../proto/backup/restic.ts';
import { type Snapshot, shortId, snapshotsMatching } from '../../proto/backup/snapshot-tags.ts';
import type { UploadedBackup } from '../../proto/objects/volume.ts';
import { isBackupTarget, targetForm, withoutEndSlash } from '../../proto/options/backup-options.ts';
import { replaceFile } from '../../proto/runtime/durable-file.ts';
import { isShoalError, ShoalError } from '../../proto/runtime/errors.ts';
import { binarySize } from '../../proto/syntax/quantity.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import type { Context } from '../client/command-context.ts';
import { readBytes } from '../client/text-files.ts';
import { waitingFor } from '../client/waiting-line.ts';
import { type Column, print, printList, printNote } from '../output/output.ts';
import { type CheckFlags, checkOf, reportCheck, withCheckFlags } from './volume/backup-checks.ts';

interface TargetFlags {
  target: string;
  envFile: string;
}

interface FetchFlags extends TargetFlags {
  snapshot: string;
  force?: boolean;
}

const columns: readonly Column<Snapshot>[] = [
  { heading: 'ID', field: 'ID', value: ({ id }) => shortId(id) },
  { heading: 'TIME', field: 'Time', value: ({ time }) => time.replace(/\.\d+/, '') },
  { heading: 'SIZE', field: 'Size', value: ({ bytes }) => binarySize(bytes) },
  { heading: 'CLUSTER', field: 'Cluster', value: ({ cluster }) => cluster },
  { heading: 'NODE', field: 'Node', value: ({ node }) => node },
];

export function addTargetCommands(backup: Command, context: Context): void {
  withCheckFlags(backup.command('upload'))
    .description("save the state of the running cluster to the cluster's backup target")
    .action(async (flags: CheckFlags) => {
      const saved = await waitingFor(
        'the upload',
        context.client().post<UploadedBackup>('/swarm/backups', undefined, { check: checkOf(flags) }),
      );
      print(`The cluster is saved as snapshot ${saved.Snapshot} (${binarySize(saved.Bytes)}).`);
      if (saved.Warning) printNote(`old snapshots were not removed: ${saved.Warning}`);
      reportCheck({ ...saved, LastSuccess: saved }, flags, 'the cluster', `${shoal} backup upload`);
    });
  withTarget(backup.command('snapshots'))
    .description("list the cluster's backups in a backup target (no cluster needed)")
    .action(async (flags: TargetFlags) => {
      printList(await snapshotsIn(resticFor(context, flags)), columns, ({ id }) => shortId(id), {});
    });
  withTarget(backup.command('fetch'))
    .description("download one of the cluster's backups from a backup target (no cluster needed)")
    .argument('<file>', 'the file to create')
    .option('--snapshot <id>', 'the snapshot to download', 'latest')
    .option('--force', 'replace an existing file')
    .action((file: string, flags: FetchFlags) => fetch(context, file, flags));
}

function withTarget(command: Command): Command {
  return command
    .requiredOption('--target <target>', 'the backup target: s3:https://HOST/BUCKET or a directory')
    .requiredOption('--env-file <path>', "the file from which the cluster's backup secret was created");
}

function resticFor({ clock }: Context, { target, envFile }: TargetFlags): Restic {
  if (!isBackupTarget(target)) throw new ShoalError('invalid-argument', `--target must be ${targetForm}`);
  const content = readBytes(envFile, 'not-found', '--env-file');
  const { access } = readBackupCredentials(envFile, content, withoutEndSlash(target));
  return new Restic({ access, repository: clusterRepository, clock });
}

async function snapshotsIn(restic: Restic): Promise<Snapshot[]> {
  const snapshots = await waitingFor('the backup target', restic.snapshots());
  if (snapshots?.length) return snapshots;
  throw new ShoalError('not-found', `${restic.location} has no backup of a cluster: check --target`);
}

async function fetch(context: Context, file: string, flags: FetchFlags) {
  if (existsSync(file) && !flags.force)
    throw new ShoalError('already-exists', `${file} already exists: choose another file, or add --force`);
  const restic = resticFor(context, flags);
  const [snapshot, another] = snapshotsMatching(await snapshotsIn(restic), flags.snapshot);
  if (!snapshot || another) {
    const fault = another ? 'matches several snapshots' : 'not found';
    throw new ShoalError('not-found', `snapshot ${flags.snapshot} ${fault}: see "${shoal} backup snapshots"`);
  }
  const directory = await mkdtemp(join(tmpdir(), 'shoal-cluster-backup-'));
  try {
    await waitingFor('the download', restic.restore(snapshot.id, directory)).catch((cause: unknown) => {
      if (!isShoalError(cause, 'corrupted')) throw cause;
      const message = `${cause.message}. Choose another snapshot from "${shoal} backup snapshots" with --snapshot`;
      throw new ShoalError('corrupted', message, { cause });
    });
    const bytes = readFileSync(join(directory, clusterEntry));
    const { clusterId, createdAt } = readBackupHead(bytes);
    await replaceFile(file, bytes);
    print(`Backup of cluster ${clusterId} as of ${createdAt} in ${file}: ${binarySize(bytes.length)}.`);
    print(`To restore it: shoal backup restore ${file} --key-file ${flags.envFile}`);
  } finally {
    await rm(directory, { recursive: true, force: true });
  }
}
