/** shoal task exec: runs a command in a running task on any node, as docker exec does in a container. */

import type { Duplex } from 'node:stream';
import { finished } from 'node:stream/promises';
import type { Command } from 'commander';
import { demultiplex } from '../../../proto/engine/stream-frames.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import type { ApiClient } from '../../client/api-client.ts';
import { type Context, collect } from '../../client/command-context.ts';
import { DetachFilter, parseDetachKeys } from '../../client/detach-keys.ts';
import { endWaitingLine } from '../../client/waiting-line.ts';
import { envEntry, readEnvFile } from '../../flags/environment.ts';
import { print } from '../../output/output.ts';
import { UsageError } from '../../usage-error.ts';

export interface ExecFlags {
  readonly detach?: boolean;
  readonly detachKeys?: string;
  readonly env?: string[];
  readonly envFile?: string[];
  readonly interactive?: boolean;
  readonly privileged?: boolean;
  readonly tty?: boolean;
  readonly user?: string;
  readonly workdir?: string;
}

export const envOption = [
  '-e, --env <variable>',
  'environment variable: NAME=VALUE, or NAME to take its value from this shell',
  collect,
] as const;
export const noTtyOption = [
  '-T, --no-tty',
  'do not allocate a pseudo-TTY (by default, one is allocated if you use a terminal)',
] as const;

export function addTaskExec(task: Command, context: Context): void {
  task
    .command('exec')
    .description('execute a command in a running task on any node')
    .argument('<task>', 'task ID or name, such as web.3')
    .argument('<command...>', 'the program and its arguments')
    .passThroughOptions()
    .option('-d, --detach', 'run the command in the background')
    .option('--detach-keys <keys>', 'key sequence for detaching (default ctrl-p,ctrl-q)')
    .option(...envOption)
    .option('--env-file <file>', 'read in a file of environment variables', collect)
    .option('-i, --interactive', 'keep standard input open')
    .option('--privileged', 'give extended privileges to the command (see swarm update --allow-privileges)')
    .option('-t, --tty', 'allocate a pseudo-TTY')
    .option('-u, --user <user>', 'username or UID (format: NAME|UID[:GROUP|GID])', '')
    .option('-w, --workdir <folder>', 'working directory inside the container', '')
    .action((name: string, words: string[], flags: ExecFlags) => execInTask(context, name, words, flags));
}

/** Runs the command in the task with this name or id, and exits with the command's status. */
export async function execInTask(
  context: Context,
  name: string,
  words: readonly string[],
  flags: ExecFlags,
): Promise<void> {
  if (flags.tty && flags.interactive && !flags.detach && !process.stdin.isTTY)
    throw new UsageError('the input device is not a TTY');
  const keys = parseDetachKeys(flags.detachKeys ?? '');
  const client = context.client();
  const { Id } = await client.post<{ Id: string }>(`/tasks/${encodeURIComponent(name)}/exec`, {
    Cmd: words,
    Env: variablesOf(flags),
    User: flags.user ?? '',
    WorkingDir: flags.workdir ?? '',
    Tty: flags.tty === true,
    AttachStdin: flags.interactive === true && !flags.detach,
    AttachStdout: !flags.detach,
    AttachStderr: !flags.detach,
    DetachKeys: flags.detachKeys ?? '',
    Privileged: flags.privileged === true,
  });
  if (flags.detach) {
    await client.post(`/exec/${Id}/start`, { Detach: true, Tty: flags.tty === true });
    return print(Id);
  }
  await attach(await startSession(client, Id, flags), flags, keys, () => sendSize(client, Id));
  process.exitCode = await exitCodeOf(client, Id);
}

export function variablesOf({ envFile = [], env = [] }: ExecFlags): string[] {
  const entries = env.map((variable) => envEntry(variable, process.env));
  return [...envFile.flatMap(readEnvFile), ...entries.filter((entry) => entry.includes('='))];
}

export function startSession(client: ApiClient, id: string, flags: ExecFlags): Promise<Duplex> {
  return client.upgrade(`/exec/${id}/start`, { Detach: false, Tty: flags.tty === true });
}

/** Connects this process's streams to the command until the command exits or the user detaches. */
export async function attach(
  connection: Duplex,
  flags: Pick<ExecFlags, 'tty' | 'interactive'> & { readonly keepsInputOpen?: boolean },
  keys: Buffer,
  resize: () => void,
): Promise<void> {
  endWaitingLine();
  let isDetached = false;
  const detach = (): void => {
    isDetached = true;
    connection.destroy();
  };
  const input = flags.tty ? new DetachFilter(keys, detach) : undefined;
  const restore = flags.tty ? enterTerminal(resize, flags.interactive === true) : () => {};
  const stdin = process.stdin;
  try {
    if (flags.interactive)
      (input ? stdin.pipe(input) : stdin).pipe(connection, { end: !flags.keepsInputOpen });
    if (flags.tty) connection.pipe(process.stdout);
    await (flags.tty
      ? finished(connection, { writable: false })
      : demultiplex(connection, process.stdout, process.stderr));
  } catch (error) {
    // The connection closes prematurely when the user detaches.
    if ((error as NodeJS.ErrnoException).code !== 'ERR_STREAM_PREMATURE_CLOSE') throw error;
  } finally {
    restore();
    stdin.unpipe();
    // An open standard input would keep this process running.
    stdin.destroy();
    connection.destroy();
  }
  // The message and the exit status match Docker's.
  if (isDetached) throw new ShoalError('conflict', 'read escape sequence');
}

/** Forwards every key press and the terminal's size to the command. Returns a function that restores the terminal. */
function enterTerminal(resize: () => void, isInteractive: boolean): () => void {
  const { stdin, stdout } = process;
  const isRaw = isInteractive && stdin.isTTY === true;
  if (isRaw) enterRawMode();
  stdout.on('resize', resize);
  resize();
  return () => {
    stdout.off('resize', resize);
    if (isRaw) stdin.setRawMode(false);
  };
}

/** The usual raw mode adds a carriage return to each line feed, which misplaces the cursor of full-screen programs. Node's types lack the other mode. */
export function enterRawMode(): void {
  process.stdin.setRawMode(process.platform === 'win32' || ('io' as unknown as boolean));
}

export function sendSize(client: ApiClient, id: string): void {
  const { isTTY, rows = 0, columns = 0 } = process.stdout;
  // Resizing fails when the command has just exited, so errors are ignored.
  if (isTTY)
    void client
      .post(`/exec/${id}/resize`, undefined, { h: String(rows), w: String(columns) })
      .catch(() => undefined);
}

/** The command's exit status; 0 while it still runs. */
export async function exitCodeOf(client: ApiClient, id: string): Promise<number> {
  const answer = await client
    .get<{ Running: boolean; ExitCode: number | null; Problem: string }>(`/exec/${id}/json`)
    .catch((cause) => {
      const message = `the command was started, but its exit status is unknown: ${messageOf(cause)}`;
      throw new ShoalError('unavailable', message, { cause });
    });
  if (answer.Problem !== '') throw new ShoalError('unavailable', answer.Problem);
  return answer.Running ? 0 : (answer.ExitCode ?? 0);
}
