/**
 * Runs `shoal` commands in reused processes. Starting Node and loading the program takes ten times as long as most commands, and
 * the tests run thousands of them. A command gets empty standard input and prints no colors.
 */
import { type ChildProcess, fork } from 'node:child_process';
import type { Socket } from 'node:net';

export interface CommandLine {
  readonly args: readonly string[];
  readonly env: NodeJS.ProcessEnv;
  readonly cwd?: string;
}

export interface CommandResult {
  /** The exit status; null if the command was killed at its time limit. */
  readonly status: number | null;
  readonly stdout: string;
  readonly stderr: string;
}

/** This marker is written to both streams after each command's output. */
export const endMark = '\0end of the command:';

const free = new Set<ChildProcess>();

function startProgram(): ChildProcess {
  const child = fork(new URL('./warm-program.js', import.meta.url), {
    env: { ...process.env, NO_COLOR: '1' },
    execArgv: [],
    stdio: ['ignore', 'pipe', 'pipe', 'ipc'],
  });
  // The child must not keep this process alive, and exits when this process exits. While a command runs, the command's timeout timer keeps this process
  // alive.
  for (const handle of [child, child.channel!, child.stdout as Socket, child.stderr as Socket])
    handle.unref();
  return child.once('exit', () => free.delete(child));
}

export function runWarm(commandLine: CommandLine, limitMs: number): Promise<CommandResult> {
  const [child = startProgram()] = free;
  free.delete(child);
  return new Promise((resolve) => {
    const output = { stdout: '', stderr: '' };
    // Doesn't wait for the killed child, because nothing would keep this process alive until it has exited.
    const limit = setTimeout(() => {
      child.kill('SIGKILL');
      finish(null);
    }, limitMs);
    const finish = (status: number | null): void => {
      clearTimeout(limit);
      for (const stream of [child.stdout!, child.stderr!]) stream.removeAllListeners('data');
      child.off('close', finish);
      resolve({ status, stdout: output.stdout.split(endMark)[0]!, stderr: output.stderr.split(endMark)[0]! });
    };
    for (const name of ['stdout', 'stderr'] as const) {
      child[name]!.setEncoding('utf8').on('data', (text: string) => {
        output[name] += text;
        const status = /^\d+(?=\n)/.exec(output.stdout.split(endMark)[1] ?? '');
        if (!status || !output.stderr.endsWith(`${endMark}\n`)) return;
        finish(Number(status[0]));
        free.add(child);
      });
    }
    child.once('close', finish).send({ cwd: process.cwd(), ...commandLine });
  });
}
