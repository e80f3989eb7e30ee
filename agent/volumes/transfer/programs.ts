/** Runs the programs that copy and flush the files of volumes, and turns their failures into errors for users. */
import { type ChildProcess, spawn } from 'node:child_process';
import type { Duplex, Readable, Writable } from 'node:stream';
import { ShoalError } from '../../../proto/runtime/errors.ts';

const maxErrorText = 4096;
const shownLines = 3;

export interface Exit {
  /** -1 when a signal ended it. */
  readonly code: number;
  /** The beginning and the end of its standard error. */
  readonly errors: string;
}

export interface Program {
  readonly input: Writable;
  readonly output: Readable;
  /** Its file descriptor 3. */
  readonly extra: Duplex;
  /** Resolves when it and its children have closed their output. Rejects when it can't start, or was aborted. */
  readonly exited: Promise<Exit>;
}

/** `signal` kills it with its children. The caller must read `output`. */
export function startProgram(name: string, args: readonly string[], signal: AbortSignal): Program {
  signal.throwIfAborted();
  // Messages must be in English, and variables such as TAR_OPTIONS must not add arguments.
  const env = { PATH: process.env.PATH, LC_ALL: 'C' };
  const child = spawn(name, args, { env, stdio: ['pipe', 'pipe', 'pipe', 'pipe'], detached: true });
  const extra = child.stdio[3] as Duplex;
  for (const stream of [child.stdin, child.stdout, extra]) stream.on('error', () => {});
  let [first, last] = ['', ''];
  child.stderr.setEncoding('utf8').on('data', (text: string) => {
    if (first.length < maxErrorText) first += text;
    else last = (last + text).slice(-maxErrorText);
  });
  const kill = () => killGroup(child);
  signal.addEventListener('abort', kill, { once: true });
  const exited = new Promise<Exit>((resolve, reject) => {
    child.on('error', (error: NodeJS.ErrnoException) =>
      reject(error.code === 'ENOENT' ? notInstalled(name) : error),
    );
    // Children that are left would keep the pipes open.
    child.on('exit', () => {
      signal.removeEventListener('abort', kill);
      kill();
      extra.destroy();
    });
    signal.addEventListener('abort', () => child.stdout.destroy(), { once: true });
    child.on('close', (code) => {
      if (signal.aborted) reject(signal.reason);
      else resolve({ code: code ?? -1, errors: first + last });
    });
  });
  return { input: child.stdin, output: child.stdout, extra, exited };
}

function killGroup({ pid }: ChildProcess): void {
  try {
    if (pid !== undefined) process.kill(-pid, 'SIGKILL');
  } catch {
    // All of its processes have exited.
  }
}

function notInstalled(name: string): ShoalError {
  return new ShoalError(
    'failed-precondition',
    `${name} is not installed. Install it there, for example with "apt install ${packageOf[name] ?? name}"`,
  );
}

const packageOf: Readonly<Record<string, string>> = { sync: 'coreutils', find: 'findutils' };

/** Runs a program to its end, and throws unless it succeeds. An error has `description` in place of its name. */
export async function runProgram(
  name: string,
  args: readonly string[],
  signal: AbortSignal,
  description = name,
): Promise<string> {
  const { input, output, exited } = startProgram(name, args, signal);
  input.end();
  let text = '';
  output.setEncoding('utf8').on('data', (more: string) => {
    text += more;
  });
  const exit = await exited;
  if (exit.code !== 0) throw failureOf(description, exit);
  return text;
}

export function isDiskFull({ errors }: Exit): boolean {
  return /No space left on device|Disk quota exceeded|Wrote only \d+ of/.test(errors);
}

export function failureOf(name: string, exit: Exit): ShoalError {
  if (isDiskFull(exit)) return new ShoalError('disk-full', 'the disk with the volumes is full');
  const lines = exit.errors.split('\n').filter(Boolean).slice(0, shownLines).join('; ').slice(0, 600);
  return new ShoalError('failed-precondition', `${name} failed: ${lines || `exit code ${exit.code}`}`);
}

/** Writes everything that was changed in the directory's file system to the disk. */
export async function flushFileSystem(directory: string, signal: AbortSignal): Promise<void> {
  await runProgram('sync', ['-f', directory], signal);
}
