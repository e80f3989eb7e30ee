/** Runs a program of the user's machine to its end. Several can run at once, also beside requests. */

import { execFile } from 'node:child_process';
import { basename } from 'node:path';
import { waitingFor } from './waiting-line.ts';

export interface ChildOptions {
  readonly input?: string;
  readonly cwd?: string | undefined;
  readonly env?: NodeJS.ProcessEnv;
  /** In milliseconds. */
  readonly timeout?: number;
}

export interface ChildOutput {
  readonly stdout: string;
  readonly stderr: string;
  /** Set if the program could not be started, or has failed. */
  readonly error: Error | null;
}

export function outputOf(
  [program, ...args]: readonly string[],
  { input = '', ...options }: ChildOptions = {},
): Promise<ChildOutput> {
  const ended = new Promise<ChildOutput>((resolve) => {
    const child = execFile(program!, args, { ...options, maxBuffer: Infinity }, (error, stdout, stderr) =>
      resolve({ stdout, stderr, error }),
    );
    // The program need not read its input.
    child.stdin?.on('error', () => {}).end(input);
  });
  return waitingFor(basename(program!), ended);
}
