/** Keeps the connection that `shoal setup` and `shoal context use` save for later commands, and decides when it applies. */
import { readFileSync, statSync } from 'node:fs';
import { mkdir } from 'node:fs/promises';
import { homedir } from 'node:os';
import { dirname, join } from 'node:path';
import { defaultHost, defaultSocket } from '../../proto/engine/socket-paths.ts';
import { replaceFile } from '../../proto/runtime/durable-file.ts';
import { messageOf, ShoalError } from '../../proto/runtime/errors.ts';

/** The file has one line, with a value as for -H. */
export function savedHostFile(): string {
  return join(homedir(), '.shoal', 'host');
}

export function savedHost(): string | undefined {
  try {
    return readFileSync(savedHostFile(), 'utf8').trim() || undefined;
  } catch (error) {
    if (['ENOENT', 'ENOTDIR'].includes((error as NodeJS.ErrnoException).code ?? '')) return undefined;
    throw new ShoalError(
      'failed-precondition',
      `can't read the saved connection in ${savedHostFile()}: ${messageOf(error)}. Correct or remove the file, or select a manager with -H or SHOAL_HOST`,
    );
  }
}

export async function saveHost(host: string): Promise<void> {
  await mkdir(dirname(savedHostFile()), { recursive: true, mode: 0o700 });
  await replaceFile(savedHostFile(), `${host}\n`);
}

/** The context that the saved connection belongs to. */
export interface SavedContext {
  readonly name: string;
  readonly host: string;
  /** Whether the user has asked for this context, which setup also saves without being asked. */
  readonly isSelected?: boolean | undefined;
}

export function savedContextFile(): string {
  return join(dirname(savedHostFile()), 'context');
}

/** A context is saved only until someone writes another host into the saved connection. */
export function savedContext(): SavedContext | undefined {
  let saved: SavedContext | null;
  try {
    saved = JSON.parse(readFileSync(savedContextFile(), 'utf8'));
  } catch {
    return undefined;
  }
  return saved?.name && saved.host === savedHost() ? saved : undefined;
}

export interface ChosenHost {
  readonly text: string;
  /** For the saved connection, the line that errors end with. Otherwise it is empty. */
  readonly origin: string;
}

/** The order is `flag` (the value of -H), SHOAL_HOST, a selected context, the local socket if it exists, and the saved connection. */
export function chooseHost(flag: string | undefined, localHost = defaultHost): ChosenHost {
  const named = flag ?? (process.env.SHOAL_HOST || undefined);
  const saved =
    named === undefined && usesSavedHost(localHost.replace('unix://', '')) ? savedHost() : undefined;
  if (saved === undefined) return { text: named ?? localHost, origin: '' };
  if (/\n|\s#/.test(saved))
    throw new ShoalError(
      'failed-precondition',
      `the saved connection in ${savedHostFile()} must be one line without a comment, such as ssh://USER@HOST. Correct the file, or select a manager with -H or SHOAL_HOST`,
    );
  return {
    text: saved,
    origin: `\nThis host is the saved connection in ${savedHostFile()}. To use another manager, pass -H ssh://USER@HOST, set SHOAL_HOST, or edit that file.`,
  };
}

/** The daemon that a command without flags and variables reaches, if there is one. */
export function usualHost(): string | undefined {
  return usesSavedHost(defaultSocket) ? savedHost() : defaultHost;
}

/** Whether commands pass by a daemon on this machine, which may be a node of another cluster. */
export function passesLocalDaemon(): boolean {
  return !isAbsent(defaultSocket) && usesSavedHost(defaultSocket);
}

function usesSavedHost(localSocket: string): boolean {
  return isAbsent(localSocket) || savedContext()?.isSelected === true;
}

/** A socket in a folder that the user may not enter counts as present, so that the command doesn't go to another cluster. */
function isAbsent(path: string): boolean {
  try {
    return statSync(path, { throwIfNoEntry: false }) === undefined;
  } catch {
    return false;
  }
}
