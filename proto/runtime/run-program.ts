/** Runs a program to its end. The program and its children never outlive this process, even when that is killed. */
import { spawn } from 'node:child_process';
import { constants } from 'node:os';
import { createInterface } from 'node:readline';
import { messageOf, ShoalError } from './errors.ts';
import type { Clock, Timer } from './runtime.ts';

/** The subshell kills the process group when this process closes its end of the pipe, or the kernel does. */
const supervised = '(read -r _ <&3; kill -s KILL 0) >/dev/null 2>&1 & exec "$@" 3<&-';
const notFoundStatus = 127;
const stderrLength = 4_000;
/** The time that an interrupted program gets to clean up. */
const interruptMs = 5_000;

export interface ProgramOptions {
  readonly clock: Clock;
  /** Interrupts the program. The call then rejects with the signal's reason, once the program has ended or was killed. */
  readonly signal?: AbortSignal | undefined;
  /** The program's whole environment, besides PATH. */
  readonly environment?: Readonly<Record<string, string>>;
  readonly directory?: string | undefined;
  /** Gets the standard output, which is then not part of the result. */
  readonly onOutput?: ((text: string) => void) | undefined;
  /** Gets each line of the standard error. */
  readonly onErrorLine?: (line: string) => void;
  readonly onStart?: (pid: number) => void;
}

export interface ProgramResult {
  /** As in a shell: 128 and more after a signal. */
  readonly status: number;
  readonly stdout: string;
  /** Its end. */
  readonly stderr: string;
}

/** Throws 'failed-precondition' when the program is not installed, and names `debianPackage`. */
export async function runProgram(
  command: readonly string[],
  { clock, signal, environment, directory, onOutput, onErrorLine, onStart }: ProgramOptions,
  debianPackage = command[0],
): Promise<ProgramResult> {
  signal?.throwIfAborted();
  // `spawn` blocks this process until the child is in its directory, which may be on a share that hangs.
  const enter = directory === undefined ? [] : ['env', '-C', directory];
  const child = spawn('/bin/sh', ['-c', supervised, 'sh', ...enter, ...command], {
    cwd: '/',
    env: { PATH: process.env.PATH, ...environment },
    stdio: ['ignore', 'pipe', 'pipe', 'pipe'],
    detached: true,
  });
  const killGroup = () => void child.stdio[3]?.destroy();
  let killTimer: Timer | undefined;
  /** Some file systems keep even a killed process waiting while their server hangs. */
  let abandon = (): void => {};
  const interrupt = (): void => {
    child.kill('SIGINT');
    killTimer = clock.after(interruptMs, () => {
      killGroup();
      killTimer = clock.after(interruptMs, abandon);
    });
  };
  signal?.addEventListener('abort', interrupt, { once: true });
  let stdout = '';
  let stderr = '';
  child.stdout?.setEncoding('utf8').on('data', onOutput ?? ((text: string) => (stdout += text)));
  child.stderr?.setEncoding('utf8').on('data', (text: string) => {
    stderr = (stderr + text).slice(-stderrLength);
  });
  if (onErrorLine && child.stderr) createInterface({ input: child.stderr }).on('line', onErrorLine);
  if (child.pid !== undefined) onStart?.(child.pid);
  child.stdio[3]?.on('error', () => {});
  child.once('exit', killGroup);
  const status = await new Promise<number>((resolve, reject) => {
    abandon = () => reject(signal?.reason);
    child.once('close', (code, name) => resolve(code ?? 128 + constants.signals[name!]));
    child.on('error', (cause) =>
      reject(new ShoalError('internal', `${command[0]} can't be started: ${messageOf(cause)}`, { cause })),
    );
  }).finally(() => {
    killTimer?.cancel();
    signal?.removeEventListener('abort', interrupt);
  });
  signal?.throwIfAborted();
  if (status === notFoundStatus) {
    const message = `${command[0]} is not installed: install it, for example with "apt-get install ${debianPackage}"`;
    throw new ShoalError('failed-precondition', message);
  }
  return { status, stdout, stderr: stderr.trim() };
}
