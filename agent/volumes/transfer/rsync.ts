/**
 * Copies a directory with rsync over a connection. The sender is an rsync daemon that serves its standard input. It is read-only
 * and confined to the directory, so neither the receiver's arguments nor a symlink from a running task can escape. The receiver
 * chooses its own arguments and path, and follows none of the links that it has received.
 */

import { mkdtemp, rm } from 'node:fs/promises';
import { join } from 'node:path';
import type { Duplex } from 'node:stream';
import { forward } from '../../../proto/bulk/forward.ts';
import { replaceFile } from '../../../proto/runtime/durable-file.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { Clock } from '../../../proto/runtime/runtime.ts';
import {
  type Exit,
  isDiskFull,
  programError,
  programOutput,
  startProgram,
  withoutLinksIn,
} from './programs.ts';

/** rsync starts this command in place of ssh. It connects rsync's pipes to file descriptor 3, and exits when that descriptor is closed. */
const remoteShell = `sh -c 'exec 4<&0; cat <&4 >&3 & exec cat <&3'`;
/** rsync's exit codes for errors in the protocol start, the socket and the data stream, and for termination by a signal. */
const interruptedCodes = new Set([5, 10, 12, 20, -1]);
const partialCode = 23;
const vanishedCode = 24;

export async function requireRsync(signal: AbortSignal): Promise<void> {
  const text = await programOutput('rsync', ['--version'], signal);
  const [version = '', major, minor] = /(\d+)\.(\d+)\.\d+/.exec(text) ?? [];
  if (Number(major) * 100 + Number(minor) >= 302) return;
  throw new ShoalError(
    'failed-precondition',
    `rsync ${version} is too old: install version 3.2 or later on that node`,
  );
}

/** Sends the directory for one pass. Unreadable files are reported to the receiver. `runDir` holds a temporary file. */
export async function sendDirectory(
  directory: string,
  connection: Duplex,
  { runDir, clock }: { readonly runDir: string; readonly clock: Clock },
  signal: AbortSignal,
) {
  const folder = await mkdtemp(join(runDir, 'rsync-'));
  try {
    const config = join(folder, 'rsyncd.conf');
    await replaceFile(config, daemonConfig(directory), { flush: false });
    const args = ['--server', '--daemon', `--config=${config}`, '--log-file=/dev/null', '.'];
    const { input, output, exited } = startProgram('rsync', args, signal);
    forward(connection, input, clock);
    forward(output, connection, clock);
    whenClosed(connection, () => {
      input.destroy();
      output.destroy();
    });
    await exited;
  } finally {
    connection.end().resume();
    await rm(folder, { recursive: true, force: true });
  }
}

function daemonConfig(directory: string): string {
  // Only root can chroot. Other users don't need to, because they can't read anything that their containers can't read.
  const asRoot = process.getuid?.() === 0 ? ['use chroot = yes', 'uid = 0', 'gid = 0'] : ['use chroot = no'];
  const refused = 'copy-links copy-unsafe-links copy-dirlinks copy-devices remove-source-files files-from';
  return [
    'reverse lookup = no',
    '[volume]',
    `path = ${directory}`,
    'read only = yes',
    'numeric ids = yes',
    'munge symlinks = no',
    `refuse options = ${refused}`,
    ...asRoot,
    '',
  ].join('\n');
}

export interface ReceiveOptions {
  /** Whether this is the final pass, which tolerates no errors. */
  readonly isFinal: boolean;
  /** Whether to compare files by content instead of by size and time. Writes through mmap may change neither size nor time. */
  readonly comparesContent: boolean;
  /**
   * Whether to rewrite only the changed parts of files. This creates no new sparse holes, and it corrupts files that are hard-linked in the copy but no
   * longer in the source.
   */
  readonly isInPlace: boolean;
  readonly clock: Clock;
  readonly signal: AbortSignal;
}

/**
 * Makes `directory` equal to the sender's directory, including its owner and mode. Resolves with rsync's message if the
 * connection closed too early.
 */
export async function receiveDirectory(directory: string, connection: Duplex, options: ReceiveOptions) {
  const { isFinal, comparesContent, isInPlace, clock, signal } = options;
  const args = [
    ...['--archive', '--hard-links', '--acls', '--xattrs', '--numeric-ids', '--delete'],
    // Compares times in nanoseconds.
    '--modify-window=-1',
    ...(comparesContent ? ['--checksum'] : []),
    // With both --inplace and --sparse, rsync before 3.3.0 silently keeps the old bytes when the end of a file has changed to zeros.
    isInPlace ? '--inplace' : '--sparse',
    ...['--blocking-io', `--rsh=${remoteShell}`, 'source::volume/', `${directory}/`],
  ];
  const [shell, ...confinement] = withoutLinksIn(directory);
  const { input, output, extra, exited } = startProgram(shell, [...confinement, 'rsync', ...args], signal);
  input.end();
  output.resume();
  forward(connection, extra, clock);
  forward(extra, connection, clock);
  whenClosed(connection, () => extra.end());
  const exit = await exited.finally(() => connection.end().resume());
  if (exit.code === 0 || (!isFinal && isOfRunningWriter(exit))) return undefined;
  if (isDiskFull(exit) || !interruptedCodes.has(exit.code) || /@ERROR/.test(exit.errors))
    throw programError('rsync', exit);
  return programError('rsync', exit).message;
}

/**
 * Whether rsync failed only because files vanished or shrank while they were read. The final pass fixes such errors, but not errors on the receiver's
 * side.
 */
function isOfRunningWriter(exit: Exit): boolean {
  if (exit.code !== vanishedCode && exit.code !== partialCode) return false;
  return !isDiskFull(exit) && !/Operation not (supported|permitted)/.test(exit.errors);
}

function whenClosed(connection: Duplex, action: () => void): void {
  if (connection.destroyed) action();
  else connection.once('close', action);
}

const linkedFiles = ['!', '-type', 'd', '-links', '+1'];

export async function hasHardLinks(directory: string, signal: AbortSignal): Promise<boolean> {
  return (await programOutput('find', [directory, ...linkedFiles, '-print', '-quit'], signal)) !== '';
}

/** Removes hard-linked files, so that the next pass copies them again. */
export async function dropHardLinks(directory: string, signal: AbortSignal): Promise<void> {
  await programOutput('find', [directory, ...linkedFiles, '-delete'], signal);
}
