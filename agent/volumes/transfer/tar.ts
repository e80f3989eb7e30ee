/**
 * Sends a directory as a tar archive, and unpacks such archives, with GNU tar. When GNU tar extracts into an empty directory, it
 * writes nothing outside: it strips leading slashes, refuses "..", and creates outward-pointing links only at the very end.
 */
import { once } from 'node:events';
import type { Duplex } from 'node:stream';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { FileOwner } from '../../engine/engine.ts';
import { isDiskFull, programError, programOutput, startProgram } from './programs.ts';

/** The SELinux label is not copied, because the engine sets a volume's label itself. */
const metadata = [
  '--numeric-owner',
  '--acls',
  '--xattrs',
  '--xattrs-include=*',
  '--xattrs-exclude=security.selinux',
];
/** tar's exit code when some files changed while they were read. */
const changedCode = 1;
const remappedIds = 65_536;

export async function requireTar(signal: AbortSignal): Promise<void> {
  const text = await programOutput('tar', ['--version'], signal);
  if (text.includes('GNU tar')) return;
  throw new ShoalError(
    'failed-precondition',
    'the node’s tar is not GNU tar: install the package tar on that node',
  );
}

/** Resolves when the other end has read everything and closed the connection. */
export async function sendArchive(
  directory: string,
  connection: Duplex,
  isLive: boolean,
  signal: AbortSignal,
) {
  const args = ['--create', '--file=-', '--format=pax', '--sparse', '--blocking-factor=128', ...metadata];
  const { input, output, exited } = startProgram('tar', [...args, `--directory=${directory}`, '.'], signal);
  input.end();
  const closed = new Promise((resolve) => connection.once('close', resolve));
  void closed.then(() => output.destroy());
  output.pipe(connection.resume(), { end: false });
  const exit = await exited;
  if (!connection.writable) throw interrupted();
  if (exit.code !== 0 && !(isLive && exit.code === changedCode)) throw programError('tar', exit);
  connection.end();
  await closed;
  if (connection.errored || !connection.readableEnded) throw interrupted();
}

/** `directory` must be empty. Resolves when the connection has ended after a complete archive. */
export async function receiveArchive(directory: string, connection: Duplex, signal: AbortSignal) {
  // tar reports the end-of-archive marker only with --block-number. It would silently accept an archive that is cut off between
  // two files.
  const args = ['--extract', '--file=-', '--block-number', '--preserve-permissions', ...metadata];
  const { input, output, exited } = startProgram('tar', [...args, `--directory=${directory}`], signal);
  let printed = '';
  output.on('data', (more: Buffer) => {
    printed = (printed + more).slice(-200);
  });
  connection.pipe(input);
  connection.once('close', () => input.end());
  const exit = await exited;
  connection.unpipe().resume();
  const isTruncated =
    /Unexpected EOF/.test(exit.errors) || (exit.code === 0 && !printed.includes('Block of NULs'));
  if (isTruncated && !isDiskFull(exit)) throw new ShoalError('invalid-argument', 'the archive is incomplete');
  if (/Archive is compressed/.test(exit.errors))
    throw new ShoalError('invalid-argument', 'the archive is compressed: decompress it, or use gzip');
  if (exit.code !== 0) throw programError('tar', exit);
  if (!connection.destroyed) await once(connection, 'close', { signal });
}

function interrupted(): ShoalError {
  return new ShoalError('failed-precondition', 'the transfer was interrupted: start it again');
}

/** Archives contain the host's user ids. With userns-remap, containers could not use files whose owner is outside the remapped range. */
export async function requireRemappedOwners(directory: string, { uid }: FileOwner, signal: AbortSignal) {
  const last = uid + remappedIds - 1;
  const outside = ['(', '-uid', `-${uid}`, '-o', '-uid', `+${last}`, ')'];
  const found = await programOutput(
    'find',
    [directory, ...outside, '-printf', './%P belongs to user %U', '-quit'],
    signal,
  );
  if (found === '') return;
  throw new ShoalError(
    'failed-precondition',
    `the engine uses userns-remap, so its containers own only the ids ${uid} to ${last}, but ${found}. Add ${uid} to the owners of the files first`,
  );
}
