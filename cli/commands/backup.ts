/** shoal backup: saves the whole cluster in one encrypted file, verifies such files and restores them. */

import { existsSync } from 'node:fs';
import { dirname } from 'node:path';
import { buffer } from 'node:stream/consumers';
import type { Command } from 'commander';
import type { ConsistencyReport } from '../../manager/backup-verification.ts';
import type { Info } from '../../proto/api/docker.ts';
import {
  type Backup,
  latestBackupFormat,
  leastKeyLength,
  newBackupKey,
  openBackup,
  readBackupHead,
  whichKey,
} from '../../proto/backup/backup-file.ts';
import { clusterKeyVariable } from '../../proto/backup/backup-secret.ts';
import type { Cluster } from '../../proto/objects/objects.ts';
import { replaceFile } from '../../proto/runtime/durable-file.ts';
import { messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { silentLog } from '../../proto/runtime/runtime.ts';
import { binarySize } from '../../proto/syntax/quantity.ts';
import { shoal, shoalLine } from '../../proto/syntax/recommended-commands.ts';
import { shortList } from '../../proto/syntax/wording.ts';
import type { ApiClient } from '../client/api-client.ts';
import type { Context } from '../client/command-context.ts';
import { askSecret } from '../client/secret-prompt.ts';
import { readBytes } from '../client/text-files.ts';
import { waitingFor } from '../client/waiting-line.ts';
import { parseAvailability, parseDuration } from '../flags/value-parsers.ts';
import { print, printNote } from '../output/output.ts';
import { durationText } from '../output/value-text.ts';
import { realRandom } from '../runtime.ts';
import { addTargetCommands } from './backup-target.ts';

const keyHeader = 'X-Shoal-Backup-Key';
const progressStepBytes = 1024 * 1024;
const maxNames = 8;
const nanosPerMillisecond = 1_000_000;

interface KeyFlags {
  keyFile?: string | undefined;
}

interface CreateFlags extends KeyFlags {
  force?: boolean;
}

export function addBackupCommands(program: Command, context: Context): void {
  const backup = program.command('backup').description('back up and restore the cluster');
  addCreate(backup, context);
  addInspect(backup);
  addVerify(backup, context);
  addRestore(backup, context);
  addTargetCommands(backup, context);
}

function addCreate(backup: Command, context: Context): void {
  backup
    .command('create')
    .description('save the state of the running cluster to an encrypted file')
    .argument('<file>', 'the file to create; only its owner can read it')
    .option(
      '--key-file <path>',
      'file with the encryption key (default: the unlock key if autolock is on, otherwise a new key that is printed once)',
    )
    .option('--force', 'replace an existing file')
    .action((file: string, flags: CreateFlags) => createBackup(context, file, flags));
}

export async function createBackup(
  context: Context<ApiClient>,
  file: string,
  flags: CreateFlags,
): Promise<void> {
  if (existsSync(file) && !flags.force) {
    throw new ShoalError('already-exists', `${file} already exists: choose another file, or add --force`);
  }
  if (!existsSync(dirname(file)))
    throw new ShoalError(
      'not-found',
      `the directory ${dirname(file)} does not exist: create it, or choose another file`,
    );
  const client = context.client();
  const key = await keyForCreate(client, flags);
  if (key.text.trim().length < leastKeyLength)
    printNote(
      `Warning: the key has fewer than ${leastKeyLength} characters. Whoever gets the backup may guess the key, and read all of the cluster's secrets. Create a key with "openssl rand -hex 24".`,
    );
  const headers = key.isUnlockKey ? {} : { [keyHeader]: Buffer.from(key.text, 'utf8').toString('base64') };
  const response = await client.open(
    'POST',
    '/swarm/backup',
    { format: String(latestBackupFormat) },
    undefined,
    headers,
  );
  let outcome = `the backup failed, and ${file} was not changed`;
  try {
    const bytes = await buffer(withProgress(response));
    const { head, facts } = await openBackup(bytes, key.text);
    // As soon as the old backup is replaced, print the new backup's key, because a later step may fail.
    const onReplaced = (): void => {
      outcome = `${file} was written, but may not survive a power failure`;
      print(
        `Backup of cluster ${head.clusterId} as of ${head.createdAt} (index ${facts.index}) in ${file}: ${binarySize(bytes.length)}.`,
      );
      if (key.note) print(key.note);
    };
    await replaceFile(file, bytes, { onReplaced });
  } catch (cause) {
    throw new ShoalError('unavailable', `${outcome}: ${messageOf(cause)}`, { cause });
  }
  // The backup is already complete, so if this request fails, only the note about images is skipped.
  const images = await client.get<unknown[]>('/swarm/images').catch(() => []);
  if (images.length > 0)
    print(
      'The backup does not contain the layers of the images stored in the cluster. After a restore on another host, build or push those images again.',
    );
  const keyFlag = flags.keyFile === undefined ? [] : ['--key-file', flags.keyFile];
  print(`To verify it without changing anything: ${shoalLine(['backup', 'verify', ...keyFlag, file])}`);
}

/** Chooses the key for a new backup. The result's `note` tells the user which key that is. */
async function keyForCreate(
  client: ApiClient,
  flags: KeyFlags,
): Promise<{ text: string; note?: string; isUnlockKey?: true }> {
  if (flags.keyFile !== undefined) return { text: readKeyFile(flags.keyFile) };
  const cluster = await client.get<Cluster>('/swarm');
  if (!cluster.Spec.EncryptionConfig.AutoLockManagers) {
    const text = newBackupKey(realRandom);
    const note = `\nIt is encrypted with this key, which is stored nowhere else. Keep it in a password manager: without it\nthe backup can't be opened:\n\n    ${text}\n`;
    return { text, note };
  }
  const { UnlockKey } = await client.get<{ UnlockKey: string }>('/swarm/unlockkey');
  const note = `It is encrypted with the cluster’s unlock key (${shoal} swarm unlock-key). Keep that key: this backup needs it even after a rotation.`;
  return { text: UnlockKey, note, isUnlockKey: true };
}

/** Yields the chunks unchanged, and shows their total size on a terminal. */
async function* withProgress(source: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
  const { stderr } = process;
  let bytes = 0;
  let shown = 0;
  for await (const piece of source) {
    bytes += piece.length;
    if (stderr.isTTY && bytes - shown >= progressStepBytes) {
      shown = bytes;
      stderr.write(`\r${binarySize(bytes)} …`);
    }
    yield piece;
  }
  if (shown > 0) stderr.write('\r\x1b[K');
}

function addInspect(backup: Command): void {
  backup
    .command('inspect')
    .description('show the cluster, time and size of a backup (no key needed)')
    .argument('<file>')
    .action((file: string) => {
      const bytes = readBackupFile(file);
      const head = readBackupHead(bytes);
      print(
        [
          `Cluster:  ${head.clusterId}`,
          `Time:     ${head.createdAt}`,
          `Version:  shoald ${head.version}`,
          `Size:     ${binarySize(bytes.length)}`,
          `Key:      ${whichKey(head)}`,
        ].join('\n'),
      );
    });
}

function addVerify(backup: Command, context: Context): void {
  backup
    .command('verify')
    .description('test the restore of a backup in memory, without changing any cluster or disk')
    .argument('<file>')
    .option('--key-file <path>', 'file with the encryption key (default: prompt for the key)')
    .action(async (file: string, flags: KeyFlags) => {
      const made = await openWithKey(file, flags);
      const { verifyBackup } = await import('../../manager/backup-verification.ts');
      const found = await waitingFor(
        'the test restore',
        verifyBackup(made, { clock: context.clock, random: realRandom, log: silentLog }),
      );
      print(summary(made, found));
      if (found.faults.length > 0) {
        throw new ShoalError(
          'corrupted',
          `the cluster in the backup is not consistent:\n- ${found.faults.join('\n- ')}`,
        );
      }
      print('It can be restored with shoal backup restore (tested in memory).');
    });
}

function summary({ head, facts }: Backup, found: ConsistencyReport): string {
  const { counts } = found;
  return [
    `Cluster:   ${head.clusterId}`,
    `Time:      ${head.createdAt} (index ${facts.index}, term ${facts.term})`,
    `Managers:  ${found.managers.length} (${listed(found.managers)})`,
    `Workers:   ${found.workers.length} (${listed(found.workers)})`,
    `Services:  ${counts.service} (${listed(found.services)}), ${found.wantedTasks} desired tasks`,
    `Objects:   ${counts.stack} stacks, ${counts.network} networks, ${counts.secret} secrets, ${counts.config} configs`,
    `Users:     ${found.users.length} (${listed(found.users)})`,
    `Autolock:  ${found.isLocking ? 'on' : 'off'}`,
  ].join('\n');
}

function listed(names: readonly string[]): string {
  return shortList(names, maxNames, maxNames) || 'none';
}

interface RestoreFlags extends KeyFlags {
  advertiseAddr?: string;
  listenAddr?: string;
  availability: string;
  waitForNodes: string;
}

function addRestore(backup: Command, context: Context): void {
  backup
    .command('restore')
    .description('restore a backup on a node that is not in a cluster, making it the only manager')
    .argument('<file>')
    .option('--key-file <path>', 'file with the encryption key (default: prompt for the key)')
    .option('--advertise-addr <address>', 'address advertised to other nodes (HOST[:PORT])')
    .option('--listen-addr <address>', "listen address (default: the daemon's --listen-addr)")
    .option('--availability <availability>', 'availability of the node: active, pause or drain', 'active')
    .option(
      '--wait-for-nodes <duration>',
      'how long to wait for workers before rescheduling their tasks',
      '10m',
    )
    .action(async (file: string, flags: RestoreFlags) => {
      const made = await openWithKey(file, flags);
      const client = context.client();
      const wait = parseDuration(flags.waitForNodes, '--wait-for-nodes');
      const availability = parseAvailability(flags.availability);
      const nodeId = await client.post<string>(
        '/swarm/restore',
        readBackupFile(file),
        {
          availability,
          awaitNodesMs: String(Math.round(wait / nanosPerMillisecond)),
          advertiseAddr: flags.advertiseAddr || undefined,
          listenAddr: flags.listenAddr || undefined,
        },
        { [keyHeader]: Buffer.from(made.key, 'utf8').toString('base64') },
      );
      const info = await client.get<Info>('/info');
      const address = info.Swarm.RemoteManagers?.[0]?.Addr ?? `${info.Swarm.NodeAddr}:2377`;
      const cluster = await client.get<Cluster>('/swarm');
      print(`Cluster ${made.head.clusterId} as of ${made.head.createdAt} is restored; this node (${nodeId}) is its only manager.

Its workers keep their containers. Run this on each worker that does not find the manager:

    shoal swarm join --token ${cluster.JoinTokens.Worker} ${address}

They have ${durationText(wait)} before their tasks are rescheduled. Add managers with '${shoal} swarm join-token manager',
and remove the lost ones with '${shoal} node rm'.

The join tokens are new, and all users' certificates have expired, because some may have been revoked since the backup.
Check the users' rights with '${shoal} user ls', and run '${shoal} user renew NAME' for those who still need access.`);
    });
}

async function openWithKey(file: string, flags: KeyFlags): Promise<Backup & { key: string }> {
  const bytes = readBackupFile(file);
  const head = readBackupHead(bytes);
  const key =
    flags.keyFile === undefined
      ? await askSecret(
          `Key of the backup (${whichKey(head)}): `,
          'the key of the backup is needed: pass it with --key-file, or type it at the prompt',
        )
      : readKeyFile(flags.keyFile);
  return { ...(await openBackup(bytes, key)), key };
}

function readBackupFile(file: string): Buffer {
  return readBytes(file, 'not-found', "the backup can't be read");
}

function readKeyFile(path: string): string {
  const key = readBytes(path, 'not-found', '--key-file').toString().trim();
  if (key === '') throw new ShoalError('invalid-argument', `--key-file: ${path} is empty`);
  // The user may pass the backup target's whole credentials file as the key. In that case, extract the key's variable from the file.
  return new RegExp(`^\\s*${clusterKeyVariable}=(\\S+)`, 'm').exec(key)?.[1] ?? key;
}
