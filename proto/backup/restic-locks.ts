/** Runs the commands of restic that lock a repository, and removes the locks whose processes are known to have ended. */
import { readFile } from 'node:fs/promises';
import { hostname } from 'node:os';
import type { ProgramResult } from '../runtime/run-program.ts';
import type { CallOptions, ResticProgram } from './restic-program.ts';

export async function runLocking(
  program: ResticProgram,
  args: readonly string[],
  options?: CallOptions,
): Promise<ProgramResult> {
  const result = await program.run(args, options);
  if (result.status === 0 || !/already locked/.test(result.stderr)) return result;
  // Without the flag, restic keeps the lock of another host until it has not been renewed for 30 minutes.
  await program.run(['unlock', ...((await hasOnlyDeadLocks(program)) ? ['--remove-all'] : [])]);
  return program.run(args, options);
}

async function hasOnlyDeadLocks(program: ResticProgram): Promise<boolean> {
  const list = async () => (await program.run(['list', 'locks', '--no-lock', '--quiet'])).stdout;
  const listed = await list();
  const ids = listed.match(/^[\da-f]{64}$/gm) ?? [];
  for (const id of ids) {
    const { status, stdout } = await program.run(['cat', 'lock', id, '--no-lock', '--quiet']);
    if (status !== 0) return false;
    const lock = JSON.parse(stdout) as { hostname: string; pid: number };
    const isDead =
      lock.hostname === hostname()
        ? !(await isRunningRestic(lock.pid))
        : program.options.lostHosts?.includes(lock.hostname);
    if (!isDead) return false;
  }
  // Another restic may have started while the locks were read.
  return ids.length > 0 && (await list()) === listed;
}

/** restic only tests that the process exists, which is also true of a zombie, and of another program after a reboot. */
async function isRunningRestic(pid: number): Promise<boolean> {
  const stat = await readFile(`/proc/${pid}/stat`, 'utf8').catch(() => '');
  return /^\d+ \(.*restic.*\) [^Z]/.test(stat);
}
