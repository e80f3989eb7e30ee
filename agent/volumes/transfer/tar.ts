/**
 * Sends a directory as a tar archive, and unpacks one, with GNU tar. In an empty directory GNU tar writes nothing
 * outside of it: it removes a leading slash, refuses "..", and creates links that lead out only at the very end.
 */
import { once } from 'node:events';
import type { Duplex } from 'node:stream';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { FileOwner } from '../../engine/engine.ts';
import { failureOf, isDiskFull, runProgram, startProgram } from './programs.ts';

/** The engine sets the SELinux label of a volume itself. */
const metadata = [
  '--numeric-owner',
  '--acls',
  '--xattrs',
  '--xattrs-include=*',
  '--xattrs-exclude=security.selinux',
];
/** Some files were changed while they were read. */
const changedCode = 1;
const remappedIds = 65_536;

export async function requireTar(signal: AbortSignal): Promise<void> {
  const text = await runProgram('tar', ['--version'], signal);
  if (text.includes('GNU tar')) return;
  throw new ShoalError('failed-precondition', 'its tar is not GNU tar: install the package tar there');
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
  if (exit.code !== 0 && !(isLive && exit.code === changedCode)) throw failureOf('tar', exit);
  connection.end();
  await closed;
  if (connection.errored || !connection.readableEnded) throw interrupted();
}

/** `directory` must be empty. Resolves when the connection has ended after a complete archive. */
export async function receiveArchive(directory: string, connection: Duplex, signal: AbortSignal) {
  // Only with block numbers does tar say whether it found the archive's end. It accepts an archive that stops between two files.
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
  if (exit.code !== 0) throw failureOf('tar', exit);
  if (!connection.destroyed) await once(connection, 'close', { signal });
}

function interrupted(): ShoalError {
  return new ShoalError('failed-precondition', 'the transfer was interrupted: start it again');
}

/** Archives have the ids of the host. With userns-remap, containers could not use files of other owners. */
export async function requireRemappedOwners(directory: string, { uid }: FileOwner, signal: AbortSignal) {
  const last = uid + remappedIds - 1;
  const outside = ['(', '-uid', `-${uid}`, '-o', '-uid', `+${last}`, ')'];
  const found = await runProgram(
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
