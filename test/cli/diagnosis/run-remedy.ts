/** Runs the command of a remedy in a shell, as a user who pastes it. */

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type { Remedy } from '../../../proto/api/problems.ts';
import { plain } from '../../plain.ts';
import { programs } from '../clusters/daemon.ts';

/** Resolves with the standard error. Rejects when the command fails. */
export async function runRemedy(socket: string, remedy: Remedy | undefined): Promise<string> {
  assert.ok(remedy?.Command && !remedy.Host, `no command for a client: ${JSON.stringify(remedy)}`);
  const script = `set -o pipefail; shoal() { "$RUNTIME" "$PROGRAM" -H "unix://$SOCKET" "$@"; }; ${plain(remedy.Command)}`;
  const env = {
    ...process.env,
    RUNTIME: process.execPath,
    PROGRAM: join(programs, 'shoal.js'),
    SOCKET: socket,
  };
  // bash reads ~/.bashrc if its standard input is a socket, as Node's pipes are.
  return (await promisify(execFile)('bash', ['--norc', '-c', script], { env, timeout: 60_000 })).stderr;
}
